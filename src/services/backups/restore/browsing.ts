/** Lists the files of a backup, and says which backup of a project has a path. Changes nothing. */
import { posix } from 'node:path';
import { z } from 'zod';
import type { Ctx } from '../../../context.js';
import { AppError } from '../../../errors.js';
import { isWithin } from '../../../lib/paths.js';
import { forShell, quote } from '../../../lib/text.js';
import type { BackupDeps } from '../deps.js';
import type { Backup, ProjectDescription } from '../format.js';
import type { BackupEntry, Repository } from '../restic/restic.js';
import type { ChosenBackups } from './choice.js';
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
  /** Only for a Compose file, or a file that it names: the description of the project has its content. */
  readonly saved?: SavedContent;
  /** Names the newer backups that it passes over. */
  readonly notes?: readonly string[] | undefined;
}

export interface SavedContent {
  readonly base64: string;
  readonly mode: number;
}

/** restic lists this for each byte of a name that is not UTF-8, and does not find that name again. */
const INVALID_BYTE = '\uFFFD';

/** @throws `not_found` with what there is instead; `invalid_argument`; RepositoryError */
export async function browse(ctx: Ctx, deps: BackupDeps, request: BrowseRequest): Promise<FileListing> {
  const { project, volume } = request;
  if ((project === undefined) === (volume === undefined))
    throw new AppError('invalid_argument', 'name either a volume or a project');
  const restore: RestoreRequest = { ...request, paths: [], restart: false };
  const repository = await repositoryFor(ctx, deps, restore);
  const chosen = await chooseCurrentBackups(ctx, deps, restore, repository);
  return { ...(await browseChosen(ctx, deps, request, repository, chosen)), notes: chosen.notesOnDefects };
}

async function browseChosen(
  ctx: Ctx,
  deps: BackupDeps,
  request: BrowseRequest,
  repository: Repository,
  chosen: ChosenBackups,
): Promise<FileListing> {
  const { path: typed, project, volume, workingDirectory } = request;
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
  // A file in a place comes from that place, to which a restore can also return it.
  const saved = savedFilesOf(description).filter(
    ({ entry }) => !places.some((place) => !place.isUnused && isWithin(entry.path, ownPathOf(place))),
  );
  if (typed === undefined) {
    const entries = places.map((place) => ({
      path: ownPathOf(place),
      type: place.isFile ? 'file' : 'dir',
      sizeBytes: backupOf(backupNameIn(place))?.sizeBytes ?? 0,
    }));
    const files = saved.map(({ entry }) => entry);
    return { repository: repository.name, backup: origin, entries: [...entries, ...files] };
  }
  const directories = [workingDirectory ?? [], description.configuration.source.directory || '/'].flat();
  const [named] = directories.flatMap((directory) =>
    saved.filter(({ entry }) => entry.path === posix.resolve(directory, typed)),
  );
  if (named) {
    const { entry, content } = named;
    return { repository: repository.name, backup: origin, found: entry, entries: [entry], saved: content };
  }
  const { path, place } = findPath(places, { typed, directories });
  const backup = backupOf(backupNameIn(place)) ?? origin;
  // The backup of a single file has it under its name.
  const file = {
    root: posix.dirname(place.source),
    path: posix.resolve('/', posix.basename(place.source), `.${path}`),
  };
  return list(ctx, deps, repository, backup, place.isFile ? file : { root: ownPathOf(place), path });
}

function savedFilesOf({
  configuration,
}: ProjectDescription): { entry: BackupEntry; content: SavedContent }[] {
  return configuration.files.flatMap(({ copy, path }) => {
    if (copy === null) return [];
    const { base64, mode } = copy;
    return {
      entry: { path, type: 'file', sizeBytes: Buffer.byteLength(base64, 'base64') },
      content: { base64, mode },
    };
  });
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
  if (found === undefined && path.includes(INVALID_BYTE)) throw invalidNameError(repository, backup, path);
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

function invalidNameError(repository: Repository, backup: Backup, path: string): AppError {
  const directory = path.slice(0, path.lastIndexOf('/', path.indexOf(INVALID_BYTE)));
  const words = [backup.name, '--repo', repository.name, '--at', backup.id.slice(0, 8)];
  if (directory !== '') words.push('--path', directory);
  return new AppError(
    'invalid_argument',
    `the name ${quote(path, 200)} is not UTF-8, so it can only be restored with the directory above it: ` +
      `run "docker openebs backup restore ${words.map(forShell).join(' ')} --to /var/tmp/restored"`,
  );
}
