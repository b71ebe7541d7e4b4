/** Has each target checked when its idle time ends, so that it falls asleep then, and not only at the next regular check. */
import { KeyedMutex } from '../../lib/keyed-mutex.js';

/** Timers cannot wait for weeks. The regular check finds such a target. */
const MAX_TIMER_MS = 2 ** 31 - 1;

/** One timer for each target that is idle and still awake. */
export class SleepTimers {
  readonly #signal: AbortSignal;
  readonly #check: (name: string) => Promise<void>;
  /** By volume name. */
  readonly #timers = new Map<string, NodeJS.Timeout>();
  /** One volume at a time waits for its check, so that mounts of the others do not. */
  readonly #locks = new KeyedMutex();

  constructor(signal: AbortSignal, check: (name: string) => Promise<void>) {
    this.#signal = signal;
    this.#check = check;
  }

  /** Replaces the volume's timer. If `inMs` is 0, something has prevented the sleep: the regular check retries. */
  set(name: string, inMs: number): void {
    clearTimeout(this.#timers.get(name));
    this.#timers.delete(name);
    if (inMs <= 0 || inMs >= MAX_TIMER_MS) return;
    const fallAsleep = () => {
      this.#timers.delete(name);
      this.#locks.run('', this.#signal, () => this.#check(name)).catch(() => undefined);
    };
    this.#timers.set(name, setTimeout(fallAsleep, inMs + 1).unref());
  }
}
