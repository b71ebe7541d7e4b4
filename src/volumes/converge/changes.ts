/**
 * Knows which volumes need no check. A volume is settled after a check has found nothing to do, until
 * something happens to it: a driver call, a change of its records, a Docker event, a change of its files or
 * mounts, or reads and writes.
 */

/**
 * A check this soon after a change does not settle the volume: for example, a program that has opened a file
 * may not have used it yet.
 */
const SETTLE_MS = 5000;

/** Tracks which volumes are settled, and when each has last changed. */
export class Changes {
  /** Volume name -> state of its containers at its last check (`fingerprintOf` in dataplane/sensors.ts). */
  readonly #settled = new Map<string, string>();
  /** Volume name -> time of its last change, by the monotonic clock, like all times here. */
  readonly #changedAt = new Map<string, number>();
  #allChangedAt = -Infinity;
  #anyChangeAt = performance.now();

  /**
   * Notes a change of the volume. Without a name, something has happened on the host that concerns no single
   * volume.
   */
  note(name?: string): void {
    this.#anyChangeAt = performance.now();
    if (name === undefined) return;
    this.#settled.delete(name);
    this.#changedAt.set(name, this.#anyChangeAt);
  }

  noteAll(): void {
    this.#allChangedAt = this.#anyChangeAt = performance.now();
    this.#settled.clear();
    this.#changedAt.clear();
  }

  /**
   * Begins a check of the volume, and returns the function to call if the check finds nothing to do.
   * Returns null if the last change is too recent to settle the volume.
   */
  beginCheck(name: string): ((fingerprint: string) => void) | null {
    const lastChange = () => Math.max(this.#allChangedAt, this.#changedAt.get(name) ?? -Infinity);
    const before = lastChange();
    this.#settled.delete(name);
    if (performance.now() - before < SETTLE_MS) return null;
    return (fingerprint) => {
      if (lastChange() === before) this.#settled.set(name, fingerprint);
    };
  }

  /** Returns the fingerprint with which the volume has settled, or undefined if it is not settled. */
  fingerprintOf(name: string): string | undefined {
    return this.#settled.get(name);
  }

  isSettled(name: string): boolean {
    return this.#settled.has(name);
  }

  /** Returns for how long nothing has changed. */
  quietMs(): number {
    return performance.now() - this.#anyChangeAt;
  }

  /** Forgets the volumes that do not exist any more. */
  keepOnly(names: ReadonlySet<string>): void {
    for (const known of [this.#settled, this.#changedAt])
      for (const name of known.keys()) if (!names.has(name)) known.delete(name);
  }
}
