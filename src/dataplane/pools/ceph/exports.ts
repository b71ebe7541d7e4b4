/** Runs jobs that see an RBD image as a file (plugin/roles/RbdExport.pm), for moves and backups. */
import { randomBytes } from 'node:crypto';
import type { Socket } from 'node:net';
import type { Ctx } from '../../../context.js';
import { AppError } from '../../../errors.js';
import { unlessAborted } from '../../../lib/sleep.js';
import { cephConfig } from './client/ceph.js';
import type { Job, Jobs } from '../../jobs/jobs.js';
import { followReceiver, type FileReceiveRequest } from '../file/transfer-jobs.js';
import { loopFile, type PrivateCopy } from '../snapshots.js';
import type { RbdPool } from './rbd-pool.js';

const PROGRAMS = '/usr/local/lib/openebs';
const CONFIG = '/secrets/ceph.conf';
/** The image appears here as `disk.img`. */
const DIRECTORY = '/tmp';
/** The exported file does not show the free space of its pool, so the caller checks the space. */
const NO_RESERVE = String(-(2 ** 52));
/** A job that has not reached Ceph within 30 s fails. */
const SETTINGS = { client_mount_timeout: '30', rbd_blocklist_expire_seconds: '315360000' };

/** An image, or one of its snapshots, and what a job does with it. */
interface Export {
  readonly name: string;
  readonly image: string;
  /** Its name in Ceph. */
  readonly snapshot?: string | undefined;
  readonly isWritable: boolean;
  /** The arguments of openebs-mounter. */
  readonly words: readonly string[];
}

export interface ImageSendRequest extends Pick<Export, 'image' | 'snapshot'> {
  readonly volumeId: string;
  readonly sizeBytes: number;
  readonly isFinal: boolean;
}

/** A job that has connected. */
interface Running {
  readonly socket: Socket;
  /** Resolves when the job is gone, with its error if it has failed. */
  readonly ended: Promise<AppError | null>;
}

/** The jobs of this host on RBD images. */
export class ImageExports {
  readonly #life: Ctx;
  readonly #jobs: Jobs;
  /** By volume ID. */
  readonly #senders = new Map<string, Promise<unknown>>();

  constructor(life: Ctx, jobs: Jobs) {
    this.#life = life;
    this.#jobs = jobs;
  }

  /**
   * Starts a sender (plugin/roles/transfer.h), and returns its connection. The sender ends when the
   * connection closes, or when the pool's context aborts.
   */
  async send(
    pool: RbdPool,
    { image, isFinal, sizeBytes, snapshot, volumeId }: ImageSendRequest,
  ): Promise<Socket> {
    const words = ['stream', DIRECTORY, 'send', isFinal ? 'final' : 'live', String(sizeBytes)];
    const request = { name: `rbd-send-${volumeId}`, image, snapshot, isWritable: false, words };
    const { socket, ended } = await this.#start(pool.ctx, pool, request);
    this.#senders.set(volumeId, ended);
    void ended.then((err) => {
      if (this.#senders.get(volumeId) === ended) this.#senders.delete(volumeId);
      if (err !== null && err.code !== 'canceled')
        pool.ctx.log.warn({ volumeId, err }, "cannot send a volume's data");
    });
    return socket;
  }

  /** A sender still has its image open for a moment after its last byte. */
  async awaitSender(volumeId: string): Promise<void> {
    await this.#senders.get(volumeId);
  }

  /**
   * Makes an image equal to the sender's file. The image must already have the file's size.
   * @returns the number of bytes transferred
   */
  async receive(
    pool: RbdPool,
    image: string,
    request: Pick<FileReceiveRequest, 'sizeBytes' | 'sender' | 'progress'>,
  ): Promise<number> {
    const words = ['stream', DIRECTORY, 'receive', 'thin', String(request.sizeBytes), NO_RESERVE];
    const name = `rbd-${image.replaceAll('.', '-')}`;
    const { socket, ended } = await this.#start(pool.ctx, pool, { name, image, isWritable: true, words });
    const receiving = followReceiver(socket, { ...request, pool: pool.name }, 0);
    const [result] = await Promise.allSettled([unlessAborted(receiving, pool.ctx.signal)]);
    socket.destroy();
    // The next step needs the lock of the image.
    const failure = await ended;
    if (result.status === 'fulfilled') return result.value;
    throw failure ?? AppError.from(result.reason);
  }

  /** Attaches a loop device to an image, until the result is disposed of or the plugin ends. */
  async asDevice(pool: RbdPool, image: string): Promise<PrivateCopy> {
    const name = `rbd-device-${randomBytes(8).toString('hex')}`;
    const stop = new AbortController();
    const ctx = { ...pool.ctx, signal: AbortSignal.any([this.#life.signal, stop.signal]) };
    const device = Promise.withResolvers<string>();
    const words = ['expose', `${DIRECTORY}/disk.img`, name];
    const ended = this.#run(ctx, pool, { name, image, isWritable: true, words }, { onLine: device.resolve });
    void ended.then((failure) => {
      device.reject(failure ?? new AppError('internal', `the job ${name} has made no device`));
    });
    const dispose = async () => {
      stop.abort();
      await ended;
    };
    try {
      const number = Number(await unlessAborted(device.promise, pool.ctx.signal));
      return { file: loopFile(number, name), [Symbol.asyncDispose]: dispose };
    } catch (reason) {
      await dispose();
      throw reason;
    }
  }

  async #start(ctx: Ctx, pool: RbdPool, request: Export): Promise<Running> {
    const connected = Promise.withResolvers<Socket>();
    const ended = this.#run(ctx, pool, request, { onSocket: connected.resolve });
    void ended.then((failure) => {
      connected.reject(failure ?? new AppError('internal', `the job ${request.name} has not connected`));
    });
    return { socket: await connected.promise, ended };
  }

  async #run(
    ctx: Ctx,
    pool: RbdPool,
    request: Export,
    listeners: Pick<Job, 'onLine' | 'onSocket'>,
  ): Promise<AppError | null> {
    try {
      const { code, errors } = await this.#jobs.run(ctx, { ...jobOf(pool, request), ...listeners });
      // A transfer reports its failure on its connection.
      if (code === 0 || errors.length === 0) return null;
      const text = `cannot open the image ${pool.spec(request.image)} of Ceph pool ${pool.name}: ${errors.slice(-3).join('; ')}`;
      return new AppError('unavailable', text);
    } catch (reason) {
      return AppError.from(reason);
    }
  }
}

function jobOf({ record }: RbdPool, { image, isWritable, name, snapshot, words }: Export): Job {
  const blockdev = {
    driver: 'rbd',
    'node-name': 'image',
    pool: record.rbdPool,
    namespace: record.namespace,
    image,
    snapshot,
    user: record.user,
    conf: CONFIG,
    'read-only': !isWritable,
    discard: 'unmap',
    cache: { direct: true },
  };
  const exporter = ['perl', `-I${PROGRAMS}`, '-MRbdExport', '-e', 'exit RbdExport::run(@ARGV)'];
  const file = [JSON.stringify(blockdev), `${DIRECTORY}/disk.img`, isWritable ? 'on' : 'off'];
  return {
    name,
    image: 'ceph',
    command: [...exporter, ...file, `${PROGRAMS}/openebs-mounter`, ...words],
    files: [{ path: CONFIG, content: cephConfig(record, SETTINGS) }],
    capabilities: ['SYS_ADMIN', 'MKNOD'],
    mountsImages: true,
    hasFuse: true,
    hasNetwork: true,
  };
}
