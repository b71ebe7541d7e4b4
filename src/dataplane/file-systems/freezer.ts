/**
 * Freezes mounted file systems for snapshots. A process in the volume's initiator or in the keeper holds each
 * freeze (plugin/roles/freeze.c).
 *
 * INVARIANTS
 * - That process thaws when the plugin ends, and when the plugin has not renewed the freeze for 10 s.
 * - If that process is killed, the plugin thaws: at once, or at its next start. A marker file shows that the
 *   plugin made the freeze.
 * - Nobody thaws a freeze of another program.
 */
import { existsSync, mkdirSync, writeFileSync } from 'node:fs';
import { open, readdir, readFile, rm } from 'node:fs/promises';
import type net from 'node:net';
import path from 'node:path';
import { createInterface } from 'node:readline';
import { type Ctx, withDeadline } from '../../context.js';
import { AppError } from '../../errors.js';
import { KeyedMutex } from '../../lib/keyed-mutex.js';
import { unlessAborted } from '../../lib/sleep.js';
import { readUntrusted } from '../../lib/untrusted-files.js';
import { isDeviceInUse, sequenceOf } from '../access/access.js';
import type { HostPaths } from '../host-paths.js';
import type { Mounter } from '../mounts/mounter.js';

/** Freezes the file systems that this host has mounted. */
export interface Freezer {
  /** Starts the process that will hold a freeze. The caller must `close` the result. */
  open(ctx: Ctx, volume: FrozenVolume): Promise<Freeze>;
  /** Thaws what an earlier process of the plugin has left frozen. Never rejects. */
  thawLeftovers(): Promise<void>;
}

export interface FrozenVolume {
  readonly id: string;
  readonly name: string;
  readonly device: string;
  readonly fs: string;
  /** `sync` does nothing, and waits for nothing. So the freeze begins sooner, and lasts longer. */
  readonly isUrgent?: boolean;
}

/**
 * One freeze. Call the methods in this order. Those that wait throw an `InterruptedError` if the freeze is
 * lost.
 */
export interface Freeze {
  /** Flushes earlier writes to the disk. Writers are not blocked meanwhile. */
  sync(ctx: Ctx): Promise<void>;
  /**
   * Blocks all writers, and waits until the disk has a clean file system.
   * @throws `conflict` if another program has frozen it, or if it has failed
   */
  freeze(ctx: Ctx): Promise<void>;
  /**
   * Extends the deadline of the freeze. Call it at any time.
   * @throws InterruptedError
   */
  renew(): void;
  /** Thaws. Resolves only if the file system was frozen all the time. */
  thaw(ctx: Ctx): Promise<void>;
  /** Thaws if that is still needed. Never rejects. */
  close(): Promise<void>;
}

/** Somebody may have written during a capture. Another attempt can succeed. */
export class InterruptedError extends AppError {
  constructor(volume: string, why: string) {
    super('unavailable', `the snapshot of volume ${volume} was interrupted, because ${why}`);
  }
}

export interface FreezerOptions {
  readonly paths: Pick<HostPaths, 'view' | 'run' | 'mountpoint'>;
  readonly mounter: Pick<Mounter, 'connectFreeze' | 'thawLeftover'>;
}

/** The first byte of a marker while no freeze of the plugin exists. */
const THAWED = 't';
/** The second byte of the marker of an urgent freeze. */
const URGENT = 'u';
/**
 * A file with this suffix beside the marker names the file system. No role can access that file, so a role
 * cannot make the plugin thaw another file system.
 */
const DEVICE_SUFFIX = '.device';
const [DONE, FROZEN_BY_OTHERS, BROKEN] = ['0', '6', '7'];
/** A thaw waits for the disk. If that takes longer, it goes on in the background. */
const CLOSE_MS = 5000;

