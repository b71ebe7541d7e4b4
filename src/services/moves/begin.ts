/**
 * Begins a move: chooses its destination, and finds most reasons for a failure before it records an
 * operation.
 */
import type { Ctx } from '../../context.js';
import { AppError } from '../../errors.js';
import { anywhere } from '../../lib/placement.js';
import { quote } from '../../lib/text.js';
import { childId } from '../../cluster/state/operation-record.js';
import type { OperationRecord, VolumeRecord } from '../../cluster/state/records.js';
import { rankFor } from '../../volumes/placement.js';
import { INSTANT_POOL } from '../../volumes/pools/instant-pool.js';
import { isUnavailable } from '../../volumes/records/liveness.js';
import { isAt, type ReplicaLocation } from '../../volumes/records/moving.js';
import { activeReplica, isShared, replicaOf, storingNode } from '../../volumes/records/volume.js';
import { growsWithDisk } from '../../volumes/space/disk-size.js';
import { queryHostPools } from '../../volumes/space/pool-query.js';
import { reservedError } from '../../volumes/volume-errors.js';
import { MOVE_KIND, type MoveParameters } from './move.js';
import type { MoveRequest } from './moves.js';
import { settleRoute } from './leftovers.js';
import type { OperationKind } from '../../operations/operation.js';
import type { Core } from '../core.js';

/** What the user has said about the new location. */
interface RequestedLocation {
  /** A node ID. */
  readonly node: string | undefined;
  readonly pool: string | undefined;
}

/** The two sides of a move. */
interface Endpoints {
  readonly from: ReplicaLocation;
  readonly to: ReplicaLocation;
}

/** A move that has passed all checks. */
interface CheckedMove extends Endpoints {
  readonly requested: RequestedLocation;
  /** The names of the containers that it stops. */
  readonly stopped: readonly string[];
}

/** What a move would do. */
export interface MovePlan {
  /** The name of the new host; null for a pool of all hosts. */
  readonly host: string | null;
  readonly pool: string;
  readonly stopped: readonly string[];
}

export async function beginMove(
  ctx: Ctx,
  core: Core,
  kind: OperationKind<MoveParameters>,
  request: MoveRequest,
): Promise<OperationRecord | null> {
  const { volume: name, restart, parent } = request;
  const checked = await checkMove(ctx, core, request);
  if (checked === null) return null;
  if ('running' in checked) return checked.running;
  const { from } = checked;
  const to = await withInstantPool(ctx, core, checked.to, checked.requested);
  const parameters = { from, to, restart };
  return core.operations.begin(ctx, kind, {
    subject: name,
    volumes: [name],
    node: from.node,
    parameters,
    parent,
  });
}

/**
 * Begins nothing. Returns null if the volume is there already, or is on its way.
 * @throws as `Moves.begin`
 */
export async function planMove(ctx: Ctx, core: Core, request: MoveRequest): Promise<MovePlan | null> {
  const checked = await checkMove(ctx, core, request);
  if (checked === null || 'running' in checked) return null;
  const { node, pool } = checked.to;
  return {
    host: core.pools.of(pool).hasHost ? core.records.nodeName(node) : null,
    pool,
    stopped: checked.stopped,
  };
}

/** Returns null if the volume is there already. */
async function checkMove(
  ctx: Ctx,
  core: Core,
  request: MoveRequest,
): Promise<CheckedMove | { readonly running: OperationRecord } | null> {
  const { volume: name, restart, parent } = request;
  const requested = {
    node: request.node === undefined ? undefined : findNode(core, request.node),
    pool: request.pool,
  };
  rejectHostOfSharedPool(core, requested);
  const running = await findRunning(ctx, core, request, requested);
  if (running !== undefined) return { running };
  const volume = await core.records.fetch(ctx, name);
  if (volume === null) throw new AppError('not_found', `volume ${name} does not exist`);
  const endpoints = await chooseEndpoints(ctx, core, volume, requested);
  if (endpoints === null) return null;
  const stopped = parent?.step === undefined ? await core.users.check(ctx, [volume], restart) : [];
  return { ...endpoints, requested, stopped };
}

