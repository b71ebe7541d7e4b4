/** Asks for the space of a pool as it is now. The record of its host lags behind by some seconds. */
import { z } from 'zod';
import type { Ctx } from '../../context.js';
import type { PoolSpace } from '../../dataplane/store/pool-space.js';
import type { Store } from '../../dataplane/store/store.js';
import { AppError } from '../../errors.js';
import type { LinkRoutes, RequestRoute } from '../../link/link.js';
import type { VolumeRecord } from '../../state/records.js';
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

interface PoolSource extends Pick<VolumeDeps, 'node' | 'records'> {
  readonly store: Pick<Store, 'diskOf'>;
}

/** Tells other hosts how much space the pool of a volume has that this host stores. */
export function servePoolSpace(ctx: Ctx, link: LinkRoutes, { node, records, store }: PoolSource): void {
  link.serveRequest(ctx, poolSpaceRoute, async (_ctx, { input }) => {
    const volume = records.volume(input);
    const replica = volume && activeReplica(volume);
    return replica?.node === node ? store.diskOf(replica.pool) : null;
  });
}

/**
 * Returns the space of the volume's pool. If another host stores it and does not answer, returns what that host has last recorded.
 * @throws if the host with the pool cannot read it
 */
export async function queryPoolSpace(
  ctx: Ctx,
  { link, node, records, store }: PoolSource & Pick<VolumeDeps, 'link'>,
  volume: VolumeRecord,
): Promise<PoolSpace> {
  const { node: host, pool } = activeReplica(volume);
  if (host === null || host === node) return store.diskOf(pool);
  const answer = await link.request(ctx, host, poolSpaceRoute, volume.name).catch(() => null);
  const space = answer ?? records.nodeRecords().find(({ id }) => id === host)?.pools[pool];
  if (space) return space;
  const text = `host ${records.nodeName(host)} does not report its pool ${pool}: run "docker openebs status" there`;
  throw new AppError('unavailable', text);
}
