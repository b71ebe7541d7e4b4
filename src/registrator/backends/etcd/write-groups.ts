/** Groups the writes of many keys into few transactions. */
import type { Transaction } from '../../../cluster/state/state.js';

/** The transaction that brings one key up to date. */
export interface KeyWrite {
  readonly key: string;
  readonly transaction: Transaction;
}

/** etcd accepts 128 comparisons, 128 operations and 1.5 MiB per transaction. */
const MAX_OPERATIONS = 120;
const MAX_CHARS = 400_000;

interface Group {
  readonly writes: KeyWrite[];
  operations: number;
  chars: number;
}

/**
 * Groups the writes, in order, so that each group fits into one transaction. A write that is too large gets a
 * group of its own.
 */
export function groupWrites(writes: readonly KeyWrite[]): KeyWrite[][] {
  const groups: Group[] = [];
  for (const write of writes) {
    const operations = Math.max(write.transaction.if.length, write.transaction.then.length);
    const chars = JSON.stringify(write.transaction.then).length;
    const last = groups.at(-1);
    if (last && last.operations + operations <= MAX_OPERATIONS && last.chars + chars <= MAX_CHARS) {
      last.writes.push(write);
      last.operations += operations;
      last.chars += chars;
    } else groups.push({ writes: [write], operations, chars });
  }
  return groups.map((group) => group.writes);
}
