/**
 * Detects missing files of a project by comparing them with its last backup. That works on any host, also
 * after a move.
 */
import path from 'node:path';
import type { Ctx } from '../../../context.js';
import { AppError, hasCode } from '../../../errors.js';
import { few, plain, quote } from '../../../lib/text.js';
import { lineageOf } from '../backup-plan.js';
import { type Backup, hasFiles, type ProjectDescription } from '../format.js';
import { hasProblem, type Repository, RepositoryError } from '../restic/restic.js';
import { projectBackupOf, readProjectDescription } from '../restore/descriptions.js';
import type { ProjectBackup } from '../restore/restore-requests.js';
import type { BackupDeps } from '../deps.js';
import { needsDisk, type ReadProject } from './projects.js';

type Files = Pick<ProjectBackup, 'source' | 'files' | 'places'> & Pick<ProjectDescription, 'disks'>;

/**
 * Compares the files of a project with those in its last backup. The paths from the repository are never
 * opened.
 * @returns notes about the files that the project no longer names
 * @throws `conflict` if it still names a file that is gone, a directory whose disk is not mounted, or one
 * that has become a pipe or the like.
 * Otherwise retention would remove the last copy.
 */
export async function rejectVanishedFiles(
  ctx: Ctx,
  deps: BackupDeps,
  repository: Repository,
  project: ReadProject,
  earlier: Promise<readonly Backup[]>,
): Promise<string[]> {
  const { configuration, name } = project.description;
  if (deps.savedFiles.areUnchanged(repository, project)) return [];
  const last = await readLastFiles(ctx, deps, repository, project, await earlier);
  if (last === null) return [];
  const consent = `To go on without it: docker openebs backup create --project ${name} --repo ${repository.name} --allow-missing-files`;
  const absent = absentDisksOf(project, last);
  if (absent.length > 0)
    throw new AppError(
      'conflict',
      `no disk is mounted at ${plain(few(absent))}, and its last backup has files from there. Mount it, and restart the project. ${consent}`,
    );
  // A container can do that to a directory below its mount, while another one still writes to the real one.
  const replaced = last.places
    .filter(
      ({ backup, source }) =>
        backup !== undefined && project.inspected?.scans.get(source)?.type === 'special',
    )
    .map(({ source }) => plain(source));
  if (replaced.length > 0)
    throw new AppError(
      'conflict',
      `${few(replaced)} is now a pipe, a socket, a device or a link into the system, and its last backup has files. Put it back. ${consent}`,
    );
  // The project may be in another directory now.
  const placesNow = (file: string) => [
    file,
    path.resolve('/', configuration.source.directory, path.relative(last.source.directory || '/', file)),
  ];
  const lacking = last.files
    .map((file) => placesNow(file.path))
    .filter((places) => !configuration.files.some((file) => places.includes(file.path)));
  const vanished = project.unreadFiles.filter((file) => lacking.some((places) => places.includes(file.path)));
  const gone = vanished.filter(({ reason }) => reason === undefined).map((file) => file.path);
  if (gone.length > 0)
    throw new AppError(
      'conflict',
      `${few(gone)} is gone, and its last backup has it. Put it back, or run "docker compose up -d --force-recreate" ` +
        `in the project's new directory. ${consent}`,
    );
  const [refused] = vanished;
  if (refused?.reason !== undefined)
    throw new AppError(
      'conflict',
      `its last backup has ${plain(refused.path)}, which cannot be copied now, because ${refused.reason}. ${consent}`,
    );
  return lacking.map(
    ([file = '']) => `no longer kept: ${quote(file, 200)}, which the project does not name now`,
  );
}

/** Without its disk, Docker starts a container on an empty directory. Other hosts have other disks. */
function absentDisksOf({ description: { disks }, inspected }: ReadProject, last: Files): string[] {
  if (inspected === null || disks === undefined || last.disks?.node !== disks.node) return [];
  return last.disks.mountpoints.filter(
    (one) => !disks.mountpoints.includes(one) && needsDisk(inspected, one),
  );
}

/** A project of another host or cluster can have the same name, but not the same volumes. */
async function readLastFiles(
  ctx: Ctx,
  { records, restic }: BackupDeps,
  repository: Repository,
  { description }: ReadProject,
  earlier: readonly Backup[],
): Promise<Files | null> {
  const volumes = description.configuration.volumes.flatMap((name) => records.readableVolume(name) ?? []);
  const lineages = [...volumes.map(lineageOf), description.lineage];
  const own = earlier.filter(
    (one) =>
      one.type === 'project' &&
      one.name === description.name &&
      lineages.includes(one.lineage) &&
      // With a manual backup, the user can also accept that all files are gone.
      (hasFiles(one) || one.kind === 'manual'),
  );
  // Skips backups dated in the future. Otherwise one from a wrong clock would hide all later ones.
  const backup = own.findLast(({ time }) => Date.parse(time) <= Date.now()) ?? own.at(-1);
  if (backup === undefined) return null;
  const last = await readProjectDescription(ctx, { restic, repository, backup }).catch((reason: unknown) => {
    // A new backup is the remedy for one that cannot be read.
    const isUnreadable =
      reason instanceof RepositoryError
        ? hasProblem(reason, 'damaged', 'failed')
        : hasCode(reason, 'conflict');
    if (isUnreadable) return null;
    throw reason;
  });
  return last && { ...projectBackupOf(backup, last), disks: last.disks };
}
