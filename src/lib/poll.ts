import { sleep } from './sleep.js';

export interface Polling {
  readonly everyMs: number;
  /** Unlike a deadline, this limit does not grow while the process is overloaded. Default: none. */
  readonly forMs?: number;
}

/**
 * Waits until `isDone` says so. Returns false if the signal has aborted or the time has passed first: it
 * asks once more even then.
 */
export async function pollUntil(
  { signal }: { readonly signal: AbortSignal },
  { everyMs, forMs = Infinity }: Polling,
  isDone: () => boolean | Promise<boolean>,
): Promise<boolean> {
  const endMs = performance.now() + forMs;
  while (!(await isDone())) {
    if (signal.aborted || performance.now() > endMs) return false;
    await sleep(everyMs, signal);
  }
  return true;
}
