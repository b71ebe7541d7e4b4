/**
 * Decides whether a pool has room for a snapshot, a rollback, a clone or a move, and takes the space from the
 * free space of its volumes.
 *
 * A copy takes its space at once. Shared blocks take the same space later, when the volume overwrites them
 * (dataplane/pools/claims.ts). So both are refused unless the pool has that space now.
 */
import type { Ctx } from '../../context.js';
import type { BlockCounts, Claim, ClaimedBytes } from '../../dataplane/pools/claims.js';
import { type PoolDisk, reserveOf, shortfallOf } from '../../dataplane/pools/pool-space.js';
import type { Replica, ReplicaKey } from '../../dataplane/pools/replica.js';
import type { Progress, Snapshot } from '../../dataplane/pools/snapshots.js';
import type { Pools } from '../../dataplane/pools/pools.js';
import { AppError } from '../../errors.js';
import { KeyedMutex } from '../../lib/keyed-mutex.js';
import { formatSize } from '../../lib/size.js';
import type { VolumeRecord } from '../../cluster/state/records.js';
import { replicaOf } from '../records/volume.js';
import type { Trash } from '../trash/trash.js';
import type { Balloons } from './balloons.js';

export interface SnapshotSpaceDeps {
  readonly pools: Pools;
  readonly trash: Trash;
  readonly balloons: Balloons;
}

/** What is about to share or copy blocks. */
export interface SnapshotSpaceNeed {
  readonly action: 'snapshot' | 'rollback' | 'clone';
  /** For a clone, the new volume. */
  readonly volume: VolumeRecord;
  /** The snapshot from which a rollback or a clone takes its data. */
  readonly source?: Pick<Snapshot, 'allocatedBytes'>;
  /**
   * True if a schedule takes the snapshot, not a user. Then it may use at most half of the pool's free space.
   */
  readonly isRoutine?: boolean;
}

/** Space that no volume can take until `release`. */
export interface ReservedSpace extends Disposable {
  /** Reports the progress of a copy, so that its space does not count twice. */
  readonly progress: Progress;
  /**
   * Checks that the pool has room for what the volume shares now: it may have written more before its freeze.
   * Call it after the thaw.
   * @throws `no_space`: then discard the capture
   */
  confirm(ctx: Ctx): Promise<void>;
  /** Call it at the end, also after a failure. Idempotent. */
  release(): void;
}

/** A refusal that says how much a deletion would have to free. */
export class ShortageError extends AppError {
  readonly pool: string;
  readonly missingBytes: number;

  constructor(message: string, pool: string, missingBytes: number) {
    super('no_space', message);
    this.pool = pool;
    this.missingBytes = missingBytes;
  }
}

/** What to claim, and how much of that is not claimed yet. */
interface Demand extends ClaimedBytes {
  readonly newBytes: number;
}

/** Who asks for space, and in which pool. */
interface Request {
  readonly action: keyof typeof ACTIONS;
  /** The name of the volume. */
  readonly name: string;
  readonly replica: ReplicaKey;
  readonly isRoutine?: boolean | undefined;
}

/** Reserves space in the pools of this host. */
export class SnapshotSpace {
  readonly #deps: SnapshotSpaceDeps;
  /** By disk ID: two callers must not both get the same space. */
  readonly #locks = new KeyedMutex();

  constructor(deps: SnapshotSpaceDeps) {
    this.#deps = deps;
  }

  /**
   * Reserves the space. Call it on the host with the data, and before the freeze, because it may resize the
   * volume's balloon.
   * @throws `no_space` if the pool has too little; `unavailable` if it cannot be read
   */
  reserve(ctx: Ctx, need: SnapshotSpaceNeed): Promise<ReservedSpace> {
    const { action, volume, isRoutine } = need;
    const replica = replicaOf(volume);
    const request = { action, name: volume.name, replica, isRoutine };
    return this.#reserve(ctx, request, () => this.#demandOf(need, replica));
  }

  /**
   * Reserves the space for a volume that moves into a pool of this host.
   * @throws what `reserve` throws
   */
  reserveForMove(ctx: Ctx, name: string, replica: ReplicaKey, bytes: ClaimedBytes): Promise<ReservedSpace> {
    const demand = { ...bytes, newBytes: bytes.sharedBytes + bytes.copyBytes };
    return this.#reserve(ctx, { action: 'move', name, replica }, () => Promise.resolve(demand));
  }

