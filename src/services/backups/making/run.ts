/**
 * One run of a backup: it uploads its volumes (run-volumes.ts), then the directories (run-directories.ts) and
 * last the files of their project. The snapshot of the volumes does not survive a crash, so an interrupted
 * run starts over; restic then sends only what the repository lacks.
 *
 * INVARIANT: a file of this host names an upload until restic has reported its result (open-uploads.ts). If
 * the upload is interrupted, its backup may lack files and is invalidated.
 */
import type { Ctx } from '../../../context.js';
import { AppError, isTemporary } from '../../../errors.js';
import { failPoint } from '../../../lib/fail-points.js';
import { repositoryNamesOf } from '../backup-plan.js';
import { type Backup, emptiedTagsOf, formatSpans } from '../format.js';
import { hasProblem } from '../restic/restic.js';
import { describeSetup } from '../restore/setup.js';
import type { VolumeBackup } from '../watch/reports.js';
import { Losses } from './emptied.js';
import { type ReadProject, readProject } from './projects.js';
import { recoveryMarkOf, rejectIfSuperseded } from './recoveries.js';
import { type PositionOf, releaseDirectories, uploadDirectories } from './run-directories.js';
import type { Listing, RunState } from './run-state.js';
import { releaseVolumes, type RunVolume, uploadVolumes } from './run-volumes.js';
import { withContainerLock } from './container-lock.js';
import { filesOfProject, listExisting } from './upload.js';
import { rejectVanishedFiles } from './vanished-files.js';

/** What one run backs up. */
export interface RunChoice {
  readonly volumes: readonly RunVolume[];
  /** The project needs a backup even if none of its volumes does. */
  readonly isProjectDue: boolean;
  /** Only for a schedule. */
  readonly positionOf?: PositionOf;
  /** The backups of other runs, if the choice has needed them. */
  readonly earlier?: readonly Backup[];
}

/** What a run has saved before the files of its project. */
interface Uploaded {
  readonly takenAt: string;
  readonly uploaded: readonly Backup[];
  readonly directories: readonly Backup[];
  readonly emptied: readonly Backup[];
}

/** The checkpoint must stay small. */
const MAX_RESULTS = 100;

/** Backs up what `choose` returns, and reports that. */
export async function backUp(ctx: Ctx, run: RunState, choose: () => Promise<RunChoice>): Promise<void> {
  await cleanUp(ctx, run);
  await run.save(ctx, { runs: run.saved.runs + 1, failures: [] });
  try {
    await invalidateOpenUploads(ctx, run);
    const choice = await choose();
    if (choice.volumes.length > 0 || choice.isProjectDue) await uploadAll(ctx, run, choice);
  } catch (cause) {
    ctx.signal.throwIfAborted();
    await cleanUp(ctx, run);
    throw cause;
  }
}

/** Restarts the stopped containers, and releases the volumes. */
export async function cleanUp(ctx: Ctx, run: RunState): Promise<void> {
  await releaseVolumes(ctx, run);
  await releaseDirectories(ctx, run);
}

/** For the end of the operation, which an unreachable repository must not prevent. */
export async function giveUpOpenUploads(ctx: Ctx, run: RunState): Promise<void> {
  try {
    await invalidateOpenUploads(ctx, run);
  } catch (reason) {
    ctx.signal.throwIfAborted();
    await run.note(ctx, [
      `the interrupted upload may have left a backup that lacks files: ${AppError.from(reason).message}`,
    ]);
    await run.openUploads.endAll();
  }
}

/** Invalidates the backups that interrupted uploads may have saved, so that no restore uses them. */
async function invalidateOpenUploads(ctx: Ctx, run: RunState): Promise<void> {
  const uploads = await run.openUploads.list();
  if (uploads.length === 0) return;
  const { repositories, restic } = run.deps;
  const repository = await repositories.get(ctx, run.operation.parameters.repository);
  const backups = await restic.list(ctx, repository);
  for (const upload of uploads) {
    const saved = backups.find((backup) => backup.upload === upload);
    if (!saved || (await restic.invalidate(ctx, repository, saved.id))) continue;
    ctx.signal.throwIfAborted();
    await run.note(ctx, [
      `backup ${saved.id.slice(0, 8)} was interrupted, and may lack files: do not restore it`,
    ]);
  }
  await run.openUploads.endAll();
}

