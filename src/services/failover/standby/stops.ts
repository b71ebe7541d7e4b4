/**
 * Measures how long the containers of this host have been stopped. A stop counts only when it has lasted,
 * because the host may die in the middle of a restart.
 */
export class Stops {
  readonly #lastingMs: number;
  /** Project -> container -> when it was first seen stopped, by the monotonic clock. */
  readonly #since = new Map<string, Map<string, number>>();

  constructor(lastingMs: number) {
    this.#lastingMs = lastingMs;
  }

  /**
   * Returns those of the containers whose stop has lasted, and forgets all that are not named.
   * @param stopped the names of the containers that should run by the record, and do not
   */
  note(project: string, stopped: readonly string[]): string[] {
    const [nowMs, before] = [performance.now(), this.#since.get(project)];
    const since = new Map(stopped.map((name) => [name, before?.get(name) ?? nowMs]));
    if (since.size === 0) this.#since.delete(project);
    else this.#since.set(project, since);
    return [...since].flatMap(([name, sinceMs]) => (nowMs - sinceMs >= this.#lastingMs ? name : []));
  }

  /** Returns the milliseconds until the next stop of the project counts; Infinity if none is due. */
  msToNext(project: string): number {
    const times = [...(this.#since.get(project)?.values() ?? [])];
    return Math.min(...times.map((sinceMs) => sinceMs + this.#lastingMs - performance.now()));
  }
}
