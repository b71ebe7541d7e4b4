/** The command `backup browse`, and the way to single files of a backup. */
import { randomUUID } from 'node:crypto';
import { type FileHandle, lstat, mkdtemp, open, realpath, rm, statfs, writeFile } from 'node:fs/promises';
import path from 'node:path';
import { type CommandContext, exitCodes, Failure, type Run } from '../../../cli/command.js';
import { followMove } from '../../../cli/operations.js';
import { type ListOptions, listOf } from '../../../cli/output/listing.js';
import { size } from '../../../cli/output/table.js';
import { describeTime } from '../../../cli/point-in-time.js';
import { forShell } from '../../../lib/text.js';
import type { FileListing, SavedContent } from '../restore/browsing.js';
import type { RestoreRequest } from '../restore/restore-requests.js';
import { prepareDirectory } from './restore/directory.js';
import { readPoints } from './restore/request.js';
import { READ_TIMEOUT_MS } from './time-limits.js';
import type { fileRowJson } from './json.js';
import type { JsonOf } from '../../../cli/json/shape.js';

interface FilesOptions extends ListOptions {
  readonly project: string | undefined;
  readonly repo: string | undefined;
  readonly at: readonly string[];
  readonly path: string | undefined;
}

/** Unlike /tmp, it is on a disk. */
const STAGING = '/var/tmp/openebs-restore-';

export const listFiles: Run<FilesOptions, readonly JsonOf<typeof fileRowJson>[]> = async (
  { names: [volume], options },
  { admin },
) => {
  const { at, project, repo: repository } = options;
  if (volume !== undefined && project !== undefined)
    throw new Failure(
      exitCodes.usage,
      `--project needs no volume. For a directory, write --path ${forShell(volume)}`,
    );
  if (volume === undefined && project === undefined)
    throw new Failure(exitCodes.usage, 'say which backup to list: either VOLUME or --project NAME');
  const request = { repository, volume, project, ...readPoints(at), path: options.path };
  const {
    backup,
    entries,
    notes = [],
  } = await admin.post('/v1/backup-files', { ...request, workingDirectory: process.cwd() }, READ_TIMEOUT_MS);
  const items = entries.map((entry) => ({
    ...entry,
    size: entry.type === 'file' || entry.sizeBytes > 0 ? size(entry.sizeBytes) : '',
  }));
  const listing = {
    items,
    heads: ['PATH', 'TYPE', 'SIZE'],
    rowOf: (item: (typeof items)[number]) => [
      item.path,
      item.type === 'dir' ? 'directory' : item.type,
      item.size,
    ],
  };
  return {
    ...listOf(listing, options),
    notes: options.quiet ? [] : [`backup of ${describeTime(backup.time)}`, ...notes],
  };
};

/** Returns the request that restores what these listings have found. They must be of one backup. */
export function requestFor(listings: readonly FileListing[]): RestoreRequest {
  const [first, ...others] = listings;
  const definition = listings.find(({ saved }) => saved)?.found?.path;
  if (definition !== undefined)
    throw new Failure(
      exitCodes.usage,
      `${definition} is in no volume: add --to DIRECTORY, and name no directory together with it`,
    );
  if (first === undefined || others.some(({ backup }) => backup.id !== first.backup.id))
    throw new Failure(
      exitCodes.usage,
      'these paths are in different volumes or directories: restore them one by one',
    );
  const paths = [first, ...others].map(({ found }) => found?.path ?? '/');
  const { backup, repository } = first;
  return {
    repository,
    volume: backup.name,
    ids: [backup.id],
    paths: paths.includes('/') ? [] : paths,
    restart: false,
  };
}

/**
 * Downloads the regular file that a listing has found, and passes it to `use`. It stays in a directory that
 * only root can enter, because a backup decides on the rights of its files.
 */
export async function withFile<Result>(
  context: CommandContext,
  listing: FileListing,
  use: (file: FileHandle) => Promise<Result>,
): Promise<Result> {
  const { backup, found, saved } = listing;
  const name = listing.entries[0]?.path ?? backup.name;
  if (found?.type !== 'file') throw new Failure(exitCodes.failed, `${name} is no regular file`);
  const remedy = `run "docker openebs backup restore ${forShell(backup.name)} --path ${forShell(found.path)}" with --to and a new directory`;
  return withStaging({ name, sizeBytes: found.sizeBytes, remedy }, async (staging) => {
    const file = await (saved ? writeSaved(saved, staging) : extract(context, listing, staging));
    const handle = await open(file, 'r');
    return await use(handle).finally(() => handle.close());
  });
}

interface StagedFile {
  readonly name: string;
  readonly sizeBytes: number;
  /** What to do if it is too large. */
  readonly remedy: string;
}

/** Gives `use` a temporary directory that only root can enter. */
export async function withStaging<Result>(
  { name, remedy, sizeBytes }: StagedFile,
  use: (staging: string) => Promise<Result>,
): Promise<Result> {
  const { bavail, bsize } = await statfs(path.dirname(STAGING));
  if (sizeBytes > (bavail * bsize) / 2)
    throw new Failure(
      exitCodes.failed,
      `${name} has ${size(sizeBytes)}, too much to pass through ${path.dirname(STAGING)}: ${remedy}`,
    );
  const staging = await realpath(await mkdtemp(STAGING));
  try {
    return await use(staging);
  } finally {
    await rm(staging, { recursive: true, force: true });
  }
}

async function writeSaved({ base64, mode }: SavedContent, staging: string): Promise<string> {
  const file = path.join(staging, 'file');
  await writeFile(file, base64, { encoding: 'base64', mode: (mode & 0o755) | 0o400 });
  return file;
}

/** Restores the file of a listing below `staging`, and returns its path. */
async function extract(context: CommandContext, listing: FileListing, staging: string): Promise<string> {
  const { backup, entries, found } = listing;
  const target = path.join(staging, 'data');
  await prepareDirectory(target);
  const request = { ...requestFor([listing]), directory: target };
  const body = { request, planned: { backup, target, action: 'extract' }, queue: randomUUID() } as const;
  await followMove(context, (await context.admin.post('/v1/restores', body, READ_TIMEOUT_MS)).operation);
  const file = path.join(target, path.resolve('/', found?.path ?? ''));
  // A forged backup can list a file, and restore a device under its name.
  if ((await realpath(file)) === file && (await lstat(file)).isFile()) return file;
  const name = entries[0]?.path ?? backup.name;
  throw new Failure(exitCodes.failed, `${name} is behind a link in its backup, or no regular file`);
}

/**
 * Writes a new file for the user who has typed the command, without a bit such as setuid.
 * @throws Failure if it exists
 */
export async function copyOut(
  { sudoUser }: CommandContext,
  file: FileHandle,
  { path: target, shown }: { readonly path: string; readonly shown: string },
): Promise<void> {
  const copy = await open(target, 'wx', (await file.stat()).mode & 0o755).catch((cause: unknown) => {
    throw new Failure(exitCodes.failed, `cannot create ${shown}: ${(cause as Error).message}`, { cause });
  });
  try {
    if (sudoUser) await copy.chown(sudoUser.uid, sudoUser.gid);
    await writeFile(copy, file.createReadStream());
  } catch (cause) {
    await rm(target, { force: true });
    throw new Failure(exitCodes.failed, `cannot write ${shown}: ${(cause as Error).message}`, { cause });
  } finally {
    await copy.close();
  }
}
