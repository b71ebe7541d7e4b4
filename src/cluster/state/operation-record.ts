/** Creates the record of a new operation. It runs as soon as the record is in shared state. */
import { hash, randomBytes } from 'node:crypto';
import type { OperationRecord } from './records.js';

/** The fields that the requester of an operation chooses. */
export type NewOperation = Pick<
  OperationRecord,
  'kind' | 'subject' | 'volumes' | 'node' | 'parameters' | 'parent'
>;

/** Makes an operation the child of another one. */
export type Parent = NonNullable<OperationRecord['parent']>;

/**
 * Derives the ID of a child from its parent and its name. So a parent finds its child without saved state,
 * and cannot start it twice. The ID is longer than the random IDs, so it never equals one of them.
 */
export function childId({ id, child }: Parent): string {
  return hash('sha256', `${id}/${child}`).slice(0, 12);
}

/** Returns the record of an operation that has not run yet. */
export function newOperationRecord(operation: NewOperation): OperationRecord {
  return {
    schema: 1,
    id: operation.parent ? childId(operation.parent) : randomBytes(4).toString('hex'),
    ...operation,
    state: 'running',
    step: '',
    attempts: 0,
    canCancel: true,
    ending: null,
    progress: null,
    error: '',
    remarks: [],
    createdAt: new Date().toISOString(),
    endedAt: null,
  };
}
