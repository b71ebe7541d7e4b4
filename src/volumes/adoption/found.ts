/** Reads the descriptions in the pools of this host. */
import type { Ctx } from '../../context.js';
import type { Pool, ReplicaKey } from '../../dataplane/pools/pool.js';
import type { VolumeDeps } from '../deps.js';
import { replicaOn } from '../records/volume.js';
import { decodeDescription, type Description } from './description.js';
import type { Blocker } from './verdict.js';

/** A description in a pool of this host, whose volume the records do not place on this host. */
export interface Found extends Description {
  readonly replica: ReplicaKey;
  /** Missing until shared state has answered. */
  blocker?: Blocker;
  /** That of the reading before. `status` shows it until there is a new one. */
  readonly formerBlocker?: Blocker | undefined;
}

interface Reading {
  readonly fresh: Found[];
  /** What an earlier reading has found, and this one could not read. */
  readonly kept: Found[];
  /** The name of each pool that has failed -> the reason. */
  readonly unread: ReadonlyMap<string, unknown>;
}

/** Reads only the descriptions that the records do not explain, so it usually costs one listing a pool. */
export async function readPools(
  ctx: Ctx,
  { node, pools, records }: VolumeDeps,
  earlier: readonly Found[],
): Promise<Reading> {
  const unread = new Map<string, unknown>();
  const fail = (pool: string, err: unknown): never[] => {
    ctx.log.debug({ pool, err }, 'cannot read the descriptions of volumes');
    unread.set(pool, err);
    return [];
  };
  const isRecorded = ({ volumeId }: ReplicaKey) => {
    const known = records.volumesById().get(volumeId);
    return known !== undefined && Boolean(replicaOn(known, node));
  };
  const listed = await pools.collect('host', (pool) =>
    listDescribed(pool).catch((err: unknown) => fail(pool.name, err)),
  );
  const reading = listed
    .filter((replica) => !isRecorded(replica))
    .map((replica) =>
      readFound(pools.of(replica.pool), replica).catch((err: unknown) => fail(replica.pool, err)),
    );
  const fresh = (await Promise.all(reading)).flat().map((found) => {
    const former = findReplica(earlier, found.replica);
    return { ...found, formerBlocker: former?.blocker ?? former?.formerBlocker };
  });
  const kept = earlier.filter(
    ({ replica }) => unread.has(replica.pool) && !findReplica(fresh, replica) && !isRecorded(replica),
  );
  return { fresh, kept, unread };
}

export function findReplica(all: readonly Found[], { pool, volumeId }: ReplicaKey): Found | undefined {
  return all.find(({ replica }) => replica.pool === pool && replica.volumeId === volumeId);
}

async function listDescribed(pool: Pool): Promise<ReplicaKey[]> {
  const listed = (await pool.descriptions?.list()) ?? [];
  // The mountpoint of a missing disk is empty too.
  if (listed.length === 0) await pool.requireDisk();
  return listed;
}

async function readFound(pool: Pool, replica: ReplicaKey): Promise<Found[]> {
  const description = decodeDescription((await pool.descriptions?.read(replica)) ?? null, replica.volumeId);
  return description ? [{ ...description, replica }] : [];
}
