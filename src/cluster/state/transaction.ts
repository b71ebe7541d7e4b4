import { AppError } from '../../errors.js';
import type { Comparison, Entry, Operation, Transaction } from './state.js';

/** etcd's default for --max-txn-ops. */
export const maxOperations = 128;

/** The key that an operation writes or deletes. */
export function operationKey(operation: Operation): string {
  return 'delete' in operation ? operation.delete : operation.put;
}

/**
 * A comparison that holds until somebody changes the key. `entry` is what was read; null if the key did not
 * exist.
 */
export function unchanged(key: string, entry: Pick<Entry, 'modRevision'> | null): Comparison {
  return entry === null ? { key, absent: true } : { key, modRevision: entry.modRevision };
}

/** True if the comparison succeeds on these entries, as it would in etcd. */
export function holds(comparison: Comparison, entries: ReadonlyMap<string, Entry>): boolean {
  if ('prefix' in comparison) {
    const { prefix, noPutAfter } = comparison;
    return [...entries.values()].every(
      (entry) => entry.modRevision <= noPutAfter || !entry.key.startsWith(prefix),
    );
  }
  const stored = entries.get(comparison.key);
  if ('absent' in comparison) return stored === undefined;
  if ('value' in comparison) return stored?.value === comparison.value;
  if ('createRevision' in comparison) return (stored?.createRevision ?? 0) === comparison.createRevision;
  return (stored?.modRevision ?? 0) === comparison.modRevision;
}

/**
 * True if the transaction makes one of its own comparisons false, so that a second copy fails after the first
 * has succeeded. Also true for a transaction without operations.
 */
export function mayBeSentTwice({ if: comparisons, then: operations }: Transaction): boolean {
  if (operations.length === 0) return true;
  const changed = new Map(operations.map((operation) => [operationKey(operation), 'delete' in operation]));
  return comparisons.some((comparison) => {
    if ('prefix' in comparison) {
      return [...changed].some(([key, deleted]) => !deleted && key.startsWith(comparison.prefix));
    }
    const deleted = changed.get(comparison.key);
    if (deleted === undefined) return false;
    if ('absent' in comparison) return !deleted;
    // Somebody else may put the compared value again: then a second copy would also take effect.
    if ('value' in comparison) return false;
    if ('modRevision' in comparison) return comparison.modRevision > 0 || !deleted;
    return comparison.createRevision > 0 ? deleted : !deleted;
  });
}

/**
 * Checks a transaction before it is sent, so that all adapters reject the same ones.
 * @throws AppError `invalid_argument` if etcd would reject the transaction, `conflict` if a lease may have
 * expired.
 */
export function checkTransaction({ if: comparisons, then: operations }: Transaction): void {
  if (operations.length > maxOperations || comparisons.length > maxOperations) {
    throw new AppError(
      'invalid_argument',
      `a transaction can have at most ${String(maxOperations)} operations and as many comparisons, this one has ` +
        `${String(operations.length)} and ${String(comparisons.length)}: split it`,
    );
  }
  const keys = operations.map(operationKey);
  const twice = keys.find((key, index) => keys.indexOf(key) !== index);
  if (keys.includes('')) throw new AppError('invalid_argument', 'a transaction has an empty key');
  if (twice !== undefined)
    throw new AppError('invalid_argument', `a transaction writes the key ${twice} more than once`);
  const late = operations.find((operation) => 'put' in operation && operation.lease?.lost?.aborted);
  if (late)
    throw new AppError(
      'conflict',
      `the lease for ${operationKey(late)} may have expired, so the key is not written`,
    );
}
