/**
 * Lets the keeper copy and delete large files in a pool (plugin/roles/copy.h), because that may wait for the
 * disk for ever.
 */
import { rm } from 'node:fs/promises';
import type { Socket } from 'node:net';
import { constants } from 'node:os';
import { createInterface } from 'node:readline';
import type { Ctx } from '../../../context.js';
import { AppError } from '../../../errors.js';
import { hasEntry } from '../../../lib/untrusted-files.js';
import { formatSize } from '../../../lib/size.js';
import { readSocketLine } from '../../roles/role-client.js';
import { KEEPER_NAME } from '../../roles/role-container.js';
import { reserveOf } from '../pool-space.js';
import type { Progress } from '../snapshots.js';
import { type PoolPaths, probePool, writeToPool } from './pool-probe.js';
import { onPool, requireDirectory } from './pool-directory.js';

/** What to copy. The paths are those of the plugin. */
export interface CopyRequest {
  readonly pool: string;
  readonly source: string;
  /** Gets the new file, with the name of a backing file. */
  readonly directory: string;
  /**
   * share: share the blocks if the pool can. copy: never share. thick: also allocate the holes. draft, and
   * then complete: share them in two passes, of which only the second needs a source that does not change.
   */
  readonly mode: 'share' | 'copy' | 'thick' | 'draft' | 'complete';
  /** The new file has at least this size. */
  readonly minBytes?: number;
  readonly progress?: Progress;
}

/** A finished copy. Its source may change again now. */
export interface Copy {
  readonly isShared: boolean;
  /** Waits until the new file is on the disk. */
  synced(ctx: Ctx): Promise<void>;
}

/**
 * After this long without a report, the plugin checks whether the disk answers. To share or sync a large file
 * can take longer.
 */
const SILENCE_MS = 10_000;
const { EDQUOT, EFBIG, ELOOP, ENODATA, ENOSPC } = constants.errno;

/**
 * Copies a file, and resolves when its source may change again. The copy stops when the context ends.
 * @throws `no_space` before the copy takes the reserve of the pool; `unavailable` without the keeper, or if
 * the disk fails
 */
export async function copyFile(ctx: Ctx, paths: PoolPaths, request: CopyRequest): Promise<Copy> {
  const { pool, source, directory, mode, minBytes = 0 } = request;
  const reserveBytes = reserveOf(await requireDirectory(paths, pool));
  const command = `duplicate ${mode} ${String(minBytes)} ${String(reserveBytes)}`;
  const socket = await paths.letKeeperWork?.(command, directory, source);
  if (socket === undefined) throw noKeeper();
  const { taken, synced } = followReports(socket, request, reserveBytes);
  const wait = <T>(caller: Ctx, step: Promise<T>) =>
    whileDiskAnswers(caller, { paths, pool, socket }, step).catch((reason: unknown) => {
      socket.destroy();
      throw reason;
    });
  return { isShared: await wait(ctx, taken), synced: (caller) => wait(caller, synced) };
}

/** What to defragment (plugin/roles/defragment.h). The paths are those of the plugin. */
export interface DefragmentationRequest {
  readonly pool: string;
  readonly file: string;
  /** For the scratch file. */
  readonly directory: string;
  /** How many to remove. */
  readonly extents: number;
  readonly maxBytes: number;
  readonly reserveBytes: number;
}

/**
 * Rewrites the most fragmented parts of a file. The work stops when the context ends.
 * @throws as `copyFile`
 */
export async function defragmentFile(
  ctx: Ctx,
  paths: PoolPaths,
  request: DefragmentationRequest,
): Promise<void> {
  const { pool, file, directory, extents, maxBytes, reserveBytes } = request;
  const command = `defragment ${String(extents)} ${String(maxBytes)} ${String(reserveBytes)}`;
  const socket = await paths.letKeeperWork?.(command, directory, file);
  if (socket === undefined) throw noKeeper();
  const { taken } = followReports(socket, request, reserveBytes);
  await whileDiskAnswers(ctx, { paths, pool, socket }, taken).finally(() => socket.destroy());
}

interface Steps {
  /** True if the files share their blocks. */
  readonly taken: Promise<boolean>;
  readonly synced: Promise<undefined>;
}

