/**
 * Creates and renames directories of users, and finds the hidden directory that keeps their originals. A
 * rename stays within one mount, so no job can do it without a mount of the whole file system.
 *
 * Each path is absolute and has no links. `root` is the root directory of the host, as a path in this
 * process.
 */
import { type FileHandle, lstat, mkdir, readFile, rename, writeFile } from 'node:fs/promises';
import path from 'node:path';
import { MissingSourceError } from '../../dataplane/jobs/jobs.js';
import { openEntry, pathIn } from '../../dataplane/user-files/open-path.js';
import { openDirectory } from '../../dataplane/user-files/saved-files.js';
import { AppError } from '../../errors.js';
import { syncPath, unlessMissing } from '../../lib/files.js';
import { plain } from '../../lib/text.js';

/** For directories on the file system of /var/lib. */
const USUAL_PLACE = '/var/lib/openebs-originals';
/** At the top of any other file system. */
const HIDDEN_NAME = '.openebs-originals';
/** With these, git and most backup programs skip a directory (https://bford.info/cachedir/). */
const MARKERS = { '.gitignore': '*\n', 'CACHEDIR.TAG': 'Signature: 8a477f597d28d172789f06886806bc55\n' };

/** Returns the directory for the original of this one. It need not exist. */
export async function hidingPlaceOf(directory: string, root: string): Promise<string> {
  let top = path.dirname(directory);
  const mount = await mountKeyOf(top, root);
  if ((await mountKeyOf(path.dirname(USUAL_PLACE), root).catch(() => '')) === mount) return USUAL_PLACE;
  while (top !== '/' && (await mountKeyOf(path.dirname(top), root)) === mount) top = path.dirname(top);
  return path.join(top, HIDDEN_NAME);
}

/** The subvolumes of btrfs share a mount, but each has its own device number. */
async function mountKeyOf(directory: string, root: string): Promise<string> {
  await using handle = await openDirectory(directory, undefined, root);
  const info = await readFile(`/proc/self/fdinfo/${String(handle.fd)}`, 'utf8');
  return `${/^mnt_id:\s*(\d+)/m.exec(info)?.[1] ?? ''} ${String((await handle.stat()).dev)}`;
}

/**
 * Opens a directory. If it is missing, it is created so that only root can enter it.
 * @throws MissingSourceError if its parent is missing; `conflict` for a link
 */
export async function openPrivateDirectory(directory: string, root: string): Promise<FileHandle> {
  if (!(await hasParent(directory, root))) throw new MissingSourceError(path.dirname(directory));
  await using parent = await openDirectory(path.dirname(directory), undefined, root);
  await mkdir(pathIn(parent, path.basename(directory)), 0o700).catch(unlessExisting);
  await syncPath(pathIn(parent));
  return await openDirectory(directory, undefined, root);
}

/** Ask before `openDirectory`, which would create the parent, also on a disk that is not mounted. */
async function hasParent(file: string, root: string): Promise<boolean> {
  return (await unlessMissing(lstat(path.join(root, path.dirname(file))))) !== null;
}

/**
 * Creates the directory that `hidingPlaceOf` has returned, unless it exists.
 * @throws `conflict` if anybody but root can enter it
 */
export async function makeHidingPlace(place: string, root: string): Promise<void> {
  await using handle = await openPrivateDirectory(place, root);
  const { mode, uid } = await handle.stat();
  if (uid !== process.geteuid?.() || (mode & 0o077) !== 0)
    throw new AppError('conflict', `others than root can enter ${plain(place)}: move it away`);
  for (const [name, text] of Object.entries(MARKERS))
    await writeFile(pathIn(handle, name), text, { flag: 'wx' }).catch(unlessExisting);
}

function unlessExisting(reason: unknown): void {
  if ((reason as NodeJS.ErrnoException).code !== 'EEXIST') throw reason;
}

/**
 * Renames a directory durably. Does nothing if `from` does not exist.
 * @param ifTaken what to do if `to` exists. Only an empty directory can be replaced
 */
export async function renameDirectory(
  { from, to }: { readonly from: string; readonly to: string },
  ifTaken: 'replace' | 'skip',
  root: string,
): Promise<void> {
  if (!(await hasParent(from, root))) return;
  await using source = await openDirectory(path.dirname(from), undefined, root);
  await using target = await openDirectory(path.dirname(to), undefined, root);
  const isDone = !(await hasEntry(source, from)) || (ifTaken === 'skip' && (await hasEntry(target, to)));
  if (!isDone)
    await rename(pathIn(source, path.basename(from)), pathIn(target, path.basename(to))).catch(
      (cause: unknown) => {
        if ((cause as NodeJS.ErrnoException).code !== 'ENOTEMPTY') throw cause;
        throw new AppError('conflict', `${plain(to)} has other files now: move them away`, { cause });
      },
    );
  for (const parent of [target, source]) await syncPath(pathIn(parent));
}

async function hasEntry(directory: FileHandle, file: string): Promise<boolean> {
  const found = await openEntry(directory, path.basename(file));
  await found?.handle.close();
  return found !== null;
}
