/** Uploads the directories of a run, and stops the containers of a database meanwhile (directories.ts). */
import type { Ctx } from '../../../context.js';
import { AppError, hasCode, isTemporary } from '../../../errors.js';
import { failPoint } from '../../../lib/fail-points.js';
import { few } from '../../../lib/text.js';
import { describePlace, isBackedUpInPlace, type Project } from '../../projects/front.js';
import type { Backup } from '../format.js';
import {
  directoriesOf,
  directoryOpener,
  type DirectoryPlace,
  findHold,
  mayShareSnapshot,
  ownPathsOf,
} from './directories.js';
import { runCommand, runPostCommands } from './labeled-containers.js';
import type { ReadProject } from './projects.js';
import type { SeriesPosition } from './retention.js';
import { recoveryMarkOf } from './recoveries.js';
import type { RunState } from './run-state.js';
import { groupsOf, mayBeCausedByPlace, saveGroup } from './sharing.js';
import { withContainerLock } from './container-lock.js';

/** Returns null for a directory that needs no backup now. */
export type PositionOf = (directory: string) => SeriesPosition | null;

type InspectedProject = ReadProject & { readonly inspected: Project };

/** The places of one snapshot. */
type Group = readonly DirectoryPlace[];

/** What the uploads of some places have in common. */
interface Uploads {
  readonly read: InspectedProject;
  readonly positionOf: PositionOf | undefined;
  /** The bytes of those that run now. The largest one shows its progress. */
  readonly totals: Map<Group, number>;
}

interface GroupResult {
  readonly backups: Backup[];
  readonly failures: readonly string[];
}

const MIN_SHARING = 3;

/** A directory that fails does not keep the others from their backups. */
export async function uploadDirectories(
  ctx: Ctx,
  run: RunState,
  read: ReadProject,
  positionOf: PositionOf | undefined,
): Promise<Backup[]> {
  const due = directoriesOf(read).filter(({ backup }) => positionOf?.(backup) !== null);
  const { inspected } = read;
  if (due.length === 0 || inspected === null) return [];
  const currentHold = () => findHold(ctx, run.deps, read.description.name, due);
  const uploaded: Backup[] = [];
  const upload = async (places: readonly DirectoryPlace[]) => {
    uploaded.push(...(await uploadPlaces(ctx, run, { ...read, inspected }, places, positionOf)));
  };
  let { places: held } = await withContainerLock(ctx, run, currentHold);
  if (held.length > 0) {
    // Neither a stopped database nor the run for another repository must wait for a lock in this one.
    await run.deps.restic.awaitUnlocked(ctx, await run.repositoryForHostFiles(ctx));
    held = await withContainerLock(ctx, run, async () => {
      const { labeled, places, stopped } = await currentHold();
      await run.save(ctx, { holdsDirectories: true });
      for (const user of labeled) await runCommand(ctx, run.deps, user, 'pre');
      if (stopped.length > 0) await run.operation.containers.suspend(ctx, stopped);
      await upload(places);
      await releaseDirectories(ctx, run);
      return places;
    });
  }
  await upload(due.filter((place) => !held.includes(place)));
  return uploaded;
}

async function uploadPlaces(
  ctx: Ctx,
  run: RunState,
  read: InspectedProject,
  places: readonly DirectoryPlace[],
  positionOf: PositionOf | undefined,
): Promise<Backup[]> {
  const small = places.filter((place) => mayShareSnapshot(read.inspected, place));
  const groups = groupsOf(places, small, MIN_SHARING);
  const queues = (await mayUploadTogether(ctx, run)) ? queuesOf(groups, small) : [groups];
  const uploads: Uploads = { read, positionOf, totals: new Map() };
  const results = new Map<Group, GroupResult>();
  const failed = new AbortController();
  const untilFailure = { ...ctx, signal: AbortSignal.any([ctx.signal, failed.signal]) };
  const uploadQueue = async (queue: readonly Group[]) => {
    try {
      for (const group of queue) results.set(group, await uploadGroup(untilFailure, run, uploads, group));
    } catch (reason) {
      // The run starts over, so no database must stay stopped for the other uploads.
      failed.abort(reason);
    }
  };
  await Promise.all(queues.map(uploadQueue));
  failed.signal.throwIfAborted();
  const { backups, failures } = sumOf(groups.flatMap((group) => results.get(group) ?? []));
  await run.addFailures(ctx, failures);
  return backups;
}

