/** The store whose pools are in Ceph. The data of each replica is one RBD image, and all hosts see the same. */
import type { Ctx } from '../../../context.js';
import { hasCode } from '../../../errors.js';
import { failPoint } from '../../../lib/fail-points.js';
import type { Jobs } from '../../jobs/jobs.js';
import type { Claims } from '../claims.js';
import type { Replica, ReplicaKey, Store } from '../pool.js';
import { ImageExports } from './exports.js';
import { createMoveMarks } from './move-marks.js';
import { imageOf } from './names.js';
import type { RbdDeps, RbdPool } from './rbd-pool.js';
import { RbdPools, rejectThick } from './rbd-pools.js';
import { RbdSnapshots } from './rbd-snapshots.js';
import { RbdTransfers } from './rbd-transfers.js';
import { Temporaries } from './temporaries.js';
import { RbdTrash } from './trash.js';
import { verify } from './verification.js';

/** What the RBD store needs from its host. */
export interface RbdStoreOptions extends RbdDeps {
  readonly jobs: Jobs;
  /** ID of this host. */
  readonly node: string;
}

const HEAD_BYTES = 4096;

/** Other hosts and other users of Ceph take the same space, so no host can promise any. */
const NO_CLAIMS: Claims = {
  recount: () => Promise.resolve(),
  count: () => Promise.resolve({ writtenBytes: 0, shareableBytes: 0, sharedBytes: 0 }),
  add: () => Promise.resolve({ setCopied: () => undefined, release: () => undefined }),
};

/** Creates the store for all Ceph pools. `life` lasts as long as the process. */
export function createRbdStore(life: Ctx, { jobs, node, ...deps }: RbdStoreOptions): Store {
  const pools = new RbdPools(life, deps);
  const exports = new ImageExports(life, jobs);
  const temporaries = new Temporaries(node);
  const trash = new RbdTrash(pools);
  const requirePool = async (pool: string) => {
    await pools.open(pool).images();
  };
  return {
    claims: NO_CLAIMS,
    snapshots: new RbdSnapshots({ pools, exports, temporaries }),
    transfers: new RbdTransfers({ pools, exports }),
    moveMarks: createMoveMarks(pools, exports),
    create: (ctx, replica) => create(ctx, pools, replica),
    grow: (ctx, replica, sizeBytes) => grow(ctx, pools, replica, sizeBytes),
    sizeOf: async ({ pool, volumeId }) => pools.open(pool).sizeOf(imageOf(volumeId)),
    async verify(replica) {
      await verify(pools.open(replica.pool), replica);
    },
    async maintain(ctx, replica) {
      await verify(pools.open(replica.pool, ctx), replica);
      // In the background, because it can take long. Before the next check, because the remains may be what fills the pool.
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
    listTrash: () => trash.list(),
    awaitRelease: (ctx, pool, release) => pools.awaitRelease(ctx, pool, release),
    list: () => listReplicas(pools),
    diskOf: (pool) => pools.diskOf(pool),
    requirePool,
    requireDisk: requirePool,
    requireSpace: (pool) => pools.requireSpace(pool),
  };
}

async function allocatedBytes(pools: RbdPools, { pool, volumeId }: ReplicaKey): Promise<number | null> {
  const usage = await pools
    .open(pool)
    .usageOf(imageOf(volumeId))
    .catch(() => null);
  return usage?.dataBytes ?? null;
}

function listReplicas(pools: RbdPools) {
  return pools.list(['live', 'moved'], (pool, { name, volumeId }) => ({
    pool: pool.name,
    volumeId,
    location: pool.spec(name),
  }));
}

/** The host that mounts the volume first makes its file system. */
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
