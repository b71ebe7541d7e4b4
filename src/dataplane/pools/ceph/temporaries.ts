/** Names the captures and private copies of this process, and deletes those that a crash has left in Ceph. */
import { createHash, randomBytes } from 'node:crypto';
import { imageOf } from './names.js';
import { type RbdPool, unlessAbsent } from './rbd-pool.js';

/** Begins the name of a capture in Ceph. A tag follows. */
export const CAPTURE_PREFIX = 'openebs-capture-';

const HOUR_MS = 60 * 60_000;
/** Another host may still use its captures and private copies. After this time, they count as abandoned. */
const ABANDONED_MS = 7 * 24 * HOUR_MS;

/** Hands out tags. A tag has the form HOST-TIME-RANDOM. */
export class Temporaries {
  readonly #host: string;
  readonly #inUse = new Set<string>();
  /** By pool, and by volume ID: the last sweep by the monotonic clock. */
  readonly #sweptAtMs = new Map<string, number>();

  constructor(node: string) {
    this.#host = createHash('sha256').update(node).digest('hex').slice(0, 12);
  }

  /** Sweeps keep the capture or copy with this tag until `release`. */
  newTag(): string {
    const tag = `${this.#host}-${String(Date.now())}-${randomBytes(4).toString('hex')}`;
    this.#inUse.add(tag);
    return tag;
  }

  release(tag: string): void {
    this.#inUse.delete(tag);
  }

  /**
   * Deletes the orphaned captures of a volume, and the orphaned private copies of its pool. Runs at most once
   * an hour.
   */
  async sweep(pool: RbdPool, volumeId: string): Promise<void> {
    const image = imageOf(volumeId);
    await this.#hourly(volumeId, async () => {
      for (const { name } of await pool.allSnapshots(image))
        if (name.startsWith(CAPTURE_PREFIX) && this.#isOrphaned(name.slice(CAPTURE_PREFIX.length)))
          await unlessAbsent(pool.snap('rm', image, name));
    });
    await this.#hourly(`pool ${pool.name}`, async () => {
      for (const { name, kind, detail } of await pool.images())
        if (kind === 'private' && this.#isOrphaned(detail)) await pool.remove(name);
    });
  }

  async #hourly(key: string, work: () => Promise<void>): Promise<void> {
    if (performance.now() - (this.#sweptAtMs.get(key) ?? -Infinity) < HOUR_MS) return;
    this.#sweptAtMs.set(key, performance.now());
    await work().catch((reason: unknown) => {
      this.#sweptAtMs.delete(key);
      throw reason;
    });
  }

  #isOrphaned(tag: string): boolean {
    const [host, time] = tag.split('-');
    return host === this.#host ? !this.#inUse.has(tag) : Date.now() - Number(time) > ABANDONED_MS;
  }
}
