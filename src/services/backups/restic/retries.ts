/** Follows the retries that restic reports. By itself, it would retry each request for 15 minutes. */

/** More than restic's longest pause and its limit for a connection together. After that, a retry belongs to another failure. */
const SERIES_GAP_MS = 150_000;

/**
 * Decides when a command should give up. It only does so at a failure, never while a request is under way: on a slow line, one that
 * succeeds can take many minutes.
 */
export class Retries {
  /** What restic has said about its last failed request. */
  lastError = 'no answer';
  readonly #limitMs: number;
  /** When the current series of failures began, and when its last one was. By the monotonic clock. */
  #firstAt = -Infinity;
  #lastAt = -Infinity;

  constructor(limitMs: number) {
    this.#limitMs = limitMs;
  }

  /** Takes a line of standard error. Returns true if requests have failed for too long, or for a reason that stays. */
  isHopelessAfter(line: string): boolean {
    if (line.includes('operation successful after')) this.#lastAt = -Infinity;
    if (!line.includes('returned error, retrying')) return false;
    this.lastError = line.replace(/ returned error, retrying after \S+/, ':');
    const now = performance.now();
    if (now - this.#lastAt > SERIES_GAP_MS) this.#firstAt = now;
    this.#lastAt = now;
    return now - this.#firstAt >= this.#limitMs || line.includes('bucket does not exist');
  }
}
