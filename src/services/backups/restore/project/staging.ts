/**
 * The staging directory in which a download waits until it replaces its target. The command's plan uses the
 * exported functions too.
 *
 * INVARIANTS
 * - The target changes only after the download is complete and on the disk. A mark beside the download says
 *   so, and no record. Only a disk of its own is filled directly, and only if it is empty.
 * - Each call opens its paths anew, through no link. No link in a backup replaces a directory or a file.
 * - What is at the target is kept beside it, never deleted.
 */
import { type FileHandle, lstat, mkdir, mkdtemp, readdir, rename, rmdir, stat } from 'node:fs/promises';
import path from 'node:path';
import type { Ctx } from '../../../../context.js';
import type { HostDisk } from '../../../../dataplane/user-files/disk.js';
import { merge, type Merged } from '../../../../dataplane/user-files/merge.js';
import { pathIn } from '../../../../dataplane/user-files/open-path.js';
import { openDirectory } from '../../../../dataplane/user-files/saved-files.js';
import {
  hasEntry,
  isEmptyDirectory,
  keptNameOf,
  setAside,
} from '../../../../dataplane/user-files/set-aside.js';
import { AppError } from '../../../../errors.js';
import { failPoint } from '../../../../lib/fail-points.js';
import { syncPath, unlessMissing } from '../../../../lib/files.js';
import type { Backup } from '../../format.js';

export interface StagingRequest {
  readonly operation: string;
  /** RFC 3339. */
  readonly agreedAt: string;
  readonly backup: Backup;
  /** A real path. */
  readonly target: string;
  readonly isFile: boolean;
  /** The download is merged into the target, so it must be on the disk of that, and not of its parent. */
  readonly fillsIn?: boolean;
  /** Relative to the target. */
  readonly spared: readonly string[];
  readonly writablePaths: readonly string[];
}

interface OpenDirectories {
  /** The root directory of the host, as a path in this process. */
  readonly root: string;
  /** Those that contain the target, and the staging directory. */
  readonly parent: FileHandle;
  readonly home: FileHandle;
}

const DATA = 'data';

export class Staging {
  /** The directory of the host that gets the download. */
  readonly data: string;
  readonly #disk: HostDisk;
  readonly #request: StagingRequest;
  readonly #directory: string;
  /** The target is a disk of its own, which no rename can replace. */
  readonly #isDirect: boolean;
  /** An empty directory. It names the operation, so that no backup of an outer directory can bring it. */
  readonly #mark: string;

  /** Finds the same directory each time, and does not create it. */
  static locate(ctx: Ctx, disk: HostDisk, request: StagingRequest): Promise<Staging> {
    const { backup, fillsIn = false, target } = request;
    return disk.access(ctx, 'restore', target, async ({ root }) => {
      const beside = fillsIn ? target : path.dirname(target);
      await using parent = await openDirectory(beside, undefined, root);
      const isDirect = !fillsIn && (await isDisk(pathIn(parent, path.basename(target))));
      const home = isDirect ? beside : await chooseHome(root, parent, beside, request);
      return new Staging(disk, request, path.join(home, stagingNameOf(target, backup)), isDirect);
    });
  }

  private constructor(disk: HostDisk, request: StagingRequest, directory: string, isDirect: boolean) {
    this.#disk = disk;
    this.#request = request;
    this.#directory = directory;
    this.#isDirect = isDirect;
    this.#mark = `complete-${request.operation}`;
    this.data = isDirect ? request.target : path.join(directory, DATA);
  }

