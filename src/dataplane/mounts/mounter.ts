/**
 * Attaches loop devices, and mounts and unmounts file systems, with the program openebs-mounter
 * (plugin/roles/mounter.c). The first request starts it.
 *
 * The plugin never waits for a disk or for another host. While these do not answer, the kernel blocks each
 * process that mounts or unmounts the device. Not even SIGKILL ends such a process, and the plugin could
 * neither stop nor start again. So another container of the volume makes the last unmount, and an initiator
 * also the first mount (`hold` in Role.pm, mounter.c). It also resizes the balloon, for the same reason. On
 * the host that stores the volume, the keeper makes the last unmount (keeper.ts).
 */
import { existsSync } from 'node:fs';
import { type FileHandle, open } from 'node:fs/promises';
import net from 'node:net';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { type Ctx, withDeadline } from '../../context.js';
import { AppError } from '../../errors.js';
import { sleep, unlessAborted } from '../../lib/sleep.js';
import { runCommand } from '../command.js';
import type { HostPaths } from '../host-paths.js';
import { MissingDeviceError } from '../missing-device.js';
import { readSocketLine, hold, silentDeviceError, growInitiator, isHolding } from '../roles/role-client.js';
import type { MountPaths } from './mountpoints.js';
import { initiatorName, KEEPER_NAME } from '../roles/role-container.js';

/** A loop device that has just been made. */
export interface OpenDevice {
  readonly device: string;
  /** The kernel removes a device without users. Keep this open at least until the device is mounted. */
  readonly handle: FileHandle;
}

interface LoopFile {
  /** Identifies the file, as in pools/file/identity.ts. */
  readonly identity: string;
  /** Undefined for devices of other programs. */
  readonly volumeId?: string;
}

/** The blocks of a file, in bytes (plugin/roles/sharing.h). */
interface FileBlocks {
  readonly written: number;
  readonly unwritten: number;
  readonly shared: number;
}

export interface PathRequest {
  readonly verb: 'check' | 'guard' | 'unguard' | 'bind' | 'unbind' | 'copy' | 'detach';
  /** The file of the host's mount namespace. */
  readonly namespace: string;
  readonly directory: string;
  /** The pin for `bind`, and the destination for `copy`. */
  readonly other?: string | undefined;
}

interface Mounted {
  readonly device: string;
  readonly directory: string;
  readonly type: string;
}

/**
 * How long an unmount waits for the last writes. They continue after that, and the plugin detaches the device
 * later.
 */
const FLUSH_MS = 20_000;

/** The requests about loop devices and their files. */
interface DeviceRequests {
  /**
   * Makes a loop device from the file.
   * @throws `in_use` if another program has locked the file; a `CannotOpenError`
   */
  readonly attach: (ctx: Ctx, file: string, sizeBytes: number, sectorBytes: number) => Promise<OpenDevice>;
  /** Counts the blocks of a file. Fails with EOPNOTSUPP if its file system cannot report them. */
  readonly countBlocks: (file: string) => Promise<FileBlocks>;
  /**
   * Makes xfs take one new block for each shared block that is overwritten in this file, or in new files of
   * this directory.
   */
  readonly unshareSingleBlocks: (file: string) => Promise<void>;
  /** Extends a backing file to at least this size. */
  readonly growFile: (ctx: Ctx, file: string, sizeBytes: number) => Promise<void>;
  /** Frees the blocks that are reserved beyond the end of a backing file. */
  readonly trimFile: (ctx: Ctx, file: string) => Promise<void>;
  /** Sets the modification time of a file to now, if it has this identity. */
  readonly renewTime: (file: string, identity: string) => Promise<void>;
  /** Gives a loop device the size that its file has now. */
  readonly growDevice: (ctx: Ctx, device: string) => Promise<void>;
  /** Lets all reads and writes of a loop device fail, if it still uses the file with this identity. */
  readonly cutOff: (ctx: Ctx, device: string, identity: string) => Promise<void>;
  /** Like `cutOff`, and the device no longer counts as that of a volume. */
  readonly abandon: (ctx: Ctx, device: string, identity: string) => Promise<void>;
  /** Makes a read-only loop device from the first block of the file (file/other-devices.ts). */
  readonly guard: (ctx: Ctx, file: string) => Promise<OpenDevice>;
  /**
   * Shuts down a file system whose device is gone: containers that have it mounted cannot even read cached
   * files any more.
   * @param changes `sync` writes them first, for a device that still works
   */
  readonly shutDown: (ctx: Ctx, directory: string, changes?: 'sync' | 'drop') => Promise<void>;
  /** Returns the file that a loop device uses. */
  readonly fileOf: (device: string) => Promise<LoopFile>;
  /** Returns the first bytes of the device. */
  readonly readHead: (ctx: Ctx, device: string) => Promise<Buffer>;
}

