/**
 * Copies the directory of a project to its new host, without its places. That host may have an earlier
 * version, because the project has run there before. What differs is then kept beside the directory.
 */
import { type FileHandle, readdir, rm, rmdir } from 'node:fs/promises';
import path from 'node:path';
import { Readable } from 'node:stream';
import { json } from 'node:stream/consumers';
import { z } from 'zod';
import type { LinkCalls, Route } from '../../../cluster/link/link.js';
import type { Ctx } from '../../../context.js';
import { merge } from '../../../dataplane/user-files/merge.js';
import { openPath, pathIn } from '../../../dataplane/user-files/open-path.js';
import { changedLinkError, openDirectory } from '../../../dataplane/user-files/saved-files.js';
import { hasEntry } from '../../../dataplane/user-files/set-aside.js';
import { packTree, unpackTree } from '../../../dataplane/user-files/tree-stream.js';
import { composeSourceOf } from '../../../docker/compose-source.js';
import { isOwnContainer, labelsOf, PROJECT_LABEL } from '../../../docker/container-labels.js';
import { AppError } from '../../../errors.js';
import { onDisk } from '../../../lib/on-disk.js';
import { isWithin } from '../../../lib/paths.js';
import { nameByTime } from '../../../lib/snapshot-names.js';
import { few, plain } from '../../../lib/text.js';
import type { Core } from '../../core.js';

export const directoryCopyShape = z.object({
  path: z.string(),
  /** Where the check of the move has found it. */
  realPath: z.string(),
  /** Relative paths. */
  omitted: z.array(z.string()).readonly(),
  /** False if the other host has other Compose files there: the directory may be another project's. */
  replaces: z.boolean(),
  /** The other host takes files without their holes. */
  skipsHoles: z.boolean().optional(),
});
export type DirectoryCopy = z.infer<typeof directoryCopyShape>;

const offerShape = z.object({ project: z.string(), path: z.string().startsWith('/'), replaces: z.boolean() });
type Offer = z.infer<typeof offerShape>;

/** Takes a tree as its body. Answers with notes for the user, when the disk has the files. */
export const directoryRoute: Route<Offer> = {
  name: 'project-directory',
  action: 'send the directory of a project to',
  input: offerShape,
};

const STAGING = '.openebs-restore-of-move';
const DISK_MS = 120_000;

/** Can be repeated. The directory must exist on the other host. Returns what the user should know. */
export async function sendDirectory(
  ctx: Ctx,
  { link, userDisk }: Pick<Core, 'userDisk'> & { readonly link: Pick<LinkCalls, 'stream'> },
  { node, project }: { readonly node: string; readonly project: string },
  { omitted, path: directory, realPath, replaces, skipsHoles = false }: DirectoryCopy,
): Promise<string[]> {
  await using opened = await userDisk.access(ctx, 'read', directory, (rules) =>
    openPath(directory, { ...rules, followsInside: false }),
  );
  if (!opened.found?.stats.isDirectory()) throw new AppError('conflict', 'it is gone');
  if (opened.realPath !== realPath) throw changedLinkError(realPath);
  const unread: string[] = [];
  const frames = packTree(opened.found, { skipped: omitted, skipsHoles, advance: () => undefined }, (name) =>
    unread.push(name),
  );
  const body = Readable.from(withinDiskTime(directory, frames), { objectMode: false });
  try {
    const input = { project, path: directory, replaces };
    const notes = z
      .array(z.string())
      .parse(await json(await link.stream(ctx, node, directoryRoute, { input, body })));
    if (unread.length === 0) return notes;
    throw new AppError('conflict', `${plain(few(unread))} in it has vanished, or its name is not UTF-8`);
  } finally {
    body.destroy();
  }
}

/** Limits each wait for the disk, but none for the network. */
async function* withinDiskTime(disk: string, frames: AsyncGenerator<Buffer>): AsyncGenerator<Buffer> {
  try {
    for (;;) {
      const frame = await onDisk(disk, () => frames.next(), DISK_MS);
      if (frame.done) return;
      yield frame.value;
    }
  } catch (reason) {
    throw AppError.from(reason, 'conflict', `cannot read ${disk}`);
  } finally {
    await frames.return(undefined);
  }
}

/** Returns the notes for the user. Nothing changes before the whole tree is on the disk. */
export async function receiveDirectory(
  ctx: Ctx,
  core: Pick<Core, 'engine' | 'userDisk'>,
  offer: Offer,
  tree: AsyncIterable<Buffer>,
): Promise<string[]> {
  const isShared = await isUsedByOthers(ctx, core, offer);
  const replaces = offer.replaces && !isShared;
  return core.userDisk.access(ctx, 'write', offer.path, async (rules, advance) => {
    await using opened = await openPath(offer.path, { ...rules, followsInside: false });
    const { found, realPath } = opened;
    if (!found?.stats.isDirectory()) throw new AppError('conflict', `${offer.path} is no directory`);
    // The files of another commit would make its next `git pull` fail.
    if (!replaces && (await hasEntry(pathIn(found.handle, '.git')))) {
      await Readable.from(tree).forEach(advance);
      return [`${offer.path} is a git checkout there that others may use, and stays as it is: update it`];
    }
    const home = found.stats.dev === found.directory.dev ? realPath : `${realPath}/`;
    const kept = nameByTime(new Date(), new Set(), `${home}.before-move-`);
    const owner = { mode: 0o700, uid: Number(found.stats.uid), gid: Number(found.stats.gid) };
    const openKept = async (directory: string) => {
      await (await openDirectory(kept, owner, rules.root)).close();
      return openDirectory(path.join(kept, directory), undefined, rules.root);
    };
    await using staging = await openStaging(path.join(realPath, STAGING), rules.root);
    try {
      await unpackTree(tree, staging, advance);
      const { different } = await merge(staging, found.handle, { advance, ...(replaces && { openKept }) });
      if (different.length === 0) return [];
      const outcome = replaces ? `which ${kept} now keeps` : 'which stays as it is';
      return [plain(`${offer.path} there had another version of ${few(different)}, ${outcome}`)];
    } finally {
      await empty(staging);
      await rmdir(pathIn(found.handle, STAGING));
    }
  });
}

/** An interrupted attempt may have left it. */
async function openStaging(directory: string, root: string): Promise<FileHandle> {
  const own = { mode: 0o700, uid: process.getuid?.() ?? 0, gid: process.getgid?.() ?? 0 };
  const staging = await openDirectory(directory, own, root);
  try {
    const { mode, uid } = await staging.stat();
    if (uid !== own.uid || (mode & 0o077) !== 0)
      throw new AppError('conflict', `somebody else has made ${directory}: remove it`);
    await empty(staging);
    return staging;
  } catch (reason) {
    await staging.close();
    throw reason;
  }
}

async function empty(directory: FileHandle): Promise<void> {
  for (const name of await readdir(pathIn(directory))) await rm(pathIn(directory, name), { recursive: true });
}

async function isUsedByOthers(ctx: Ctx, { engine }: Pick<Core, 'engine'>, offer: Offer): Promise<boolean> {
  return (await engine.list(ctx, 'containers'))
    .filter((one) => !isOwnContainer(one) && labelsOf(one)[PROJECT_LABEL] !== offer.project)
    .flatMap((one) => [composeSourceOf(labelsOf(one)).directory, ...one.Mounts.map(({ Source }) => Source)])
    .some((used) => isWithin(used, offer.path));
}
