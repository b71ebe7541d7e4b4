/**
 * Shared state that is only trusted while it belongs to the same cluster as before.
 *
 * An etcd that has lost its data, or another etcd at the same address, answers that no volume exists. Docker
 * would then forget names, labels and references, and create its own volumes under those names. So while this
 * host knows volumes, it trusts reads, listings and reported deletions only if etcd also has the record of
 * the cluster, with the known ID. Each transaction compares that record. If the check fails, the known
 * volumes keep working, as if etcd did not answer. A host that knows no volume accepts any cluster.
 *
 * If somebody has deleted only that record, this module restores it, provided that etcd still has one of the
 * known volumes, with the same creation revision.
 */
import type { Ctx } from '../../context.js';
import { AppError, hasCode } from '../../errors.js';
import { sleep, unlessAborted } from '../../lib/sleep.js';
import type { Log } from '../../log.js';
import { keys } from './keys.js';
import type { RecordCache } from './record-cache.js';
import type {
  Entry,
  Lease,
  KeySelection,
  StateSnapshot,
  State,
  Transaction,
  TransactResult,
  Watch,
  WatchEvent,
  WatchListener,
} from './state.js';

export interface SameClusterOptions {
  /** This host's copy of shared state; null until it is loaded. */
  readonly cache: () => Pick<RecordCache, 'get' | 'list' | 'forget'> | null;
  readonly log: Log;
  /** Name of the state in errors. */
  readonly stateName: string;
  /** Pause before a state that belongs to another cluster is checked again. */
  readonly retryMs?: number;
}

const RETRY_MS = 2000;

/** Wraps a `State`, and fails its calls while it belongs to another cluster. */
export class SameClusterState implements State {
  readonly #state: State;
  readonly #options: SameClusterOptions;
  /** The record of the cluster as last read. The one in the cache can be older, or missing. */
  #found: Entry | null = null;
  #lastLogged = '';

  constructor(state: State, options: SameClusterOptions) {
    this.#state = state;
    this.#options = options;
  }