/** The amount of data and the number of extents of a file (plugin/roles/copy.h). */
interface FileMeasure {
  readonly dataBytes: number;
  readonly extents: number;
}

/** The lock of a writer on a backing file. Disposing of it unlocks the file. */
export interface FileLock extends AsyncDisposable {
  /** Identifies the file, as in pools/file/identity.ts. */
  readonly identity: string;
}

/** The requests for snapshots. */
interface CopyRequests {
  /** True if files in the file system of this directory can share blocks. */
  readonly canShareBlocks: (directory: string) => Promise<boolean>;
  /** Measures what a copy of the file would have to do. */
  readonly measureFile: (ctx: Ctx, file: string) => Promise<FileMeasure>;
  /**
   * Locks a backing file against writers.
   * @throws `in_use` if the file has a writer
   */
  readonly lockFile: (ctx: Ctx, file: string) => Promise<FileLock>;
  /**
   * Gives the keeper a job of plugin/roles/copy.h. Returns the connection for its reports, which ends with
   * the job.
   */
  readonly letKeeperWork: (job: string, directory: string, file?: string) => Promise<net.Socket>;
}

/**
 * The requests to the program. All throw `canceled`, `deadline_exceeded`, or `internal` with the kernel's
 * error message.
 */
export interface Mounter extends DeviceRequests, CopyRequests {
  /**
   * Lets the keeper write to the directory, however long that takes. Returns `busy` if its last write to this
   * disk still waits.
   */
  readonly letKeeperWrite: (directory: string, how: 'write' | 'sync') => Promise<string>;
  /** Opens a connection for the protocol in plugin/roles/watcher.c. */
  readonly connectWatcher: () => Promise<net.Socket>;
  /**
   * Opens a connection for the protocol in plugin/roles/freeze.c. It ends at once if no container can hold
   * the freeze.
   */
  readonly connectFreeze: (directory: string, marker: string) => Promise<net.Socket>;
  /** Thaws the file system on the device if the marker says that a freeze of the plugin still exists. */
  readonly thawLeftover: (ctx: Ctx, marker: string, frozen: Omit<Mounted, 'directory'>) => Promise<void>;
  /**
   * Opens a connection that gets a line at once, and one after each change of the mounts in this file
   * /proc/PID/mountinfo.
   */
  readonly watchMounts: (table: string) => Promise<net.Socket>;
  /** Mounts the file system. The options are those of mount(8), separated by commas. */
  readonly mount: (ctx: Ctx, request: Mounted & { readonly options: string }) => Promise<void>;
  /**
   * Pins the directory `data` of the file system at `staging`, and then moves that to `mountpoint`. Fails if
   * `data` is a link.
   */
  readonly publish: (ctx: Ctx, mountPaths: MountPaths) => Promise<void>;
  /** Sends a request of plugin/roles/path-mount.c. Its error has only the kernel's message. */
  readonly changePath: (ctx: Ctx, change: PathRequest) => Promise<void>;
  /**
   * Waits until the disk has completed a new write and all earlier ones. The file system stays mounted.
   * Returns early if the signal aborts.
   */
  readonly flush: (ctx: Ctx, directory: string) => Promise<void>;
  /**
   * Lets the volume's initiator read what the plugin is about to read, however long that takes. The plugin
   * then finds it in the kernel's cache, and cannot hang. Does nothing without an initiator.
   * @param what `balloon`: only the size of that file. `all`: also the first entries of the root and of
   * `data`
   */
  readonly prefetch: (directory: string, what: 'balloon' | 'all') => Promise<void>;
  /**
   * Unmounts the file system, and resolves when all data is on the device. After `directory`, it tries to
   * unmount `pin`.
   */
  readonly unmount: (ctx: Ctx, mounted: Omit<Mounted, 'type'>, pin?: string) => Promise<void>;
  /**
   * Lets the initiator of a volume extend its device.
   * @throws `unavailable` if there is no initiator, or if its target does not serve that size yet
   */
  readonly growInitiator: (ctx: Ctx, volumeId: string, bytes: number) => Promise<void>;
  /**
   * Sets the size of the balloon in a mounted file system (file-systems/balloon.ts). Returns false without an
   * initiator.
   */
  readonly resizeBalloon: (ctx: Ctx, mounted: Mounted, bytes: number) => Promise<boolean>;
}

