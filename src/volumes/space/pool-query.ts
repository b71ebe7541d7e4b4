/**
 * Asks for pools and their space as they are now. The record of their host lags behind by up to half a
 * minute.
 */
import { z } from 'zod';
import { type Ctx, withDeadline } from '../../context.js';
import type { PoolSpace } from '../../dataplane/pools/pool-space.js';
import type { Pools } from '../../dataplane/pools/pools.js';
import { AppError } from '../../errors.js';
import { reuseFor } from '../../lib/shared-calls.js';
import { unlessAborted } from '../../lib/sleep.js';
import type { LinkRoutes, RequestRoute } from '../../cluster/link/link.js';
import { hostPoolsShape } from '../../cluster/state/node-records.js';
import type { NodeRecord, VolumeRecord } from '../../cluster/state/records.js';
import type { VolumeDeps } from '../deps.js';
import { activeReplica } from '../records/volume.js';

/** Takes the name of a volume, and answers with the space of its pool. */
const poolSpaceRoute: RequestRoute<string, PoolSpace | null> = {
  name: 'pool-space',
  action: 'measure a pool of',
  input: z.string(),
  output: z
    .object({ sizeBytes: z.number(), freeBytes: z.number(), freeFiles: z.number().exactOptional() })
    .nullable(),
  // Short, because a mount may wait for the answer.
  timeoutMs: 3000,
};

/** Short, because the other creates of the asking host wait meanwhile. */
const HOST_POOLS_MS = 2000;

const hostPoolsRoute: RequestRoute<null, NodeRecord['pools']> = {
  name: 'host-pools',
  action: 'measure the pools of',
  input: z.null(),
  output: hostPoolsShape,
  timeoutMs: HOST_POOLS_MS,
};

interface PoolSource extends Pick<VolumeDeps, 'node' | 'records'> {
  readonly pools: Pools;
}

/** Tells other hosts how much space the pool of a volume has that this host stores. */
export function servePoolSpace(ctx: Ctx, link: LinkRoutes, { node, pools, records }: PoolSource): void {
  link.serveRequest(ctx, poolSpaceRoute, async (_ctx, { input }) => {
    const volume = records.volume(input);
    const replica = volume && activeReplica(volume);
    return replica?.node === node ? pools.of(replica.pool).disk() : null;
  });
}

/**
 * Returns the space of the volume's pool. If another host stores it and does not answer, returns what that
 * host has last recorded.
 * @throws if the host with the pool cannot read it
 */
export async function queryPoolSpace(
  ctx: Ctx,
  { link, node, pools, records }: PoolSource & Pick<VolumeDeps, 'link'>,
  volume: VolumeRecord,
): Promise<PoolSpace> {
  const { node: host, pool } = activeReplica(volume);
  if (host === null || host === node) return pools.of(pool).disk();
  const answer = await link.request(ctx, host, poolSpaceRoute, volume.name).catch(() => null);
  const space = answer ?? records.nodeRecords().find(({ id }) => id === host)?.pools[pool];
  if (space) return space;
  const text = `host ${records.nodeName(host)} does not report its pool ${pool}: run "docker openebs status" there`;
  throw new AppError('unavailable', text);
}

/** Answers other hosts with the current state of this host's pools, before its record has it. */
export function serveHostPools(ctx: Ctx, link: LinkRoutes, read: () => Promise<NodeRecord['pools']>): void {
  // One read at a time: on a disk that hangs, each would block threads.
  link.serveRequest(ctx, hostPoolsRoute, reuseFor(0, read));
}

/**
 * Returns the pools of a host, or those of its record if it does not answer. Call it before you refuse a
 * request because of that record: the user may just have mounted a disk, or freed space.
 */
export function queryHostPools(
  ctx: Ctx,
  { link }: Pick<VolumeDeps, 'link'>,
  { id, pools }: NodeRecord,
): Promise<NodeRecord['pools']> {
  // The link sets no time limit for a call to this host.
  const { signal } = withDeadline(ctx, HOST_POOLS_MS);
  return unlessAborted(link.request(ctx, id, hostPoolsRoute, null), signal).catch(() => pools);
}
