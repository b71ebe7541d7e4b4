/**
 * Uses files in a directory to which one of the plugin's containers can write. Such a container faces the
 * network. Once it is compromised, each name in its directory can be a link to any file of the host, a pipe
 * that blocks for ever, or a huge file, and can change between two calls. So all checks must use the open
 * file descriptor, not the name.
 */
import { closeSync, constants, openSync } from 'node:fs';
import { type FileHandle, lstat, open } from 'node:fs/promises';
import net from 'node:net';
import path from 'node:path';
import { AppError } from '../errors.js';
import { unlessMissing } from './files.js';

/**
 * Opens a path without opening the file, which also works for a socket. Node.js lacks this constant; it is
 * the same on x86-64 and ARM64.
 */
export const O_PATH = 0o10000000;
/** What open(2) reports for a link, for a directory, and for a socket or a pipe without a reader. */
const NOT_A_FILE = new Set(['ELOOP', 'EISDIR', 'ENXIO']);

/**
 * Opens a regular file. Never follows a link, and never waits for a pipe. A new file is for root only.
 * @throws `conflict` for anything but a regular file; otherwise the error of Node.js
 */
export async function openUntrusted(file: string, flags: number): Promise<FileHandle> {
  return (await openWithSize(file, flags)).handle;
}

async function openWithSize(file: string, flags: number): Promise<{ handle: FileHandle; size: number }> {
  const handle = await open(file, flags | constants.O_NOFOLLOW | constants.O_NONBLOCK, 0o600).catch(
    (reason: unknown) => {
      throw NOT_A_FILE.has((reason as NodeJS.ErrnoException).code ?? '') ? notAFile(file) : reason;
    },
  );
  try {
    const found = await handle.stat();
    if (!found.isFile()) throw notAFile(file);
    return { handle, size: found.size };
  } catch (reason) {
    await handle.close();
    throw reason;
  }
}

/**
 * Names only the end of the path, because the plugin sees the files of the host under another one than users
 * do.
 */
function notAFile(file: string): AppError {
  const name = path.join(path.basename(path.dirname(file)), path.basename(file));
  return new AppError('conflict', `${name} below /var/lib/openebs is not a regular file: delete it`);
}

/**
 * Returns the first `maxBytes` of a regular file, or null if it does not exist.
 * @throws what `openUntrusted` throws
 */
export async function readUntrusted(file: string, maxBytes: number): Promise<Buffer | null> {
  const opened = await unlessMissing(openWithSize(file, constants.O_RDONLY));
  if (opened === null) return null;
  await using handle = opened.handle;
  const { buffer, bytesRead } = await handle.read(Buffer.alloc(Math.min(opened.size, maxBytes)));
  return buffer.subarray(0, bytesRead);
}

/**
 * True if a directory entry of any type has this name. Unlike `exists`, it does not follow a link, which
 * could lead to a hung disk.
 */
export function hasEntry(file: string): Promise<boolean> {
  return lstat(file).then(
    () => true,
    () => false,
  );
}

/**
 * Returns a path under which a child process finds exactly this open file, whatever has happened to its name.
 */
export function pathOfOpenFile({ fd }: FileHandle): string {
  return `/proc/${String(process.pid)}/fd/${String(fd)}`;
}

/** Like `net.connect`, but a link to another socket refuses the connection. */
export function connectUntrusted(socketPath: string): net.Socket {
  try {
    // Synchronous, like the path lookup in `net.connect`.
    const name = openSync(socketPath, O_PATH | constants.O_NOFOLLOW);
    return net.connect(`/proc/self/fd/${String(name)}`).once('close', () => {
      closeSync(name);
    });
  } catch (reason) {
    return new net.Socket().destroy(reason as Error);
  }
}
