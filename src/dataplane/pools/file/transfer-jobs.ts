/**
 * Lets the keeper send and receive one file (plugin/roles/transfer.h). The plugin relays the bytes, and does
 * not look at them.
 */
import type { Socket } from 'node:net';
import { constants } from 'node:os';
import path from 'node:path';
import { createInterface } from 'node:readline';
import type { Duplex } from 'node:stream';
import type { Ctx } from '../../../context.js';
import { AppError } from '../../../errors.js';
import { reserveOf } from '../pool-space.js';
import { copyError, noKeeper, whileDiskAnswers } from './keeper-jobs.js';
import type { PoolPaths } from './pool-probe.js';
import { requireDirectory } from './pool-directory.js';

export interface FileSendRequest {
  readonly pool: string;
  /** A path of the plugin. */
  readonly file: string;
  readonly sizeBytes: number;
  /** Keeps writers away while the file is read. */
  readonly isFinal: boolean;
}

export interface FileReceiveRequest {
  readonly pool: string;
  /**
   * The directory of the file, which has the name of a backing file and need not exist yet. A path of the
   * plugin.
   */
  readonly directory: string;
  readonly sizeBytes: number;
  /** Also allocates the holes. */
  readonly isThick: boolean;
  /** The connection to the sender. The caller destroys it. */
  readonly sender: Duplex;
  /** Gets the number of bytes that were compared so far, without holes. */
  readonly progress: (doneBytes: number) => void;
}

/**
 * Starts a sender, and returns its connection. That closes when the context ends, or when the disk stops
 * answering.
 */
export async function sendFile(ctx: Ctx, paths: PoolPaths, request: FileSendRequest): Promise<Duplex> {
  const { pool, file, sizeBytes, isFinal } = request;
  const command = `send ${isFinal ? 'final' : 'live'} ${String(sizeBytes)}`;
  const socket = await paths.letKeeperWork?.(command, path.dirname(file), file);
  if (socket === undefined) throw noKeeper();
  const closed = new Promise((resolve) => socket.once('close', resolve));
  whileDiskAnswers(ctx, { paths, pool, socket }, closed).catch((err: unknown) => {
    if (!ctx.signal.aborted) ctx.log.warn({ pool, err }, "cannot send a volume's data");
    socket.destroy();
  });
  return socket;
}

/**
 * Makes a file equal to that of the sender. Resolves when it is on the disk and was read back, with the
 * number of bytes transferred.
 * @throws `no_space` before the file takes the reserve of the pool; `unavailable` if the sender, the keeper
 * or a disk fails
 */
export async function receiveFile(ctx: Ctx, paths: PoolPaths, request: FileReceiveRequest): Promise<number> {
  const { pool, directory, sizeBytes, isThick } = request;
  const reserveBytes = reserveOf(await requireDirectory(paths, pool));
  const command = `receive ${isThick ? 'thick' : 'thin'} ${String(sizeBytes)} ${String(reserveBytes)}`;
  const socket = await paths.letKeeperWork?.(command, directory);
  if (socket === undefined) throw noKeeper();
  try {
    return await whileDiskAnswers(
      ctx,
      { paths, pool, socket },
      followReceiver(socket, request, reserveBytes),
    );
  } finally {
    socket.destroy();
  }
}

/** Relays between a sender and the receiver on this socket. Resolves and rejects like `receiveFile`. */
export async function followReceiver(
  socket: Socket,
  request: Pick<FileReceiveRequest, 'pool' | 'sender' | 'progress'>,
  reserveBytes: number,
): Promise<number> {
  const { pool, sender, progress } = request;
  // The receiver notices an early end, and reports it.
  const endInput = () => socket.end();
  if (sender.destroyed) endInput();
  else sender.once('close', endInput).pipe(socket);
  try {
    for await (const line of createInterface({ input: socket })) {
      const [word, first = '', ...rest] = line.split(' ');
      // The keeper never gets far ahead of the sender, so these writes need no backpressure.
      if (word === 'tell') sender.write(Buffer.from(first, 'hex'));
      else if (word === 'progress') progress(Number(first));
      else if (word === 'received') return Number(first);
      else if (word === 'failed') throw receiveError(Number(first), rest.join(' '), pool, reserveBytes);
      else if (word === 'unreadable') throw sendError(Number(first), rest.join(' '));
    }
  } catch (reason) {
    throw AppError.from(reason, 'unavailable', `the transfer into pool ${pool} was interrupted`);
  }
  throw noKeeper();
}

const { EBADMSG, ECONNRESET, EPROTO, EWOULDBLOCK } = constants.errno;

function receiveError(errno: number, text: string, pool: string, reserveBytes: number): AppError {
  if (errno === ECONNRESET || errno === EPROTO)
    return new AppError(
      'unavailable',
      `the volume's data stopped arriving in pool ${pool}: check the network, and "docker openebs status" on the host that stores it`,
    );
  if (errno === EBADMSG)
    return new AppError(
      'unavailable',
      `the disk of pool ${pool} has returned other data than was sent: check the disk (see dmesg) and the memory of both hosts`,
    );
  return copyError(errno, text, { pool, reserveBytes });
}

function sendError(errno: number, text: string): AppError {
  if (errno === EWOULDBLOCK)
    return new AppError('in_use', "a container or a VSM has started to use the volume's data again: stop it");
  return new AppError(
    'unavailable',
    `the host that stores the volume cannot read its data: ${text}. Check its disk (see dmesg)`,
  );
}
