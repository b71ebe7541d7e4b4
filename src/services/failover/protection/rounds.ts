/** Repeats background work for many names, without a timer for a name that needs none. */
import type { Ctx } from '../../../context.js';
import { AppError } from '../../../errors.js';
import { InterruptiblePause, isAborted, sleep } from '../../../lib/sleep.js';

/** Resolves with the milliseconds until the next round, or with null to wait for a request. */
export type Round = (name: string) => Promise<number | null>;

/** Compose causes many events in a row. */
const GATHER_MS = 250;
const RETRY_MS = 3000;

/** Runs one round at a time for each name, and different names side by side. It repeats a round that has failed. */
export class Rounds {
  readonly #ctx: Ctx;
  readonly #what: string;
  readonly #round: Round;
  readonly #pauses = new Map<string, InterruptiblePause>();

  /** @param what completes "cannot ..." in the log */
  constructor(ctx: Ctx, what: string, round: Round) {
    this.#ctx = ctx;
    this.#what = what;
    this.#round = round;
  }

  /** The names that have a round in progress or planned. */
  names(): string[] {
    return [...this.#pauses.keys()];
  }

  /** Begins a round soon, or after the one that is in progress. */
  request(name: string): void {
    const pause = this.#pauses.get(name);
    if (pause) pause.request();
    else void this.#repeat(name);
  }

  async #repeat(name: string): Promise<void> {
    const { log, signal } = this.#ctx;
    let lastError = '';
    for (let isDue = true; isDue && !signal.aborted;) {
      // The round serves all requests up to its beginning.
      this.#pauses.set(name, new InterruptiblePause());
      await sleep(GATHER_MS, signal);
      const pause = new InterruptiblePause();
      this.#pauses.set(name, pause);
      let nextMs: number | null = RETRY_MS;
      try {
        nextMs = await this.#round(name);
        lastError = '';
      } catch (err) {
        const { message } = AppError.from(err);
        if (message !== lastError && !isAborted(signal))
          log.warn({ err, name }, `cannot ${this.#what}, retrying`);
        lastError = message;
      }
      isDue = (await pause.sleep(nextMs ?? 0, signal)) || nextMs !== null;
    }
    this.#pauses.delete(name);
  }
}
