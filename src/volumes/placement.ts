/** Chooses the host that stores a new volume. */
import { isDeepStrictEqual } from 'node:util';
import type { Ctx } from '../context.js';
import { reserveOf } from '../dataplane/pools/pool-space.js';
import { AppError } from '../errors.js';
import {
  anywhere,
  joinConditions,
  parsePlacement,
  parsePlacementDefaults,
  type Placement,
} from '../lib/placement.js';
import { namesOfHosts } from '../lib/host-names.js';
import { formatSize } from '../lib/size.js';
import { findLackOfRoom, hasName } from '../cluster/scheduler/built-in.js';
import type { CandidateHost, RankedHost, HostVerdict, Workload } from '../cluster/scheduler/scheduler.js';
import type { PopulatingMark, NodeRecord, VolumeRecord } from '../cluster/state/records.js';
import { parseOptions, type VolumeSpec } from '../config/volume-options/options.js';
import type { VolumeDeps } from './deps.js';
import { activeReplica, isShared, isStoredOn } from './records/volume.js';
import { growsWithDisk } from './space/disk-size.js';
import { queryHostPools } from './space/pool-query.js';
import { trashHint } from './trash/deleted-volumes.js';
import { drainedNodeError } from './volume-errors.js';
import type { ExtensionHost } from './extensions.js';

export type OptionDeps = ExtensionHost &
  Pick<VolumeDeps, 'defaults' | 'pools' | 'placementDefaults' | 'records' | 'extensions'>;

/** What a create asks for. */
export interface NewVolume {
  readonly name: string;
  readonly spec: VolumeSpec;
  /** Null: on this host, unless an external scheduler decides. */
  readonly placement: Placement | null;
  /** True if its pool belongs to no host, so that no host has to be chosen. */
  readonly isShared?: boolean;
  /** Set if an operation of this host creates it for itself. The host is chosen by then. */
  readonly populating?: InitialPopulation;
}

/** What the record of a new volume gets from the operation that will populate it. */
export interface InitialPopulation {
  readonly mark: PopulatingMark;
  readonly adapt?: ((volume: VolumeRecord) => VolumeRecord) | undefined;
}

/** The replicas of each node, with the names of their volumes. */
type StoredByNode = ReadonlyMap<
  string | null,
  readonly { name: string; pool: string; promisedBytes: number }[]
>;

/** What the caller of a ranking knows beyond the records. */
export interface RankOptions {
  /** Node -> the ports that its containers publish. */
  readonly ports?: ReadonlyMap<string, readonly number[]>;
  /** The nodes that the caller will not choose, whatever their verdict is. */
  readonly ruledOut?: readonly string[];
}

/**
 * Reads the options of a create. The default placement of this host overrides that of the cluster.
 * @throws `invalid_argument`
 */
export function readNewVolume(
  ctx: Ctx,
  deps: OptionDeps,
  name: string,
  options: Readonly<Record<string, string>>,
  defaults = deps.defaults,
): NewVolume {
  const { extensions, pools, placementDefaults, records } = deps;
  const joined = joinConditions(options);
  const spec = parseOptions(
    joined,
    { ...defaults, pool: defaultPoolFor(name, defaults.pool, records) },
    extensions.options,
  );
  // Compose repeats the create of a volume that exists, also after something that its options name was
  // removed.
  if (records.readableVolume(name) === null) extensions.checkOptions(deps, spec);
  let ofCluster: Readonly<Record<string, string>> = {};
  try {
    ofCluster = parsePlacementDefaults(records.defaultPlacement());
  } catch (reason) {
    // A newer version may have written it. That must not prevent new volumes.
    ctx.log.warn({ err: AppError.from(reason) }, "ignoring the cluster's default placement: cannot read it");
  }
  const placement = parsePlacement(joined, [placementDefaults, ofCluster]);
  return { name, spec, placement, isShared: !pools.of(spec.pool).hasHost };
}

/**
 * DEFAULT_POOL overrides the cluster's default. A volume that exists matches a repeated create, even if that
 * default has changed since.
 */
function defaultPoolFor(name: string, ofHost: string, records: OptionDeps['records']): string {
  const ofCluster = ofHost === 'default' ? records.cephPools.defaultPool() : undefined;
  const existing = records.readableVolume(name);
  const mayHaveChanged = existing !== null && (ofCluster !== undefined || isShared(existing));
  return mayHaveChanged ? activeReplica(existing).pool : (ofCluster ?? ofHost);
}

