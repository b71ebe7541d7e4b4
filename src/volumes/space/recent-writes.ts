/** Finds out from repeated measurements whether somebody is filling a volume or a disk now, and how fast. */

/** Writes of this time count as recent. */
const WINDOW_MS = 3000;
/**
 * This many samples are kept even if they are older than the window: a busy host or a Ceph pool is measured
 * less often.
 */
const MIN_SAMPLES = 3;

interface Sample {
  /** By the monotonic clock. */
  readonly atMs: number;
  readonly usedBytes: number;
}

/** Remembers the last measurements of each volume or disk. */
export class RecentWrites {
  readonly #samples = new Map<string, Sample[]>();
  readonly #maxAgeMs: number;

  /** @param maxAgeMs older measurements never count */
  constructor(maxAgeMs: number) {
    this.#maxAgeMs = maxAgeMs;
  }

  /**
   * Adds a measurement, and returns the bytes that were written in the last moments. A single jump does not
   * count: a program that has allocated a file is not about to do it again.
   * @param isFull no space is left. Then a jump counts too, because its program probably wanted to write more
   */
  note(key: string, usedBytes: number, isFull = false): number {
    const atMs = performance.now();
    const earlier = (this.#samples.get(key) ?? []).filter((one) => atMs - one.atMs <= this.#maxAgeMs);
    const all = [...earlier, { atMs, usedBytes }];
    const samples = all.filter(
      (one, index) => atMs - one.atMs <= WINDOW_MS || index >= all.length - MIN_SAMPLES,
    );
    this.#samples.set(key, samples);
    const steps = samples.slice(1).map((one, index) => one.usedBytes - (samples[index]?.usedBytes ?? 0));
    const [largest = 0, second = 0] = steps.filter((step) => step > 0).sort((one, other) => other - one);
    // Deletions are subtracted, because they make room for the same amount of writes.
    const total = steps.reduce((sum, step) => sum + step, 0);
    return Math.max(0, isFull ? total : total - (largest - second));
  }

  /** Frees the memory of a volume or disk that is no longer measured. */
  forget(key: string): void {
    this.#samples.delete(key);
  }
}
