/** A Ceph pool. The data of each replica is one RBD image, and all hosts see the same. */
import type { Ctx } from '../../../context.js';
import { hasCode } from '../../../errors.js';
import { failPoint } from '../../../lib/fail-points.js';
import type { Jobs } from '../../jobs/jobs.js';
import type { Claims } from '../claims.js';
import type { MoveMarks } from '../move-marks.js';
import { HEAD_BYTES, type Pool, type Replica, type ReplicaKey, type StoredReplica } from '../pool.js';
import type { PoolKind } from '../pools.js';
import { ImageExports } from './exports.js';
import { createMoveMarks, listMoved } from './move-marks.js';
import { imageOf } from './names.js';
import type { RbdDeps, RbdPool } from './rbd-pool.js';
import { RbdPools, rejectThick } from './rbd-pools.js';
import { RbdSnapshots, SNAPSHOT_COST } from './rbd-snapshots.js';
import { RbdTransfers } from './rbd-transfers.js';
import { Temporaries } from './temporaries.js';
import { RbdTrash } from './trash.js';
import { verify } from './verification.js';

export interface CephPoolOptions extends RbdDeps {
  readonly jobs: Jobs;
  /** ID of this host. */
  readonly node: string;
}

/** Other hosts and other users of Ceph share the same space, so no host can reserve any. */
const NO_CLAIMS: Claims = {
  count: () => Promise.resolve({ writtenBytes: 0, shareableBytes: 0, sharedBytes: 0 }),
  add: () => Promise.resolve({ setCopied: () => undefined, release: () => undefined }),
};

/** Creates the kind of the Ceph pools. `life` lasts as long as the process. */
export function createCephPools(life: Ctx, { jobs, node, ...deps }: CephPoolOptions): PoolKind {
  const pools = new RbdPools(life, deps);
  const exports = new ImageExports(life, jobs);
  const temporaries = new Temporaries(node);
  const parts: Parts = {
    pools,
    temporaries,
    trash: new RbdTrash(pools),
    snapshots: new RbdSnapshots({ pools, exports, temporaries }),
    transfers: new RbdTransfers({ pools, exports }),
    moveMarks: createMoveMarks(pools, exports),
  };
  return {
    names: () => Promise.resolve(deps.ceph.pools().map(({ name }) => name)),
    of: (name) => createCephPool(name, parts),
  };
}

/** These objects keep locks and unfinished work in memory, so all pools share them. */
interface Parts {
  readonly pools: RbdPools;
  readonly temporaries: Temporaries;
  readonly trash: RbdTrash;
  readonly snapshots: RbdSnapshots;
  readonly transfers: RbdTransfers;
  readonly moveMarks: MoveMarks;
}

