/** Decides when a deleted volume has been in the trash for long enough, without trusting the wall clock alone. */

/** After a boot, the clock has this long to become correct. */
const GRACE_MS = 3_600_000;
/** If the clock says that a volume should have been purged longer ago than this, the clock is probably wrong. */
const PLAUSIBLE_MS = 30 * 86_400_000;

/** When this process has first seen a deleted volume. */
interface Sighting {
  readonly deletedAtMs: number;
  /** By the monotonic clock. */
  readonly seenAtMs: number;
  /** How long after that the wall clock may end its time. */
  readonly leastWaitMs: number;
}

/** Remembers by the monotonic clock how long each deleted volume has been known. */
export class Expiry {
  readonly #keepMs: number;
  /** By volume ID. */
  readonly #sightings = new Map<string, Sighting>();

  constructor(keepMs: number) {
    this.#keepMs = keepMs;
  }

  /** Starts to measure the time of a volume, unless that has begun already. */
  see(volumeId: string, deletedAtMs: number): Sighting {
    const known = this.#sightings.get(volumeId);
    if (known?.deletedAtMs === deletedAtMs) return known;
    const sighting = {
      deletedAtMs,
      seenAtMs: performance.now(),
      leastWaitMs: leastWaitMs(this.#leftMs(deletedAtMs)),
    };
    this.#sightings.set(volumeId, sighting);
    return sighting;
  }

  /** True if the volume's time in the trash is over. The first call for a volume starts to measure. */
  isOver(volumeId: string, deletedAtMs: number): boolean {
    const sighting = this.see(volumeId, deletedAtMs);
    const waitedMs = performance.now() - sighting.seenAtMs;
    return waitedMs >= this.#keepMs || (this.#leftMs(deletedAtMs) <= 0 && waitedMs >= sighting.leastWaitMs);
  }

  #leftMs(deletedAtMs: number): number {
    return deletedAtMs + this.#keepMs - Date.now();
  }

  /** Forgets the volumes that have left the trash. */
  keepOnly(volumeIds: ReadonlySet<string>): void {
    for (const id of this.#sightings.keys()) if (!volumeIds.has(id)) this.#sightings.delete(id);
  }
}

function leastWaitMs(leftMs: number): number {
  if (leftMs > 0) return leftMs;
  return -leftMs < PLAUSIBLE_MS ? GRACE_MS : Infinity;
}