async function uploadAll(ctx: Ctx, run: RunState, choice: RunChoice): Promise<void> {
  const { volumes, positionOf } = choice;
  const { project, repository } = run.operation.parameters;
  const listing = choice.earlier ? Promise.resolve(choice.earlier) : listMeanwhile(ctx, run);
  const subject = { project, volumes: volumes.map(({ key }) => key) };
  await rejectIfSuperseded(run.deps, subject, listing);
  const read = project === undefined ? null : await readUnlessFailing(ctx, run, project, listing);
  await run.note(ctx, read?.notes ?? []);
  if (volumes.length === 0 && read?.inspected === null)
    throw new AppError(
      'not_found',
      `this host has no containers of project ${read.description.name}, or may not read its files: run the command there`,
    );
  const earlier = read?.inspected ? listing : Promise.resolve(await listedOrNone(ctx, run, listing));
  const [takenAt, uploaded] =
    volumes.length > 0
      ? await uploadVolumes(ctx, run, volumes, read, earlier)
      : [new Date().toISOString(), []];
  // A library that is newer than its database has only files too many, so the directories come second.
  const directories = read ? await uploadDirectories(ctx, run, read, positionOf) : [];
  const parts = [...uploaded, ...directories];
  const emptied = await new Losses(run, read?.inspected ?? null, await earlier).report(ctx, parts);
  const files = read && (await uploadProject(ctx, run, read, { takenAt, uploaded, directories, emptied }));
  const { failures } = run.saved;
  const saved = volumes.length > 0 ? 'the files of the volumes are saved, but ' : 'it is incomplete: ';
  if (failures.length > 0) throw new AppError('conflict', `${saved}${failures.join('. Also, ')}`);
  await failPoint('before backup report');
  const all = files ? [files, ...parts] : parts;
  const sumOf = (field: 'sizeBytes' | 'addedBytes') => all.reduce((sum, one) => sum + one[field], 0);
  const sums = { sizeBytes: sumOf('sizeBytes'), addedBytes: sumOf('addedBytes') };
  await run.save(ctx, {
    backups: parts
      .slice(0, MAX_RESULTS)
      .map(({ addedBytes, id, name, sizeBytes }) => ({ name, id, sizeBytes, addedBytes })),
    whole: files ? { name: files.name, id: files.id, ...sums } : undefined,
  });
  if (read?.inspected && files) {
    const last = { id: files.id, repository, at: new Date().toISOString() };
    const { id: repositoryId } = await run.deps.repositories.get(ctx, repository);
    await run.changeResult(ctx, (now) => ({ ...now, last, repositoryId, failure: undefined }));
  }
  const reported = volumes.map(({ key }, index): VolumeBackup => {
    return { volume: key, backup: { id: uploaded[index]?.id ?? '', repository, at: takenAt } };
  });
  const what = `${project ?? volumes[0]?.key.name ?? ''}${files?.isOneOfSeveral ? ` in repository ${repository}` : ''}`;
  await run.deps.reports.backedUp(
    ctx,
    what,
    reported.filter(({ volume }) => run.isInRecordOf(volume)),
  );
}

/** Lists the repository once, beside the other work of the run. A failure shows where the list is needed. */
function listMeanwhile(ctx: Ctx, { deps: { repositories, restic }, operation }: RunState): Listing {
  const listing = repositories.get(ctx, operation.parameters.repository).then((one) => restic.list(ctx, one));
  listing.catch(() => undefined);
  return listing;
}

/** A flood of snapshots must not end the backups of volumes, and another host may upload them. */
async function listedOrNone(ctx: Ctx, run: RunState, listing: Listing): Listing {
  try {
    return await listing;
  } catch (reason) {
    ctx.signal.throwIfAborted();
    const isOfProject = run.operation.parameters.project !== undefined;
    if (isTemporary(reason) || !(isOfProject || hasProblem(reason, 'too many backups', 'failed')))
      throw reason;
    await run.note(ctx, [`a loss of files would not be noticed: ${AppError.from(reason).message}`]);
    return [];
  }
}

/** An unreadable project file must not prevent the backup of the volumes. */
async function readUnlessFailing(
  ctx: Ctx,
  run: RunState,
  project: string,
  earlier: Listing,
): Promise<ReadProject | null> {
  try {
    const repository = await run.repositoryForHostFiles(ctx);
    // Containers that another run has stopped would make it look broken.
    const read = await withContainerLock(ctx, run, () => readProject(ctx, run.deps, project));
    if (run.operation.parameters.allowsMissingFiles === true) return read;
    await run.note(ctx, await rejectVanishedFiles(ctx, run.deps, repository, read, earlier));
    return read;
  } catch (reason) {
    ctx.signal.throwIfAborted();
    if (isTemporary(reason) && !run.operation.isLastAttempt()) throw reason;
    await run.addFailures(ctx, [`not those of project ${project}: ${AppError.from(reason).message}`]);
    return null;
  }
}

async function uploadProject(
  ctx: Ctx,
  run: RunState,
  project: ReadProject,
  { takenAt, uploaded, directories, emptied }: Uploaded,
): Promise<Backup> {
  const { restic, savedFiles } = run.deps;
  const { description, health, inspected } = project;
  const { name } = description;
  const { lineage, source } = uploaded[0] ?? {
    lineage: inspected?.state.lineage ?? '',
    source: inspected?.state.id,
  };
  const repository = await run.repositoryForHostFiles(ctx);
  savedFiles.forget(repository, project);
  const backup = await restic.backup(ctx, repository, {
    identity: {
      ...({ type: 'project', name, lineage, source, run: run.id, kind: run.kind } as const),
      project: name,
      takenAt,
      health,
      rolledBack: formatSpans(inspected?.state.rolledBack),
      ...emptiedTagsOf(emptied),
      ...(repositoryNamesOf(inspected?.state.protection).length > 1 && { isOneOfSeveral: true }),
      ...run.failureMark,
      ...recoveryMarkOf(run.deps),
    },
    files: filesOfProject({
      ...description,
      existing: listExisting(run.deps),
      setup: await describeSetup(ctx, run.deps, repository),
      volumes: uploaded.map((one) => one.name),
      backups: [...uploaded, ...directories].map(({ id }) => id),
    }),
  });
  savedFiles.note(repository, project);
  return backup;
}
