/** Uploads the directories of a run, and stops the containers of a database meanwhile (directories.ts). */
import type { Ctx } from '../../../context.js';
import { AppError, hasCode, isTemporary } from '../../../errors.js';
import { failPoint } from '../../../lib/fail-points.js';
import { describePlace, isBackedUpInPlace } from '../../projects/front.js';
import type { Backup } from '../format.js';
import { directoriesOf, type DirectoryPlace, findHold, uploadDirectory } from './directories.js';
import { runCommand, runPostCommands } from './labeled-containers.js';
import type { ReadProject } from './projects.js';
import type { SeriesPosition } from './retention.js';
import type { RunState } from './run-state.js';

/** Returns null for a directory that needs no backup now. */
export type PositionOf = (directory: string) => SeriesPosition | null;

/** A directory that fails does not keep the others from their backups. */
export async function uploadDirectories(
  ctx: Ctx,
  run: RunState,
  read: ReadProject,
  positionOf: PositionOf | undefined,
): Promise<Backup[]> {
  const due = directoriesOf(read).filter(({ backup }) => positionOf?.(backup) !== null);
  if (due.length === 0) return [];
  const { labeled, places: held, stopped } = await findHold(ctx, run.deps, read.description.name, due);
  const uploaded: Backup[] = [];
  const upload = async (places: readonly DirectoryPlace[]) => {
    for (const place of places)
      uploaded.push(...(await uploadOne(ctx, run, read, place, positionOf?.(place.backup))));
  };
  if (held.length > 0) {
    await run.save(ctx, { holdsDirectories: true });
    for (const user of labeled) await runCommand(ctx, run.deps, user, 'pre');
    if (stopped.length > 0) await run.operation.containers.suspend(ctx, stopped);
    await upload(held);
    await releaseDirectories(ctx, run);
  }
  await upload(due.filter((place) => !held.includes(place)));
  return uploaded;
}

async function uploadOne(
  ctx: Ctx,
  run: RunState,
  { description, health, inspected }: ReadProject,
  place: DirectoryPlace,
  series?: SeriesPosition | null,
): Promise<Backup[]> {
  const { backup: name } = place;
  if (inspected === null) return [];
  const { id: source, lineage } = inspected.state;
  const identity = {
    ...({ type: 'directory', name, lineage, source, run: run.id, kind: run.kind } as const),
    ...series,
    project: description.name,
    health,
  };
  const onProgress = (doneBytes: number, totalBytes: number) => {
    if (totalBytes > 0)
      run.operation.reportProgress(doneBytes, totalBytes, `uploading ${describePlace(place)}`);
  };
  try {
    const repository = await run.repositoryForHostFiles(ctx);
    const backup = await uploadDirectory(ctx, run.deps, {
      repository,
      identity: { ...identity, upload: await run.openUpload.begin() },
      place,
      project: inspected,
      places: description.places ?? [],
      onProgress,
    });
    await run.openUpload.end();
    await failPoint('after directory upload');
    return [backup];
  } catch (reason) {
    ctx.signal.throwIfAborted();
    if (isTemporary(reason) || hasCode(reason, 'canceled')) throw reason;
    await run.openUpload.end();
    await run.addFailures(ctx, [`not ${describePlace(place)}: ${AppError.from(reason).message}`]);
    return [];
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
