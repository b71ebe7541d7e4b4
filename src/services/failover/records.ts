/** Reads and writes the records of the projects that have asked for failover. */
import type { Ctx } from '../../context.js';
import { SINGLE_CONTAINER } from '../../docker/container-labels.js';
import { type FailoverRecord, failoverRecord } from './failover-record.js';
import type { RecordCache } from '../../cluster/state/record-cache.js';
import type { State, Transaction } from '../../cluster/state/state.js';
import { unchanged } from '../../cluster/state/transaction.js';
import { decodeAll } from '../../volumes/records/known-volumes.js';
import { failoverKeys } from './keys.js';

/**
 * Returns the new record, null to delete it, or the one that it got to change nothing. It can be called
 * several times.
 */
export type RecordChange = (record: FailoverRecord | null) => FailoverRecord | null;

/** Returns the name of a single container, or null for a Compose project. */
export function containerNameOf(name: string): string | null {
  return name.startsWith(SINGLE_CONTAINER) ? name.slice(SINGLE_CONTAINER.length) : null;
}

/** Returns "project shop" or "container web", for messages. */
export function titleOf(name: string): string {
  const container = containerNameOf(name);
  return container === null ? `project ${name}` : `container ${container}`;
}

/** Reads from this host's cache, which also works without etcd, and writes to shared state. */
export class FailoverRecords {
  readonly #state: State;
  readonly #cache: RecordCache;
  readonly #listeners: ((name: string) => void)[] = [];

  constructor(state: State, cache: RecordCache) {
    this.#state = state;
    this.#cache = cache;
  }

  /** Skips damaged records. */
  all(): FailoverRecord[] {
    return decodeAll(failoverRecord, this.#cache.list(failoverKeys.failovers));
  }

  /** Returns null if the record is missing or damaged. */
  get(name: string): FailoverRecord | null {
    const entry = this.#cache.get(failoverKeys.failover(name));
    return decodeAll(failoverRecord, entry ? [entry] : [])[0] ?? null;
  }

  /** Like `get`, but asks shared state. */
  async fetch(ctx: Ctx, name: string): Promise<FailoverRecord | null> {
    return failoverRecord.decodeToReplace(await this.#cache.refresh(ctx, failoverKeys.failover(name)));
  }

  /**
   * Changes the newest record in one transaction, and returns the result. Repeats that if another host has
   * written the record first.
   * @param more comparisons and operations for the transaction. If a comparison fails, it changes nothing and
   * returns the record as it is
   */
  async change(
    ctx: Ctx,
    name: string,
    change: RecordChange,
    more: Transaction = { if: [], then: [] },
  ): Promise<FailoverRecord | null> {
    const key = failoverKeys.failover(name);
    let triedRevision: number | undefined;
    for (;;) {
      const entry = await this.#cache.refresh(ctx, key);
      const before = failoverRecord.decodeToReplace(entry);
      const revision = entry?.modRevision ?? 0;
      if (revision === triedRevision) return before;
      const after = change(before);
      if (after === before) return before;
      const then = [
        after === null ? { delete: key } : { put: key, value: failoverRecord.encode(after) },
        ...more.then,
      ];
      const result = await this.#state.transact(ctx, { if: [unchanged(key, entry), ...more.if], then });
      triedRevision = revision;
      if (!result.ok) continue;
      await this.#cache.record(result.revision, then);
      for (const listener of this.#listeners) listener(name);
      return after;
    }
  }

  /** Calls the listener with the name of each record that has changed. */
  onChange(listener: (name: string) => void): void {
    this.#listeners.push(listener);
    this.#cache.onChange((changed) => {
      for (const key of changed)
        if (key.startsWith(failoverKeys.failovers)) listener(key.slice(failoverKeys.failovers.length));
    });
  }
}