/** The program cannot open the backing file for writing. */
export class CannotOpenError extends AppError {
  /** The reason in the words of the system, such as "Input/output error". */
  readonly why: string;

  constructor(why: string) {
    super('internal', `cannot open the backing file: ${why}`);
    this.why = why;
  }
}

/**
 * Creates the client of the program.
 * @param life the program ends when this is aborted, or when this process ends
 */
export function createMounter(life: Ctx, paths: Pick<HostPaths, 'view' | 'container'>): Mounter {
  const connect = startOnDemand(life);
  const ask = askWith(connect);
  const socketOf = (name: string) => path.join(paths.view(paths.container(name)), 'ctl');
  /** The control sockets of the containers that can finish an unmount, in the order of preference. */
  const holdersOf = (directory: string): [initiator: string, keeper: string] => {
    const volumeId = path.basename(directory);
    return [socketOf(initiatorName(volumeId)), socketOf(KEEPER_NAME)];
  };
  return {
    ...deviceRequests(life, ask),
    ...copyRequests(life, connect, socketOf(KEEPER_NAME)),
    letKeeperWrite: async (directory: string, how: 'write' | 'sync') =>
      parseAnswer(await readSocketLine(await connect(['try', directory, how, socketOf(KEEPER_NAME)]))),
    connectWatcher: async () => (await connect(['watch'])).unref(),
    connectFreeze: (directory, marker) => connect(['freeze', directory, ...holdersOf(directory), marker]),
    thawLeftover: (ctx, marker, { device, type }) => ask(ctx, ['thaw', marker, device, type], done),
    watchMounts: async (table: string) => (await connect(['mounts', table])).unref(),
    async mount(
      ctx: Ctx,
      { device, directory, type, options }: Mounted & { options: string },
    ): Promise<void> {
      const [initiator, keeper] = holdersOf(directory);
      const release = await hold(ctx, initiator, device, `hold ${device} ${type} ${options}`);
      if (release === null) await awaitEarlierUnmount(ctx, { device, directory }, keeper);
      try {
        await ask(ctx, ['mount', device, directory, type, options], done);
      } finally {
        await release?.(ctx);
      }
    },
    publish: (ctx, { mountpoint, pin, staging }) => ask(ctx, ['publish', staging, pin, mountpoint], done),
    changePath: (ctx, { directory, namespace, other = '', verb }) =>
      ask(ctx, ['path', verb, namespace, directory, other], done),
    flush: (ctx: Ctx, directory: string) =>
      askHolder(ctx, () => connect(['flush', directory, ...holdersOf(directory)])),
    async prefetch(directory, what): Promise<void> {
      const [initiator] = holdersOf(directory);
      if (existsSync(initiator))
        await askHolder(life, () => connect(['prefetch', directory, initiator, what]));
    },
    async unmount(ctx: Ctx, { device, directory }: Omit<Mounted, 'type'>, pin = ''): Promise<void> {
      const limited = withDeadline(ctx, FLUSH_MS);
      await ask(limited, ['unmount', directory, ...holdersOf(directory), pin], done).catch(
        (reason: unknown) => {
          throw limited.signal.aborted ? silentDeviceError(device, reason) : reason;
        },
      );
    },
    growInitiator: (ctx: Ctx, volumeId: string, bytes: number) =>
      growInitiator(ctx, socketOf(initiatorName(volumeId)), bytes),
    async resizeBalloon(ctx: Ctx, { device, directory, type }: Mounted, bytes: number): Promise<boolean> {
      const [initiator] = holdersOf(directory);
      // The file system is mounted already, so the option only affects this mount.
      const release = await hold(ctx, initiator, device, `hold ${device} ${type} noatime ${String(bytes)}`);
      await release?.(ctx);
      return release !== null;
    },
  };
}