function createCephPool(name: string, parts: Parts): Pool {
  const { moveMarks, pools, snapshots, temporaries, transfers, trash } = parts;
  const requireListable = async () => {
    await pools.open(name).images();
  };
  return {
    name,
    hasHost: false,
    isRemote: true,
    disk: () => pools.diskOf(name),
    requireData: requireListable,
    requireDisk: requireListable,
    requireSpace: () => pools.requireSpace(name),
    rejectUnsupported: ({ isThick }) => {
      rejectThick({ pool: name, isThick });
    },
    makeRoom: () => Promise.resolve(),
    sharesBlocks: () => Promise.resolve(true),
    estimateSnapshot: () => Promise.resolve(SNAPSHOT_COST),
    recountClaims: () => Promise.resolve(),
    list: () => listReplicas(pools, name),
    listTrash: () => trash.list(name),
    listMoved: () => listMoved(pools, name),
    listIncoming: () => pools.list(name, ['incoming'], (_pool, { volumeId }) => ({ pool: name, volumeId })),
    claims: NO_CLAIMS,
    snapshots,
    transfers,
    moveMarks,
    create: (ctx, replica) => create(ctx, pools, replica),
    grow: (ctx, replica, sizeBytes) => grow(ctx, pools, replica, sizeBytes),
    sizeOf: async ({ pool, volumeId }) => pools.open(pool).sizeOf(imageOf(volumeId)),
    async verify(replica) {
      await verify(pools.open(replica.pool), replica);
    },
    async maintain(ctx, replica) {
      await verify(pools.open(replica.pool, ctx), replica);
      // Runs in the background, because it can take long. Starts before the space check, because leftovers
      // may be what fills the pool.
      temporaries.sweep(pools.open(replica.pool), replica.volumeId).catch((err: unknown) => {
        ctx.log.debug({ volumeId: replica.volumeId, err }, 'cannot delete orphaned captures yet');
      });
      await pools.requireSpace(replica.pool);
    },
    async usage(replica) {
      const bytes = await allocatedBytes(pools, replica);
      return bytes === null ? null : { allocatedBytes: bytes, idleBytes: 0 };
    },
    allocatedBytes: (replica) => allocatedBytes(pools, replica),
    readHead: async ({ pool, volumeId }) => pools.open(pool).readHead(imageOf(volumeId), HEAD_BYTES),
    delete: async ({ pool, volumeId }) => deleteImages(pools.open(pool), volumeId),
    trash: (replica, label) => trash.put(replica, label),
    restore: (replica) => trash.restore(replica),
    purge: (replica) => trash.purge(replica),
    findInTrash: (replica) => trash.find(replica),
    awaitRelease: (ctx, release) => pools.awaitRelease(ctx, name, release),
  };
}

async function allocatedBytes(pools: RbdPools, { pool, volumeId }: ReplicaKey): Promise<number | null> {
  const usage = await pools
    .open(pool)
    .usageOf(imageOf(volumeId))
    .catch(() => null);
  return usage?.dataBytes ?? null;
}

function listReplicas(pools: RbdPools, name: string): Promise<StoredReplica[]> {
  return pools.list(name, ['live', 'moved'], (pool, image) => ({
    pool: name,
    volumeId: image.volumeId,
    location: pool.spec(image.name),
  }));
}

/** Creates a blank image. The first host that mounts the volume creates the file system. */
async function create(ctx: Ctx, pools: RbdPools, replica: Replica): Promise<false> {
  const pool = pools.open(replica.pool, ctx);
  const image = imageOf(replica.volumeId);
  rejectThick(replica);
  const [foundBytes] = await Promise.all([pool.sizeOf(image), pools.requireSpace(pool.name)]);
  if (foundBytes === null) await pool.create(image, replica.sizeBytes);
  else await pool.resize(image, Math.max(foundBytes, replica.sizeBytes));
  return false;
}

async function grow(ctx: Ctx, pools: RbdPools, replica: Replica, sizeBytes: number): Promise<number> {
  const pool = pools.open(replica.pool, ctx);
  const image = imageOf(replica.volumeId);
  const { sizeBytes: foundBytes, state } = await verify(pool, replica);
  const isSmaller = foundBytes < sizeBytes;
  const wasInterrupted = sizeBytes > replica.sizeBytes && state.generation === replica.generation;
  if (!isSmaller && !wasInterrupted) return state.generation;
  // The image takes no more space, but its file system needs some to grow.
  if (isSmaller) await pools.requireSpace(pool.name);
  await pool.dropDeadWriter(image);
  if (isSmaller) await pool.resize(image, sizeBytes);
  await failPoint('after image growth');
  await pool.setState(image, { ...state, generation: state.generation + 1 });
  return state.generation + 1;
}

async function deleteImages(pool: RbdPool, volumeId: string): Promise<void> {
  for (const { name, kind } of await pool.images(volumeId))
    await pool.remove(name).catch((reason: unknown) => {
      // A backup still reads it, and deletes it afterwards.
      if (kind !== 'private' || !hasCode(reason, 'in_use')) throw reason;
    });
}
