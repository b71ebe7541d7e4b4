/**
 * Asks for a larger size when a volume with the option `autogrow` is nearly full, or is smaller than the disk
 * with which it grows (disk-size.ts). Runs on the host that has the volume mounted.
 */
import { type Ctx, withDeadline } from '../../context.js';
import type { FileSystemSpace } from '../../dataplane/file-systems/balloon.js';
import type { Pools } from '../../dataplane/pools/pools.js';
import type { VolumeRecord } from '../../cluster/state/records.js';
import { fileSystemBytesOf, withWantedSize } from '../records/growth.js';
import type { VolumeRecords } from '../records/volume-records.js';
import { activeReplica, withController } from '../records/volume.js';
import { growsWithDisk, sizeOnDisk } from './disk-size.js';
import type { Use, VolumeUse } from './volume-use.js';

export interface AutogrowDeps {
  readonly node: string;
  readonly pools: Pools;
  readonly records: VolumeRecords;
  readonly use: VolumeUse;
}

const FULL_SHARE = 0.9;
const GROWTH_FACTOR = 1.5;
const MIB = 2 ** 20;
const RECORD_MS = 3000;
/** Pause before this host asks again for a size that the pool has refused. */
const RETRY_MS = 60_000;
/** A volume follows a disk that is this much larger. The sizes of ZFS and of Ceph change all the time. */
const LARGER_DISK = 1.02;
/** Pause between two questions for the size of a shared pool, each of which starts a program. */
const SHARED_POOL_MS = 300_000;

/**
 * Returns the size to which a volume should grow now; null: it should stay as it is.
 * @param diskBytes the size of the disk of its pool; 0 if that is unknown
 */
export function nextSize(
  volume: VolumeRecord,
  use: FileSystemSpace & Pick<Use, 'sizeBytes'>,
  diskBytes: number,
): number | null {
  const { autogrowBytes, wantedBytes } = volume;
  const sizeBytes = fileSystemBytesOf(volume);
  const isGrowing = wantedBytes > sizeBytes || use.sizeBytes !== sizeBytes;
  if (isGrowing || sizeBytes >= autogrowBytes) return null;
  if (growsWithDisk(volume) && sizeOnDisk(diskBytes) > sizeBytes * LARGER_DISK) return sizeOnDisk(diskBytes);
  // With a balloon, the pool cannot even provide the space that the volume has.
  if (use.balloon > 0 || use.free > sizeBytes * (1 - FULL_SHARE)) return null;
  return Math.min(autogrowBytes, Math.ceil((sizeBytes * GROWTH_FACTOR) / MIB) * MIB);
}

/** Applies `nextSize` to the volumes of this host. */
export class Autogrow {
  readonly #deps: AutogrowDeps;
  /** Volume ID -> when this host has last asked for a larger size, by the monotonic clock. */
  readonly #askedAt = new Map<string, number>();
  /** By name. The time is by the monotonic clock. */
  readonly #sharedPools = new Map<string, { sizeBytes: number; askedAtMs: number }>();

  constructor(deps: AutogrowDeps) {
    this.#deps = deps;
  }

  /**
   * Call it after each measurement. Waits for nothing unless a volume must grow. Never rejects.
   * @returns the names of the volumes that are to grow
   */
  async check(ctx: Ctx): Promise<string[]> {
    const growing: string[] = [];
    const { node, records, use } = this.#deps;
    for (const [id, atMs] of this.#askedAt) if (performance.now() - atMs > RETRY_MS) this.#askedAt.delete(id);
    for (const volume of records.volumes()) {
      const measured = records.holder(volume.id) === node ? use.of(volume.id) : null;
      const sizeBytes = measured && nextSize(volume, measured, this.#diskBytesOf(volume, measured));
      const wasRefused = volume.growthFailure !== undefined && this.#askedAt.has(volume.id);
      if (sizeBytes === null || wasRefused) continue;
      await this.#ask(ctx, volume, sizeBytes);
      growing.push(volume.name);
    }
    return growing;
  }

  /** Returns 0 if the size is unknown, or does not matter. */
  #diskBytesOf(volume: VolumeRecord, { isBusy }: Use): number {
    if (!growsWithDisk(volume)) return 0;
    const { node, records, use } = this.#deps;
    const { node: host, pool } = activeReplica(volume);
    if (host === null) return this.#sharedPoolBytes(pool, isBusy);
    const pools = host === node ? use.pools() : records.nodeRecords().find(({ id }) => id === host)?.pools;
    return pools?.[pool]?.sizeBytes ?? 0;
  }

  /** Returns the last answer. Asks again in the background, but never for an idle volume. */
  #sharedPoolBytes(name: string, isBusy: boolean): number {
    const known = this.#sharedPools.get(name) ?? { sizeBytes: 0, askedAtMs: -Infinity };
    this.#sharedPools.set(name, known);
    if (isBusy && performance.now() - known.askedAtMs > SHARED_POOL_MS) {
      known.askedAtMs = performance.now();
      // `status` reports a pool that does not answer.
      const asking = this.#deps.pools.of(name).disk();
      void asking.then(({ sizeBytes }) => (known.sizeBytes = sizeBytes)).catch(() => undefined);
    }
    return known.sizeBytes;
  }

  async #ask(ctx: Ctx, volume: VolumeRecord, sizeBytes: number): Promise<void> {
    const { node, records } = this.#deps;
    this.#askedAt.set(volume.id, performance.now());
    try {
      await records.change(withDeadline(ctx, RECORD_MS), volume, (now) =>
        withController(withWantedSize(now, sizeBytes), node),
      );
      ctx.log.info({ volume: volume.name, sizeBytes }, 'extending the volume (autogrow)');
    } catch (err) {
      ctx.log.debug({ volume: volume.name, err }, 'cannot record a larger size for the volume yet: retrying');
    }
  }
}
