/**
 * Measures how long no initiator has needed each target of this host, to know when it may fall asleep
 * (VSM_IDLE).
 */
export class IdleTimes {
  readonly #limitMs: number;
  /** Volume ID -> since when its target is idle, by the monotonic clock; null: it is asleep. */
  readonly #since = new Map<string, number | null>();

  /** @param limitMs Infinity: targets never sleep */
  constructor(limitMs: number) {
    this.#limitMs = limitMs;
  }

  /**
   * Records the state of a target. Call it with each observation. A new plugin process counts from its first
   * one.
   */
  note(volumeId: string, state: 'needed' | 'idle' | 'asleep'): void {
    if (state === 'needed') this.#since.delete(volumeId);
    else
      this.#since.set(volumeId, state === 'asleep' ? null : (this.#since.get(volumeId) ?? performance.now()));
  }

  /**
   * Returns whether the target was asleep at the last observation, or undefined if it was needed or not
   * observed.
   */
  isAsleep(volumeId: string): boolean | undefined {
    return this.#since.has(volumeId) ? this.#since.get(volumeId) === null : undefined;
  }

  /**
   * Returns the time until the target may fall asleep: 0 if it may now, and Infinity if it is needed or
   * asleep already.
   */
  sleepsInMs(volumeId: string): number {
    const since = this.#since.get(volumeId) ?? Infinity;
    return Math.max(0, since + this.#limitMs - performance.now());
  }
}
