/**
 * The operation that returns volumes to a snapshot. It runs on the host that stores the first one, and calls
 * the others.
 *
 * INVARIANTS
 * - All that is slow or likely to fail comes first, while containers still run and the operation can be
 *   canceled.
 * - Once one volume is rolled back, the operation waits for hosts and for space until all others are too.
 */
import { isDeepStrictEqual } from 'node:util';
import { z } from 'zod';
import type { Ctx } from '../../context.js';
import { AppError, hasCode, isTemporary } from '../../errors.js';
import { nameByTime, parseSnapshotName } from '../../lib/snapshot-names.js';
import { few } from '../../lib/text.js';
import type { OperationKind, RunningOperation } from '../../operations/operation.js';
import type { OperationWith } from '../../operations/operations.js';
import { childId } from '../../cluster/state/operation-record.js';
import type { OperationRecord, VolumeRecord } from '../../cluster/state/records.js';
import { isHeldExclusively, storingNode } from '../../volumes/records/volume.js';
import { reservedError } from '../../volumes/volume-errors.js';
import {
  chooseSnapshot,
  type ReplicaResult,
  replicaRollbackShape,
  RollbackError,
  rollbackRoutes,
  unpackAnswer,
} from '../../operations/rollback-replicas.js';
import { describeExchange, PREPARED, type RollbackRequest } from './rollbacks.js';
import type { SnapshotService } from './snapshot-service.js';
import type { Core } from '../core.js';

const KIND = 'rollback';

const parametersShape = replicaRollbackShape.omit({ operation: true, volume: true }).extend({
  restart: z.boolean(),
});

type Parameters = z.infer<typeof parametersShape>;

const checkpointShape = z.object({
  /** Names of the volumes that have the data of the snapshot. */
  replaced: z.array(z.string()).default([]),
  /** The replaced volumes whose snapshot was consumed: it became their live data. */
  exchanged: z.array(z.string()).default([]),
});

type Checkpoint = z.infer<typeof checkpointShape>;
type Rollback = RunningOperation<Parameters, Checkpoint>;

export function rollbackKind(core: Core): OperationKind<Parameters, Checkpoint> {
  return {
    name: KIND,
    isForAnyHost: true,
    parameters: parametersShape,
    checkpoint: checkpointShape,
    queuesWhenBusy: true,
    steps: [
      {
        name: 'preparing the data',
        retry: { on: isRetried },
        run: (ctx, rollback) => prepare(ctx, core, rollback),
      },
      { name: PREPARED, run: (ctx, rollback) => takeVolumes(ctx, core, rollback) },
      {
        name: 'replacing the data',
        isPointOfNoReturn: true,
        retry: { on: isRetried },
        run: (ctx, rollback) => replace(ctx, core, rollback),
      },
      { name: 'finishing', run: (ctx, rollback) => finish(ctx, core, rollback) },
    ],
    undo: (ctx, rollback) => undo(ctx, core, rollback),
  };
}

/** Implements `Rollbacks.begin`. It finds most reasons for a failure before it records an operation. */
export async function beginRollback(
  ctx: Ctx,
  core: Core,
  snapshots: SnapshotService,
  request: RollbackRequest,
): Promise<OperationRecord> {
  const { operations, records, users } = core;
  const { subject, project, restart, parent } = request;
  const snapshot = parseSnapshotName(request.snapshot);
  const names = [...new Set(request.volumes)];
  const running = await findRunning(ctx, core, request);
  if (running !== undefined) return running;
  const lists = await Promise.all(
    names.map(async (name) => [name, await snapshots.list(ctx, name)] as const),
  );
  const taken = new Set(lists.flatMap(([, list]) => list.map(({ name }) => name)));
  const keepAs = parseSnapshotName(request.keepAs ?? nameByTime(new Date(), taken, 'before-rollback-'));
  for (const [volume, list] of lists) chooseSnapshot(list, { operation: '', volume, snapshot, keepAs });
  const volumes = (await Promise.all(names.map((name) => records.fetch(ctx, name)))).flatMap(
    (one) => one ?? [],
  );
  if (parent?.step === undefined) await users.check(ctx, volumes, restart);
  const node = volumes.map(storingNode).find((one) => one !== null) ?? core.node;
  const parameters = { snapshot, keepAs, project, restart };
  return operations.begin(ctx, rollbackKind(core), { subject, volumes: names, node, parameters, parent });
}

/**
 * Returns the running rollback that the request repeats. A second one must not be queued: it would overwrite
 * what containers write after the first, and its user would not learn which snapshot has the original data.
 * @throws `conflict` if another rollback has one of the volumes
 */
async function findRunning(
  ctx: Ctx,
  { operations, records }: Core,
  request: RollbackRequest,
): Promise<OperationRecord | undefined> {
  const names = new Set(request.volumes);
  const kind = { name: KIND, parameters: parametersShape, isForAnyHost: true };
  for (const operation of await operations.runningOf(ctx, kind)) {
    const { id, kind, node, volumes } = operation;
    const shared = volumes.find(({ name }) => names.has(name));
    if (shared === undefined || (operation.ending ?? 'succeeded') !== 'succeeded') continue;
    if (isRepeatedBy(operation, request)) return operation;
    throw reservedError(
      shared.name,
      { operation: id, kind, node, hold: 'none' },
      records.nodeName(node),
      'conflict',
    );
  }
  return undefined;
}

