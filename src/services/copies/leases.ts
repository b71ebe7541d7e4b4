/**
 * A command holds a lease while it makes or tries a copy, and renews it. When the lease ends, however the
 * command has ended, the plugin removes the copy, unless the command has kept it.
 */
import { AppError } from '../../errors.js';

/** A busy host can keep a command from its next renewal for many seconds. */
export const LEASE_MS = 30_000;

interface Lease {
  readonly untilMs: number;
  /** The project that its command updates. */
  readonly updated: string | undefined;
  readonly end: AbortController;
}

export class Leases {
  readonly #leases = new Map<string, Lease>();

  /**
   * Begins or renews a lease.
   * @throws `conflict` if another command updates this project
   */
  renew(id: string, updated?: string): void {
    const isRival = ([other, lease]: [string, Lease]) =>
      other !== id && updated !== undefined && lease.updated === updated && this.leftMs(other) > 0;
    if ([...this.#leases].some(isRival))
      throw new AppError(
        'conflict',
        `another command is updating project ${updated ?? ''}: wait for its end`,
      );
    const { end = new AbortController(), untilMs = 0 } = this.#leases.get(id) ?? {};
    this.#leases.set(id, { untilMs: Math.max(untilMs, performance.now() + LEASE_MS), updated, end });
  }

  /** Begins a lease for work of this process. It lasts until `end`, or until the process ends. */
  hold(id: string): void {
    this.#leases.set(id, { untilMs: Infinity, updated: undefined, end: new AbortController() });
  }

  /** 0 if it has ended, or has never begun. At most `LEASE_MS`. */
  leftMs(id: string): number {
    const leftMs = (this.#leases.get(id)?.untilMs ?? 0) - performance.now();
    return Math.min(LEASE_MS, Math.max(0, leftMs));
  }

  /** Aborts at the end of the lease. */
  signalOf(id: string): AbortSignal {
    return this.#leases.get(id)?.end.signal ?? AbortSignal.abort();
  }

  end(id: string): void {
    this.#leases.get(id)?.end.abort();
    this.#leases.delete(id);
  }
}
