/**
 * The trash of this host: takes removed volumes, and gives their space back when writes need it.
 * storing/plan.ts says when a volume moves into the trash and out of it.
 *
 * INVARIANTS
 * - The pools say what is in the trash, and the records follow them (tidying.ts). So space can be reclaimed
 *   without etcd.
 * - Only a write takes space from the trash (`Demand`). A command that lacks room fails, and names the trash
 *   (`hint`).
 */
import { type Ctx, withDeadline } from '../../context.js';
import type { HostPaths } from '../../dataplane/host-paths.js';
import { type PoolDisk, reserveOf } from '../../dataplane/pools/pool-space.js';
import type { Replica, ReplicaKey, TrashedReplica } from '../../dataplane/pools/pool.js';
import { type PoolScope, scopeOf } from '../../dataplane/pools/pools.js';
import { AppError, hasCode } from '../../errors.js';
import { KeyedMutex } from '../../lib/keyed-mutex.js';
import { unlessAborted } from '../../lib/sleep.js';
import { records as codecs, type VolumeRecord } from '../../cluster/state/records.js';
import type { DeletedVolume } from '../records/trash-records.js';
import { isStoredOn, poolOf, replicaOf } from '../records/volume.js';
import { RecentWrites } from '../space/recent-writes.js';
import { isDuplicateNode } from '../volume-errors.js';
import { trashHint } from './deleted-volumes.js';
import { chooseForPurge, type Demand, demandOfDisk, unwrittenBytes } from './demand.js';
import { EarlyDeletions } from './early-deletions.js';
import { Expiry } from './expiry.js';
import { Purges, type PurgesDeps } from './purges.js';
import { deletionOf, Tidying } from './tidying.js';

export interface TrashDeps extends PurgesDeps {
  readonly paths: HostPaths;
  /** TRASH_KEEP. */
  readonly trashKeepMs: number;
  readonly duplicate?: { readonly host: string | null };
  readonly isBeingTakenDown?: () => boolean;
}

const TIDY_MS = 60_000;
/** Covers three measurements of a shared pool on an idle host. */
const WRITES_MS = 150_000;
/**
 * A fast writer always needs more. After this many rounds the caller goes on, because the balloons must not
 * wait for it.
 */
const ROUNDS = 2;

/** The trash of all pools of this host. */
export class Trash {
  readonly earlyDeletions: EarlyDeletions;
  readonly #deps: TrashDeps;
  readonly #expiry: Expiry;
  readonly #purges: Purges;
  readonly #tidying: Tidying;
  /** By disk ID: two callers that need the same space do not both purge for it. */
  readonly #purgeLocks = new KeyedMutex();
  /** By disk ID: two thick replicas do not both count on the same free space. */
  readonly #thickLocks = new KeyedMutex();
  /** By disk ID. */
  readonly #writes = new RecentWrites(WRITES_MS);
  #pools = new Set<string>();

  constructor(deps: TrashDeps) {
    const { node, paths, pools, records } = deps;
    this.#deps = deps;
    this.#expiry = new Expiry(deps.trashKeepMs, paths.view(paths.trashAges));
    this.earlyDeletions = new EarlyDeletions(records.trash, paths.view(paths.earlyDeletions));
    this.#purges = new Purges(deps, this.earlyDeletions);
    this.#tidying = new Tidying({ node, records, pools, purges: this.#purges, expiry: this.#expiry });
  }

  /** Returns the pools of this host that have something in their trash, from memory. */
  pools(): ReadonlySet<string> {
    return this.#pools;
  }