/** Returns null if the volume is there already. */
async function chooseEndpoints(
  ctx: Ctx,
  core: Core,
  volume: VolumeRecord,
  requested: RequestedLocation,
): Promise<Endpoints | null> {
  const { node: host, pool: present } = activeReplica(volume);
  if (host === null || !core.pools.of(requested.pool ?? present).hasHost)
    return chooseSharedEndpoints(ctx, core, volume, requested);
  const from = { node: host, pool: present };
  const { node, pool } = completeLocation(requested, from);
  if (node !== undefined && isAt(from, { node, pool })) return null;
  rejectIfUnavailable(core, volume.name, host);
  if (node !== host) return { from, to: { node: await chooseHost(ctx, core, volume, { node, pool }), pool } };
  if (pool !== INSTANT_POOL) await rejectUnlessPoolExists(ctx, core, volume.name, { node, pool });
  return { from, to: { node, pool } };
}

/**
 * Creates the pool `instant` on the new host. Unless the user has named it, the default pool may do. Call it
 * after all checks, because the image stays if the move is refused.
 */
async function withInstantPool(
  ctx: Ctx,
  { instantPool, pools }: Core,
  to: Endpoints['to'],
  requested: RequestedLocation,
): Promise<Endpoints['to']> {
  if (to.pool !== INSTANT_POOL || !pools.of(to.pool).hasHost) return to;
  if (requested.pool === undefined) return { ...to, pool: await instantPool.chooseOn(ctx, to.node) };
  await instantPool.create(ctx, to.node);
  return to;
}

/** Leaves the host open only if the user has named neither a host nor a pool. */
function completeLocation(
  { node, pool }: RequestedLocation,
  from: ReplicaLocation,
): RequestedLocation & Pick<ReplicaLocation, 'pool'> {
  return { node: node ?? (pool === undefined ? undefined : from.node), pool: pool ?? from.pool };
}

/** One host does all the work: the one that has or gets the data, or between two shared pools this one. */
async function chooseSharedEndpoints(
  ctx: Ctx,
  core: Core,
  volume: VolumeRecord,
  requested: RequestedLocation,
): Promise<Endpoints | null> {
  const { id, name } = volume;
  const { pool: present } = activeReplica(volume);
  const { pool } = requested;
  if (pool === present) return null;
  if (pool === undefined) {
    const text = `volume ${name} is in pool ${present}, which all hosts share: it needs no move. To take it out of that pool, name another one with --pool`;
    throw new AppError('invalid_argument', text);
  }
  const destination = core.pools.of(pool);
  destination.rejectUnsupported(replicaOf(volume));
  const isEntering = !destination.hasHost;
  const node = isEntering
    ? (storingNode(volume) ?? core.node)
    : await chooseHost(ctx, core, volume, {
        node: requested.node ?? core.records.usedBy(volume) ?? core.node,
        pool,
      });
  rejectIfUnavailable(core, name, node);
  const endpoints = {
    from: { node, pool: present, isShared: isShared(volume) },
    to: { node, pool, isShared: isEntering },
  };
  // Checks that the host reaches the shared pools. Otherwise the move would wait for them while it blocks the
  // volume.
  for (const location of [endpoints.from, endpoints.to].filter((one) => one.isShared))
    await core.link.request(ctx, node, settleRoute, { id, name, pool: location.pool });
  return endpoints;
}

function rejectHostOfSharedPool({ pools }: Core, { node, pool }: RequestedLocation): void {
  if (node === undefined || pool === undefined || pools.of(pool).hasHost) return;
  throw new AppError(
    'invalid_argument',
    `all hosts share pool ${pool}, so no host stores its volumes: leave the host out`,
  );
}

function findNode({ records }: Core, name: string): string {
  const nameOf = records.nodeNames();
  const nodes = records.nodes();
  const found =
    nodes.find((id) => id === name) ?? nodes.find((id) => nameOf(id).toLowerCase() === name.toLowerCase());
  if (found !== undefined) return found;
  const text = `there is no host ${quote(name)} in the cluster; the hosts are: ${nodes.map(nameOf).toSorted().join(', ')}`;
  throw new AppError('invalid_argument', text);
}