function followReports(
  socket: Socket,
  { pool, progress }: Pick<CopyRequest, 'pool' | 'progress'>,
  reserveBytes: number,
): Steps {
  const [taken, synced] = [Promise.withResolvers<boolean>(), Promise.withResolvers<undefined>()];
  // Nobody waits for the sync of a capture that is discarded.
  synced.promise.catch(() => undefined);
  const fail = (reason: unknown) => {
    taken.reject(reason);
    synced.reject(reason);
  };
  const follow = async () => {
    for await (const line of createInterface({ input: socket })) {
      const [word, first = '', ...rest] = line.split(' ');
      if (word === 'progress') progress?.(Number(first), Number(rest[0]));
      else if (word === 'taken') taken.resolve(first === 'shared');
      else if (word === 'synced') synced.resolve(undefined);
      else if (word === 'failed') fail(copyError(Number(first), rest.join(' '), { pool, reserveBytes }));
    }
    fail(noKeeper());
  };
  follow().catch((reason: unknown) => {
    fail(AppError.from(reason, 'unavailable', `the copy in pool ${pool} was interrupted`));
  });
  return { taken: taken.promise, synced: synced.promise };
}

/** A job of the keeper in a pool, with its connection. */
export interface KeeperJob {
  readonly paths: PoolPaths;
  readonly pool: string;
  readonly socket: Socket;
}

/** Waits for a step of a copy without a time limit, but fails if the disk stops answering. */
export async function whileDiskAnswers<T>({ signal }: Ctx, job: KeeperJob, step: Promise<T>): Promise<T> {
  const { paths, pool, socket } = job;
  const stopped = Promise.withResolvers<never>();
  const cancel = () => {
    stopped.reject(new AppError('canceled', `the copy in pool ${pool} took too long or was canceled`));
  };
  let reportedBytes = socket.bytesRead;
  const timer = setInterval(() => {
    if (socket.bytesRead === reportedBytes) probePool(paths, pool, 'sync').catch(stopped.reject);
    reportedBytes = socket.bytesRead;
  }, SILENCE_MS).unref();
  signal.addEventListener('abort', cancel);
  if (signal.aborted) cancel();
  try {
    return await Promise.race([stopped.promise, step]);
  } finally {
    clearInterval(timer);
    signal.removeEventListener('abort', cancel);
  }
}

interface CopyDestination {
  readonly pool: string;
  readonly reserveBytes: number;
}

/** Explains the errno with which a job of the keeper has failed. */
export function copyError(errno: number, text: string, { pool, reserveBytes }: CopyDestination): AppError {
  if (errno === ENOSPC || errno === EDQUOT)
    return new AppError(
      'no_space',
      `pool ${pool} has too little space for a copy of the volume's data, and keeps ${formatSize(reserveBytes)} free: remove ` +
        'snapshots, or free some space on its disk',
    );
  if (errno === EFBIG)
    return new AppError(
      'invalid_argument',
      `the file system of pool ${pool} cannot store a file of that size: choose a smaller size`,
    );
  if (errno === ELOOP || errno === ENODATA)
    return new AppError(
      'conflict',
      `another program has replaced or shortened the volume's data in pool ${pool} during the copy: check the volume's status`,
    );
  return new AppError(
    'unavailable',
    `cannot copy the volume's data in pool ${pool}: ${text}. Check its disk (see dmesg)`,
  );
}

/** Returns the error for a job that has ended without a result. */
export function noKeeper(): AppError {
  return new AppError(
    'unavailable',
    `the container ${KEEPER_NAME}, which copies the data of volumes, has stopped or does not answer. The plugin restarts it, ` +
      'unless it is paused: try again in a minute',
  );
}

/**
 * Deletes a directory of a pool with all that it contains, however long that takes: a file system frees
 * shared blocks one extent after the other. Without the keeper, the plugin does it itself.
 */
export async function eraseDirectory(paths: PoolPaths, pool: string, directory: string): Promise<void> {
  if (!(await onPool(pool, () => hasEntry(directory)))) return;
  await probePool(paths, pool);
  const socket = await paths.letKeeperWork?.('erase', directory).catch(() => undefined);
  if (socket !== undefined) await readSocketLine(socket);
  socket?.destroy();
  await writeToPool(paths, pool, () => rm(directory, { recursive: true, force: true }));
}