/** Creates the freezer. `life` is the context of the process. */
export function createFreezer(life: Ctx, { mounter, paths }: FreezerOptions): Freezer {
  const directory = paths.view(path.join(paths.run, 'freezes'));
  const locks = new KeyedMutex();
  const settle = (marker: string) =>
    locks.run(marker, life.signal, () => thawLeftover(life, mounter, marker));
  const settleOrLog = (marker: string) =>
    settle(marker).catch((err: unknown) => {
      if (!life.signal.aborted)
        life.log.error({ volumeId: path.basename(marker), err }, 'cannot thaw the volume after a snapshot');
    });
  return {
    async open(ctx, volume) {
      const marker = path.join(directory, volume.id);
      // These files are in memory. Asynchronous calls would let other work come before an urgent freeze.
      const writeMarker = async () => {
        if (existsSync(marker)) await thawLeftover(life, mounter, marker);
        ctx.signal.throwIfAborted();
        mkdirSync(directory, { recursive: true, mode: 0o700 });
        writeFileSync(
          marker + DEVICE_SUFFIX,
          [volume.device, volume.fs, sequenceOf(volume.device)].join(' '),
        );
        writeFileSync(marker, volume.isUrgent ? THAWED + URGENT : THAWED);
      };
      await unlessAborted(locks.run(marker, life.signal, writeMarker), ctx.signal);
      const socket = await mounter.connectFreeze(paths.mountpoint(volume.id), marker);
      return new HeldFreeze(life, volume, socket, () => settleOrLog(marker));
    },
    async thawLeftovers() {
      const names = await readdir(directory).catch(() => []);
      const markers = new Set(names.map((name) => path.basename(name, DEVICE_SUFFIX)));
      await Promise.all([...markers].map((name) => settleOrLog(path.join(directory, name))));
    },
  };
}

/** Thaws if the marker says that the plugin's freeze still exists, and removes the marker. */
async function thawLeftover(ctx: Ctx, mounter: FreezerOptions['mounter'], marker: string): Promise<void> {
  const state = (await readUntrusted(marker, 1))?.toString() ?? THAWED;
  if (state !== THAWED) {
    const [device = '', type = '', sequence] = (await readFile(marker + DEVICE_SUFFIX, 'utf8')).split(' ');
    // While the device is open, another volume cannot get its name.
    const handle = await open(device, 'r');
    try {
      if (sequence === sequenceOf(device) && (await isDeviceInUse(device)))
        await mounter.thawLeftover(ctx, marker, { device, type });
    } finally {
      await handle.close();
    }
  }
  await rm(marker, { force: true });
  await rm(marker + DEVICE_SUFFIX, { force: true });
}

/** The plugin's end of the connection to the process that holds a freeze. */
class HeldFreeze implements Freeze {
  readonly #life: Ctx;
  readonly #volume: string;
  readonly #isUrgent: boolean;
  readonly #socket: net.Socket;
  readonly #answers: AsyncIterator<string, undefined>;
  /** Resolves when the connection has closed, and nothing is frozen any more. */
  readonly #settled: Promise<void>;

  constructor(life: Ctx, volume: FrozenVolume, socket: net.Socket, settle: () => Promise<void>) {
    this.#life = life;
    this.#volume = volume.name;
    this.#isUrgent = volume.isUrgent === true;
    this.#socket = socket;
    this.#answers = createInterface({ input: socket })
      .on('error', () => undefined)
      [Symbol.asyncIterator]();
    this.#settled = new Promise((resolve) => socket.once('close', resolve)).then(settle);
  }

  async sync(ctx: Ctx): Promise<void> {
    if (!this.#isUrgent) await this.#confirm(ctx);
  }

  async freeze(ctx: Ctx): Promise<void> {
    this.#socket.write('f');
    // The answer for which `sync` has not waited.
    if (this.#isUrgent) await this.#confirm(ctx);
    await this.#confirm(ctx);
  }

  renew(): void {
    if (this.#socket.destroyed) throw this.#lost();
    this.#socket.write('r');
  }

  thaw(ctx: Ctx): Promise<void> {
    this.#socket.write('t');
    return this.#confirm(ctx);
  }

  async close(): Promise<void> {
    this.#socket.destroy();
    await unlessAborted(this.#settled, withDeadline(this.#life, CLOSE_MS).signal).catch(() => undefined);
  }

  async #confirm({ signal }: Ctx): Promise<void> {
    const next = this.#answers.next().then(
      ({ value }) => value,
      () => undefined,
    );
    const line = await unlessAborted(next, signal);
    if (line === undefined) throw this.#lost();
    const [code, why] = [line.slice(0, 1), line.slice(2)];
    if (code === DONE) return;
    if (code === BROKEN) throw new InterruptedError(this.#volume, why);
    const cause =
      code === FROZEN_BY_OTHERS
        ? 'another program has frozen it, for example a backup. Try again when that program has thawed it'
        : `${why}. Stop the containers that use the volume, and try again`;
    throw new AppError('conflict', `cannot freeze the file system of volume ${this.#volume}: ${cause}`);
  }

  #lost(): AppError {
    return new InterruptedError(
      this.#volume,
      'the process that holds its freeze has ended or does not start',
    );
  }
}