/**
 * Returns the first bytes of a device.
 * @throws `unavailable` if it cannot be read
 */
export function readDeviceHead(
  ctx: Ctx,
  mounter: Pick<Mounter, 'readHead'>,
  device: string,
): Promise<Buffer> {
  return mounter.readHead(ctx, device).catch((cause: unknown) => {
    const text = `${device} cannot be read: ${AppError.from(cause).message}`;
    throw new AppError('unavailable', text, { cause });
  });
}

/**
 * The keeper cannot mount, but it knows whether an earlier unmount still waits for the disk: a mount would
 * wait as well.
 */
async function awaitEarlierUnmount(
  ctx: Ctx,
  { device, directory }: Omit<Mounted, 'type'>,
  keeper: string,
): Promise<void> {
  if (!(await isHolding(ctx, keeper))) return;
  const release = await hold(ctx, keeper, device, `hold ${path.basename(directory)}`);
  await release?.(ctx);
}

/** Repeats the request while the other container still waits for an earlier one. */
async function askHolder({ signal }: Ctx, request: () => Promise<net.Socket>): Promise<void> {
  while (!signal.aborted) {
    const socket = await request();
    const answer = await unlessAborted(readSocketLine(socket), signal).catch(() => null);
    socket.destroy();
    if (answer === null || parseAnswer(answer) !== 'busy') return;
    await sleep(POLL_MS, signal);
  }
}

function deviceRequests(life: Ctx, ask: Ask): DeviceRequests {
  // Until the connection closes, the program keeps the new device open.
  const openDevice = async (device: string): Promise<OpenDevice> => ({
    device,
    handle: await open(device, 'r'),
  });
  return {
    attach: (ctx: Ctx, file: string, sizeBytes: number, sectorBytes: number) =>
      ask(ctx, ['attach', file, String(sizeBytes), String(sectorBytes)], openDevice),
    countBlocks: (file: string) => ask(life, ['count-blocks', file], toFileBlocks),
    unshareSingleBlocks: (file: string): Promise<void> => ask(life, ['unshare-single-blocks', file], done),
    growFile: (ctx: Ctx, file: string, sizeBytes: number): Promise<void> =>
      ask(ctx, ['grow-file', file, String(sizeBytes)], done),
    trimFile: (ctx: Ctx, file: string): Promise<void> => ask(ctx, ['trim-file', file], done),
    renewTime: (file: string, identity: string): Promise<void> =>
      ask(life, ['renew-time', file, identity], done),
    growDevice: (ctx: Ctx, device: string): Promise<void> => ask(ctx, ['grow-device', device], done),
    cutOff: (ctx: Ctx, device: string, identity: string) => ask(ctx, ['cut', device, identity], done),
    abandon: (ctx: Ctx, device: string, identity: string) => ask(ctx, ['abandon', device, identity], done),
    guard: (ctx: Ctx, file: string) => ask(ctx, ['guard', file], openDevice),
    shutDown: (ctx, directory, changes = 'drop') => ask(ctx, ['shutdown', directory, changes], done),
    fileOf: (device: string) => ask(life, ['file', device], toLoopFile),
    readHead: (ctx: Ctx, device: string) => ask(ctx, ['read', device], (text) => Buffer.from(text, 'hex')),
  };
}

function copyRequests(life: Ctx, connect: Connect, keeper: string): CopyRequests {
  const ask = askWith(connect);
  return {
    canShareBlocks: (directory) => ask(life, ['can-share', directory], (answer) => answer === 'yes'),
    measureFile: (ctx, file) =>
      ask(ctx, ['measure', file], (answer) => {
        const [dataBytes = 0, extents = 0] = answer.split(' ').map(Number);
        return { dataBytes, extents };
      }),
    async lockFile(ctx, file) {
      const socket = await connect(['lock', file]);
      const closed = new Promise((resolve) => socket.once('close', resolve));
      const unlock = async () => {
        socket.end();
        await Promise.race([closed, sleep(END_MS)]);
      };
      try {
        const identity = parseAnswer(await inTime(ctx, ['lock', file], readSocketLine(socket)));
        return { identity, [Symbol.asyncDispose]: unlock };
      } catch (reason) {
        socket.destroy();
        throw reason;
      }
    },
    letKeeperWork: (job, directory, file) =>
      connect(['delegate', keeper, job, directory, ...(file === undefined ? [] : [file])]),
  };
}