  /** Returns the bytes that purges can free on the disk of a pool; 0 if that is unknown. Never rejects. */
  async bytesOnDiskOf(pool: string): Promise<number> {
    return bytesOf(await this.#trashOnDiskOf(pool).catch(() => []));
  }

  /**
   * Returns the end of a message about a pool that lacks `missingBytes`: what its trash has. Empty if it has
   * nothing. Never rejects.
   */
  async hint(pool: string, missingBytes: number): Promise<string> {
    return trashHint(await this.#trashOnDiskOf(pool).catch(() => []), missingBytes);
  }

  /**
   * Moves the data of a volume into the trash.
   * @throws `no_space` if its pool is too full even for that
   */
  async put(volume: VolumeRecord): Promise<void> {
    const { pool } = replicaOf(volume);
    if (!this.#deps.pools.of(pool).isRemote) this.#pools.add(pool);
    if (await this.#tryPut(volume)) return;
    const text = `volume ${volume.name} waits for its move to the trash, because pool ${pool} is full: free some space there, or delete it for good with "docker openebs volume rm --now ${volume.name}"`;
    throw new AppError('no_space', text);
  }

  /** Returns false if the pool is too full. */
  async #tryPut(volume: VolumeRecord): Promise<boolean> {
    const replica = replicaOf(volume);
    const pool = this.#deps.pools.of(replica.pool);
    try {
      await pool.trash(replica, codecs.volume.encode(volume));
      return true;
    } catch (reason) {
      if (!hasCode(reason, 'no_space')) throw reason;
      // The pool may have failed after it had moved the data.
      return (await pool.sizeOf(replica)) === null;
    }
  }

  /** Moves the record of a volume after its data. If there was no data to keep, it deletes the record. */
  async record(ctx: Ctx, volume: VolumeRecord): Promise<void> {
    const { pools, records } = this.#deps;
    const data = await poolOf(pools, volume).findInTrash(replicaOf(volume));
    if (data === null) return records.delete(ctx, volume);
    const now = records.volume(volume.name);
    // Meanwhile a user may have asked to skip the trash. The next plan then deletes the data.
    if (now?.id !== volume.id || now.goesToTrash !== true) return;
    if (!(await records.trash.moveIn(ctx, now, deletionOf(data, this.#expiry))))
      await records.fetch(ctx, now.name);
  }

  /**
   * Moves data out of the trash.
   * @throws LostDataError if it was purged
   */
  takeOut(ctx: Ctx, replica: ReplicaKey): Promise<void> {
    return this.#purges.takeOut(ctx, replica);
  }

  /**
   * Creates or extends a replica with `work`. If the pool lacks room for that, the error names the trash.
   * @param replica with the size that it gets
   */
  async withHint<T>(ctx: Ctx, replica: Replica, work: () => Promise<T>): Promise<T> {
    const { pools } = this.#deps;
    const { pool, isThick, sizeBytes } = replica;
    // `work` explains a pool that cannot be read.
    const diskId = isThick ? ((await this.#findDisk(pool))?.id ?? pool) : null;
    try {
      return await (diskId === null ? work() : this.#thickLocks.run(diskId, ctx.signal, work));
    } catch (cause) {
      if (!hasCode(cause, 'no_space')) throw cause;
      const disk = await pools.of(pool).disk();
      const bytes = isThick
        ? sizeBytes - ((await pools.of(replica.pool).usage(replica))?.allocatedBytes ?? 0)
        : 0;
      const hint = await this.hint(pool, reserveOf(disk) + bytes - disk.freeBytes);
      throw new AppError('no_space', cause.message + hint, { cause });
    } finally {
      // A command's own allocation must not count as a writer that is filling the disk.
      if (diskId !== null) this.#writes.forget(diskId);
    }
  }

  /**
   * Purges for the writers that no balloon holds back, if the disk of a pool is full or about to be. Call it
   * with each regular measurement of the disk. Returns true if it has freed space. Never rejects.
   */
  async relieve(ctx: Ctx, pool: string, disk: PoolDisk): Promise<boolean> {
    const demand = demandOfDisk(pool, this.#writes.note(disk.id, disk.sizeBytes - unwrittenBytes(disk)));
    return demand.bytesOn(disk, Infinity) > 0 && this.reclaim(ctx, pool, demand);
  }

  /**
   * Purges as many volumes on the disk of a pool as `demand` needs. Returns true if it has freed space. Never
   * throws: the caller finds out by itself that the pool is full or has failed.
   */
  async reclaim(ctx: Ctx, pool: string, demand: Demand): Promise<boolean> {
    try {
      const disk = await this.#deps.pools.of(pool).disk();
      if (demand.bytesOn(disk, Infinity) <= 0) return false;
      const purging = this.#purgeLocks.run(disk.id, ctx.signal, () => this.#reclaim(ctx, pool, demand));
      return await unlessAborted(purging, ctx.signal);
    } catch (err) {
      ctx.log.debug({ pool, err }, 'cannot take space back from the trash');
      return false;
    }
  }

  async #reclaim(ctx: Ctx, pool: string, demand: Demand): Promise<boolean> {
    const { pools } = this.#deps;
    const left = new Set(await this.#trashOnDiskOf(pool));
    const purge = this.#purges.urgently(ctx, demand.why);
    let rounds = 0;
    while (left.size > 0 && !ctx.signal.aborted) {
      const before = await pools.of(pool).disk();
      // ext4 shows no free space until it has the blocks for root back, so a round can end without a visible
      // gain.
      if (rounds >= ROUNDS && before.freeBytes > 0) break;
      const chosen = chooseForPurge([...left], demand.bytesOn(before, bytesOf([...left])));
      if (chosen.length === 0) break;
      const purged: TrashedReplica[] = [];
      for (const data of chosen) {
        left.delete(data);
        if (await purge(data)) purged.push(data);
      }
      if (purged.length === 0) continue;
      // To wait after each volume would be too slow for a trash of many small ones.
      await pools.of(pool).awaitRelease(ctx, { before, purgedBytes: bytesOf(purged) });
      rounds += 1;
    }
    return rounds > 0;
  }

  /** The oldest comes first. Several pools can share one disk. */
  async #trashOnDiskOf(pool: string): Promise<TrashedReplica[]> {
    const { pools } = this.#deps;
    const { id } = await pools.of(pool).disk();
    const all = await this.#list(scopeOf(pools.of(pool)));
    const sharing = new Set<string>();
    for (const other of new Set(all.map((data) => data.pool)))
      if ((await this.#findDisk(other))?.id === id) sharing.add(other);
    const wanted = this.#purges.wantedIds();
    return all.filter((data) => sharing.has(data.pool) && !wanted.has(data.volumeId));
  }

  /** The oldest comes first. */
  async #list(scope: PoolScope): Promise<TrashedReplica[]> {
    const all = await this.#deps.pools.collect(scope, (pool) => pool.listTrash());
    return all.sort((one, other) => one.deletedAtMs - other.deletedAtMs);
  }

  /** Returns null if the pool cannot be read. */
  #findDisk(pool: string): Promise<PoolDisk | null> {
    return this.#deps.pools
      .of(pool)
      .disk()
      .catch(() => null);
  }

  /** Acts at once when a user on another host asks for a purge. */
  follow(ctx: Ctx): void {
    const { node, records } = this.#deps;
    const isRequested = ({ volume, deletion }: DeletedVolume) =>
      deletion.isPurging && isStoredOn(volume, node);
    records.trash.onChange(() => {
      if (records.trash.all().some(isRequested)) void this.tidy(withDeadline(ctx, TIDY_MS), 'host');
    });
  }

  /** Purges what is due, and corrects the records. A timer calls it. Never throws: the next call retries. */
  async tidy(ctx: Ctx, scope: PoolScope = 'all'): Promise<void> {
    const { isBeingTakenDown, pools, records } = this.#deps;
    if (isBeingTakenDown?.() === true || isDuplicateNode(this.#deps)) return;
    const stored = await this.#list(scope);
    const names = new Set(stored.map(({ pool }) => pool));
    this.#pools = new Set([...names].filter((name) => !pools.of(name).isRemote));
    // Purges expired volumes first, because their space may be enough.
    if (records.current) await this.#tidying.run(ctx, stored, scope);
    for (const pool of names) {
      const disk = await this.#findDisk(pool);
      if (disk !== null) await this.relieve(ctx, pool, disk);
    }
    void this.earlyDeletions.deliver();
  }
}

function bytesOf(trash: readonly TrashedReplica[]): number {
  return trash.reduce((sum, { allocatedBytes }) => sum + allocatedBytes, 0);
}
