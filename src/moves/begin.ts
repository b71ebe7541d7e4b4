/** Begins a move: chooses its destination, and finds most reasons for a failure before it records an operation. */
import type { Ctx } from '../context.js';
import { AppError } from '../errors.js';
import { anywhere } from '../lib/placement.js';
import { quote } from '../lib/text.js';
import type { OperationRecord, VolumeRecord } from '../state/records.js';
import { rankFor } from '../volumes/placement.js';
import { isUnavailable } from '../volumes/records/liveness.js';
import { isAt, type Place } from '../volumes/records/moving.js';
import { activeReplica } from '../volumes/records/volume.js';
import { reservedError } from '../volumes/volume-errors.js';
import { moveKind, type MoveKindDeps, moveShape } from './move.js';
import { MOVE, type MoveRequest } from './moves.js';

/** What the user has said about the new place. */
interface Wish {
  /** A node ID. */
  readonly node: string | undefined;
  readonly pool: string | undefined;
}

/** Implements `Moves.begin`. */
export async function beginMove(
  ctx: Ctx,
  deps: MoveKindDeps,
  request: MoveRequest,
): Promise<OperationRecord | null> {
  const { operations, records, users } = deps;
  const { volume: name, restart, after } = request;
  const wish = {
    node: request.node === undefined ? undefined : findNode(deps, request.node),
    pool: request.pool,
  };
  const running = await findRunning(ctx, deps, name, wish);
  if (running !== undefined) return running;
  const volume = await records.fetch(ctx, name);
  if (volume === null) throw new AppError('not_found', `volume ${name} does not exist`);
  const from = placeOf(volume);
  const { node, pool } = completeWish(wish, from);
  if (node !== undefined && isAt(from, { node, pool })) return null;
  rejectIfUnavailable(deps, name, from.node);
  if (node === from.node) rejectUnlessPoolExists(deps, name, { node, pool });
  const to = { node: node === from.node ? node : await chooseHost(ctx, deps, volume, { node, pool }), pool };
  if (after === undefined) await users.check(ctx, [volume], restart);
  const parameters = { from, to, restart, after };
  return operations.begin(ctx, moveKind(deps), {
    subject: name,
    volumes: [name],
    node: from.node,
    parameters,
  });
}

/** Leaves the host open only if the user has named neither a host nor a pool. */
function completeWish({ node, pool }: Wish, from: Place): Wish & Pick<Place, 'pool'> {
  return { node: node ?? (pool === undefined ? undefined : from.node), pool: pool ?? from.pool };
}

function placeOf(volume: VolumeRecord): Place {
  const { node, pool } = activeReplica(volume);
  if (node !== null) return { node, pool };
  throw new AppError(
    'invalid_argument',
    `volume ${volume.name} is in pool ${pool}, which all hosts share: it needs no move`,
  );
}

function findNode({ records }: MoveKindDeps, name: string): string {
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
 * @throws `conflict` if the volume is moving to another place
 */
async function findRunning(
  ctx: Ctx,
  { operations, records }: MoveKindDeps,
  name: string,
  wish: Wish,
): Promise<OperationRecord | undefined> {
  const running = (await operations.list(ctx)).find(
    ({ kind, subject, state, ending }) =>
      kind === MOVE && subject === name && state === 'running' && (ending ?? 'succeeded') === 'succeeded',
  );
  // An operation on a host that was removed never ends by itself.
  if (running === undefined || !records.isOfCluster(running.node)) return undefined;
  const { to } = moveShape.parse(running.parameters);
  if (isAt(to, { node: wish.node ?? to.node, pool: wish.pool ?? to.pool })) return running;
  const { id, kind, node } = running;
  throw reservedError(name, { operation: id, kind, node, hold: 'none' }, records.nodeName(node), 'conflict');
}

function rejectIfUnavailable(
  { liveness, node: here, records }: MoveKindDeps,
  name: string,
  node: string,
): void {
  if (node === here || (records.isOfCluster(node) && !isUnavailable(liveness, node))) return;
  const text = `cannot move volume ${name}: its data is on host ${records.nodeName(node)}, which is unavailable. Bring that host back`;
  throw new AppError('unavailable', text);
}

function rejectUnlessPoolExists({ records }: MoveKindDeps, name: string, { node, pool }: Place): void {
  const pools = records.nodeRecords().find(({ id }) => id === node)?.pools ?? {};
  if (Object.hasOwn(pools, pool)) return;
  const text =
    `cannot move volume ${name}: host ${records.nodeName(node)} has no pool ${quote(pool)}. Its pools are: ` +
    Object.keys(pools).toSorted().join(', ');
  throw new AppError('invalid_argument', text);
}

/** Lets the scheduler choose the new host, or check the one that the user has named. */
async function chooseHost(
  ctx: Ctx,
  deps: MoveKindDeps,
  volume: VolumeRecord,
  { node, pool }: Wish & Pick<Place, 'pool'>,
): Promise<string> {
  const { name, provision } = volume;
  const from = placeOf(volume).node;
  const disk = { pool, bytes: neededBytes(deps, volume), atOnce: provision === 'thick' };
  const workload = { ...anywhere, kind: 'volume', name, from, node: node ?? null, needs: { disk } } as const;
  const others = (await rankFor(ctx, deps, workload)).filter(({ host }) => host !== from);
  const best = others.find(({ isPossible }) => isPossible);
  if (best) return best.host;
  const reasons = others.map(({ hostname, reason }) => `host ${hostname} ${reason}`);
  const why =
    reasons.length === 0
      ? 'the cluster has no other host. To change its pool, use --pool'
      : reasons.join('; ');
  throw new AppError('unavailable', `cannot move volume ${name}: ${why}`);
}

/** A thin volume can be larger than any pool, so what its files use counts, if a host has measured that. */
function neededBytes({ records }: MoveKindDeps, volume: VolumeRecord): number {
  const { sizeBytes } = activeReplica(volume);
  const reports = records.nodeRecords().flatMap(({ spaces }) => spaces?.[volume.id] ?? []);
  const newest = reports.toSorted((one, other) => one.epoch - other.epoch).at(-1);
  return volume.provision === 'thick' ? sizeBytes : (newest?.used ?? sizeBytes);
}
