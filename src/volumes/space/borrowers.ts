/**
 * Finds the volumes that write, however slowly, into space that they have borrowed from the reserve of their
 * disk (`loanFromReserve`).
 */

/** Smaller writes may be only the metadata of an idle file system. */
const WRITTEN_BYTES = 2 ** 20;

/** A measurement of a mounted volume. */
export interface Borrower {
  readonly id: string;
  readonly balloon: number;
  readonly used: number;
}

/** Remembers what the volumes of each disk used when the disk ran out of space for them. */
export class Borrowers {
  /** By disk, then by volume ID. */
  readonly #before = new Map<string, Map<string, Borrower>>();

  /**
   * Adds a measurement, and returns the volumes that have written since the first one.
   * @param volumes all volumes on the disk; empty if the disk has enough space for them
   */
  note<Volume extends Borrower>(diskId: string, volumes: readonly Volume[]): Volume[] {
    const earlier = this.#before.get(diskId);
    const firstOf = (now: Borrower) => {
      const first = earlier?.get(now.id);
      // Only what it has written since its balloon last changed, or since it last deleted files, counts.
      return first?.balloon === now.balloon && first.used <= now.used ? first : now;
    };
    this.#before.set(diskId, new Map(volumes.map((now) => [now.id, firstOf(now)])));
    return volumes.filter((now) => now.used - firstOf(now).used >= WRITTEN_BYTES);
  }
}
