/** Chooses the pool of a project's volumes, and those that move there. */
import type { VolumeRecord } from '../../../cluster/state/records.js';
import { AppError } from '../../../errors.js';
import { INSTANT_POOL } from '../../../volumes/pools/instant-pool.js';
import { activeReplica, isStoredOn, replicaOf } from '../../../volumes/records/volume.js';
import type { Core } from '../../core.js';

export interface PoolChoice {
  /** Undefined: new volumes go to the default pool. */
  readonly pool?: string;
  /** The names of the volumes that move there. */
  readonly moved: readonly string[];
  /** The pool has to be created first. */
  readonly isMissing?: boolean;
  /** Why the project stays in a pool that copies snapshots. */
  readonly blocker?: string;
}

export interface ProjectData {
  /** The openebs volumes that it has. */
  readonly volumes: readonly VolumeRecord[];
  /** The data of its new volumes; null if it gets none. */
  readonly newBytes: number | null;
  readonly isProtected: boolean;
}

const UNCHANGED: PoolChoice = { moved: [] };

/**
 * `--pool` applies to all volumes of the project, and `-o pool` only to new ones.
 * @throws `conflict` if the user has named the pool `instant`, and this host cannot have it
 */
export async function choosePool(
  core: Core,
  request: { readonly pool?: string | undefined; readonly options: Readonly<Record<string, string>> },
  data: ProjectData,
): Promise<PoolChoice> {
  const pool = request.pool ?? request.options['pool'];
  if (pool === undefined) return chooseForUser(core, data);
  const others = data.volumes.filter((volume) => activeReplica(volume).pool !== pool);
  const moved = request.pool === undefined ? [] : others.map(({ name }) => name);
  if (pool !== INSTANT_POOL || !core.pools.of(pool).hasHost) return { pool, moved };
  const state = await core.instantPool.check(0);
  if ('blocker' in state) throw new AppError('conflict', state.blocker);
  return { pool, moved, isMissing: !state.exists };
}

/** Chooses the pool `instant` if the default pool copies snapshots, and this host can have that one. */
async function chooseForUser(
  core: Core,
  { volumes, newBytes, isProtected }: ProjectData,
): Promise<PoolChoice> {
  const { instantPool, node, pools } = core;
  const ordinary = pools.of(defaultPoolOf(core));
  const volumesIn = (pool: string) =>
    volumes.filter((volume) => isStoredOn(volume, node) && activeReplica(volume).pool === pool);
  const copied = volumesIn(ordinary.name);
  // An earlier command has left the project there, maybe because the user wanted that.
  if (isProtected && copied.length > 0 && volumesIn(INSTANT_POOL).length === 0) return UNCHANGED;
  if ((newBytes === null && copied.length === 0) || (await ordinary.sharesBlocks())) return UNCHANGED;
  let dataBytes = newBytes ?? 0;
  for (const volume of copied) dataBytes += (await ordinary.allocatedBytes(replicaOf(volume))) ?? 0;
  const state = await instantPool.check(dataBytes);
  if ('blocker' in state) return { ...UNCHANGED, ...state };
  return { pool: INSTANT_POOL, moved: copied.map(({ name }) => name), isMissing: !state.exists };
}

/** Returns the pool of a new volume without the option `pool`. */
export function defaultPoolOf({ defaults, records }: Pick<Core, 'defaults' | 'records'>): string {
  return (defaults.pool === 'default' ? records.cephPools.defaultPool() : undefined) ?? defaults.pool;
}
