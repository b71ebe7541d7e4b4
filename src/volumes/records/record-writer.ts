/**
 * Writes records to shared state. When a write returns, this host's cache contains the change. It is also on
 * disk, unless saving failed.
 */
import type { Ctx } from '../../context.js';
import { AppError } from '../../errors.js';
import { failPoint } from '../../lib/fail-points.js';
import { keys } from '../../cluster/state/keys.js';
import type { RecordCache, RecordedChange } from '../../cluster/state/record-cache.js';
import type { Comparison, State } from '../../cluster/state/state.js';
import { unchanged } from '../../cluster/state/transaction.js';

/** The conditions and changes of one transaction. */
export interface Decision {
  readonly if: readonly Comparison[];
  readonly then: readonly RecordedChange[];
}

/** Writes to shared state and to the cache. Returns false if a condition was false. */
export type Transact = (ctx: Ctx, decision: Decision) => Promise<boolean>;

const ATTEMPTS = 8;

/** Condition of a transaction: the cluster is not being taken down. */
export const noTeardown: Comparison = { key: keys.teardown, absent: true };

export class RecordWriter {
  readonly #state: State;
  readonly #cache: RecordCache;
  readonly #listeners: (() => void)[] = [];

  constructor(state: State, cache: RecordCache) {
    this.#state = state;
    this.#cache = cache;
  }

  onWrite(listener: () => void): void {
    this.#listeners.push(listener);
  }

  /** Returns the condition that shared state still has what the cache has. */
  unchanged(key: string): Comparison {
    const entry = this.#cache.get(key);
    return unchanged(key, entry?.modRevision ? entry : null);
  }

  /** Returns false if a condition was false. */
  async transact(ctx: Ctx, decision: Decision): Promise<boolean> {
    await failPoint('before record write');
    const isWritten = await this.#cache.write(decision.then, async () => {
      const result = await this.#state.transact(ctx, decision);
      await failPoint('after record write');
      return result;
    });
    for (const listener of this.#listeners) listener();
    await failPoint('after record cache');
    return isWritten;
  }

  /**
   * Repeats `decide` and the write while other hosts change the same records. Null: there is nothing to
   * write.
   */
  async retry(ctx: Ctx, touched: readonly string[], decide: () => Decision | null): Promise<void> {
    for (let attempt = 0; attempt < ATTEMPTS; attempt++) {
      const decision = decide();
      if (!decision || (await this.transact(ctx, decision))) return;
      if (decision.if.includes(noTeardown))
        await this.rejectDuringTeardown(ctx, (touched[0] ?? '').slice(keys.volumes.length));
      for (const key of touched) await this.#cache.refresh(ctx, key);
    }
    const text = `cannot write ${touched[0] ?? ''}: other hosts changed it during ${String(ATTEMPTS)} attempts. Try again`;
    throw new AppError('conflict', text);
  }

  /**
   * Checks in shared state that the cluster is not being taken down.
   * @throws `conflict`
   */
  async rejectDuringTeardown(ctx: Ctx, name: string): Promise<void> {
    if ((await this.#state.get(ctx, keys.teardown)) === null) return;
    const text = `volume ${name} is unavailable: the cluster is being taken down ("docker openebs cluster down")`;
    throw new AppError('conflict', text);
  }
}
