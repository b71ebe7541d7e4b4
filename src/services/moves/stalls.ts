/** Measures for how long the passes of each move have been failing without getting any further. */

interface Stall {
  /** The most that any attempt has done. */
  doneBytes: number;
  /** When an attempt has first failed after that; null if none has. */
  since: number | null;
}

/** Its keys are the IDs of operations. A new process starts from zero. */
export class Stalls {
  readonly #stalls = new Map<string, Stall>();

  /** An attempt that gets further than all before it ends the stall, so a long copy survives an unreliable network. */
  noteProgress(operation: string, doneBytes: number): void {
    if (doneBytes > (this.#stalls.get(operation)?.doneBytes ?? 0))
      this.#stalls.set(operation, { doneBytes, since: null });
  }

  /** Returns for how many milliseconds the attempts have been failing. */
  noteFailure(operation: string): number {
    const stall = this.#stalls.get(operation) ?? { doneBytes: 0, since: null };
    this.#stalls.set(operation, stall);
    const now = performance.now();
    stall.since ??= now;
    return now - stall.since;
  }

  /** Call it when a pass has succeeded, or the move has ended. */
  forget(operation: string): void {
    this.#stalls.delete(operation);
  }
}
