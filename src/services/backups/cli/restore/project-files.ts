/** Runs `backup restore --project --path`, which takes some files of a project. */
import { existsSync } from 'node:fs';
import { constants, type FileHandle, mkdir, open } from 'node:fs/promises';
import path from 'node:path';
import { type CommandContext, exitCodes, Failure, type Output } from '../../../../cli/command.js';
import { lines } from '../../../../cli/output/table.js';
import { describeTime } from '../../../../cli/point-in-time.js';
import type { FileListing } from '../../restore/browsing.js';
import type { RestoreRequest } from '../../restore/restore-requests.js';
import { copyOut, withFile } from '../files.js';
import { READ_TIMEOUT_MS } from '../time-limits.js';
import type { restorationJson } from '../json.js';
import type { JsonOf } from '../../../../cli/json/shape.js';

/** Returns a listing for each path of the request. */
export async function findFiles({ admin }: CommandContext, request: RestoreRequest): Promise<FileListing[]> {
  const { atMs, ids, project, repository } = request;
  const listings: FileListing[] = [];
  for (const typed of request.paths) {
    const query = { repository, project, atMs, ids, path: typed, workingDirectory: process.cwd() };
    listings.push(await admin.post('/v1/backup-files', query, READ_TIMEOUT_MS));
  }
  return listings;
}

interface Destination {
  readonly directory: string;
  /** What the user has typed for each listing. */
  readonly paths: readonly string[];
  readonly dryRun: boolean;
}

/**
 * Puts regular files into a directory. It replaces none. Each gets the name that the user has typed, because
 * a forged backup could choose one such as compose.override.yaml.
 */
export async function copyFiles(
  context: CommandContext,
  listings: readonly FileListing[],
  { directory, dryRun, paths }: Destination,
): Promise<Output<JsonOf<typeof restorationJson>>> {
  const restored = paths.map((typed) => path.join(directory, path.basename(typed)));
  const taken = restored.find((target, index) => existsSync(target) || restored.indexOf(target) < index);
  if (taken !== undefined)
    throw new Failure(exitCodes.failed, `${taken} exists already: name another directory with --to`);
  for (const [index, listing] of dryRun ? [] : listings.entries()) {
    await using opened = await openDirectory(directory);
    const shown = restored[index] ?? '';
    const target = { path: path.join(pathOf(opened), path.basename(shown)), shown };
    await withFile(context, listing, (file) => copyOut(context, file, target));
  }
  const times = new Set(
    listings.map(({ backup }) => `from backup ${backup.id.slice(0, 8)} of ${describeTime(backup.time)}`),
  );
  const document = dryRun
    ? { restores: [], directories: [], files: restored, problems: [] }
    : { restored, projects: [], problems: [] };
  return {
    document,
    text: lines(restored.map((file) => (dryRun ? `would write ${file}` : file))),
    notes: [...times],
  };
}

export const pathOf = ({ fd }: FileHandle) => `/proc/self/fd/${String(fd)}`;

/**
 * Opens a directory, and creates what is missing of its path.
 * @throws Failure if the path has a link, which a container may have made
 */
export async function openDirectory(directory: string): Promise<FileHandle> {
  if (directory === '/') return open(directory, 'r');
  await using parent = await openDirectory(path.dirname(directory));
  const entry = path.join(pathOf(parent), path.basename(directory));
  if (!existsSync(entry)) await mkdir(entry).catch(() => undefined);
  return await open(entry, constants.O_DIRECTORY | constants.O_NOFOLLOW).catch((cause: unknown) => {
    const text = `${directory} is a link, or no directory that can be opened: give the real path of a directory to --to`;
    throw new Failure(exitCodes.failed, text, { cause });
  });
}
