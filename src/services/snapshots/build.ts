/** Puts the parts for taking snapshots together, and implements `SnapshotService` with them. */
import type { Ctx } from '../../context.js';
import type { SnapshotCost } from '../../dataplane/pools/snapshots.js';
import { AppError } from '../../errors.js';
import { parseSnapshotName } from '../../lib/snapshot-names.js';
import type { Link } from '../../cluster/link/link.js';
import type { OperationKind } from '../../operations/operation.js';
import type { OperationRecord } from '../../cluster/state/records.js';
import { ShortageError } from '../../volumes/space/snapshot-space.js';
import { reservedError } from '../../volumes/volume-errors.js';
import { attemptPrivateSnapshot } from './attempt.js';
import type { SnapshotDeps } from './deps.js';
import { requireVolume, keyOf, listSnapshots, runningController, runningUser } from './hosts.js';
import type { PrivateRequest, PrivateSnapshot, PrivateSnapshots } from './private-snapshots.js';
import { checkSpaceRoute, deleteRoute, estimateRoute, flushRoute } from './routes.js';
import { snapshotKind, type SnapshotParameters } from './snapshot-kind.js';
import type { SnapshotRequest, SnapshotService } from './snapshot-service.js';
import { serveController } from './storing-host.js';
import { Summaries } from './summaries.js';
import { servePauses } from './using-host.js';

export interface BuiltSnapshots {
  readonly service: SnapshotService;
  /** For the runner. */
  readonly kind: OperationKind<SnapshotParameters>;
  readonly summaries: Summaries;
  readonly privateSnapshots: PrivateSnapshots;
}

export interface SnapshotBuildDeps extends SnapshotDeps {
  readonly link: Link;
}

/** Serves the calls of other hosts until `life` aborts. */
export function buildSnapshots(life: Ctx, parts: SnapshotBuildDeps): BuiltSnapshots {
  const summaries = new Summaries(parts);
  const kind = snapshotKind(parts);
  summaries.follow(life);
  parts.snapshotChanges.subscribe((ctx, volume) => summaries.refresh(ctx, volume));
  servePauses(life, parts.link, parts);
  const read = serveController(life, parts.link, parts);
  const service: SnapshotService = {
    estimate: (ctx, volumes) => estimate(ctx, parts, volumes),
    checkSpace: (ctx, volumes) => checkSpace(ctx, parts, volumes),
    begin: (ctx, request) => begin(ctx, parts, kind, request),
    list: async (ctx, name) => listSnapshots(ctx, parts, await requireVolume(ctx, parts, { name })),
    remove: (ctx, volume, name) => remove(ctx, parts, volume, name),
  };
  const take = (ctx: Ctx, request: PrivateRequest) => takePrivate(ctx, parts, request);
  return { service, kind, summaries, privateSnapshots: { take, read } };
}

function takePrivate(ctx: Ctx, parts: SnapshotBuildDeps, request: PrivateRequest): Promise<PrivateSnapshot> {
  const { isRoutine, operation, ...plan } = request;
  const label = { name: `private-${operation}`, kind: isRoutine ? 'schedule' : 'manual', operation } as const;
  return attemptPrivateSnapshot(ctx, parts, { ...plan, label });
}

async function estimate(ctx: Ctx, deps: SnapshotDeps, volumes: readonly string[]): Promise<SnapshotCost> {
  const costs = await Promise.all(volumes.map((name) => estimateOne(ctx, deps, name)));
  return {
    isInstant: costs.every(({ isInstant }) => isInstant),
    copyBytes: costs.reduce((sum, { copyBytes }) => sum + copyBytes, 0),
    holdMs: costs.reduce((sum, { holdMs }) => sum + holdMs, 0),
  };
}

async function estimateOne(ctx: Ctx, deps: SnapshotDeps, name: string): Promise<SnapshotCost> {
  const volume = await requireVolume(ctx, deps, { name });
  const [controller, user] = [runningController(deps, volume), runningUser(deps, volume)];
  const measure = () => deps.link.request(ctx, controller, estimateRoute, keyOf(volume));
  let cost = await measure();
  if (user === undefined) return { ...cost, holdMs: 0 };
  if (!cost.isInstant) {
    // The pool does not see what is still in the cache of the file system.
    await deps.link.request(ctx, user, flushRoute, keyOf(volume));
    cost = await measure();
  }
  return { ...cost, holdMs: Math.max(1, cost.holdMs) };
}

async function checkSpace(ctx: Ctx, deps: SnapshotDeps, names: readonly string[]): Promise<void> {
  const volumes = await Promise.all(names.map((name) => requireVolume(ctx, deps, { name })));
  for (const [node, stored] of Map.groupBy(volumes, (volume) => runningController(deps, volume))) {
    const shortage = await deps.link.request(ctx, node, checkSpaceRoute, stored.map(keyOf));
    if (shortage) throw new ShortageError(shortage.message, shortage.pool, shortage.missingBytes);
  }
}

async function begin(
  ctx: Ctx,
  deps: SnapshotDeps,
  kind: OperationKind<SnapshotParameters>,
  { subject, volumes: names, parent, ...parameters }: SnapshotRequest,
): Promise<OperationRecord> {
  if (parameters.name !== undefined) parseSnapshotName(parameters.name);
  const volumes = [...new Set(names)];
  const records = await Promise.all(volumes.map((name) => requireVolume(ctx, deps, { name })));
  const [node] = records.map((volume) => runningController(deps, volume));
  if (node === undefined) throw new AppError('invalid_argument', `${subject} has no volume for a snapshot`);
  return deps.operations.begin(ctx, kind, { subject, volumes, node, parameters, parent });
}

async function remove(ctx: Ctx, deps: SnapshotDeps, volumeName: string, name: string): Promise<void> {
  parseSnapshotName(name);
  // The record in memory may lack a reservation that was just made.
  await deps.records.fetch(ctx, volumeName);
  const volume = await requireVolume(ctx, deps, { name: volumeName });
  const { reservation } = volume;
  // Other operations, such as a rollback, may need the snapshot.
  if (reservation && reservation.kind !== 'snapshot')
    throw reservedError(volumeName, reservation, deps.records.nodeName(reservation.node), 'conflict');
  await deps.link.request(ctx, runningController(deps, volume), deleteRoute, { volume: keyOf(volume), name });
}
