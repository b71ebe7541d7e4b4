/**
 * Recognizes the space of deleted files that will soon return to the disk: ext4 and xfs discard it some
 * seconds after the deletion. If a balloon takes such blocks first, the disk does not get them back until the
 * balloon shrinks.
 */

const RETURN_MS = 15_000;
const MIN_BYTES = 64 * 2 ** 20;

interface Unused {
  /** Bytes that have not returned in time, for example because the volume is mounted with `nodiscard`. */
  readonly stays: number;
  /** When more than that was noticed, by the monotonic clock. */
  readonly sinceMs: number | null;
}

/** Remembers for each volume how much unused space it occupies on the disk, and since when. */
export class ReturningSpace {
  readonly #unused = new Map<string, Unused>();

  /**
   * Returns how many bytes the disk will probably get back from a volume.
   * @param unused bytes that are allocated to the volume, but contain neither data nor metadata
   */
  of(volumeId: string, unused: number): number {
    const { stays, sinceMs } = this.#unused.get(volumeId) ?? { stays: 0, sinceMs: null };
    if (unused < stays + MIN_BYTES) {
      this.#unused.set(volumeId, { stays: Math.max(0, Math.min(stays, unused)), sinceMs: null });
      return 0;
    }
    const now = performance.now();
    const isLate = sinceMs !== null && now - sinceMs >= RETURN_MS;
    this.#unused.set(
      volumeId,
      isLate ? { stays: unused, sinceMs: null } : { stays, sinceMs: sinceMs ?? now },
    );
    return isLate ? 0 : unused - stays;
  }
}
