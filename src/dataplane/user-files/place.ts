/**
 * Writes the small files of users as root, for a rollback, a restore, a move and a failover.
 *
 * INVARIANTS
 * - It writes through no symbolic or hard link, and only at or beside the real path of a tree.
 * - A file is replaced only when its successor is on the disk, and all changes are durable.
 */
import { chmod, chown, lchown, lstat, lutimes, rename, rmdir, symlink, unlink } from 'node:fs/promises';
import path from 'node:path';
import type { TarEntry, TarItem } from '../../docker/tar.js';
import { AppError } from '../../errors.js';
import { failPoint } from '../../lib/fail-points.js';
import {
  isUnfinished,
  removeUnlessDirectory,
  syncPath,
  unlessMissing,
  writeFileAtomic,
} from '../../lib/files.js';
import { isWithin } from '../../lib/paths.js';
import { quote } from '../../lib/text.js';
import { openEntry, pathIn } from './open-path.js';
import { openDirectory } from './saved-files.js';
import { hasEntry, isEmptyDirectory, setAside } from './set-aside.js';
import { readTree, type Tree } from './trees.js';

/** What happens if the path of a tree has anything but an empty directory. */
export type IfPresent =
  | 'keep'
  | 'fail'
  /** Renames it to NAME.before-restore-TIME. */
  | 'set aside'
  /** Replaces files and links, and adds to directories. For a caller that has compared them itself. */
  | 'overwrite'
  | ReplaceIfUnchanged;

/**
 * Also deletes the entries that the tree lacks. If that would lose the content of a file, it keeps all. An
 * entry that is right already keeps its inode, and a socket, a pipe or a device stays if its directory does.
 */
interface ReplaceIfUnchanged {
  /** What the caller has a copy of. */
  readonly saved: readonly TarItem[];
}

export interface Placement {
  /** `kept`: nothing has changed. */
  readonly outcome: 'placed' | 'set aside' | 'kept';
  /** Numbers of entries. */
  readonly written: number;
  readonly deleted: number;
}

const KEPT: Placement = { outcome: 'kept', written: 0, deleted: 0 };
const SUCCESSOR = '.openebs-restore';
/** An interrupted attempt can leave files of two trees, each of which has at most 2 MiB. */
const MAX_PRESENT_BYTES = 4 * 2 ** 20;

/**
 * Can be repeated. After a failure, it removes the empty directories that it has created above the tree.
 * @param root the root directory of the host, as a path in this process
 * @throws `invalid_argument` for an entry that belongs elsewhere; `conflict`
 */
export async function place(tree: Tree, ifPresent: IfPresent, root: string): Promise<Placement> {
  const { items, realPath } = tree;
  const stray = items.find(({ entry }) => !isWithin(destinationOf(realPath, entry), realPath));
  if (stray) throw new AppError('invalid_argument', `${quote(stray.entry.name)} is no part of ${realPath}`);
  const missing = await missingParents(realPath, root);
  try {
    return await placeByRule(tree, ifPresent, root);
  } catch (reason) {
    for (const directory of missing) await deleteEntry(directory, 'directory', root).catch(() => undefined);
    const { code, message } = AppError.from(reason, 'conflict');
    throw new AppError(code, `cannot write ${realPath}: ${message}`, { cause: reason });
  }
}

async function placeByRule(tree: Tree, ifPresent: IfPresent, root: string): Promise<Placement> {
  await using parent = await openDirectory(path.dirname(tree.realPath), tree.parent, root);
  const name = path.basename(tree.realPath);
  if (typeof ifPresent === 'object') {
    const found = await openEntry(parent, name);
    await using _open = found?.handle;
    const { dev } = await parent.stat({ bigint: true });
    const present = found ? await readTree(found, name, { maxBytes: MAX_PRESENT_BYTES, device: dev }) : [];
    const saved = [...tree.items, ...ifPresent.saved];
    return present?.every((item) => isSaved(item, saved)) ? await replace(present, tree, root) : KEPT;
  }
  const target = pathIn(parent, name);
  // Docker creates an empty directory where a container mounts a file that is missing.
  const isFree = !(await hasEntry(target)) || (await isEmptyDirectory(target));
  // An attempt that was interrupted in the swap below has left its successor.
  const isInSwap = isFree && (await hasEntry(target + SUCCESSOR));
  if ((isFree && !isInSwap) || ifPresent === 'overwrite') return await write(tree, root);
  if (!isFree && ifPresent === 'keep') return KEPT;
  if (!isFree && ifPresent === 'fail') throw new AppError('conflict', 'somebody has created it meanwhile');

  const placement = await write(withSuffix(tree, SUCCESSOR), root);
  await setAside(parent, name, new Date());
  await failPoint('before file swap');
  if (tree.items.length > 0) await rename(target + SUCCESSOR, target);
  await syncPath(pathIn(parent));
  return { ...placement, outcome: 'set aside' };
}

