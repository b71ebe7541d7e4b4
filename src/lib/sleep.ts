import { once } from 'node:events';
import { setTimeout as delay } from 'node:timers/promises';

/** Waits ms, or until the signal aborts. Never rejects. Does not keep the process alive. */
export async function sleep(ms: number, signal?: AbortSignal): Promise<void> {
  await delay(ms, undefined, { ref: false, ...(signal ? { signal } : {}) }).catch(() => undefined);
}

export async function whenAborted(signal: AbortSignal): Promise<void> {
  if (!signal.aborted) await once(signal, 'abort');
}

/** A timer can end this much too early. */
const EARLY_MS = 2;

/**
 * Waits until the monotonic clock reaches the next multiple of `ms`. So regular checks wake the process
 * together, which costs less than one wake-up for each.
 */
export function sleepToNextTick(ms: number, signal?: AbortSignal): Promise<void> {
  return sleep(msToNextTick(ms), signal);
}

/** The milliseconds that `sleepToNextTick` would wait now. */
export function msToNextTick(ms: number): number {
  return ms + EARLY_MS - ((performance.now() + EARLY_MS) % ms);
}

/**
 * Settles like the promise, or rejects with the signal's reason if the signal aborts first. The promise
 * itself continues.
 */
export async function unlessAborted<T>(promise: Promise<T>, signal: AbortSignal): Promise<T> {
  // If the signal has already aborted, nobody awaits the promise. Without this handler, its rejection would
  // end the process.
  promise.catch(() => undefined);
  const aborted = Promise.withResolvers<never>();
  const abort = () => {
    aborted.reject(signal.reason);
  };
  signal.addEventListener('abort', abort);
  try {
    signal.throwIfAborted();
    return await Promise.race([promise, aborted.promise]);
  } finally {
    signal.removeEventListener('abort', abort);
  }
}

/**
 * Resolves like `work`, or with undefined if the signal aborts first. Work that has begun continues, and none
 * begins after that.
 */
export async function untilAborted<T>(work: () => Promise<T>, signal?: AbortSignal): Promise<T | undefined> {
  if (signal === undefined) return work();
  if (isAborted(signal)) return undefined;
  return unlessAborted(work(), signal).catch((reason: unknown) => {
    if (signal.aborted) return undefined;
    throw reason;
  });
}

/**
 * Reads the signal again. TypeScript remembers an earlier `signal.aborted === false`, even after an await.
 */
export function isAborted(signal: AbortSignal): boolean {
  return signal.aborted;
}

/** The pause of a loop. A request ends the current pause, or else the next one. */
export class InterruptiblePause {
  #pause = new AbortController();

  request(): void {
    this.#pause.abort();
  }

  /** Pauses for `ms`. Returns true if a request has ended the pause. */
  sleep(ms: number, signal: AbortSignal): Promise<boolean> {
    return this.during((paused) => sleep(ms, paused), signal);
  }

  /**
   * Pauses until `wait` resolves, which it must do when its signal aborts. Returns true if a request has
   * ended the pause.
   */
  async during(wait: (paused: AbortSignal) => Promise<void>, signal: AbortSignal): Promise<boolean> {
    await wait(AbortSignal.any([signal, this.#pause.signal]));
    const wasRequested = this.#pause.signal.aborted;
    this.#pause = new AbortController();
    return wasRequested;
  }
}
