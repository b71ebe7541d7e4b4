/**
 * Deletes the records of operations that have ended.
 *
 * INVARIANTS
 * - Timestamps are ignored, because any clock may be wrong. The age of a result is how long this process has
 *   known it, by the monotonic clock. So a restart keeps results longer, never shorter.
 * - A child stays as long as its parent, which finds it by ID after a crash.
 */
import type { Ctx } from '../context.js';
import { keys } from '../cluster/state/keys.js';
import { records } from '../cluster/state/records.js';
import type { State } from '../cluster/state/state.js';
import { maxOperations } from '../cluster/state/transaction.js';

const KEEP_MS = 24 * 3_600_000;
/**
 * Bounds etcd on a very busy cluster: beyond this number, the oldest results expire early. Children do not
 * count.
 */
const MAX_RESULTS = 1000;
const SWEEP_MS = 10 * 60_000;

export class ResultExpiry {
  readonly #state: State;
  /** By key. */
  #knownSinceMs = new Map<string, number>();
  #sweptAtMs = -Infinity;

  constructor(state: State) {
    this.#state = state;
  }

  /** Call it when an operation has ended. It does nothing if it has run recently. */
  async sweep(ctx: Ctx): Promise<void> {
    const nowMs = performance.now();
    if (nowMs - this.#sweptAtMs < SWEEP_MS) return;
    this.#sweptAtMs = nowMs;
    const expired = await this.#findExpired(ctx, nowMs);
    while (expired.length > 0) {
      const then = expired.splice(0, maxOperations).map((key) => ({ delete: key }));
      await this.#state.transact(ctx, { if: [], then });
    }
  }

  /** Returns keys. The children of these results follow in the next sweep. */
  async #findExpired(ctx: Ctx, nowMs: number): Promise<string[]> {
    const { entries } = await this.#state.range(ctx, keys.operations);
    const existing = new Set(entries.map(({ key }) => key));
    const exists = (id: string) => existing.has(keys.operation(id)) || existing.has(keys.operationResult(id));
    const newestFirst = entries
      .filter(({ key }) => key.startsWith(keys.operationResults))
      .toSorted((one, other) => other.createRevision - one.createRevision);
    this.#knownSinceMs = new Map(newestFirst.map(({ key }) => [key, this.#knownSinceMs.get(key) ?? nowMs]));
    const isOld = (key: string) => nowMs - (this.#knownSinceMs.get(key) ?? nowMs) >= KEEP_MS;
    return newestFirst
      .filter((entry) => {
        const parent = records.operation.decodeOrNull(entry)?.parent;
        return parent === undefined || !exists(parent.id);
      })
      .map(({ key }) => key)
      .filter((key, index) => index >= MAX_RESULTS || isOld(key));
  }
}
