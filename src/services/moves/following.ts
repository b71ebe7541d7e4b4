/** Lets one operation wait for another one that may be on another host, such as a move that it has begun. */
import type { Ctx } from '../../context.js';
import { hasCode } from '../../errors.js';
import type { AwaitedStep, Operations } from '../../operations/operations.js';
import type { OperationRecord } from '../../cluster/state/records.js';
import type { VolumeRecords } from '../../volumes/records/volume-records.js';

/** What it takes to wait for an operation. */
export interface FollowingDeps {
  readonly operations: Pick<Operations, 'awaitStep' | 'cancel'>;
  readonly records: Pick<VolumeRecords, 'current' | 'isOfCluster'>;
}

/**
 * Waits like `Operations.awaitStep`. It cancels an operation whose host was removed, because that one never ends by itself.
 * @param onChange can throw to end the wait
 */
export function follow(
  ctx: Ctx,
  { operations, records }: FollowingDeps,
  awaited: AwaitedStep,
  onChange?: (now: OperationRecord) => void,
): Promise<OperationRecord> {
  return operations.awaitStep(ctx, awaited, (now) => {
    if (!records.current || records.isOfCluster(now.node)) onChange?.(now);
    // If this fails, the next call tries again.
    else operations.cancel(ctx, now.id).catch(() => undefined);
  });
}

/** Says why a running move does not advance, for the progress of the operation that waits for it. Undefined if it does. */
export function describeStall({ subject, error, progress }: OperationRecord): string | undefined {
  return error === '' || progress !== null ? undefined : `waiting for volume ${subject} (${error})`;
}

/** Ignores that an operation has ended, no longer exists, or can no longer be canceled. */
export function unlessOver(reason: unknown): undefined {
  if (hasCode(reason, 'not_found', 'conflict')) return undefined;
  throw reason;
}