function withSuffix({ items, realPath }: Tree, suffix: string): Tree {
  const renamed = (name: string) => name.replace(/^[^/]+/, (top) => top + suffix);
  return {
    realPath: realPath + suffix,
    items: items.map(({ content, entry }) => ({ content, entry: { ...entry, name: renamed(entry.name) } })),
  };
}

async function replace(
  present: readonly TarItem[],
  { items, realPath }: Tree,
  root: string,
): Promise<Placement> {
  const wantedTypes = new Map(items.map(({ entry }) => [entry.name, entry.type]));
  const stays = ({ name, type }: TarEntry) =>
    wantedTypes.has(name) || (type === 'special' && wantedTypes.get(path.dirname(name)) === 'directory');
  const added = present.filter(({ entry }) => !stays(entry));
  for (const { entry } of added.toReversed())
    await deleteEntry(destinationOf(realPath, entry), entry.type, root);
  const byName = new Map(present.map((item) => [item.entry.name, item]));
  const differing = items.filter((item) => !isSameItem(item, byName.get(item.entry.name)));
  return { ...(await write({ realPath, items: differing.map(withoutSetuid) }, root)), deleted: added.length };
}

async function write({ items, realPath }: Tree, root: string): Promise<Placement> {
  for (const item of items) await writeItem(destinationOf(realPath, item.entry), item, root);
  return { outcome: 'placed', written: items.length, deleted: 0 };
}

function destinationOf(realPath: string, { name }: TarEntry): string {
  return path.join(path.dirname(realPath), path.normalize(name));
}

/** False for a file whose content would be lost. */
function isSaved({ content, entry }: TarItem, saved: readonly TarItem[]): boolean {
  if (entry.type !== 'file' || isUnfinished(entry.name)) return true;
  return saved.some((one) => one.entry.name === entry.name && one.content.equals(content));
}

function isSameItem(one: TarItem, other: TarItem | undefined): boolean {
  const describe = ({ gid, linkname, mode, type, uid }: TarEntry) =>
    JSON.stringify([type, mode & 0o7777, uid, gid, linkname]);
  return (
    other !== undefined && describe(one.entry) === describe(other.entry) && one.content.equals(other.content)
  );
}

function withoutSetuid({ content, entry }: TarItem): TarItem {
  return { content, entry: entry.type === 'file' ? { ...entry, mode: entry.mode & 0o777 } : entry };
}

/** Returns the directories above a path that do not exist, the deepest first. */
async function missingParents(realPath: string, root: string): Promise<string[]> {
  const parent = path.dirname(realPath);
  return (await hasEntry(path.join(root, parent))) ? [] : [parent, ...(await missingParents(parent, root))];
}

async function deleteEntry(realPath: string, type: string, root: string): Promise<void> {
  await using parent = await openDirectory(path.dirname(realPath), undefined, root);
  const remove = type === 'directory' ? rmdir : unlink;
  await unlessMissing(remove(pathIn(parent, path.basename(realPath))));
  await syncPath(pathIn(parent));
}

async function writeItem(realPath: string, { content, entry }: TarItem, root: string): Promise<void> {
  const { gid, linkname, mtime, type, uid } = entry;
  const rights = { mode: entry.mode & 0o7777, uid, gid };
  await using parent = await openDirectory(path.dirname(realPath), undefined, root);
  const target = pathIn(parent, path.basename(realPath));
  const wasDirectory = (await unlessMissing(lstat(target)))?.isDirectory();
  if (type === 'file') {
    if (wasDirectory) await rmdir(target);
    await writeFileAtomic(target, content, rights);
    await lutimes(target, mtime, mtime);
  } else if (type === 'symlink') {
    await (wasDirectory ? rmdir(target) : removeUnlessDirectory(target));
    await symlink(linkname ?? '', target);
    await lchown(target, uid, gid);
    await syncPath(pathIn(parent));
  } else if (type === 'directory') {
    if (wasDirectory === false) await unlink(target);
    await using directory = await openDirectory(realPath, rights, root);
    await chown(pathIn(directory), uid, gid);
    await chmod(pathIn(directory), rights.mode);
  }
}