/** Each restic gets the whole limit of the rate. And an earlier attempt may have run out of memory. */
async function mayUploadTogether(ctx: Ctx, { deps, operation, saved }: RunState): Promise<boolean> {
  const { uploadLimit = 0 } = await deps.repositories.get(ctx, operation.parameters.repository);
  return uploadLimit === 0 && saved.runs === 1;
}

/**
 * Each small group gets a queue, because most of its time is the start of restic. The large ones share one,
 * or they would compete for the disk.
 */
function queuesOf(groups: readonly Group[], small: readonly DirectoryPlace[]): Group[][] {
  const isSmall = (group: Group) => group.some((place) => small.includes(place));
  return [...groups.filter(isSmall).map((group) => [group]), groups.filter((group) => !isSmall(group))];
}

function sumOf(results: readonly GroupResult[]): GroupResult {
  return {
    backups: results.flatMap(({ backups }) => backups),
    failures: results.flatMap(({ failures }) => failures),
  };
}

async function uploadGroup(ctx: Ctx, run: RunState, uploads: Uploads, group: Group): Promise<GroupResult> {
  const { positionOf, read, totals } = uploads;
  const { description, health, inspected: project } = read;
  const { id: source, lineage } = project.state;
  const what = few(group.map(describePlace));
  const onProgress = (doneBytes: number, totalBytes: number) => {
    totals.set(group, totalBytes);
    if (totalBytes > 0 && totalBytes === Math.max(...totals.values()))
      run.operation.reportProgress(doneBytes, totalBytes, `uploading ${what}`);
  };
  let upload: string | undefined;
  try {
    const repository = await run.repositoryForHostFiles(ctx);
    upload = await run.openUploads.begin();
    const common = { lineage, source, run: run.id, kind: run.kind, upload };
    let ownPaths: Promise<string[]> | undefined;
    const findOwnPaths = () => (ownPaths ??= ownPathsOf(ctx, run.deps, repository));
    const places = description.places ?? [];
    const openers = group.map((place) => {
      const own = { type: 'directory', name: place.backup, ...positionOf?.(place.backup) } as const;
      const identity = { ...common, ...own, project: description.name, health, ...recoveryMarkOf(run.deps) };
      const holeBytes = project.scans.get(place.source)?.holeBytes ?? 0;
      // The parts of a shared snapshot have their tags in common.
      const holes = group.length === 1 && holeBytes > 0 && { holeBytes };
      return directoryOpener(run.deps, {
        identity: { ...identity, ...holes },
        place,
        project,
        places,
        findOwnPaths,
      });
    });
    const backups = await saveGroup(ctx, run.deps.restic, repository, openers, onProgress).finally(() =>
      totals.delete(group),
    );
    await run.openUploads.end(upload);
    await failPoint('after directory upload');
    return { backups, failures: [] };
  } catch (reason) {
    ctx.signal.throwIfAborted();
    if (isTemporary(reason) || hasCode(reason, 'canceled')) throw reason;
    if (upload !== undefined) await run.openUploads.end(upload);
    if (group.length === 1 || !mayBeCausedByPlace(reason))
      return { backups: [], failures: [`not ${what}: ${AppError.from(reason).message}`] };
    const results: GroupResult[] = [];
    for (const place of group) results.push(await uploadGroup(ctx, run, uploads, [place]));
    return sumOf(results);
  }
}

/** Starts the containers that have stopped for the directories, and then runs their commands. */
export async function releaseDirectories(ctx: Ctx, run: RunState): Promise<void> {
  const deps = run.deps;
  const { project } = run.operation.parameters;
  if (!run.saved.holdsDirectories || project === undefined) return;
  const problems = await run.operation.containers.resume(ctx);
  const inspected = await deps.projects.inspect(ctx, project);
  const places = (inspected?.places ?? [])
    .filter(isBackedUpInPlace)
    .map((place) => ({ ...place, backup: '' }));
  problems.push(...(await runPostCommands(ctx, deps, (await findHold(ctx, deps, project, places)).labeled)));
  await run.note(ctx, problems);
  await run.addFailures(ctx, problems);
  await run.save(ctx, { holdsDirectories: false });
}
