/**
 * Lets an operation of a project use the operations of volumes. After a crash, a step finds the one that it has begun by its subject,
 * and sees from the snapshots whether it has succeeded.
 */
import type { Ctx } from '../../context.js';
import type { Snapshot } from '../../dataplane/pools/snapshots.js';
import { AppError, hasCode } from '../../errors.js';
import { failPoint } from '../../lib/fail-points.js';
import type { RunningOperation } from '../../operations/operation.js';
import type { OperationRecord, VolumeRecord } from '../../cluster/state/records.js';
import type { ProjectDeps } from './deps.js';
import type { Manifest, SavedVolume } from './manifest.js';
import type { AwaitedStep } from '../../operations/operations.js';
import type { VolumeKey } from '../../volumes/records/volume-records.js';

/** Names the operations on the volumes of a project. No volume has such a name, and other hosts can have a project of this name. */
export function subjectOf({ node, records }: ProjectDeps, project: string): string {
  return `project ${project} on ${records.nodeName(node)}`;
}

/** Work that leaves a snapshot with the name of the draft in each of some volumes. */
export interface VolumeWork {
  readonly draft: Manifest;
  readonly volumes: readonly SavedVolume[];
  readonly begin: (names: string[]) => Promise<OperationRecord>;
  /** A step in which the operation waits for the caller, who later calls `finishOnVolumes`. */
  readonly untilStep?: string;
}

/** The volumes of some work. */
export type WorkedVolumes = Pick<VolumeWork, 'draft' | 'volumes'>;
type Parent = Pick<RunningOperation<unknown>, 'reportProgress'>;

/**
 * Does the work unless it is done, and reports its progress.
 * @throws `conflict` with the error of its operation
 */
export async function runOnVolumes(
  ctx: Ctx,
  deps: ProjectDeps,
  parent: Parent,
  work: VolumeWork,
): Promise<void> {
  const { volumes, begin, untilStep: step } = work;
  const last = await lastOperation(ctx, deps, work);
  if (
    last?.state === 'running' &&
    (await follow(ctx, deps, parent, { id: last.id, step })).state === 'running'
  )
    return;
  if (await isDone(ctx, deps, work)) return;
  const { id } = await begin(volumes.map(({ name }) => name));
  await failPoint('after project has begun an operation');
  const reached = await follow(ctx, deps, parent, { id, step });
  if (!['running', 'succeeded'].includes(reached.state)) throw failureOf(reached);
}

/**
 * Waits for the end of work that `runOnVolumes` has left at its `untilStep`. It never begins that work again.
 * @throws `conflict` with the error of its operation
 */
export async function finishOnVolumes(
  ctx: Ctx,
  deps: ProjectDeps,
  parent: Parent,
  work: WorkedVolumes,
): Promise<void> {
  const last = await lastOperation(ctx, deps, work);
  const ended = last?.state === 'running' ? await follow(ctx, deps, parent, { id: last.id }) : last;
  if (ended && ended.state !== 'succeeded') throw failureOf(ended);
  if (!(await isDone(ctx, deps, work)))
    throw new AppError(
      'conflict',
      `the operation on the volumes of project ${work.draft.project} no longer exists: repeat the command`,
    );
}

async function lastOperation(
  ctx: Ctx,
  deps: ProjectDeps,
  { draft, volumes }: WorkedVolumes,
): Promise<OperationRecord | undefined> {
  const isAffected = ({ id }: VolumeKey) => volumes.some((volume) => volume.id === id);
  const all = await deps.operations.list(ctx);
  return all.findLast(
    (one) => one.subject === subjectOf(deps, draft.project) && one.volumes.some(isAffected),
  );
}

function follow(
  ctx: Ctx,
  { operations }: ProjectDeps,
  parent: Parent,
  awaited: AwaitedStep,
): Promise<OperationRecord> {
  return operations.awaitStep(ctx, awaited, ({ progress }) => {
    if (progress) parent.reportProgress(progress.doneBytes, progress.totalBytes);
  });
}

async function isDone(ctx: Ctx, deps: ProjectDeps, { draft, volumes }: WorkedVolumes): Promise<boolean> {
  const found = await Promise.all(volumes.map((volume) => findSnapshot(ctx, deps, draft, volume)));
  return !found.includes(null);
}

function failureOf({ error, kind, subject }: OperationRecord): AppError {
  return new AppError('conflict', error || `the ${kind} of ${subject} was canceled`);
}

/** Asks for the snapshots of some volumes of a draft. */
export interface VolumeSnapshot extends WorkedVolumes {
  readonly maxHoldMs?: number | undefined;
}

/** Takes the snapshots of some volumes of a draft at one point in time. */
export function snapshotVolumes(
  ctx: Ctx,
  deps: ProjectDeps,
  parent: Parent,
  { draft, volumes, maxHoldMs }: VolumeSnapshot,
): Promise<void> {
  const { project, name } = draft;
  const begin = (names: string[]) =>
    deps.snapshots.begin(ctx, {
      volumes: names,
      subject: subjectOf(deps, project),
      name,
      kind: 'project',
      project,
      maxHoldMs,
    });
  return runOnVolumes(ctx, deps, parent, { draft, volumes, begin });
}

/** Cancels the operations on the volumes of a project where that is still possible, and waits for their end. */
export async function endVolumeOperations(ctx: Ctx, deps: ProjectDeps, project: string): Promise<void> {
  for (const { id } of await runningOnVolumes(ctx, deps, project)) {
    await deps.operations.cancel(ctx, id).catch((reason: unknown) => {
      if (!hasCode(reason, 'conflict')) throw reason;
    });
    await deps.operations.awaitEnd(ctx, id);
  }
}

async function runningOnVolumes(ctx: Ctx, deps: ProjectDeps, project: string): Promise<OperationRecord[]> {
  const all = await deps.operations.list(ctx);
  return all.filter(({ state, subject }) => state === 'running' && subject === subjectOf(deps, project));
}

/** Returns the record of a saved volume under the name that it has now, from the cache. Null if it was removed. */
export function knownVolume(
  { records }: Pick<ProjectDeps, 'records'>,
  { id }: SavedVolume,
): VolumeRecord | null {
  return records.volumes().find((one) => one.id === id && one.status !== 'removing') ?? null;
}

/** Like `knownVolume`, but asks shared state about the saved name first. */
export async function findVolume(
  ctx: Ctx,
  deps: ProjectDeps,
  volume: SavedVolume,
): Promise<VolumeRecord | null> {
  if (volume.id === null) return null;
  await deps.records.fetch(ctx, volume.name);
  return knownVolume(deps, volume);
}

/** Returns the snapshot of a volume that belongs to a project snapshot. Null also if the volume was removed. */
export async function findSnapshot(
  ctx: Ctx,
  deps: ProjectDeps,
  manifest: Pick<Manifest, 'project' | 'name'>,
  volume: SavedVolume,
): Promise<FoundSnapshot | null> {
  const record = await findVolume(ctx, deps, volume);
  if (record === null) return null;
  const found = (await deps.snapshots.list(ctx, record.name)).find((one) => isPartOf(manifest, one));
  return found ? { ...found, volume: record.name } : null;
}

/** A snapshot, with the name that its volume has now. */
export interface FoundSnapshot extends Snapshot {
  readonly volume: string;
}

/** True if the snapshot of a volume belongs to this project snapshot. */
export function isPartOf(manifest: Pick<Manifest, 'project' | 'name'>, { name, project }: Snapshot): boolean {
  return name === manifest.name && project === manifest.project;
}
