/**
 * The directory `data` of a volume's file system, and its owner.
 *
 * Containers get this directory, not the root of the file system. The root of an ext4 contains lost+found, so
 * it is never empty: databases that require an empty directory fail there, and Docker does not copy the
 * image's files into the volume.
 */
import { constants } from 'node:fs';
import { type FileHandle, lstat, mkdir, open, opendir, rename } from 'node:fs/promises';
import path from 'node:path';
import { type Ctx, withDeadline } from '../../context.js';
import type { Engine } from '../../docker/engine.js';
import { AppError } from '../../errors.js';
import { childOf } from '../../lib/files.js';
import { retryUntilDone } from '../../lib/retry.js';
import { unlessAborted } from '../../lib/sleep.js';
import { type Owner, REMAPPED_IDS } from '../../docker/user-remap.js';
import type { DirectoryOption, VolumeSpec } from '../../config/volume-options/options.js';

/** Owner and permissions of `data`. volumes/using/kept-owners.ts decides when they are set again. */
export type RootOwner = Pick<VolumeSpec, DirectoryOption | 'given'>;

const DIRECTORY = constants.O_RDONLY | constants.O_DIRECTORY | constants.O_NOFOLLOW;
/** Linux's flag to open only a name, also that of a link or a device. Node.js has no constant for it. */
const O_PATH = 0o10000000;

/**
 * Creates the directory. It gets its owner before its final name, so that a crash never leaves `data` with
 * the wrong owner.
 */
export async function makeData(data: string, owner: RootOwner): Promise<void> {
  const unfinished = `${data}.new`;
  await mkdir(unfinished, { mode: 0o700 }).catch((reason: unknown) => {
    // An interrupted attempt may have created the directory.
    if ((reason as NodeJS.ErrnoException).code !== 'EEXIST') throw reason;
  });
  await setOwner(unfinished, owner);
  await rename(unfinished, data);
}

/**
 * Restores the owner and mode that the user gave as options, if they differ now and `isReplaced` says that
 * Docker changed them.
 */
export async function restoreOwner(
  data: string,
  owner: RootOwner,
  isReplaced: () => Promise<boolean>,
): Promise<void> {
  const now = await lstat(data);
  const wanted = withGiven(now, owner);
  const isSame = now.uid === wanted.uid && now.gid === wanted.gid && (now.mode & 0o7777) === wanted.mode;
  if (!isSame && (await isReplaced())) await setOwner(data, wanted);
}

function withGiven({ uid, gid, mode }: RootOwner, owner: RootOwner): RootOwner {
  const isGiven = (name: DirectoryOption) => owner.given?.includes(name) === true;
  return {
    uid: isGiven('uid') ? owner.uid : uid,
    gid: isGiven('gid') ? owner.gid : gid,
    mode: isGiven('mode') ? owner.mode : mode & 0o7777,
  };
}

/** Returns true if the directory has no entries. It reads only the first one. */
export async function isEmptyDirectory(directory: string): Promise<boolean> {
  const entries = await opendir(directory);
  try {
    return (await entries.read()) === null;
  } finally {
    await entries.close();
  }
}

/**
 * Opens `data`, or the directory that will get this name.
 * @throws `conflict` for a link
 */
export function openData(directory: string): Promise<FileHandle> {
  return open(directory, DIRECTORY).catch((reason: unknown) => {
    const { code = '' } = reason as NodeJS.ErrnoException;
    throw ['ENOTDIR', 'ELOOP'].includes(code)
      ? notADirectory(directory, reason)
      : AppError.from(reason, 'unavailable', `cannot open ${directory}`);
  });
}

/**
 * Opens what has this name in `data`, without reading it.
 * @throws `conflict` unless it is a directory or a regular file
 */
export async function openEntry(data: string, name: string): Promise<FileHandle> {
  const handle = await open(childOf(data, name), O_PATH | constants.O_NOFOLLOW);
  const found = await handle.stat().catch(() => null);
  if (found?.isDirectory() || found?.isFile()) return handle;
  await handle.close();
  throw new AppError(
    'conflict',
    `"${name}" in the volume is neither a directory nor a regular file: find out who has changed the volume`,
  );
}

async function setOwner(directory: string, { uid, gid, mode }: RootOwner): Promise<void> {
  const handle = await openData(directory);
  try {
    await handle.chown(uid, gid);
    await handle.chmod(mode);
  } finally {
    await handle.close();
  }
}

/**
 * Returns true if the directory exists.
 * @throws `conflict` for a link: the backing file may come from an untrusted source, and a link could expose
 * a directory of the host
 */
export async function hasData(data: string): Promise<boolean> {
  const found = await lstat(data).catch((reason: unknown) => {
    if ((reason as NodeJS.ErrnoException).code === 'ENOENT') return null;
    throw AppError.from(reason, 'unavailable', `cannot read ${data}`);
  });
  if (found === null) return false;
  if (found.isDirectory()) return true;
  throw notADirectory(data);
}

function notADirectory(file: string, cause?: unknown): AppError {
  return new AppError(
    'conflict',
    `"${path.basename(file)}" in the root directory of the volume's file system is not a directory: another program has replaced it. ` +
      'The plugin does not mount this volume. Stop all containers that use the volume, then inspect its file system',
    { cause },
  );
}

/**
 * Converts an owner as containers see it to the owner on this host. They differ with userns-remap. Never
 * rejects.
 */
export type OwnerOnHost = (owner: Owner) => Promise<Owner>;

/**
 * An engine that starts mounts the volumes of its containers before it answers. Nearly all of those have
 * their owner already.
 */
const ANSWER_MS = 5000;

/**
 * Returns the conversion for this engine. It asks only once: a change of userns-remap restarts the engine,
 * and with it the plugin.
 */
export function followUserRemap(ctx: Ctx, engine: Pick<Engine, 'info'>): OwnerOnHost {
  let root: Owner | undefined;
  const known = retryUntilDone(ctx, 'find out whether Docker remaps users', async () => {
    root = (await engine.info(ctx)).remappedRoot;
  });
  // Fails only when the plugin stops.
  known.catch(() => undefined);
  return async (owner) => {
    await unlessAborted(known, withDeadline(ctx, ANSWER_MS).signal).catch((err: unknown) => {
      ctx.log.warn(
        { err },
        'Docker does not answer yet: setting the owner of a volume as without userns-remap',
      );
    });
    return root ? { uid: shift(owner.uid, root.uid), gid: shift(owner.gid, root.gid) } : owner;
  };
}

/** IDs beyond the remapped range do not exist in containers, so they are treated as IDs of the host. */
function shift(id: number, first: number): number {
  return id < REMAPPED_IDS ? first + id : id;
}