/**
 * True if the scheduler chooses the host. The built-in one only does so for volumes with placement options,
 * and no scheduler places a clone.
 */
export function isPlaced(
  { scheduler }: VolumeDeps,
  { placement, isShared: hasNoHost, spec, populating }: NewVolume,
): boolean {
  const isDecided = hasNoHost === true || spec.from !== '' || populating !== undefined;
  return !isDecided && (placement !== null || scheduler.decidesAll);
}

/**
 * Returns the host that creates a new volume. `failed`: host -> why it could not create the volume.
 * @throws `unavailable` if no host can store it, with one line for each host; `conflict` if this host is
 * drained
 */
export async function chooseHost(
  ctx: Ctx,
  deps: VolumeDeps,
  volume: NewVolume,
  failed: ReadonlyMap<string, string>,
): Promise<string> {
  const { node, records } = deps;
  const { name, spec } = volume;
  if (volume.isShared === true) return node;
  if (!isPlaced(deps, volume)) {
    if (records.isDrained(node)) throw drainedNodeError(name, records.nodeName(node));
    return node;
  }
  const ranked = await rankHostsForVolume(ctx, deps, volume, { ruledOut: [...failed.keys()] });
  const best = ranked.find(({ host, isPossible }) => isPossible && !failed.has(host));
  if (best) return best.host;
  const reasons = ranked.map(({ host, hostname, reason }) => `${hostname}: ${failed.get(host) ?? reason}`);
  const what = `no host can store volume ${name} (${formatSize(spec.sizeBytes)} in pool ${spec.pool})`;
  throw new AppError('unavailable', [`${what}:`, ...reasons.map((reason) => `  ${reason}`)]);
}

/**
 * Ranks the hosts for a new volume, the best first.
 * @throws what the scheduler throws; `invalid_argument` if the requested host does not exist
 */
export async function rankHostsForVolume(
  ctx: Ctx,
  deps: VolumeDeps,
  volume: NewVolume,
  options: RankOptions = {},
): Promise<readonly RankedHost[]> {
  const { name, spec } = volume;
  const workload: Workload = {
    kind: 'volume',
    name,
    from: deps.node,
    ...(volume.placement ?? anywhere),
    needs: { disk: { pool: spec.pool, bytes: spec.sizeBytes, atOnce: spec.provision === 'thick' } },
  };
  return rankFor(ctx, deps, workload, options);
}

/**
 * Ranks the hosts for a volume or a container, the best first.
 * @throws what the scheduler throws; `invalid_argument` if the requested host does not exist
 */
export async function rankFor(
  ctx: Ctx,
  deps: VolumeDeps,
  workload: Workload,
  { ports = new Map(), ruledOut = [] }: RankOptions = {},
): Promise<readonly RankedHost[]> {
  const all = await hostsOf(ctx, deps, workload, ports);
  if (all.length === 0)
    throw new AppError(
      'unavailable',
      'this host has not received the list of hosts yet: try again in a moment',
    );
  const nameOf = namesOfHosts(all);
  // Schedulers know host names and IDs, but not the display names that distinguish two hosts with the same
  // name.
  const qualified = all.find(
    ({ id, hostname }) => nameOf(id) === workload.node && hostname !== workload.node,
  );
  const node = qualified?.id ?? workload.node;
  const hosts = node === null ? all : all.filter((host) => hasName(host, node));
  if (hosts.length === 0) {
    const names = all.map(({ id }) => nameOf(id)).join(', ');
    const text = `option node: there is no host ${String(node)} in the cluster; the hosts are: ${names}`;
    throw new AppError('invalid_argument', text);
  }
  const verdicts = await askScheduler(ctx, deps, { ...workload, node }, { hosts, ruledOut });
  return verdicts.map((verdict) => ({ ...verdict, hostname: nameOf(verdict.host) }));
}

/**
 * Ranks the hosts. If none is possible according to the records, it fetches the current space of the pools
 * and ranks them again.
 */