function isRepeatedBy(
  { id, parameters, volumes }: OperationWith<Parameters>,
  request: RollbackRequest,
): boolean {
  if (request.parent) return id === childId(request.parent);
  const { snapshot, keepAs } = parameters;
  const hasSameVolumes = isDeepStrictEqual(
    new Set(volumes.map(({ name }) => name)),
    new Set(request.volumes),
  );
  return hasSameVolumes && snapshot === request.snapshot && keepAs === (request.keepAs ?? keepAs);
}

async function prepare(ctx: Ctx, core: Core, rollback: Rollback): Promise<void> {
  for (const { name } of rollback.volumes) await onStoringHost(ctx, core, rollback, ['prepare', name]);
}

async function takeVolumes(ctx: Ctx, { users }: Core, rollback: Rollback): Promise<void> {
  await rollback.awaitParent(ctx);
  await users.takeVolumes(ctx, rollback, {
    restart: rollback.parameters.restart,
    offersRestart: rollback.parent?.step === undefined,
  });
}

async function replace(ctx: Ctx, core: Core, rollback: Rollback): Promise<void> {
  for (const { name } of rollback.volumes) {
    const checkpoint = rollback.checkpoint();
    if (checkpoint.replaced.includes(name)) continue;
    const result = await onStoringHost(ctx, core, rollback, ['replace', name]).catch((reason: unknown) => {
      throw isHalfway(rollback) ? explainHalfway(rollback, AppError.from(reason)) : reason;
    });
    const exchanged = result === 'exchanged' ? [...checkpoint.exchanged, name] : checkpoint.exchanged;
    await rollback.saveCheckpoint(ctx, {
      replaced: [...checkpoint.replaced, name],
      exchanged,
    });
  }
}

/**
 * True if some volumes have the data of the snapshot. The others must follow, even if that needs space first.
 */
function isHalfway(rollback: Rollback): boolean {
  return rollback.checkpoint().replaced.length > 0;
}

function isRetried(error: AppError, rollback: Rollback): boolean {
  if (error instanceof RollbackError) return error.data === 'switched';
  return isHalfway(rollback) ? !hasCode(error, 'conflict', 'not_found') : isTemporary(error);
}

function explainHalfway(rollback: Rollback, cause: AppError): AppError {
  const done = `Only ${few(rollback.checkpoint().replaced)} was rolled back`;
  const outlook = isRetried(cause, rollback)
    ? `${done} yet: the rollback keeps trying`
    : `${done}: to undo that, roll back to the snapshot ${rollback.parameters.keepAs}`;
  const explained = new AppError(cause.code, `${cause.message}. ${outlook}`, { cause });
  return cause instanceof RollbackError ? new RollbackError(explained, cause.data) : explained;
}

async function finish(ctx: Ctx, core: Core, rollback: Rollback): Promise<void> {
  const { volumes, parameters } = rollback;
  const kept = few(volumes.map(({ name }) => `${name}@${parameters.keepAs}`));
  const { exchanged } = rollback.checkpoint();
  const consumed = exchanged.length === 0 ? '' : `. ${describeExchange(exchanged, parameters.snapshot)}`;
  await rollback.remark(ctx, `the replaced data is kept as ${kept}${consumed}`);
  await endExclusiveHold(ctx, core, rollback);
  const problems = await rollback.containers.resume(ctx);
  if (problems.length === 0) return;
  const text = `the data is rolled back, and the replaced data is kept as ${kept}. But ${problems.join('. Also, ')}`;
  throw new AppError('conflict', text);
}

async function undo(ctx: Ctx, core: Core, rollback: Rollback): Promise<void> {
  const { replaced } = rollback.checkpoint();
  const left = rollback.volumes.filter(({ name }) => !replaced.includes(name));
  if (left.length === 0) return;
  await endExclusiveHold(ctx, core, rollback);
  const problems = await rollback.containers.resume(ctx);
  if (problems.length > 0) await rollback.remark(ctx, ...problems);
  // A host that does not answer discards the data when it sees that the reservation has ended.
  await Promise.allSettled(left.map(({ name }) => onStoringHost(ctx, core, rollback, ['discard', name])));
}

/** Changing the hold also converges the volumes, which may fail. The containers must still be restarted. */
async function endExclusiveHold(ctx: Ctx, { records }: Core, rollback: Rollback): Promise<void> {
  await rollback.hold(ctx, 'none').catch((reason: unknown) => {
    const volumes = rollback.volumes.flatMap(({ name }) => records.volume(name) ?? []);
    if (volumes.some(isHeldExclusively)) throw reason;
  });
}

/** Calls a method of `RollbackReplicas` on the host with the data of a volume. */
async function onStoringHost(
  ctx: Ctx,
  { link, node, records, rollbackReplicas }: Core,
  rollback: Rollback,
  [method, name]: readonly [method: keyof typeof rollbackRoutes, volume: string],
): Promise<ReplicaResult> {
  const { snapshot, keepAs, project } = rollback.parameters;
  const input = { operation: rollback.id, volume: name, snapshot, keepAs, project };
  const volume: VolumeRecord | null = await records.fetch(ctx, name);
  const host = (volume && storingNode(volume)) ?? node;
  const progress = (doneBytes: number, totalBytes: number) => {
    rollback.reportProgress(doneBytes, totalBytes);
  };
  if (host === node) return rollbackReplicas[method](ctx, input, progress);
  return link
    .request(ctx, host, rollbackRoutes[method], input, progress)
    .then(unpackAnswer, (cause: unknown) => {
      if (!hasCode(cause, 'unavailable') || records.isOfCluster(host)) throw cause;
      const text = `volume ${name} is stored on host ${records.nodeName(host)}, which was removed from the cluster`;
      throw new AppError('conflict', text, { cause });
    });
}
