/**
 * Keeps thin volumes from promising more space than their pool has. A hidden file in each volume, its balloon
 * (dataplane/file-systems/balloon.ts), occupies the part of the volume's free space that the pool cannot
 * provide. So when the pool runs out of space, writes fail in the container with "No space left on device".
 * Without balloons they would fail below the file system, which then becomes read-only.
 *
 * The host that stores the data decides the size of each balloon. It resizes the balloons of volumes that it
 * has mounted itself, and records the size for volumes that other hosts have mounted (remote-balloons.ts).
 *
 * The trash keeps its space until writes need it. So on a disk with balloons and a trash, each check also
 * measures the volumes.
 */
import { type Ctx, withDeadline } from '../../context.js';
import type { FileSystemSpace } from '../../dataplane/file-systems/balloon.js';
import { isNearlyFull, type PoolDisk, reserveOf } from '../../dataplane/pools/pool-space.js';
import { forEachConcurrently } from '../../lib/concurrently.js';
import { KeyedMutex } from '../../lib/keyed-mutex.js';
import { msToNextTick, unlessAborted } from '../../lib/sleep.js';
import type { VolumeRecord } from '../../cluster/state/records.js';
import { activeReplica, isStoredOn, poolOf, replicaOf } from '../records/volume.js';
import {
  DRIFT,
  enoughFreeBytes,
  loanFromReserve,
  planBalloons,
  planWithin,
  roomAfter,
  runsLow,
  usableBytes,
  volumeSpace,
  wholeBytesOf,
} from './balloon-plan.js';
import { BalloonResizes, RESIZE_MS } from './balloon-resizes.js';
import { Borrowers } from './borrowers.js';
import { type BalloonsDeps, DiskMeasurements } from './disk-measurements.js';
import {
  BYTES_PER_MS,
  canReuseClaims,
  changesOf,
  type ClaimsCount,
  demandOf,
  isWriting,
  LOW_PAUSE_MS,
  minBytesOf,
  type MountedVolume,
  type Plan,
  planOf,
  roomOf,
  ROUNDS,
  showsWholeDisk,
  urgentBytesOf,
  validMs,
} from './disk-plan.js';
import { growsWithDisk } from './disk-size.js';
import { RemoteBalloons } from './remote-balloons.js';
import { SlowedWriters } from './slowed-writers.js';

const MIN_PAUSE_MS = 100;
/**
 * Short, because a program can allocate the whole disk at once, and the check only reads the free space of
 * each disk.
 */
const MAX_PAUSE_MS = 1000;
/** Pause after a change of the records: another host may have mounted or unmounted a volume. */
const CHANGED_MS = 1000;
const AT_ONCE = 4;
/**
 * ext4 needs one to five seconds for each TiB of a balloon. A mount waits this long for a first balloon of
 * more than that size.
 */
const HUGE = { bytes: 64 * 2 ** 30, waitMs: 15_000 };
/** Watches the free space of each disk of this host, and resizes the balloons of the volumes on it. */
export class Balloons {
  readonly #deps: BalloonsDeps;
  readonly #disks: DiskMeasurements;
  readonly #remote: RemoteBalloons;
  /** By disk. */
  readonly #resizes = new Map<string, BalloonResizes>();
  readonly #locks = new KeyedMutex();
  readonly #borrowers = new Borrowers();
  #timer: NodeJS.Timeout | undefined;
  /** The context of `start`. Checks cannot use the context of a call, because that ends with the call. */
  #life: Ctx | null = null;
  /** Time of the next check, by the monotonic clock. */
  #dueAt = Infinity;
  /** By disk. */
  readonly #plans = new Map<string, Plan>();
  /** By pool: when a check has last found it full, by the monotonic clock. */
  readonly #fullAtMs = new Map<string, number>();
  /** Volumes were mounted or unmounted since the last check. */
  #hasChanged = false;
  /** By the monotonic clock. Many mounts in a row must not each cause a measurement of all volumes. */
  #followsChangesAtMs = 0;
  /** The pools that store volumes, or null if the next check has to find them again. */
  #usedPools: ReadonlySet<string> | null = null;

