/** Keeps creates, removals and mounts out while the host joins or leaves a cluster. */
import type { Ctx } from '../../context.js';
import { AppError } from '../../errors.js';
import { pollUntil } from '../../lib/poll.js';

const POLL_MS = 20;

export class CallGate {
  /** Why creates and mounts are rejected now. */
  #paused: string | null = null;
  /** Names of the volumes that are being created or mounted. */
  readonly #inProgress = new Map<symbol, string>();

  /**
   * Rejects creates and mounts until the returned function is called. Resolves when those in progress have
   * finished, so that the records no longer change.
   * @throws AppError `conflict` if it is already paused, `in_use` with the volumes in progress if ctx.signal
   * aborts
   */
  async pause(ctx: Ctx, why: string): Promise<() => void> {
    if (this.#paused !== null) throw new AppError('conflict', this.#paused);
    this.#paused = why;
    if (!(await pollUntil(ctx, { everyMs: POLL_MS }, () => this.#inProgress.size === 0))) {
      this.#paused = null;
      const names = [...new Set(this.#inProgress.values())].join(', ');
      const text = `volumes are being created or mounted on this host: ${names}; try again`;
      throw new AppError('in_use', text);
    }
    return () => {
      this.#paused = null;
    };
  }

  /**
   * Runs a call that creates, removes or mounts a volume, so that `pause` waits for it.
   * @throws `unavailable` while paused
   */
  async run<T>(name: string, call: () => Promise<T>): Promise<T> {
    if (this.#paused !== null)
      throw new AppError(
        'unavailable',
        `volume ${name} is unavailable: ${this.#paused}; try again in a moment`,
      );
    const key = Symbol(name);
    this.#inProgress.set(key, name);
    try {
      return await call();
    } finally {
      this.#inProgress.delete(key);
    }
  }
}