/**
 * Returns the running move that the request repeats.
 * @throws `conflict` if the volume is moving to another location, or if a parent asks and the move is not its
 * child
 */
async function findRunning(
  ctx: Ctx,
  { operations, records }: Core,
  { volume: name, parent }: MoveRequest,
  requested: RequestedLocation,
): Promise<OperationRecord | undefined> {
  const running = (await operations.runningOf(ctx, MOVE_KIND)).find(
    ({ volumes, ending }) => volumes[0]?.name === name && (ending ?? 'succeeded') === 'succeeded',
  );
  // An operation on a host that was removed never ends by itself.
  if (running === undefined || !records.isOfCluster(running.node)) return undefined;
  const { to } = running.parameters;
  const isRepeated = parent
    ? running.id === childId(parent)
    : isAt(to, { node: requested.node ?? to.node, pool: requested.pool ?? to.pool });
  if (isRepeated) return running;
  const { id, kind, node } = running;
  throw reservedError(name, { operation: id, kind, node, hold: 'none' }, records.nodeName(node), 'conflict');
}

function rejectIfUnavailable({ liveness, node: here, records }: Core, name: string, node: string): void {
  if (node === here || (records.isOfCluster(node) && !isUnavailable(liveness, node))) return;
  const text = `cannot move volume ${name}: its data is on host ${records.nodeName(node)}, which is unavailable. Bring that host back`;
  throw new AppError('unavailable', text);
}

async function rejectUnlessPoolExists(
  ctx: Ctx,
  core: Core,
  name: string,
  { node, pool }: ReplicaLocation,
): Promise<void> {
  const { records } = core;
  const record = records.nodeRecords().find(({ id }) => id === node);
  const pools = record ? await queryHostPools(ctx, core, record) : {};
  if (Object.hasOwn(pools, pool)) return;
  const text =
    `cannot move volume ${name}: host ${records.nodeName(node)} has no pool ${quote(pool)}. Its pools are: ` +
    Object.keys(pools).toSorted().join(', ');
  throw new AppError('invalid_argument', text);
}

/** Lets the scheduler choose the new host, or check the one that the user has named. */
async function chooseHost(
  ctx: Ctx,
  core: Core,
  volume: VolumeRecord,
  { node, pool }: RequestedLocation & Pick<ReplicaLocation, 'pool'>,
): Promise<string> {
  const { name, provision } = volume;
  const former = storingNode(volume);
  const from = former ?? core.node;
  const disk = { pool, bytes: neededBytes(core, volume), atOnce: provision === 'thick' };
  const workload = { ...anywhere, kind: 'volume', name, from, node: node ?? null, needs: { disk } } as const;
  const ranked = await rankFor(ctx, core, workload, { ruledOut: former === null ? [] : [former] });
  const others = ranked.filter(({ host }) => host !== former);
  const best = others.find(({ isPossible }) => isPossible);
  if (best) return best.host;
  // The move creates that pool, on the disk of the default one.
  if (pool === INSTANT_POOL) return chooseHost(ctx, core, volume, { node, pool: 'default' });
  const reasons = others.map(({ hostname, reason }) => `host ${hostname} ${reason}`);
  const why =
    reasons.length === 0
      ? 'the cluster has no other host. To change its pool, use --pool'
      : reasons.join('; ');
  throw new AppError('unavailable', `cannot move volume ${name}: ${why}`);
}

/**
 * For a thin volume, counts the used bytes if a host has measured them, because its size can exceed any pool.
 */
function neededBytes({ records }: Core, volume: VolumeRecord): number {
  const { sizeBytes } = activeReplica(volume);
  const reports = records.nodeRecords().flatMap(({ spaces }) => spaces?.[volume.id] ?? []);
  const newest = reports.toSorted((one, other) => one.epoch - other.epoch).at(-1);
  // No host has room for the size of a whole disk. The move itself stops before it fills a pool.
  const unmeasuredBytes = growsWithDisk(volume) ? 0 : sizeBytes;
  return volume.provision === 'thick' ? sizeBytes : (newest?.used ?? unmeasuredBytes);
}
