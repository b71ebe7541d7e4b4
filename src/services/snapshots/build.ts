/** Puts the parts for taking snapshots together, and implements `SnapshotService` with them. */
import type { Ctx } from '../../context.js';
import type { SnapshotCost } from '../../dataplane/pools/snapshots.js';
import { AppError } from '../../errors.js';
import { parseSnapshotName } from '../../lib/snapshot-names.js';
import type { OperationKind } from '../../operations/operation.js';
import type { OperationRecord } from '../../cluster/state/records.js';
import { ShortageError } from '../../volumes/space/snapshot-space.js';
import { reservedError } from '../../volumes/volume-errors.js';
import { attemptPrivateSnapshot } from './attempt.js';
import { keyOf, requireVolume } from '../../volumes/lookup.js';
import { listSnapshots, runningController, runningUser } from './hosts.js';
import type { PrivateRequest, PrivateSnapshot, PrivateSnapshots } from './private-snapshots.js';
import { checkRoutineSpaceRoute, checkSpaceRoute, deleteRoute, estimateRoute, flushRoute } from './routes.js';
import { snapshotKind, type SnapshotParameters } from './snapshot-kind.js';
import type { SnapshotRequest, SnapshotService } from './snapshot-service.js';
import { serveController } from './storing-host.js';
import { Summaries } from './summaries.js';
import { UrgentAttempt } from './urgent-attempt.js';
import { servePauses } from './using-host.js';
import type { Core } from '../core.js';

export interface BuiltSnapshots {
  readonly service: SnapshotService;
  /** For the runner. */
  readonly kind: OperationKind<SnapshotParameters>;
  readonly summaries: Summaries;
  readonly privateSnapshots: PrivateSnapshots;
}

/** Serves the calls of other hosts until `life` aborts. */
export function buildSnapshots(life: Ctx, core: Core): BuiltSnapshots {
  const summaries = new Summaries(core);
  const kind = snapshotKind(core);
  summaries.follow(life);
  core.snapshotChanges.subscribe((ctx, volume) => summaries.refresh(ctx, volume));
  servePauses(life, core.link, core);
  const read = serveController(life, core.link, core);
  const service: SnapshotService = {
    estimate: (ctx, volumes) => estimate(ctx, core, volumes),
    checkSpace: (ctx, volumes) => checkSpace(ctx, core, volumes),
    checkRoutineSpace: (ctx, volume) => checkRoutineSpace(ctx, core, volume),
    begin: (ctx, request) => begin(ctx, core, kind, request),
    takeUrgent: (ctx, request) => new UrgentAttempt(ctx, core, request),
    async list(ctx, name, only) {
      await core.pauses.awaitAllUrgent();
      return listSnapshots(ctx, core, await requireVolume(ctx, core, { name }), only);
    },
    remove: (ctx, volume, name) => remove(ctx, core, volume, name),
  };
  const take = (ctx: Ctx, request: PrivateRequest) => takePrivate(ctx, core, request);
  return { service, kind, summaries, privateSnapshots: { take, read } };
}

async function takePrivate(ctx: Ctx, core: Core, request: PrivateRequest): Promise<PrivateSnapshot> {
  const { isRoutine, operation, ...plan } = request;
  const label = { name: `private-${operation}`, kind: isRoutine ? 'schedule' : 'manual', operation } as const;
  await core.pauses.awaitAllUrgent();
  return attemptPrivateSnapshot(ctx, core, { ...plan, label });
}

async function estimate(ctx: Ctx, core: Core, volumes: readonly string[]): Promise<SnapshotCost> {
  const costs = await Promise.all(volumes.map((name) => estimateOne(ctx, core, name)));
  return {
    isInstant: costs.every(({ isInstant }) => isInstant),
    copyBytes: costs.reduce((sum, { copyBytes }) => sum + copyBytes, 0),
    holdMs: costs.reduce((sum, { holdMs }) => sum + holdMs, 0),
    ...(costs.some(({ isFragmented }) => isFragmented) && { isFragmented: true }),
  };
}

async function estimateOne(ctx: Ctx, core: Core, name: string): Promise<SnapshotCost> {
  const volume = await requireVolume(ctx, core, { name });
  const [controller, user] = [runningController(core, volume), runningUser(core, volume)];
  const measure = () => core.link.request(ctx, controller, estimateRoute, keyOf(volume));
  let cost = await measure();
  if (user === undefined) return { ...cost, holdMs: 0 };
  if (!cost.isInstant) {
    // The pool does not see what is still in the cache of the file system.
    await core.link.request(ctx, user, flushRoute, keyOf(volume));
    cost = await measure();
  }
  return { ...cost, holdMs: Math.max(1, cost.holdMs) };
}

async function checkSpace(ctx: Ctx, core: Core, names: readonly string[]): Promise<void> {
  const volumes = await Promise.all(names.map((name) => requireVolume(ctx, core, { name })));
  for (const [node, stored] of Map.groupBy(volumes, (volume) => runningController(core, volume))) {
    const shortage = await core.link.request(ctx, node, checkSpaceRoute, stored.map(keyOf));
    if (shortage) throw new ShortageError(shortage.message, shortage.pool, shortage.missingBytes);
  }
}

async function checkRoutineSpace(ctx: Ctx, core: Core, name: string): Promise<void> {
  const volume = await requireVolume(ctx, core, { name });
  await core.link.request(ctx, runningController(core, volume), checkRoutineSpaceRoute, keyOf(volume));
}

async function begin(
  ctx: Ctx,
  core: Core,
  kind: OperationKind<SnapshotParameters>,
  { subject, volumes: names, parent, ...parameters }: SnapshotRequest,
): Promise<OperationRecord> {
  if (parameters.name !== undefined) parseSnapshotName(parameters.name);
  const volumes = [...new Set(names)];
  const records = await Promise.all(volumes.map((name) => requireVolume(ctx, core, { name })));
  const [node] = records.map((volume) => runningController(core, volume));
  if (node === undefined) throw new AppError('invalid_argument', `${subject} has no volume for a snapshot`);
  return core.operations.begin(ctx, kind, { subject, volumes, node, parameters, parent });
}

async function remove(ctx: Ctx, core: Core, volumeName: string, name: string): Promise<void> {
  parseSnapshotName(name);
  await core.pauses.awaitAllUrgent();
  // The record in memory may lack a reservation that was just made.
  await core.records.fetchRecord(ctx, volumeName);
  const volume = await requireVolume(ctx, core, { name: volumeName });
  const { reservation } = volume;
  // Other operations, such as a rollback, may need the snapshot.
  if (reservation && reservation.kind !== 'snapshot')
    throw reservedError(volumeName, reservation, core.records.nodeName(reservation.node), 'conflict');
  await core.link.request(ctx, runningController(core, volume), deleteRoute, { volume: keyOf(volume), name });
}
