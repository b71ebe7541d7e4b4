import type { Ctx } from '../../context.js';
import { EtcdError } from './etcd-error.js';
import { InterruptiblePause } from '../../lib/sleep.js';

/**
 * The contract of shared state: five calls, with comparisons, leases and revisions, because a store without
 * them cannot provide a safe lock. Keys are full paths (cluster/state/keys.ts has them all). Values are
 * opaque strings (cluster/state/records.ts defines their format).
 *
 * Errors, all AppError: `unavailable` (cannot be reached), `no_leader`, `no_space` (quota; reads still work),
 * `deadline_exceeded`, `canceled` (ctx.signal), `invalid_argument` (can never be carried out), `conflict` (a
 * put under a lease that is gone). A rejected login or certificate is also `unavailable`; the message has the
 * remedy.
 */
export interface State {
  /** Linearizable read of one key. Null is a reliable answer: the key does not exist. */
  get(ctx: Ctx, key: string): Promise<Entry | null>;
  /** Linearizable read of all keys that start with prefix, at one revision, sorted by key. */
  range(ctx: Ctx, prefix: string): Promise<StateSnapshot>;
  /**
   * Optional, for stores where each call is a request: like several calls of `get` and `range`, but at one
   * revision. Returns a snapshot for each selection. Use `readTogether`, which works with all adapters.
   */
  readAll?: ((ctx: Ctx, selections: readonly KeySelection[]) => Promise<StateSnapshot[]>) | undefined;
  /**
   * Carries out all operations, or none if a comparison does not hold. Never retries blindly: if the answer
   * is lost, the adapter reads back what the transaction would have written, and returns what really
   * happened. So each value must be unique per write (records have a nonce), or be marked as `common`.
   *
   * If it rejects with `unavailable`, `deadline_exceeded` or `canceled`, the transaction may still have been
   * carried out: read before you decide again. Such an unknown result is more likely if the transaction
   * leaves its own comparisons true (no comparisons, or a createRevision whose key it puts): after a lost
   * answer, the adapter does not send such a transaction again, because a late first copy could undo a later
   * write.
   */
  transact(ctx: Ctx, transaction: Transaction): Promise<TransactResult>;
  /**
   * Follows a prefix for ever, through reconnects and compactions. The listener first gets a `snapshot`, then
   * `changes` in the order of their revisions, one event per revision. After any dropout it gets a new
   * `snapshot`, which replaces everything before. `watch` never calls the listener before it returns. The
   * listener must not throw.
   */
  watch(prefix: string, listener: WatchListener): Watch;
  /**
   * Grants a lease and keeps it alive. ttlMs is at least 2000. If a lease with this `id` exists, takes it
   * over with its keys and its original TTL. A lease that several processes keep alive ends when the last of
   * them stops.
   */
  lease(ctx: Ctx, ttlMs: number, id?: string): Promise<Lease>;
  /** Ends watches and rejects calls. Leases are no longer kept alive: they count as lost, and expire. */
  close(): Promise<void>;
}

/** One key, or all keys with a prefix. */
export type KeySelection = { readonly key: string } | { readonly prefix: string };

/** The entries of each selection, in one request if the adapter can do that. */
export async function readTogether(
  ctx: Ctx,
  state: Pick<State, 'get' | 'range' | 'readAll'>,
  selections: readonly KeySelection[],
): Promise<(readonly Entry[])[]> {
  if (state.readAll) return (await state.readAll(ctx, selections)).map(({ entries }) => entries);
  const read = async (one: KeySelection) =>
    'prefix' in one
      ? (await state.range(ctx, one.prefix)).entries
      : [await state.get(ctx, one.key)].filter((entry) => entry !== null);
  return Promise.all(selections.map(read));
}

/**
 * Returns a sleep function that wakes early at any change below these prefixes, so that a loop need not poll.
 * Watches until ctx.signal aborts.
 */
