/** Finds a path in all backups of a project in one repository, with one search of restic. */
import { posix } from 'node:path';
import type { Ctx } from '../../../../context.js';
import { isWithin } from '../../../../lib/paths.js';
import { mountPathOf } from '../../../projects/front.js';
import type { BackupDeps } from '../../deps.js';
import { type Backup, DATA_PATH, PROJECT_FILES_PATH } from '../../format.js';
import { backupNameOf } from '../../making/projects.js';
import type { Repository } from '../../restic/restic.js';
import { readProjectDescription } from '../descriptions.js';
import type { Located, Version } from './model.js';

/** The backups of one project in a repository, the oldest first. */
export interface ProjectBackups {
  readonly repository: Repository;
  readonly backups: readonly Backup[];
}

/**
 * Returns one version for each run that has the path.
 * @param volumes those that the project has now
 */
export async function findInBackups(
  ctx: Ctx,
  deps: BackupDeps,
  saved: ProjectBackups,
  located: Located,
  volumes: readonly string[],
): Promise<Version[]> {
  const { backups, repository } = saved;
  const { hostPath } = located;
  const byName = [
    ...pathsByName(located),
    ...(await pathsInFormerVolumes(ctx, deps, saved, located, volumes)),
  ];
  const pathsIn = ({ fileCount, name, type }: Backup) => {
    // The backup of a single file has it under its name, and its description.
    if (hostPath !== undefined && name === directoryNameOf(located.project, hostPath) && fileCount === 2)
      return [inData(posix.basename(hostPath)), DATA_PATH];
    if (type !== 'project') return byName.filter(([one]) => one === name).map(([, path]) => path);
    return hostPath === undefined ? [] : [PROJECT_FILES_PATH + hostPath];
  };
  const searched = backups.filter((one) => pathsIn(one).length > 0);
  const paths = [...new Set(searched.flatMap(pathsIn))];
  const found = await deps.restic.find(ctx, repository, { ids: searched.map(({ id }) => id), paths });
  const foundIn = Map.groupBy(found, ({ id }) => id);
  const wholeOf = new Map(backups.filter(({ type }) => type === 'project').map((one) => [one.run, one]));

  const versions = new Map<string, Version>();
  for (const backup of searched) {
    const [file] = pathsIn(backup).flatMap(
      (path) => foundIn.get(backup.id)?.find((one) => one.path === path) ?? [],
    );
    const isCopy = backup.type === 'project';
    // The copies of the definition have the time of their upload, and directories that only lead to them.
    if (file === undefined || (isCopy && (file.type !== 'file' || versions.has(backup.run)))) continue;
    const { id, time } = wholeOf.get(backup.run) ?? backup;
    versions.set(backup.run, {
      source: 'backup',
      id: id.slice(0, 8),
      repository: repository.name,
      time,
      type: file.type,
      sizeBytes: file.sizeBytes,
      modifiedAt: isCopy ? undefined : file.modifiedAt,
    });
  }
  return [...versions.values()];
}

type NamedPath = readonly [backupName: string, path: string];

/** Each directory above the path may have been its place once, such as before `project protect`. */
function pathsByName({ hostPath, path, place, places, project }: Located): NamedPath[] {
  const paths: NamedPath[] = [];
  if (place?.kind === 'volume') paths.push([place.source, inData(path)]);
  // A local volume keeps its name when it becomes an openebs volume.
  if (place?.kind === 'local volume') paths.push([backupNameOf(project, place, places), inData(path)]);
  if (hostPath === undefined) return paths;
  for (let above = hostPath; above !== '/'; above = posix.dirname(above))
    paths.push([directoryNameOf(project, above), inData(posix.relative(above, hostPath))]);
  return paths;
}

function directoryNameOf(project: string, key: string): string {
  return backupNameOf(project, { kind: 'directory', key, source: key }, []);
}

/** Only the description of its time says where a volume was mounted, such as before `project unprotect`. */
async function pathsInFormerVolumes(
  ctx: Ctx,
  { restic }: BackupDeps,
  { backups, repository }: ProjectBackups,
  { hostPath }: Located,
  volumes: readonly string[],
): Promise<NamedPath[]> {
  if (hostPath === undefined) return [];
  const former = backups.filter(({ name, type }) => type === 'volume' && !volumes.includes(name));
  const lastRuns = new Set(new Map(former.map(({ name, run }) => [name, run])).values());
  const paths: NamedPath[] = [];
  for (const backup of backups.filter(({ run, type }) => type === 'project' && lastRuns.has(run)))
    for (const place of (await readProjectDescription(ctx, { restic, repository, backup })).places ?? []) {
      const top = mountPathOf(place) ?? '';
      if (isWithin(hostPath, top)) paths.push([place.source, inData(posix.relative(top, hostPath))]);
    }
  return paths;
}

function inData(path: string): string {
  return posix.resolve(DATA_PATH, `./${path}`);
}
