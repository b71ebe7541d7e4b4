/** Creates the record of a new operation. It runs as soon as the record is in shared state. */
import { randomBytes } from 'node:crypto';
import type { OperationRecord } from './records.js';

/** What the one who asks for an operation decides. */
export type NewOperation = Pick<OperationRecord, 'kind' | 'subject' | 'volumes' | 'node' | 'parameters'>;

/** Returns the record of an operation that has not run yet. */
export function newOperationRecord(operation: NewOperation): OperationRecord {
  return {
    schema: 1,
    id: randomBytes(4).toString('hex'),
    ...operation,
    state: 'running',
    step: '',
    canCancel: true,
    ending: null,
    progress: null,
    error: '',
    remark: '',
    createdAt: new Date().toISOString(),
    endedAt: null,
  };
}