  /** Creates what is missing, and returns how far an earlier attempt has come. */
  prepare(ctx: Ctx): Promise<'downloading' | 'complete' | 'swapped'> {
    const { backup, target } = this.#request;
    return this.#access(ctx, async ({ home, parent, root }) => {
      const live = pathIn(parent, path.basename(target));
      if (this.#isDirect && (await hasFiles(live)) && !(await isResumed(live, backup)))
        throw new AppError('conflict', `${target} is a disk that has files`);
      // Only root can enter it, so that nobody uses the files before they are complete.
      const own = pathIn(home, path.basename(this.#directory));
      if (!(await hasEntry(own))) await mkdir(own, 0o700);
      if (!(await isPrivate(own))) throw this.#foreignError();
      await syncPath(pathIn(home));

      await using staging = await openExisting(root, this.#directory);
      const data = await unlessMissing(lstat(pathIn(staging, DATA)));
      // The backup of an outer directory can bring a staging directory with a link in it.
      if (data?.isDirectory() === false) throw this.#foreignError();
      if (await hasEntry(pathIn(staging, this.#mark))) {
        const isFileGone = this.#request.isFile && !(await hasFiles(pathIn(staging, DATA)));
        return data === null || isFileGone ? 'swapped' : 'complete';
      }
      if (data === null && !this.#isDirect) await mkdir(pathIn(staging, DATA));
      return 'downloading';
    });
  }

  /** Call it when the download is on the disk. */
  markComplete(ctx: Ctx): Promise<void> {
    return this.#access(ctx, async ({ root }) => {
      await using data = await openExisting(root, this.data);
      if (this.#request.isFile) await onlyFileIn(data, this.#request.backup);
      await using staging = await openExisting(root, this.#directory);
      await mkdir(pathIn(staging, this.#mark));
      await syncPath(pathIn(staging));
    });
  }

  /** Sets aside what is at the target, and renames the download to it. */
  async swap(ctx: Ctx): Promise<void> {
    const { agreedAt, backup, isFile, target } = this.#request;
    if (this.#isDirect) return;
    await this.#access(ctx, async ({ parent, root }) => {
      await using staging = await openExisting(root, this.#directory);
      await using data = await openExisting(root, this.data);
      const successor = isFile ? await onlyFileIn(data, backup) : pathIn(staging, DATA);
      await setAside(parent, path.basename(target), new Date(agreedAt));
      await failPoint('before directory swap');
      await rename(successor, pathIn(parent, path.basename(target)));
    });
  }

  /** In place of `swap`: moves what the target lacks into it, and drops the rest of the download. */
  fillIn(ctx: Ctx): Promise<Merged> {
    const { target } = this.#request;
    return this.#disk.access(ctx, 'restore', target, async ({ root }, advance) => {
      await using data = await openExisting(root, this.data);
      await using live = await openDirectory(target, undefined, root);
      return await merge(data, live, { advance });
    });
  }

  /**
   * Moves the spared places from the former directory into the restored one, and makes all renames durable.
   * @returns the paths of what was set aside, and the spared places that are still there
   */
  moveSparedBack(ctx: Ctx): Promise<{ kept: string[]; stranded: string[] }> {
    const { spared, target } = this.#request;
    return this.#access(ctx, async ({ parent, root }) => {
      await syncPath(pathIn(parent));
      const kept = await keptIn(parent, this.#request);
      const stranded: string[] = [];
      // An outer place comes first, and brings those in it.
      for (const former of kept)
        for (const one of spared.toSorted())
          await moveBack(root, path.join(former, one), path.join(target, one)).catch(() =>
            stranded.push(one),
          );
      return { kept, stranded };
    });
  }

  /** Returns the paths of what this operation has set aside. */
  findKept(ctx: Ctx): Promise<string[]> {
    return this.#access(ctx, ({ parent }) => keptIn(parent, this.#request));
  }

  /** Removes only empty directories. */
  remove(ctx: Ctx): Promise<void> {
    return this.#access(ctx, async ({ home, root }) => {
      const own = pathIn(home, path.basename(this.#directory));
      if (!(await hasEntry(own))) return;
      await using staging = await openExisting(root, this.#directory);
      for (const name of await readdir(pathIn(staging))) await rmdir(pathIn(staging, name));
      await rmdir(own);
      await syncPath(pathIn(home));
    });
  }

  #access<T>(ctx: Ctx, use: (directories: OpenDirectories) => Promise<T>): Promise<T> {
    const { target } = this.#request;
    return this.#disk.access(ctx, 'restore', target, async ({ root }) => {
      await using parent = await openDirectory(path.dirname(target), undefined, root);
      await using home = await openDirectory(path.dirname(this.#directory), undefined, root);
      return await use({ root, parent, home });
    });
  }

  #foreignError(): AppError {
    return new AppError('conflict', `somebody else has made ${this.#directory}: remove it`);
  }
}

/** `openDirectory` would create it, and an empty directory would then pass for the download. */
async function openExisting(root: string, directory: string): Promise<FileHandle> {
  if (await hasEntry(path.join(root, directory))) return openDirectory(directory, undefined, root);
  throw new AppError('conflict', `somebody has removed ${directory}: repeat the command`);
}

/**
 * Returns the path of the only file in a download.
 * @throws `conflict` if it has anything else, such as a link
 */
async function onlyFileIn(data: FileHandle, { id }: Backup): Promise<string> {
  const [entry, ...others] = await readdir(pathIn(data), { withFileTypes: true });
  if (entry?.isFile() && others.length === 0) return pathIn(data, entry.name);
  throw new AppError(
    'conflict',
    `backup ${id.slice(0, 8)} should have one regular file, and has something else: choose an earlier one with --at`,
  );
}

/** Returns the paths of what an operation has set aside for its target. */
export async function keptIn(
  parent: FileHandle,
  { agreedAt, target }: Pick<StagingRequest, 'agreedAt' | 'target'>,
): Promise<string[]> {
  const prefix = keptNameOf(path.basename(target), new Date(agreedAt));
  const names = (await readdir(pathIn(parent))).filter((name) => name.startsWith(prefix));
  return names.map((name) => path.join(path.dirname(target), name));
}

/** Moves through no link on either side. */
async function moveBack(root: string, from: string, to: string): Promise<void> {
  if (!(await hasEntry(path.join(root, from)))) return;
  await using source = await openDirectory(path.dirname(from), undefined, root);
  await using destination = await openDirectory(path.dirname(to), undefined, root);
  const former = pathIn(source, path.basename(from));
  const live = pathIn(destination, path.basename(to));
  if (await hasEntry(live)) {
    if (await isEmptyDirectory(former)) return;
    // Docker creates an empty directory for a mount that is missing. For anything else, this fails.
    await rmdir(live);
  }
  await rename(former, live);
  await syncPath(pathIn(destination));
}

/**
 * The job gets the staging directory by its path. So that goes where no other user can replace it, if its
 * disk has such a directory.
 */
async function chooseHome(
  root: string,
  parent: FileHandle,
  beside: string,
  { writablePaths }: StagingRequest,
): Promise<string> {
  const safe = await lastPrivateAncestor(root, beside, writablePaths);
  if (safe === beside) return beside;
  try {
    // Two mounts of one disk have the same device, so only a rename shows that they are different.
    const test = await mkdtemp(path.join(root, safe, '.openebs-restore-'));
    const moved = pathIn(parent, path.basename(test));
    const isMoved = await rename(test, moved).then(
      () => true,
      () => false,
    );
    await rmdir(isMoved ? moved : test);
    return isMoved ? safe : beside;
  } catch {
    // That ancestor is read-only.
    return beside;
  }
}

/** Returns the longest beginning of a path that only this user and root can change. */
async function lastPrivateAncestor(
  root: string,
  directory: string,
  writablePaths: readonly string[],
): Promise<string> {
  if (directory === '/') return directory;
  const above = await lastPrivateAncestor(root, path.dirname(directory), writablePaths);
  // The user root of a container owns what root owns.
  if (above !== path.dirname(directory) || writablePaths.includes(directory)) return above;
  const { mode, uid } = await lstat(path.join(root, directory));
  const isSticky = (mode & 0o1000) !== 0;
  return [0, process.getuid?.()].includes(uid) && (isSticky || (mode & 0o022) === 0) ? directory : above;
}

async function isPrivate(directory: string): Promise<boolean> {
  const { mode = 0, uid } = (await unlessMissing(lstat(directory))) ?? {};
  return uid === process.getuid?.() && (mode & 0o170077) === 0o040000;
}

function stagingNameOf(target: string, { id }: Backup): string {
  return `.openebs-restore-${path.basename(target).slice(0, 100)}-${id.slice(0, 8)}`;
}

/** True if an interrupted restore has begun to write this backup to this disk. */
export async function isResumed(target: string, backup: Backup): Promise<boolean> {
  const staging = path.join(path.dirname(target), stagingNameOf(target, backup));
  return (await isDisk(target)) && (await isPrivate(staging));
}

/** True for a file, and for a directory with more than a new file system has. */
export async function hasFiles(target: string): Promise<boolean> {
  const found = await unlessMissing(lstat(target));
  return (
    found !== null && (!found.isDirectory() || (await readdir(target)).some((name) => name !== 'lost+found'))
  );
}

export async function isDisk(target: string): Promise<boolean> {
  const found = await unlessMissing(lstat(target));
  return found !== null && found.dev !== (await stat(path.dirname(target))).dev;
}