export function pauseUntilChange(
  { signal }: Ctx,
  state: Pick<State, 'watch'>,
  prefixes: readonly string[],
): InterruptiblePause {
  const pause = new InterruptiblePause();
  for (const prefix of signal.aborted ? [] : prefixes) {
    const watch = state.watch(prefix, () => {
      pause.request();
    });
    signal.addEventListener('abort', () => {
      watch.close();
    });
  }
  return pause;
}

export interface Entry {
  readonly key: string;
  readonly value: string;
  readonly createRevision: number;
  readonly modRevision: number;
  /** The lease that the key belongs to. */
  readonly leaseId?: string;
}

/** Entries as they were at one revision. */
export interface StateSnapshot {
  readonly entries: readonly Entry[];
  readonly revision: number;
}

/**
 * `noPutAfter`: nothing below the prefix was put after that revision. This comparison does not notice
 * deletions.
 */
export type Comparison =
  | { readonly key: string; readonly absent: true }
  | { readonly key: string; readonly createRevision: number }
  | { readonly key: string; readonly modRevision: number }
  | { readonly key: string; readonly value: string }
  | { readonly prefix: string; readonly noPutAfter: number };

/** A lease, or just the ID of one that another process keeps alive. */
export type LeaseReference = Pick<Lease, 'id'> & Partial<Pick<Lease, 'lost'>>;

/** One write of a transaction. */
export type Operation =
  | {
      readonly put: string;
      readonly value: string;
      readonly lease?: LeaseReference;
      /** Others may put the same value, so finding it does not prove who wrote it. */
      readonly common?: true;
    }
  | { readonly delete: string };

/** At most 128 operations (etcd's max-txn-ops). */
export interface Transaction {
  readonly if: readonly Comparison[];
  readonly then: readonly Operation[];
}

/** The revision of a transaction, or the fact that a comparison did not hold. */
export type TransactResult =
  | { readonly ok: true; readonly revision: number }
  | { readonly ok: false; readonly reason: 'compare_failed' };

/** All entries below the watched prefix, or the changes of one revision. */
export type WatchEvent =
  | { readonly type: 'snapshot'; readonly snapshot: StateSnapshot }
  | {
      readonly type: 'changes';
      readonly revision: number;
      readonly changes: readonly KeyChange[];
    };

/** One key that was written or deleted. */
export type KeyChange =
  { readonly type: 'put'; readonly entry: Entry } | { readonly type: 'delete'; readonly key: string };

/** The keys that an event reports as existing. */
export function putEntries(event: WatchEvent): readonly Entry[] {
  if (event.type === 'snapshot') return event.snapshot.entries;
  return event.changes.flatMap((change) => (change.type === 'put' ? [change.entry] : []));
}

/** The entries that an event reports, by key. Null: the key was deleted. */
export function changesOf(event: WatchEvent): { readonly name: string; readonly entry: Entry | null }[] {
  if (event.type === 'snapshot') return event.snapshot.entries.map((entry) => ({ name: entry.key, entry }));
  return event.changes.map((change) =>
    change.type === 'put'
      ? { name: change.entry.key, entry: change.entry }
      : { name: change.key, entry: null },
  );
}

/** Receives the events of a watch. It must not throw. */
export type WatchListener = (event: WatchEvent) => void;

export interface Watch {
  close(): void;
}

/** A lease that this process keeps alive. Its keys disappear when it ends. */
export interface Lease {
  /** Decimal, 1 to 2^63 - 1. */
  readonly id: string;
  /**
   * Aborts when the lease may be gone: at the latest one TTL after the last acknowledged keepalive was sent,
   * by the monotonic clock of this process. So it always aborts before the server gives the keys to somebody
   * else.
   */
  readonly lost: AbortSignal;
  /** Milliseconds since the last acknowledged keepalive was sent, or since the grant. */
  ageMs(): number;
  /** Revokes the lease and deletes its keys. Succeeds if it is gone already. `lost` aborts at once. */
  revoke(ctx: Ctx): Promise<void>;
}

/**
 * The etcd user has no permission for a key. Unlike after other `unavailable` errors, other keys may still
 * work.
 */
export class AccessDeniedError extends EtcdError {
  constructor(message: string, options?: { cause?: unknown }) {
    super('unavailable', message, options);
  }
}
