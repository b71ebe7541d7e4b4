/** Shared state that answers only after a preparation has succeeded. Each call starts it, or waits for it. */
import type { Ctx } from '../../context.js';
import { AppError } from '../../errors.js';
import { shareCalls } from '../../lib/shared-calls.js';
import { sleep, unlessAborted } from '../../lib/sleep.js';
import type {
  Entry,
  KeySelection,
  Lease,
  State,
  StateSnapshot,
  Transaction,
  TransactResult,
  Watch,
  WatchListener,
} from './state.js';

const RETRY_MS = 500;

export class PreparedState implements State {
  readonly readAll: State['readAll'];
  readonly #life: Ctx;
  readonly #state: State;
  readonly #prepare: () => Promise<void>;
  #isPrepared = false;

  /** @param prepare uses `state` itself, and must be idempotent */
  constructor(life: Ctx, state: State, prepare: () => Promise<void>) {
    const { readAll } = state;
    this.#life = life;
    this.#state = state;
    this.#prepare = shareCalls(async () => {
      if (!this.#isPrepared) await prepare();
      this.#isPrepared = true;
    });
    this.readAll =
      readAll &&
      (async (ctx: Ctx, selections: readonly KeySelection[]) => {
        await this.#untilPrepared(ctx);
        return readAll.call(state, ctx, selections);
      });
  }

  async get(ctx: Ctx, key: string): Promise<Entry | null> {
    await this.#untilPrepared(ctx);
    return this.#state.get(ctx, key);
  }

  async range(ctx: Ctx, prefix: string): Promise<StateSnapshot> {
    await this.#untilPrepared(ctx);
    return this.#state.range(ctx, prefix);
  }

  async transact(ctx: Ctx, transaction: Transaction): Promise<TransactResult> {
    await this.#untilPrepared(ctx);
    return this.#state.transact(ctx, transaction);
  }

  watch(prefix: string, listener: WatchListener): Watch {
    const closed = new AbortController();
    const signal = AbortSignal.any([closed.signal, this.#life.signal]);
    let watch: Watch | null = null;
    const begin = async () => {
      while (!this.#isPrepared && !signal.aborted) await this.#prepare().catch(() => sleep(RETRY_MS, signal));
      if (!signal.aborted) watch = this.#state.watch(prefix, listener);
    };
    void begin();
    return {
      close() {
        closed.abort();
        watch?.close();
      },
    };
  }

  lease(ctx: Ctx, ttlMs: number, id?: string): Promise<Lease> {
    return this.#state.lease(ctx, ttlMs, id);
  }

  close(): Promise<void> {
    return this.#state.close();
  }

  async #untilPrepared({ signal }: Ctx): Promise<void> {
    if (this.#isPrepared) return;
    await unlessAborted(this.#prepare(), signal).catch((cause: unknown) => {
      throw signal.aborted ? new AppError('unavailable', 'etcd has not answered yet', { cause }) : cause;
    });
  }
}
