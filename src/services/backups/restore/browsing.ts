/** Lists the files of a backup, and says which backup of a project has a path. Changes nothing. */
import { posix } from 'node:path';
import { z } from 'zod';
import type { Ctx } from '../../../context.js';
import { AppError } from '../../../errors.js';
import { quote } from '../../../lib/text.js';
import type { BackupDeps } from '../deps.js';
import type { Backup } from '../format.js';
import type { BackupEntry, Repository } from '../restic/restic.js';
import { readProjectDescription } from './descriptions.js';
import { backupNameIn, findPath, ownPathOf } from './path-search.js';
import { chooseCurrentBackups, repositoryFor } from './plan.js';
import { type RestoreRequest, restoreRequestShape } from './restore-requests.js';

export const browseRequestShape = restoreRequestShape
  .pick({ repository: true, volume: true, project: true, atMs: true, ids: true })
  .extend({
    /** Missing: the top of a volume, or the places of a project. */
    path: z.string().min(1).optional(),
    /** That of the user. */
    workingDirectory: z.string().startsWith('/').optional(),
  });
export type BrowseRequest = z.infer<typeof browseRequestShape>;

export interface FileListing {
  readonly repository: string;
  /** The backup that has the entries. For the places of a project, that of its Compose files. */
  readonly backup: Backup;
  /** What the request has named, with its path in that backup. Missing for the places of a project. */
  readonly found?: BackupEntry;
  /** The file, or what the directory has. A request can name each of these paths. */
  readonly entries: readonly BackupEntry[];
}

/** @throws `not_found` with what there is instead; `invalid_argument`; RepositoryError */
export async function browse(ctx: Ctx, deps: BackupDeps, request: BrowseRequest): Promise<FileListing> {
  const { path: typed, project, volume, workingDirectory } = request;
  if ((project === undefined) === (volume === undefined))
    throw new AppError('invalid_argument', 'name either a volume or a project');
  const restore: RestoreRequest = { ...request, paths: [], restart: false };
  const repository = await repositoryFor(ctx, deps, restore);
  const chosen = await chooseCurrentBackups(ctx, deps, restore, repository);
  const data = [...chosen.volumes, ...chosen.directories];
  const [origin] = project === undefined ? data : chosen.projects;
  if (origin === undefined)
    throw new AppError(
      'not_found',
      `repository ${repository.name} has no complete backup of ${volume ?? project ?? ''}`,
    );
  if (project === undefined)
    return list(ctx, deps, repository, origin, { root: '/', path: posix.resolve('/', typed ?? '') });

  const description = await readProjectDescription(ctx, { restic: deps.restic, repository, backup: origin });
  // For a part that the named run lacks, the choice has the newest backup.
  const isOfThatTime = ({ run, time }: Backup) =>
    request.ids.length === 0 || run === origin.run || Date.parse(time) <= Date.parse(origin.time);
  const backupOf = (name: string | undefined) => data.find((one) => one.name === name && isOfThatTime(one));
  const places = (description.places ?? []).filter((place) => backupOf(backupNameIn(place)));
  if (typed === undefined) {
    const entries = places.map((place) => ({
      path: ownPathOf(place),
      type: place.isFile ? 'file' : 'dir',
      sizeBytes: backupOf(backupNameIn(place))?.sizeBytes ?? 0,
    }));
    return { repository: repository.name, backup: origin, entries };
  }
  const directories = [workingDirectory ?? [], description.configuration.source.directory || '/'].flat();
  const { path, place } = findPath(places, { typed, directories });
  const backup = backupOf(backupNameIn(place)) ?? origin;
  // The backup of a single file has it under its name.
  const file = {
    root: posix.dirname(place.source),
    path: posix.resolve('/', posix.basename(place.source), `.${path}`),
  };
  return list(ctx, deps, repository, backup, place.isFile ? file : { root: ownPathOf(place), path });
}

/** `root` is what users call the top of the backup. */
async function list(
  ctx: Ctx,
  { restic }: BackupDeps,
  repository: Repository,
  backup: Backup,
  { path, root }: { readonly root: string; readonly path: string },
): Promise<FileListing> {
  const all = await restic.listFiles(ctx, repository, backup.id, [path]);
  const top = { path, type: 'dir', sizeBytes: 0 };
  const found = path === '/' ? top : all.find((one) => one.path === path);
  if (found === undefined)
    throw new AppError(
      'not_found',
      `the backup of ${backup.time.slice(0, 19)}Z has no ${quote(posix.join(root, path), 200)}: ` +
        'choose an earlier one with --at. "docker openebs backup browse" lists a directory',
    );
  const inside = all.filter((one) => ![path, ''].includes(one.path) && posix.dirname(one.path) === path);
  const entries = (found.type === 'dir' ? inside : [found]).map((one) => ({
    ...one,
    path: posix.join(root, one.path),
  }));
  return { repository: repository.name, backup, found, entries };
}
