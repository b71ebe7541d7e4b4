/**
 * Talks to a role over its control socket (plugin/roles/Role.pm). That also works while the Docker engine
 * does not answer.
 */
import type net from 'node:net';
import path from 'node:path';
import { z } from 'zod';
import { type Ctx, withDeadline } from '../../context.js';
import { AppError, hasCode } from '../../errors.js';
import { sleep, unlessAborted } from '../../lib/sleep.js';
import { connectUntrusted } from '../../lib/untrusted-files.js';

/**
 * The key under which roles report the hash of their spec. It is unrelated to the generation of a replica.
 */
export const HASH_KEY = 'generation';

/** The status that a role container reports (plugin/roles/Role.pm). */
const reportedStatus = z.looseObject({
  role: z.string(),
  state: z.enum(['starting', 'ready', 'draining', 'error']),
  error: z.string(),
  /**
   * Identifies the errors that the plugin handles: `port_taken`, `same_node_id`, `later_epoch`,
   * `file_missing`, or `file_changed` if a target's file is not as it was when its initiator last used it.
   */
  code: z.string().nullish(),
  /** Hash of the spec that the role has applied. */
  [HASH_KEY]: z.string(),
  /** The image that its container runs. */
  image: z.string(),
  /** Target: names of the logged-in initiators. */
  initiators: z.array(z.string()).optional(),
  /** Target: name of the initiator that may log in. */
  admitted: z.string().nullish(),
  /** Target: CHAP account of that initiator. */
  account: z.string().nullish(),
  /** Target: the name under which tgtd has opened its file. */
  opened: z.string().nullish(),
  /**
   * Target: identifies disk.img in the directory that it had at its start, as in pools/file/identity.ts.
   * Empty: there is none, or the target serves a deleted file. Null: unknown.
   */
  file: z
    .string()
    .regex(/^(\d+:\d+)?$/)
    .nullish(),
  /** Target: last change of the file that it serves, Unix time in seconds. */
  changed: z.number().nullish(),
  /**
   * Initiator: path of the block device, while it is usable. The plugin formats and mounts it, so it must not
   * be a disk of the host.
   */
  device: z
    .string()
    .regex(/^\/dev\/loop\d+$/)
    .nullish(),
  /** Initiator: with `later_epoch`, the epoch that the RBD image has. */
  epoch: z.int().nonnegative().nullish(),
  /** Initiator: `yes` while it mounts or unmounts the file system. */
  holding: z.string().optional(),
  /** etcd: how often in a row it has stopped soon after its start. */
  crashes: z.number().optional(),
  /** etcd: the line of its log with the reason for the last crash; null if it gave none. */
  fatal: z.string().nullish(),
});
const roleStatus = reportedStatus.transform(({ [HASH_KEY]: specHash, ...status }) => ({
  ...status,
  specHash,
}));

/** What a role answers over its control socket. */
export type RoleStatus = z.infer<typeof roleStatus>;

/** The target rejects an initiator, because another host with the same node ID uses the volume. */
export class SameNodeIdError extends AppError {}

/** A role cannot listen on its port. Another port may work. */
export class PortTakenError extends AppError {
  constructor(message: string) {
    super('conflict', message);
  }
}

/** Follows the name of a role that does not answer, in an error message. */
export const NO_ANSWER =
  'is not ready: its container does not answer. Check its log (docker logs). If it is paused, resume it ' +
  '(docker unpause); otherwise restart it (docker restart)';
const TIMEOUT_MS = 5000;
const END_POLL_MS = 10;
const MAX_ANSWER_BYTES = 65_536;

/**
 * Sends a command to a role over the control socket in its directory, and returns the role's status. Null if
 * the role is not running. This works without the Docker engine, which does not answer while it starts.
 * @throws `deadline_exceeded` if the role runs, but is silent for `timeoutMs`
 */
export async function askRole(
  ctx: Ctx,
  directory: string,
  command: 'status' | 'wait' | 'reload' | 'abandon' | 'end' | `monitors ${string}`,
  timeoutMs = TIMEOUT_MS,
): Promise<RoleStatus | null> {
  const socketPath = path.join(directory, 'ctl');
  const socket = connectUntrusted(socketPath).setEncoding('utf8');
  // Uses a timer instead of the socket's timeout, which a compromised role could extend with each byte.
  const timer = setTimeout(() => {
    socket.destroy(new AppError('deadline_exceeded', `${path.basename(directory)} ${NO_ANSWER}`));
  }, timeoutMs);
  const abort = () => {
    socket.destroy(new AppError('canceled', 'the request took too long or was canceled'));
  };
  ctx.signal.addEventListener('abort', abort, { once: true });
  socket.write(`${command}\n`);
  try {
    const answer = await readAnswer(socket, socketPath);
    return answer === '' ? null : parseStatus(answer, socketPath);
  } catch (cause) {
    const { code = '' } = cause as NodeJS.ErrnoException;
    if (['ENOENT', 'ECONNREFUSED', 'ECONNRESET', 'EPIPE'].includes(code)) return null;
    throw AppError.from(cause, 'internal', `cannot connect to ${socketPath}`);
  } finally {
    clearTimeout(timer);
    ctx.signal.removeEventListener('abort', abort);
    socket.destroy();
  }
}

/** Returns the first line; empty if the connection ends without one. */
function readAnswer(socket: net.Socket, socketPath: string): Promise<string> {
  return new Promise((resolve, reject) => {
    let answer = '';
    socket.on('data', (part: string) => {
      answer += part;
      if (answer.length > MAX_ANSWER_BYTES) {
        const text = `the answer from ${socketPath} exceeds ${String(MAX_ANSWER_BYTES)} bytes`;
        reject(new AppError('internal', text));
      } else if (answer.endsWith('\n')) resolve(answer);
    });
    socket.on('error', reject).on('close', () => {
      resolve(answer);
    });
  });
}

