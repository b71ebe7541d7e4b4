/** Measures the disks of this host and the volumes on them, for balloons.ts. */
import type { Ctx } from '../../context.js';
import type { FileSystemSpace } from '../../dataplane/file-systems/balloon.js';
import type { RecountScope } from '../../dataplane/pools/claims.js';
import { GROWTH_UNIT_BYTES, type PoolDisk, withoutGrowth } from '../../dataplane/pools/pool-space.js';
import type { Pools } from '../../dataplane/pools/pools.js';
import type { TargetRecord, VolumeRecord } from '../../cluster/state/records.js';
import { fileSystemBytesOf } from '../records/growth.js';
import { activeReplica, replicaOf } from '../records/volume.js';
import type { Trash } from '../trash/trash.js';
import { volumeSpace } from './balloon-plan.js';
import { RESIZE_MS } from './balloon-resizes.js';
import type { MountedVolume } from './disk-plan.js';
import { RecentWrites } from './recent-writes.js';
import type { RemoteBalloonsDeps } from './remote-balloons.js';
import { ReturningSpace } from './returning-space.js';

export interface BalloonsDeps extends RemoteBalloonsDeps {
  readonly pools: Pools;
  readonly trash: Trash;
}

/**
 * A writer needs room for this many times its recent writes: on a busy disk, a purge and the resize of a
 * balloon take seconds. The balloon of another host changes even later, because its size goes through shared
 * state.
 */
const LEAD = { local: 2, remote: 3 };
/** A volume with less free space counts as full. */
const FULL_BYTES = 4 * 2 ** 20;

export class DiskMeasurements {
  /** IDs of the volumes that get a huge balloon now. No container uses them yet, so plans leave them out. */
  readonly preparing = new Set<string>();
  readonly #deps: BalloonsDeps;
  readonly #returning = new ReturningSpace();
  /** By volume ID. */
  readonly #writes = new RecentWrites(2 * RESIZE_MS);

  constructor(deps: BalloonsDeps) {
    this.#deps = deps;
  }

  /** Volumes never get space that the image of a growing pool does not have yet. */
  async diskOf(pool: string): Promise<PoolDisk> {
    return withoutGrowth(await this.#deps.pools.of(pool).disk());
  }

  /** Returns null if the pool cannot be read. */
  findDisk(pool: string): Promise<PoolDisk | null> {
    return this.diskOf(pool).catch(() => null);
  }

  ownVolumes(): { volume: VolumeRecord; target: TargetRecord }[] {
    const { node, records } = this.#deps;
    const targets = new Map(records.targetsOn(node).map((target) => [target.volumeId, target]));
    return records.volumes().flatMap((volume) => {
      const target = targets.get(volume.id);
      return target ? [{ volume, target }] : [];
    });
  }

  /**
   * Returns a text that changes with all that a plan takes from the records. Most changes are of snapshots.
   */
  describeUse(): string {
    const { records } = this.#deps;
    const describe = ({ target, volume }: { volume: VolumeRecord; target: TargetRecord }) => [
      replicaOf(volume),
      fileSystemBytesOf(volume),
      records.holder(volume.id),
      target.balloonBytes,
    ];
    return JSON.stringify(this.ownVolumes().map(describe));
  }

  /** True if another host has mounted a volume of this one that is larger than this. */
  servesLargerThan(bytes: number): boolean {
    const { node, records } = this.#deps;
    return this.ownVolumes().some(
      ({ volume }) => replicaOf(volume).sizeBytes > bytes && records.isAttachedElsewhere(volume.id, node),
    );
  }

  /** Returns the pool, and the others on its disk that store volumes. */
  async #poolsOn(diskId: string, pool: string): Promise<Set<string>> {
    const sharing = new Set([pool]);
    for (const other of new Set(this.ownVolumes().map(({ volume }) => activeReplica(volume).pool))) {
      const found = other === pool ? null : await this.findDisk(other);
      if (found?.id === diskId) sharing.add(other);
    }
    return sharing;
  }

  /**
   * Tells a growing pool what its volumes have used but not written. It counts that space as free, so it
   * would stop growing while they get no more.
   */
  announcePending(ctx: Ctx, pool: string, bytes: number): void {
    if (bytes < GROWTH_UNIT_BYTES) return;
    this.#deps.pools
      .of(pool)
      .makeRoom(ctx, bytes)
      .catch((err: unknown) => {
        ctx.log.debug({ pool, err }, 'the image of the pool grows later');
      });
  }

  /** Counts the claims of the pool, and of the others on its disk. */
  async recountClaims(diskId: string, pool: string, scope: RecountScope): Promise<void> {
    for (const one of await this.#poolsOn(diskId, pool)) await this.#deps.pools.of(one).recountClaims(scope);
  }

  /** The disk of the pool, and all volumes on it that are mounted here or on other hosts. */
  async measureDisk(pool: string): Promise<{ disk: PoolDisk; volumes: MountedVolume[] }> {
    const own = this.ownVolumes();
    const disk = await this.diskOf(pool);
    const sharing = await this.#poolsOn(disk.id, pool);
    const here = own.filter(
      ({ volume }) => sharing.has(activeReplica(volume).pool) && !this.preparing.has(volume.id),
    );
    const spaces = await this.measure(here.map(({ volume }) => volume));
    const volumes = await Promise.all(
      here.map(({ volume, target }, index) => this.#mountedVolume(volume, target, spaces[index] ?? null)),
    );
    return { disk, volumes: volumes.filter((volume) => volume !== null) };
  }

  async #mountedVolume(
    volume: VolumeRecord,
    { balloonBytes: balloon = 0 }: TargetRecord,
    space: FileSystemSpace | null,
  ): Promise<MountedVolume | null> {
    const { node, pools, records } = this.#deps;
    const { volumeId: id, pool, sizeBytes } = replicaOf(volume);
    const about = { id, name: volume.name };
    if (!space && !records.isAttachedElsewhere(id, node)) {
      this.#writes.forget(id);
      return null;
    }
    const recentBytes = (usedBytes: number, isFull = false) =>
      this.#deps.trash.pools().size > 0 ? this.#writes.note(id, usedBytes, isFull) : 0;
    const file = await pools.of(pool).usage({ pool, volumeId: id });
    if (!file) return null;
    const { allocatedBytes: allocated, idleBytes: idle } = file;
    if (!space) {
      // The file system cannot be measured from this host. The allocated blocks include all that it has
      // written.
      const free = Math.max(0, sizeBytes - idle - allocated - balloon);
      const claim = volumeSpace({ free, balloon, used: 0 }, file, sizeBytes);
      const used = idle + allocated;
      const urgent = LEAD.remote * recentBytes(used);
      return { ...claim, ...about, used, urgent, isMountedHere: false, isReturning: false };
    }
    const claim = volumeSpace(space, file, sizeBytes);
    const returning = claim.growth > 0 ? this.#returning.of(id, allocated + idle - space.used) : 0;
    // The volume can write to these blocks again without taking more space from the disk.
    const free = Math.max(0, space.free - returning);
    const { used } = space;
    const urgent = LEAD.local * recentBytes(used, space.free < FULL_BYTES);
    return { ...claim, ...about, free, used, urgent, isMountedHere: true, isReturning: returning > 0 };
  }

  measure(volumes: readonly VolumeRecord[]): Promise<(FileSystemSpace | null)[]> {
    const { paths, fileSystems } = this.#deps;
    return fileSystems.measure(
      volumes.map((volume) => ({
        mountpoint: paths.mountpoint(volume.id),
        sizeBytes: fileSystemBytesOf(volume),
      })),
    );
  }
}
