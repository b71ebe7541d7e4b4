/**
 * Rewrites the most fragmented parts of backing files. Each write to a shared block splits an extent, and a
 * snapshot holds the writers for each extent.
 *
 * A rewritten block is no longer shared. So it takes space that its replica has claimed already (claims.ts),
 * and none of another volume. But the next snapshot claims that space again, so the work leaves room for it.
 */
import type { Ctx } from '../../../context.js';
import { KeyedMutex } from '../../../lib/keyed-mutex.js';
import type { BlockCounts } from '../claims.js';
import { type PoolDisk, reserveOf, shortfallOf } from '../pool-space.js';
import type { ReplicaKey } from '../replica.js';
import type { FileClaims } from './claims.js';
import { defragmentFile } from './keeper-jobs.js';
import { backingFile } from './layout.js';
import { diskOf } from './pool-directory.js';
import type { PoolPaths } from './pool-probe.js';
import type { StagingArea } from './staging.js';

interface Parts {
  readonly paths: PoolPaths;
  readonly staging: StagingArea;
  readonly claims: Pick<FileClaims, 'count' | 'isCounted'>;
}

/** This part of a pool stays free for its volumes to grow. */
const SPARED_PART = 0.1;
/** Docker needs the disk of a growing pool too. */
const SPARED_PART_OF_GROWING = 0.25;

export class Defragmenter {
  readonly #parts: Parts;
  /** One replica of a pool at a time, so that two do not count on the same space. */
  readonly #locks = new KeyedMutex();
  /** By volume ID. */
  readonly #running = new Map<string, AbortController>();

  constructor(parts: Parts) {
    this.#parts = parts;
  }

  /**
   * Implements `Snapshots.defragment`.
   * @param countExcess returns the number of extents to remove. It runs after the wait for other replicas
   */
  run(ctx: Ctx, replica: ReplicaKey, countExcess: () => Promise<number>): Promise<'ended' | 'interrupted'> {
    return this.#locks.run(replica.pool, ctx.signal, async () => {
      const interruption = new AbortController();
      const signal = AbortSignal.any([ctx.signal, interruption.signal]);
      this.#running.set(replica.volumeId, interruption);
      try {
        await this.#removeExtents({ ...ctx, signal }, replica, await countExcess());
        return 'ended';
      } catch (reason) {
        if (interruption.signal.aborted) return 'interrupted';
        throw reason;
      } finally {
        this.#running.delete(replica.volumeId);
      }
    });
  }

  /** Stops the work on a replica. Does not wait: the last range can do no harm. */
  interrupt({ volumeId }: ReplicaKey): void {
    this.#running.get(volumeId)?.abort();
  }

  async #removeExtents(ctx: Ctx, replica: ReplicaKey, extents: number): Promise<void> {
    const { claims, paths, staging } = this.#parts;
    const { pool } = replica;
    // The blocks of other replicas can only be shared with the snapshots of another program.
    if (extents <= 0 || !(await claims.isCounted(replica))) return;
    const counts = await claims.count(replica);
    const disk = await diskOf(paths, pool);
    const maxBytes = spareBytes(disk, counts);
    if (maxBytes <= 0) return;
    await using scratch = await staging.open(replica);
    const file = paths.view(backingFile(paths, replica));
    const otherClaims = Math.max(0, (disk.claimedBytes ?? 0) - Math.min(maxBytes, counts.sharedBytes));
    const reserveBytes = reserveOf(disk) + otherClaims;
    const request = { pool, file, directory: scratch.directory, extents, maxBytes, reserveBytes };
    // The claim has fallen by what the disk has lost.
    await defragmentFile(ctx, paths, request).finally(() => claims.count(replica));
  }
}

/**
 * Returns how much may be rewritten. A scheduled snapshot needs twice as much free space as it shares anew
 * (volumes/space/snapshot-space.ts).
 */
function spareBytes(space: PoolDisk, { shareableBytes, sharedBytes }: BlockCounts): number {
  const spared = space.growthBytes === undefined ? SPARED_PART : SPARED_PART_OF_GROWING;
  const freeBytes = -shortfallOf(space) - spared * space.sizeBytes;
  return Math.floor(freeBytes / 2 - Math.max(0, shareableBytes - sharedBytes));
}
