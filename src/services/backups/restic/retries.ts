/** Follows the retries that restic reports. By itself, it would retry each request for 15 minutes. */

/**
 * Longer than restic's longest pause plus its connection timeout. A retry after this pause starts a new
 * series.
 */
const SERIES_PAUSE_MS = 150_000;

/**
 * Decides when a command should give up. It decides only when a request fails, never during one: on a slow
 * connection, a successful request can take many minutes.
 */
export class ResticRetries {
  /** What restic has said about its last failed request. */
  lastError = 'no answer';
  readonly #limitMs: number;
  /** When the current series of failures began, and when its last one was. By the monotonic clock. */
  #firstAt = -Infinity;
  #lastAt = -Infinity;

  constructor(limitMs: number) {
    this.#limitMs = limitMs;
  }

  /**
   * Takes a line of standard error. Returns true if requests have failed for too long, or with a permanent
   * error.
   */
  shouldGiveUpAfter(line: string): boolean {
    if (line.includes('operation successful after')) this.#lastAt = -Infinity;
    if (!line.includes('returned error, retrying')) return false;
    this.lastError = line.replace(/ returned error, retrying after \S+/, ':');
    const now = performance.now();
    if (now - this.#lastAt > SERIES_PAUSE_MS) this.#firstAt = now;
    this.#lastAt = now;
    return now - this.#firstAt >= this.#limitMs || line.includes('bucket does not exist');
  }
}