/**
 * Stops a role over its control socket, and resolves when it has stopped. For containers that the Docker
 * engine cannot stop.
 * @throws `deadline_exceeded` if the role is still stopping, for example because it writes its data to disk;
 * `unavailable` if it does not stop
 */
export async function endRole(ctx: Ctx, directory: string): Promise<void> {
  try {
    while (await isStopping(ctx, directory)) {
      ctx.signal.throwIfAborted();
      await sleep(END_POLL_MS, ctx.signal);
    }
  } catch (cause) {
    const name = path.basename(directory);
    if (ctx.signal.aborted) throw new AppError('deadline_exceeded', `${name} is still stopping`, { cause });
    const text = `${name} is still running, but the Docker engine cannot stop it: restart this host when you can`;
    throw new AppError('unavailable', text, { cause });
  }
}

/** A role that is stopping may not answer in time, so a timeout counts as still running. */
async function isStopping(ctx: Ctx, directory: string): Promise<boolean> {
  return askRole(ctx, directory, 'end').then(
    (status) => status !== null,
    (reason: unknown) => {
      if (hasCode(reason, 'deadline_exceeded')) return true;
      throw AppError.from(reason);
    },
  );
}

function parseStatus(line: string, socketPath: string): RoleStatus {
  try {
    return roleStatus.parse(JSON.parse(line));
  } catch (cause) {
    const text = `invalid answer from the plugin's own container at ${socketPath}: see its log (docker logs)`;
    throw new AppError('internal', text, { cause });
  }
}

/**
 * Releases a `hold`.
 * @throws `unavailable` if the device does not answer; the role continues
 */
export type ReleaseHold = (ctx: Ctx) => Promise<void>;

/** The codes at the start of the answers to `hold` and `grow`. */
const [HELD, FAILED, BUSY] = ['0 ', '1 ', '2 '];
const BUSY_POLL_MS = 50;
const SILENT_MS = 2000;

/**
 * Returns true if the role is in the middle of a mount or unmount. One that somebody has paused does not
 * count.
 */
export async function isHolding(ctx: Ctx, socketPath: string): Promise<boolean> {
  const status = await askRole(withDeadline(ctx, SILENT_MS), path.dirname(socketPath), 'status').catch(
    () => null,
  );
  return status?.holding === 'yes';
}

/**
 * Asks a role to keep a file system mounted until the release, so that the role waits for the device instead
 * of the plugin (mounts/mounter.ts). Repeats the request while the role still works for an earlier one.
 * Returns null if the role is not running.
 */
export async function hold(
  ctx: Ctx,
  socketPath: string,
  device: string,
  request: string,
): Promise<ReleaseHold | null> {
  for (let busy: AppError | null = null; ;) {
    const { answer, release } = await askHolder(ctx, socketPath, device, request).catch((reason: unknown) => {
      throw busy ?? reason;
    });
    if (answer.startsWith(HELD)) return release;
    if (answer.startsWith(FAILED)) throw new AppError('internal', answer.slice(FAILED.length).trim());
    if (!answer.startsWith(BUSY)) return null;
    busy = new AppError('unavailable', answer.slice(BUSY.length).trim());
    await sleep(BUSY_POLL_MS, ctx.signal);
  }
}

async function askHolder({ signal }: Ctx, socketPath: string, device: string, request: string) {
  const socket = connectUntrusted(socketPath);
  const closed = new Promise<void>((resolve) =>
    socket.once('close', () => {
      resolve();
    }),
  );
  const ended = async <T>(result: Promise<T>, until: AbortSignal): Promise<T> =>
    unlessAborted(result, until).catch((cause: unknown) => {
      socket.destroy();
      throw silentDeviceError(device, cause);
    });
  socket.on('data', () => {
    if (socket.bytesRead > MAX_ANSWER_BYTES) socket.destroy();
  });
  // Without such a container, the answer is empty.
  const answered = readSocketLine(socket);
  socket.write(`${request}\n`);
  const answer = await ended(answered, signal);
  const release: ReleaseHold = (ctx) => {
    socket.end();
    return ended(closed, ctx.signal);
  };
  return { answer, release };
}

/** Returns the error for a mount or unmount whose device does not answer in time. */
export function silentDeviceError(device: string, cause: unknown): AppError {
  const text = `${device} does not answer: check the host or the Ceph pool that stores the data of the volume, its disks, and the network to it`;
  return new AppError('unavailable', text, { cause });
}

/**
 * Asks an initiator to extend its device.
 * @throws `unavailable` with the reason why it cannot
 */
export async function growInitiator(ctx: Ctx, socketPath: string, bytes: number): Promise<void> {
  const name = path.basename(path.dirname(socketPath));
  const { answer } = await askHolder(ctx, socketPath, name, `grow ${String(bytes)}`);
  if (answer.startsWith(HELD)) return;
  const why = answer.slice(FAILED.length).trim() || 'it does not run';
  throw new AppError('unavailable', `${name} cannot extend its device: ${why}`);
}

/** Returns the text up to the end of the line, or of the connection; empty if the connection fails. */
export function readSocketLine(socket: net.Socket): Promise<string> {
  const { promise, resolve } = Promise.withResolvers<string>();
  let text = '';
  socket.setEncoding('utf8');
  socket.on('data', (part: string) => {
    text += part;
    if (text.endsWith('\n')) resolve(text);
  });
  // The event `close` follows each error.
  socket.on('error', () => undefined);
  socket.on('close', () => {
    resolve(text);
  });
  return promise;
}