  async get(ctx: Ctx, key: string): Promise<Entry | null> {
    const [together] = (await this.#readVerified(ctx, [{ key }])) ?? [];
    if (together) return together.entries[0] ?? null;
    await this.#verify(ctx);
    const entry = await this.#state.get(ctx, key);
    // Trusts "does not exist" only if the record of the cluster existed before and after that answer.
    if (entry === null) await this.#verify(ctx);
    return entry;
  }

  async range(ctx: Ctx, prefix: string): Promise<StateSnapshot> {
    const [together] = (await this.#readVerified(ctx, [{ prefix }])) ?? [];
    if (together) return together;
    await this.#verify(ctx);
    const snapshot = await this.#state.range(ctx, prefix);
    await this.#verify(ctx);
    return snapshot;
  }

  /**
   * Reads the record of the cluster in the same request. Null: the adapter cannot, or the record is not the
   * known one.
   */
  async #readVerified(ctx: Ctx, selections: readonly KeySelection[]): Promise<StateSnapshot[] | null> {
    if (this.#known() === null || !this.#state.readAll) return null;
    const snapshots = await this.#state.readAll(ctx, [...selections, { key: keys.cluster }]);
    const found = snapshots.pop()?.entries[0] ?? null;
    if (!mayBeRecordOf(found, this.#known()?.id ?? '')) return null;
    this.#found = found;
    this.#lastLogged = '';
    return snapshots;
  }

  async transact(ctx: Ctx, transaction: Transaction): Promise<TransactResult> {
    const known = this.#known();
    if (known === null) return this.#state.transact(ctx, transaction);
    const same = { key: keys.cluster, value: known.record.value };
    const result = await this.#state.transact(ctx, { ...transaction, if: [same, ...transaction.if] });
    if (result.ok) return result;
    await this.#verify(ctx);
    // If the record is unchanged, one of the caller's own comparisons failed. Otherwise, retries with the new
    // record.
    return this.#known()?.record.value === same.value ? result : this.transact(ctx, transaction);
  }

  /** Checks the cluster before it passes on a snapshot or a deletion. */
  watch(prefix: string, listener: WatchListener): Watch {
    const closed = new AbortController();
    void this.#watch(prefix, listener, closed.signal);
    return {
      close() {
        closed.abort();
      },
    };
  }

  lease(ctx: Ctx, ttlMs: number, id?: string): Promise<Lease> {
    return this.#state.lease(ctx, ttlMs, id);
  }

  close(): Promise<void> {
    return this.#state.close();
  }

  /**
   * @throws `conflict` with the remedy, if this host knows volumes and shared state does not belong to their
   * cluster
   */
  async #verify(ctx: Ctx): Promise<void> {
    // Until this host knows a record of the cluster, there is nothing to compare.
    if (this.#known() === null) return;
    const found = await this.#state.get(ctx, keys.cluster);
    // Read again: another check may have accepted another cluster meanwhile.
    const known = this.#known();
    if (known !== null && !mayBeRecordOf(found, known.id)) {
      const cache = this.#options.cache();
      const volumes = cache?.list(keys.volumes) ?? [];
      if (found === null && (await this.#restoreRecord(ctx, known.record, volumes))) return;
      if (volumes.length > 0) throw this.#mismatch(found, known.id, volumes.length);
      // Trusts another cluster, whose record replaces the known one.
      cache?.forget(keys.cluster);
    }
    this.#found = found;
    this.#lastLogged = '';
  }

  /** If a check fails, drops the event, and retries until a snapshot comes from the known cluster. */
  async #watch(prefix: string, listener: WatchListener, closed: AbortSignal): Promise<void> {
    const { log, retryMs = RETRY_MS } = this.#options;
    const ctx = { log, signal: closed, requestId: 'watch' };
    while (!closed.aborted) {
      try {
        // A snapshot counts only if the record of the cluster existed before it (checked here) and after it
        // (in #follow).
        await this.#verify(ctx);
        await this.#follow(ctx, prefix, listener);
      } catch (err) {
        const text = AppError.from(err).message;
        // Logs each reason once, until the state is trusted again.
        if (hasCode(err, 'conflict') && text !== this.#lastLogged) {
          this.#lastLogged = text;
          log.warn({ err }, 'ignoring the records, because they do not belong to the cluster of this host');
        }
        await sleep(retryMs, closed);
      }
    }
  }

  /** Rejects when events of another cluster may have arrived, or when ctx.signal aborts. */
  async #follow(ctx: Ctx, prefix: string, listener: WatchListener): Promise<void> {
    const failed = Promise.withResolvers<never>();
    // The listener gets events in order: each waits for the check of the one before. After a failed check
    // this watch ends, and the next one begins with a new snapshot.
    let delivered = Promise.resolve();
    const watch = this.#state.watch(prefix, (event) => {
      delivered = delivered.then(async () => {
        if (canRemoveEntries(event)) await this.#verify(ctx);
        try {
          if (!ctx.signal.aborted) listener(event);
        } catch (err) {
          ctx.log.error(
            { err, prefix },
            'cannot process a change of the records: this is a bug, please report it',
          );
        }
      });
      delivered.catch(failed.reject);
    });
    try {
      await unlessAborted(failed.promise, ctx.signal);
    } finally {
      watch.close();
    }
  }

  /**
   * Returns what this host knows of its cluster. Null if it has no record of it, or none that it can read.
   */
  #known(): { readonly record: Entry; readonly id: string } | null {
    const record = this.#found ?? this.#options.cache()?.get(keys.cluster) ?? null;
    const id = record && idOf(record);
    return record && id !== null ? { record, id } : null;
  }

  /**
   * Writes the cluster's record back, if shared state still has one of the known volumes. Returns false if it
   * has none.
   */
  async #restoreRecord(ctx: Ctx, { value }: Entry, volumes: readonly Entry[]): Promise<boolean> {
    if (volumes.length === 0) return false;
    const known = new Map(volumes.map((volume) => [volume.key, volume.createRevision]));
    const { entries } = await this.#state.range(ctx, keys.volumes);
    if (!entries.some(({ key, createRevision }) => known.get(key) === createRevision)) return false;
    await this.#state.transact(ctx, {
      if: [{ key: keys.cluster, absent: true }],
      then: [{ put: keys.cluster, value, common: true }],
    });
    this.#options.log.warn('restored the record of the cluster, which somebody had deleted');
    this.#found = await this.#state.get(ctx, keys.cluster);
    return this.#found !== null;
  }

  #mismatch(found: Entry | null, expected: string, volumes: number): AppError {
    const what =
      found === null ? 'has no record of the cluster' : `belongs to cluster ${idOf(found) ?? 'unknown'}`;
    return new AppError(
      'conflict',
      `${this.#options.stateName} ${what}, but this host knows ${String(volumes)} volume(s) of cluster ` +
        `${expected}. If data was lost, restore it. If the settings name the wrong etcd, correct them. Until then, ` +
        'the plugin creates and removes no volumes. To start again with only the volumes on the disks of this host, remove ' +
        '/var/lib/openebs/cache while the plugin is disabled',
    );
  }
}

/**
 * Reads the ID from a record of any version. Null if unreadable: the record may still be that of the known
 * cluster.
 */
function idOf({ value }: Entry): string | null {
  try {
    const { id } = JSON.parse(value) as { id?: unknown };
    return typeof id === 'string' ? id : null;
  } catch {
    return null;
  }
}

function canRemoveEntries(event: WatchEvent): boolean {
  return event.type === 'snapshot' || event.changes.some(({ type }) => type === 'delete');
}

/** An unreadable record may be that of the cluster. */
function mayBeRecordOf(found: Entry | null, cluster: string): boolean {
  return found !== null && [null, cluster].includes(idOf(found));
}
