/** Runs `backup restore --project --path`, which takes some files of a project. */
import { existsSync } from 'node:fs';
import { mkdir } from 'node:fs/promises';
import path from 'node:path';
import { type CommandContext, exitCodes, Failure, type Output } from '../../../../cli/command.js';
import { lines } from '../../../../cli/output/table.js';
import { describeTime } from '../../../../cli/point-in-time.js';
import type { FileListing } from '../../restore/browsing.js';
import type { RestoreRequest } from '../../restore/restore-requests.js';
import { copyOut, withFile } from '../files.js';
import { READ_TIMEOUT_MS } from './request.js';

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

/** Puts regular files into a directory, each under its name. It replaces none. */
export async function copyFiles(
  context: CommandContext,
  listings: readonly FileListing[],
  { directory, dryRun }: { readonly directory: string; readonly dryRun: boolean },
): Promise<Output> {
  const targetOf = ({ found }: FileListing) => path.join(directory, path.basename(found?.path ?? ''));
  const restored = listings.map(targetOf);
  const taken = restored.find((target, index) => existsSync(target) || restored.indexOf(target) < index);
  if (taken !== undefined)
    throw new Failure(exitCodes.failed, `${taken} exists already: name another directory with --to`);
  for (const listing of dryRun ? [] : listings) {
    await mkdir(directory, { recursive: true });
    await withFile(context, listing, (file) => copyOut(context, file, targetOf(listing)));
  }
  const times = new Set(listings.map(({ backup }) => `from the backup of ${describeTime(backup.time)}`));
  return { document: { restored }, text: lines(restored), notes: [...times] };
}