async function askScheduler(
  ctx: Ctx,
  deps: VolumeDeps,
  workload: Workload,
  { hosts, ruledOut }: { readonly hosts: readonly CandidateHost[]; readonly ruledOut: readonly string[] },
): Promise<readonly HostVerdict[]> {
  const verdicts = await deps.scheduler.rank(ctx, workload, hosts);
  const open = verdicts.filter(({ host }) => !ruledOut.includes(host));
  if (open.some(({ isPossible }) => isPossible)) return verdicts;
  // A host that is unavailable, drained or excluded is rejected for another reason, so it is not asked.
  const lacksRoom = (host: CandidateHost) =>
    open.some((verdict) => verdict.host === host.id && verdict.reason === findLackOfRoom(workload, host));
  const present = await Promise.all(
    hosts.map(async (host) => (lacksRoom(host) ? withPresentPools(ctx, deps, host) : host)),
  );
  const last = isDeepStrictEqual(present, hosts)
    ? verdicts
    : await deps.scheduler.rank(ctx, workload, present);
  const full = new Set(hosts.filter(lacksRoom).map(({ id }) => id));
  return last.map((verdict) => {
    const host = present.find(({ id }) => id === verdict.host && full.has(id));
    if (verdict.isPossible || host === undefined) return verdict;
    return { ...verdict, reason: verdict.reason + trashHintFor(deps, workload, host) };
  });
}

/** Returns a hint about the trash on the disk that lacks room for the workload. */
function trashHintFor(
  { records }: VolumeDeps,
  { needs: { disk } }: Workload,
  { id, pools }: CandidateHost,
): string {
  const pool = disk && pools[disk.pool];
  if (!pool) return '';
  const recorded = records.nodeRecords().find((record) => record.id === id)?.pools;
  const diskOf = (name: string) => recorded?.[name]?.disk ?? `pool ${name}`;
  const trash = records.trash
    .all()
    .filter(
      ({ volume }) => isStoredOn(volume, id) && diskOf(activeReplica(volume).pool) === diskOf(disk.pool),
    );
  return trashHint(
    trash.map(({ deletion }) => deletion),
    disk.bytes + reserveOf(pool) - pool.freeBytes,
  );
}

async function withPresentPools(ctx: Ctx, deps: VolumeDeps, host: CandidateHost): Promise<CandidateHost> {
  const { records } = deps;
  const record = records.nodeRecords().find(({ id }) => id === host.id);
  if (!record) return host;
  const pools = await queryHostPools(ctx, deps, record);
  return { ...host, pools: poolsOf({ ...record, pools }, storedByNode(records)) };
}

async function hostsOf(
  ctx: Ctx,
  { node, records, liveness, inventory }: VolumeDeps,
  { affinities }: Placement,
  ports: ReadonlyMap<string, readonly number[]>,
): Promise<CandidateHost[]> {
  const byNode = storedByNode(records);
  const wantsContainers = affinities.some(({ key }) => key !== 'volume');
  return Promise.all(
    records.nodeRecords().map(async (record): Promise<CandidateHost> => {
      const known = wantsContainers ? await inventory.read(ctx, record.id) : null;
      const { id, hostname, facts = {} } = record;
      return {
        id,
        hostname,
        labels: records.labelsOf(record),
        facts,
        ports: ports.get(id) ?? [],
        unavailableMs: id === node ? 0 : liveness.unavailableMs(id),
        isDrained: records.isDrained(id),
        pools: poolsOf(record, byNode),
        volumes: (byNode.get(id) ?? []).map(({ name }) => name),
        containers: (known?.containers ?? []).map(({ volumes: _, ...container }) => container),
      };
    }),
  );
}

function storedByNode(records: VolumeDeps['records']): StoredByNode {
  const stored = records.volumes().flatMap((volume) =>
    volume.replicas.map(({ node, pool, sizeBytes }) => ({
      name: volume.name,
      node,
      pool,
      // The size of such a volume says nothing about its needs, so only its data counts.
      promisedBytes: growsWithDisk(volume) ? 0 : sizeBytes,
    })),
  );
  return Map.groupBy(stored, ({ node }) => node);
}

function poolsOf({ id, pools }: NodeRecord, byNode: StoredByNode): CandidateHost['pools'] {
  const stored = byNode.get(id) ?? [];
  const promisedIn = (pool: string) =>
    stored.reduce((sum, replica) => sum + (replica.pool === pool ? replica.promisedBytes : 0), 0);
  return Object.fromEntries(
    Object.entries(pools).map(([name, { sizeBytes, freeBytes }]) => [
      name,
      { sizeBytes, freeBytes, promisedBytes: promisedIn(name) },
    ]),
  );
}
