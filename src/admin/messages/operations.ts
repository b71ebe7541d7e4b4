/** Messages about operations. */
import type { OperationRecord } from '../../cluster/state/records.js';

type Shown =
  | 'id'
  | 'kind'
  | 'subject'
  | 'node'
  | 'state'
  | 'step'
  | 'ending'
  | 'progress'
  | 'error'
  | 'remarks'
  | 'createdAt'
  | 'endedAt';

/** An operation, without its parameters. */
export interface OperationMessage extends Readonly<Pick<OperationRecord, Shown>> {
  /** Name of the host that runs it. */
  readonly host: string;
  /** Only for a child: the ID of the operation that has started it. */
  readonly parent?: string;
}

/** GET /v1/operations. The last results in the order of their end, and then the operations that run. */
export interface OperationsMessage {
  readonly operations: readonly OperationMessage[];
}