  async #reserve(ctx: Ctx, need: Request, measure: () => Promise<Demand>): Promise<ReservedSpace> {
    const { balloons, pools } = this.#deps;
    const { replica } = need;
    const pool = pools.of(replica.pool);
    // Before the lock, so that the volumes of a snapshot share the checks of their pool.
    const [{ id }, demand] = [await pool.disk(), await measure()];
    const claim = await this.#locks.run(id, ctx.signal, () => this.#claim(ctx, need, demand));
    const release = () => {
      claim.release();
      // A clone that has failed has no data to count, and a move has none yet.
      pool.claims.count(replica).catch(() => {
        balloons.claimsFell(pool.name);
      });
    };
    await balloons.adjust(ctx, pool.name);
    return {
      progress: (doneBytes) => {
        claim.setCopied(doneBytes);
      },
      confirm: (caller) => this.#confirm(caller, need),
      release,
      [Symbol.dispose]: release,
    };
  }

  /** Call it after a snapshot was deleted. The volumes of its pool then get the space that it has claimed. */
  released(pool: string): void {
    this.#deps.balloons.claimsFell(pool);
  }

  async #claim(ctx: Ctx, need: Request, { newBytes, ...bytes }: Demand): Promise<Claim> {
    const { replica } = need;
    const pool = this.#deps.pools.of(replica.pool);
    const missingOn = (disk: PoolDisk) => neededBytes(need, disk, newBytes) - disk.freeBytes;
    // Recounts only if space is short, because counting takes time and the last counts can only be too high.
    if (missingOn(await pool.disk()) > 0) {
      await pool.recountClaims();
      const missingBytes = missingOn(await pool.disk());
      if (missingBytes > 0) throw await this.#refusal(need, bytes, missingBytes);
    }
    await pool.makeRoom(ctx, newBytes);
    return pool.claims.add(replica, bytes);
  }

  async #demandOf({ action, source }: SnapshotSpaceNeed, replica: Replica): Promise<Demand> {
    const pool = this.#deps.pools.of(replica.pool);
    const sharesBlocks = await pool.sharesBlocks();
    const live = action === 'clone' ? null : await pool.claims.count(replica);
    const bytes =
      live !== null && action === 'snapshot'
        ? forSnapshot(replica, live, sharesBlocks)
        : forNewData(replica, source?.allocatedBytes ?? replica.sizeBytes, sharesBlocks);
    const newlyShared = Math.max(0, bytes.sharedBytes - (live?.sharedBytes ?? 0));
    return { ...bytes, newBytes: newlyShared + bytes.copyBytes };
  }

  async #confirm(ctx: Ctx, need: Request): Promise<void> {
    const { balloons, pools } = this.#deps;
    const { replica } = need;
    const pool = pools.of(replica.pool);
    const { sharedBytes } = await pool.claims.count(replica);
    if (sharedBytes === 0) return;
    await pool.makeRoom(ctx, 0);
    await balloons.adjust(ctx, replica.pool);
    const disk = await pool.disk();
    if (disk.freeBytes < minFreeBytes(disk))
      throw await this.#refusal(need, { sharedBytes, copyBytes: 0 }, shortfallOf(disk));
  }

  async #refusal(need: Request, bytes: ClaimedBytes, missingBytes: number): Promise<AppError> {
    const { pool } = need.replica;
    const hint = await this.#deps.trash.hint(pool, missingBytes);
    return new ShortageError(describeRefusal(need, bytes, missingBytes) + hint, pool, missingBytes);
  }
}

/** A thick replica shares its blocks only until the snapshot has become a copy. */
function forSnapshot({ isThick }: Replica, live: BlockCounts, sharesBlocks: boolean): ClaimedBytes {
  return {
    sharedBytes: sharesBlocks ? live.shareableBytes : 0,
    copyBytes: sharesBlocks && !isThick ? 0 : live.writtenBytes,
  };
}

/** For a rollback or a clone, whose data comes from a snapshot of `sourceBytes`. */
function forNewData(
  { isThick, sizeBytes }: Replica,
  sourceBytes: number,
  sharesBlocks: boolean,
): ClaimedBytes {
  if (isThick) return { sharedBytes: 0, copyBytes: sizeBytes };
  return sharesBlocks
    ? { sharedBytes: sourceBytes, copyBytes: 0 }
    : { sharedBytes: 0, copyBytes: sourceBytes };
}

/** What the pool needs for its own metadata when it shares blocks and unshares them again. */
function minFreeBytes(disk: PoolDisk): number {
  return reserveOf(disk) / 2;
}

/** Returns how much free space the disk must have before `newBytes` are claimed. */
function neededBytes({ isRoutine }: Request, disk: PoolDisk, newBytes: number): number {
  const clearOfReserve = disk.freeBytes + shortfallOf(disk);
  if (isRoutine === true) return clearOfReserve + 2 * newBytes;
  // Without new claims, half of the reserve is enough. So a volume that has filled its pool can still be
  // rolled back.
  return newBytes === 0 ? minFreeBytes(disk) : clearOfReserve + newBytes;
}

const ACTIONS = {
  snapshot: 'take a snapshot of volume',
  rollback: 'roll back volume',
  clone: 'create the clone',
  move: 'move volume',
};

function describeRefusal(
  { action, name, replica: { pool }, isRoutine }: Request,
  bytes: ClaimedBytes,
  missingBytes: number,
): string {
  const purpose =
    bytes.copyBytes > 0
      ? `a copy of ${formatSize(bytes.copyBytes)}`
      : `the volume to overwrite ${formatSize(bytes.sharedBytes)} of shared data`;
  // The text has no numbers for a schedule, because each change of it is written into shared state.
  const cause =
    isRoutine === true
      ? `pool ${pool} has too little free space, and a schedule takes at most half of it`
      : `pool ${pool} needs ${formatSize(missingBytes)} more free space, to have room for ${purpose}`;
  return `cannot ${ACTIONS[action]} ${name}: ${cause}. Remove snapshots or volumes, or make the pool larger`;
}