const PROGRAM = 'openebs-mounter';
/** The first characters of the program's answers that have a meaning beyond "failed". */
const [LOCKED, CANNOT_OPEN, NO_LOOP_DRIVER] = ['3', '4', '5'];
const TIMEOUT_MS = 60_000;
const POLL_MS = 50;
/**
 * How long to wait for the end of an aborted request, so that it does not interfere with the caller's
 * cleanup.
 */
const END_MS = 4000;

/** Sends a request to the program, and returns the connection. */
type Connect = (request: readonly string[]) => Promise<net.Socket>;
/** Sends a request that has one answer. `use` gets the answer before the connection closes. */
type Ask = <T>(ctx: Ctx, request: readonly string[], use: (answer: string) => T | Promise<T>) => Promise<T>;

function startOnDemand(life: Ctx): Connect {
  const socketPath = path.join(tmpdir(), `${PROGRAM}-${String(process.pid)}.sock`);
  let running: Promise<void> | null = null;

  function start(): Promise<void> {
    const { promise, resolve, reject } = Promise.withResolvers<undefined>();
    const onOutput = () => {
      resolve(undefined);
    };
    // The program ends when its standard input closes. That happens when this process ends.
    runCommand(life, PROGRAM, [socketPath], { timeoutMs: Infinity, onOutput })
      .then(({ stderr }) => {
        const text = `cannot start ${PROGRAM}, the plugin's program that mounts volumes: ${stderr.trim()}`;
        throw new AppError('internal', text);
      })
      .catch((reason: unknown) => {
        running = null;
        reject(reason);
      });
    return promise;
  }

  return async (request: readonly string[]): Promise<net.Socket> => {
    await (running ??= start());
    // `close` follows each error.
    const socket = net.connect(socketPath).on('error', () => undefined);
    const fields = request.map((field) => `${field}\0`).join('');
    socket.write(Buffer.concat([Buffer.of(request.length), Buffer.from(fields)]));
    return socket;
  };
}

function askWith(connect: Connect): Ask {
  return async (ctx, request, use) => {
    const socket = await connect(request);
    try {
      return await use(parseAnswer(await inTime(ctx, request, readSocketLine(socket))));
    } finally {
      socket.destroy();
    }
  };
}

const done = () => undefined;

function toFileBlocks(answer: string): FileBlocks {
  const [written = 0, unwritten = 0, shared = 0] = answer.split(' ').map(Number);
  return { written, unwritten, shared };
}

function toLoopFile(answer: string): LoopFile {
  const [identity = '', name = ''] = answer.split(' ');
  // The plugin gives a device the ID of its volume as a name. losetup uses the path of the file instead.
  return { identity, ...(/^[a-z0-9]+$/.test(name) && { volumeId: name }) };
}

async function inTime(
  ctx: Ctx,
  [name = '', path = '']: readonly string[],
  answered: Promise<string>,
): Promise<string> {
  const request = `request "${name}" for ${path}`;
  try {
    return await unlessAborted(answered, withDeadline(ctx, TIMEOUT_MS).signal);
  } catch {
    await Promise.race([answered, sleep(END_MS)]);
    if (ctx.signal.aborted)
      throw new AppError(
        'canceled',
        `the ${request} was canceled, or took too long: try again when the host is less busy`,
      );
    throw new AppError(
      'deadline_exceeded',
      `the ${request} did not finish within ${String(TIMEOUT_MS / 1000)} s: the disk possibly does not answer (see dmesg)`,
    );
  }
}

function parseAnswer(line: string): string {
  const [code, text] = [line.slice(0, 1), line.slice(2).trim()];
  if (code === '0') return text;
  if (code === LOCKED) throw new AppError('in_use', text);
  if (code === CANNOT_OPEN) throw new CannotOpenError(text);
  if (code === NO_LOOP_DRIVER) throw new MissingDeviceError('/dev/loop-control', text);
  throw new AppError(
    'internal',
    text || `${PROGRAM}, the plugin's program that mounts volumes, ended without an answer: try again`,
  );
}