  constructor(deps: BalloonsDeps) {
    this.#deps = deps;
    this.#disks = new DiskMeasurements(deps);
    this.#remote = new RemoteBalloons(deps);
  }

  /**
   * Runs until ctx.signal aborts. Then the balloons stay as they are, so containers have the same space while
   * the plugin is stopped or upgraded.
   */
  start(ctx: Ctx): void {
    this.#life = ctx;
    this.#schedule(0);
    this.#remote.start(ctx);
    let known = '';
    this.#deps.records.onChange((names) => {
      const now = names.length === 0 ? known : this.#disks.describeUse();
      if (now === known) return;
      known = now;
      this.#hasChanged = true;
      this.#schedule(CHANGED_MS);
    });
  }

  /**
   * Called before a mount is answered, and after a mounted file system has grown. Fast while the disk has
   * plenty of space.
   */
  async mounted(ctx: Ctx, volume: VolumeRecord): Promise<void> {
    const { node } = this.#deps;
    this.#usedPools = null;
    if (!isStoredOn(volume, node)) return this.#remote.mounted(ctx, volume);
    const disk = await this.#disks.diskOf(activeReplica(volume).pool);
    const [space] = await this.#disks.measure([volume]);
    if (space && runsLow(disk)) await this.#prepareHuge(ctx, volume, disk, space);
    const fits = runsLow(disk)
      ? await this.#fitIn(ctx, volume, disk)
      : await this.#fitAlone(ctx, volume, disk, space ?? null);
    if (!fits)
      await this.#rebalanceAndWait(withDeadline(ctx, RESIZE_MS), disk.id, activeReplica(volume).pool);
    this.#schedule(this.#pauseAfter(disk));
  }

  /**
   * For a disk that does not run low, so that the other volumes do not matter. Returns false if it needs a
   * new plan all the same.
   */
  async #fitAlone(
    ctx: Ctx,
    volume: VolumeRecord,
    disk: PoolDisk,
    space: FileSystemSpace | null,
  ): Promise<boolean> {
    const { fileSystems, paths, pools } = this.#deps;
    const plan = this.#plans.get(disk.id);
    // The plan does not count this volume.
    if (plan) this.#plans.set(disk.id, { ...plan, room: null });
    // The disk has run low until now, so the other balloons can shrink too.
    if (plan?.hasBalloons === true) return false;
    if (!space || (space.balloon === 0 && space.free <= wholeBytesOf(disk) * (1 - DRIFT))) return true;
    const file = await poolOf(pools, volume).usage(replicaOf(volume));
    if (!file) return false;
    const [size = 0] = planBalloons(disk, [volumeSpace(space, file, activeReplica(volume).sizeBytes)]);
    if (size === space.balloon) return true;
    // A huge balloon can take seconds, and this disk is in no danger. So the next check grows it.
    if (size - space.balloon >= HUGE.bytes && !growsWithDisk(volume)) {
      this.#plans.delete(disk.id);
      return true;
    }
    return fileSystems.resizeBalloon(withDeadline(ctx, RESIZE_MS), paths.mountpoint(volume.id), size).then(
      () => true,
      () => false,
    );
  }

  /**
   * Gives a volume a part of the space that the last plan has left, so that a mount measures no other volume.
   * Returns false if that is too little.
   */
  #fitIn(caller: Ctx, volume: VolumeRecord, { id }: PoolDisk): Promise<boolean> {
    const { fileSystems, paths, pools } = this.#deps;
    const ctx = withDeadline(caller, RESIZE_MS);
    const { pool, sizeBytes } = activeReplica(volume);
    const askedMs = performance.now();
    const fit = async () => {
      if (this.#hasPlanSince(id, askedMs)) return true;
      const plan = this.#plans.get(id);
      if (!plan?.room) return false;
      const [disk, [space], file] = await Promise.all([
        this.#disks.diskOf(pool),
        this.#disks.measure([volume]),
        poolOf(pools, volume).usage(replicaOf(volume)),
      ]);
      const room = roomOf(plan, disk);
      if (!space || !file || !room) return false;
      const claim = volumeSpace(space, file, sizeBytes);
      const size = planWithin(disk, room, claim);
      if (size === null) return false;
      if (size !== space.balloon) await fileSystems.resizeBalloon(ctx, paths.mountpoint(volume.id), size);
      const hasBalloons = plan.hasBalloons || size > 0;
      this.#plans.set(id, { ...plan, hasBalloons, room: roomAfter(plan.room, claim, size) });
      this.#hasChanged = true;
      return true;
    };
    return this.#locks.run(id, ctx.signal, fit).catch(() => false);
  }

  /**
   * Rebalances the balloons, and also waits for slow resizes, because a container writes as soon as its mount
   * is answered.
   */
  async #rebalanceAndWait(ctx: Ctx, diskId: string, pool: string): Promise<void> {
    const resizes = this.#resizesOn(diskId);
    for (let round = 1; round <= ROUNDS && !ctx.signal.aborted; round++) {
      await this.#rebalance(ctx, pool);
      if (!resizes.isBusy) return;
      // Each resize logs its own failure, and the next check repeats it.
      await unlessAborted(resizes.awaitAll(), ctx.signal).catch(() => undefined);
    }
  }

  /**
   * Grows a huge balloon in advance, by the space that the disk could not provide even to this volume alone.
   * The balloons of other volumes do not wait for that.
   */
  async #prepareHuge(ctx: Ctx, volume: VolumeRecord, disk: PoolDisk, space: FileSystemSpace): Promise<void> {
    const { fileSystems, paths, pools } = this.#deps;
    const file = await poolOf(pools, volume).usage(replicaOf(volume));
    if (!file || disk.freeBytes < reserveOf(disk)) return;
    const [size = 0] = planBalloons(disk, [volumeSpace(space, file, activeReplica(volume).sizeBytes)]);
    if (size - space.balloon < HUGE.bytes) return;
    const limited = withDeadline(ctx, HUGE.waitMs);
    this.#disks.preparing.add(volume.id);
    try {
      // A plan that was made before may still resize this balloon.
      await this.#locks.run(disk.id, limited.signal, () => Promise.resolve());
      await fileSystems.resizeBalloon(limited, paths.mountpoint(volume.id), size);
    } catch (err) {
      ctx.log.debug({ volume: volume.name, size, err }, 'the file .balloon of the volume grows later');
    } finally {
      this.#disks.preparing.delete(volume.id);
    }
  }

  /** Lets the next check give the space of the volume to others. */
  unmounted(): void {
    this.#hasChanged = true;
  }

  /**
   * Resizes the balloons on the disk of a pool now, unless it still has all that they promise. Never rejects:
   * the next check retries.
   */
  async adjust(ctx: Ctx, pool: string): Promise<void> {
    try {
      const disk = await this.#disks.diskOf(pool);
      const { spareBytes = -1 } = roomOf(this.#plans.get(disk.id), disk) ?? {};
      if (!runsLow(disk)) return;
      // The free space does not show what volumes have gained by deleting shared data, so a plan follows
      // soon.
      if (spareBytes >= 0) this.#hasChanged = true;
      else await this.#rebalanceAndWait(withDeadline(ctx, RESIZE_MS), disk.id, pool);
    } catch (err) {
      ctx.log.debug({ pool, err }, 'the balloons of the pool change later');
    }
  }

  /**
   * Plans again soon, because the volumes of a pool may share fewer blocks. xfs deletes a file in the
   * background.
   */
  claimsFell(pool: string): void {
    const forget = async () => this.#plans.delete((await this.#deps.pools.of(pool).disk()).id);
    setTimeout(() => void forget().catch(() => false), CHANGED_MS).unref();
  }

  /** Returns the free space of a disk that its volumes have used already, and will write later. */
  pendingBytesOn(diskId: string): number {
    return this.#plans.get(diskId)?.pendingBytes ?? 0;
  }

  noteFull(pool: string): void {
    this.#fullAtMs.set(pool, performance.now());
  }

  wasFullWithin(pool: string, ms: number): boolean {
    return performance.now() - (this.#fullAtMs.get(pool) ?? -Infinity) < ms;
  }

  /** Runs the next check after `pauseMs`, or earlier if one is already scheduled. */
  #schedule(pauseMs: number): void {
    const ctx = this.#life;
    const dueAt = performance.now() + pauseMs;
    if (ctx === null || ctx.signal.aborted || dueAt >= this.#dueAt) return;
    clearTimeout(this.#timer);
    this.#dueAt = dueAt;
    this.#timer = setTimeout(() => void this.#run(ctx), pauseMs).unref();
  }

  async #run(ctx: Ctx): Promise<void> {
    this.#dueAt = Infinity;
    const pauseMs = await this.#check(ctx).catch((err: unknown) => {
      if (!ctx.signal.aborted) ctx.log.warn({ err }, 'cannot check the free space of the pools: retrying');
      return MAX_PAUSE_MS;
    });
    this.#schedule(pauseMs === MAX_PAUSE_MS ? msToNextTick(pauseMs) : pauseMs);
  }

  /** Reads only the free space of each disk while nothing changes. Returns the pause until the next check. */
  async #check(ctx: Ctx): Promise<number> {
    const hasChanged = this.#hasChanged && performance.now() >= this.#followsChangesAtMs;
    if (hasChanged) [this.#hasChanged, this.#followsChangesAtMs] = [false, performance.now() + CHANGED_MS];
    if (hasChanged || this.#usedPools === null)
      this.#usedPools = new Set(this.#disks.ownVolumes().map(({ volume }) => activeReplica(volume).pool));
    const disks = new Map<string, PoolDisk & { readonly pool: string }>();
    // Includes pools that contain only trash, because they must also make room for other programs in time.
    for (const pool of new Set([...this.#usedPools, ...this.#deps.trash.pools()])) {
      // Skips a missing pool: the Status of its volumes reports it.
      const disk = await this.#disks.findDisk(pool);
      if (disk) disks.set(disk.id, { ...disk, pool });
      if (disk && isNearlyFull(disk)) this.noteFull(pool);
    }
    // A disk that returns needs a new plan, which also counts its claims.
    for (const id of this.#plans.keys()) if (!disks.has(id)) this.#plans.delete(id);
    const pauses = [...disks.values()].map(async (disk) => {
      const hasFreed = this.#hasTrash() && (await this.#deps.trash.relieve(ctx, disk.pool, disk));
      if (
        hasFreed ||
        !this.#isPlanned(disk, hasChanged) ||
        (await this.#haveWritersChanged(disk.id, disk.pool))
      )
        await this.#rebalance(ctx, disk.pool);
      if (runsLow(disk)) this.#disks.announcePending(ctx, disk.pool, this.pendingBytesOn(disk.id));
      return this.#pauseAfter(disk);
    });
    return Math.min(MAX_PAUSE_MS, ...(await Promise.all(pauses)));
  }

  #isPlanned(disk: PoolDisk, hasChanged: boolean): boolean {
    const plan = this.#plans.get(disk.id);
    if (!plan) return false;
    const isSame = Math.abs(disk.freeBytes - plan.freeBytes) < plan.toleranceBytes;
    if (plan.hasBalloons || runsLow(disk))
      return isSame && !hasChanged && performance.now() < plan.validUntilMs;
    if (!showsWholeDisk(plan, disk)) return false;
    if (hasChanged && this.#disks.servesLargerThan(plan.wholeBytes * (1 - DRIFT))) return false;
    // Only a new plan notices that claims have fallen, because volumes have overwritten shared blocks.
    return isSame || disk.claimedBytes === undefined;
  }

  #hasTrash(): boolean {
    return this.#deps.trash.pools().size > 0;
  }

  async #hasTrashOn(diskId: string): Promise<boolean> {
    const disks = await Promise.all([...this.#deps.trash.pools()].map((pool) => this.#disks.findDisk(pool)));
    return disks.some((disk) => disk?.id === diskId);
  }

  /**
   * Measures the volumes, because the free space of the disk shows neither writes that are still in memory
   * nor that a writer has stopped.
   */
  async #haveWritersChanged(diskId: string, pool: string): Promise<boolean> {
    const plan = this.#plans.get(diskId);
    if (plan?.hasBalloons !== true || (!this.#hasTrash() && plan.urgentBytes === 0)) return false;
    const { volumes } = await this.#disks.measureDisk(pool);
    const urgentBytes = urgentBytesOf(volumes);
    // A slow resize may have kept a writer from getting its share.
    if (!plan.isComplete && urgentBytes >= plan.toleranceBytes) return true;
    return Math.abs(urgentBytes - plan.urgentBytes) >= plan.toleranceBytes;
  }

  /** Returns how long the next check can wait, in milliseconds: until then, the disk cannot fill up. */
  #pauseAfter(disk: PoolDisk): number {
    const spare = disk.freeBytes - enoughFreeBytes(disk);
    const plan = this.#plans.get(disk.id);
    if (plan?.hasBalloons === true) return this.#hasTrash() ? plan.watchPauseMs : LOW_PAUSE_MS;
    if (spare < 0) return LOW_PAUSE_MS;
    return Math.min(MAX_PAUSE_MS, Math.max(MIN_PAUSE_MS, spare / BYTES_PER_MS));
  }

  /** Resizes the balloons on the disk of the pool. Slow resizes are still running afterwards. */
  async #rebalance(ctx: Ctx, pool: string): Promise<void> {
    const askedMs = performance.now();
    const { id } = await this.#deps.pools.of(pool).disk();
    const resizes = this.#resizesOn(id);
    await this.#locks.run(id, ctx.signal, async () => {
      // One plan serves all who have waited for the lock, such as the mounts of a boot.
      if (this.#hasPlanSince(id, askedMs)) return;
      const sinceMs = performance.now();
      /** Volumes whose balloon cannot be resized now, or should not. */
      const stuck = new Set<string>(resizes.takeFailures());
      const claims = await this.#countClaims(id, pool);
      await using slowed = new SlowedWriters(this.#deps, resizes);
      for (let round = 1; ; round++) {
        const state = { wasResizing: resizes.isBusy, hasOldClaims: claims.atMs < sinceMs };
        const { disk, volumes } = await this.#measureAfterReclaim(ctx, pool, slowed, state);
        const freeBytes = disk.freeBytes + (await this.#loanOf(pool, disk, volumes));
        const changes = await this.#resize(ctx, { ...disk, freeBytes }, volumes, stuck);
        if (changes === 'more' && round < ROUNDS) continue;
        const isComplete = changes === 'none' && stuck.size === 0 && !resizes.isBusy;
        const plan = { ...planOf(disk, volumes, isComplete), claims };
        this.#plans.set(id, {
          ...plan,
          sinceMs,
          validUntilMs: performance.now() + validMs(plan, this.#plans.get(id)),
        });
        return;
      }
    });
  }

  async #countClaims(diskId: string, pool: string): Promise<ClaimsCount> {
    const disk = await this.#disks.diskOf(pool);
    const [plan, atMs] = [this.#plans.get(diskId), performance.now()];
    const reused = plan && canReuseClaims(plan, disk, atMs) ? plan.claims : null;
    await this.#disks.recountClaims(diskId, pool, reused ? 'uncounted' : 'sharing');
    return reused ?? { atMs, rootFreeBytes: disk.rootFreeBytes };
  }

  #hasPlanSince(diskId: string, atMs: number): boolean {
    const plan = this.#plans.get(diskId);
    return plan?.isComplete === true && plan.sinceMs > atMs;
  }

  /** Measures the disk, and first purges from the trash if a writer is about to run out of space. */
  async #measureAfterReclaim(
    ctx: Ctx,
    pool: string,
    slowed: SlowedWriters,
    { hasOldClaims, wasResizing }: { readonly hasOldClaims: boolean; readonly wasResizing: boolean },
  ): Promise<{ disk: PoolDisk; volumes: MountedVolume[] }> {
    const measured = await this.#disks.measureDisk(pool);
    const { disk, volumes } = measured;
    const growing = volumes.filter(({ growth }) => growth > 0);
    const isLending = this.#hasTrash() && usableBytes(disk, volumes) <= 0;
    // A balloon that changes during the measurement looks like data.
    const borrowers = wasResizing ? [] : this.#borrowers.note(disk.id, isLending ? growing : []);
    const writers = growing.filter((one) => isWriting(one) || borrowers.includes(one));
    if (writers.length === 0) return measured;
    const demand = demandOf(pool, volumes, writers);
    const fast = writers.filter((one) => one.isMountedHere && one.balloon > 0 && isWriting(one));
    const mayPurge = demand.bytesOn(disk, Infinity) > 0 && (await this.#hasTrashOn(disk.id));
    if (hasOldClaims && !mayPurge) return measured;
    if (mayPurge) await Promise.all(fast.map(({ id }) => slowed.add(ctx, id)));
    // A count that is too high must not cost a deleted volume.
    if (hasOldClaims) await this.#disks.recountClaims(disk.id, pool, 'sharing');
    const hasFreed = await this.#deps.trash.reclaim(ctx, pool, demand);
    return hasFreed || hasOldClaims ? this.#disks.measureDisk(pool) : measured;
  }

  /** Lists the trash only if the volumes need a loan. */
  async #loanOf(pool: string, disk: PoolDisk, volumes: readonly MountedVolume[]): Promise<number> {
    const minBytes = minBytesOf(volumes);
    const loanFor = (trashBytes: number) => loanFromReserve(disk, volumes, { minBytes, trashBytes });
    if (!this.#hasTrash() || loanFor(Infinity) === 0) return 0;
    return loanFor(await this.#deps.trash.bytesOnDiskOf(pool));
  }

  /**
   * Enlarges balloons first, and shrinks others only when none has to grow. Returns `more` if it has to be
   * called again.
   */
  async #resize(
    ctx: Ctx,
    disk: PoolDisk,
    volumes: readonly MountedVolume[],
    stuck: Set<string>,
  ): Promise<'none' | 'some' | 'more'> {
    const changes = changesOf(disk, volumes, stuck);
    for (const { id, size, isMountedHere } of changes)
      if (!isMountedHere) this.#remote.request(ctx, id, size);
    const local = changes.filter(({ isMountedHere }) => isMountedHere);
    const growing = local.filter(({ size, balloon }) => size > balloon);
    const resizes = this.#resizesOn(disk.id);
    const now = growing.length > 0 || resizes.isBusy ? growing : local;
    await forEachConcurrently(now, AT_ONCE, ({ id, size }) => resizes.resize(ctx, id, size));
    for (const id of resizes.takeFailures()) stuck.add(id);
    return growing.length > 0 && !resizes.isBusy ? 'more' : changes.length > 0 ? 'some' : 'none';
  }

  #resizesOn(diskId: string): BalloonResizes {
    const resizes = this.#resizes.get(diskId) ?? new BalloonResizes(this.#deps);
    this.#resizes.set(diskId, resizes);
    return resizes;
  }
}
