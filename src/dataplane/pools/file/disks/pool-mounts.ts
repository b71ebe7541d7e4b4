/**
 * Keeps the pools that the plugin has created mounted on the host (plugin/roles/pool.c). It needs neither
 * Docker nor etcd, because a starting engine mounts volumes before it answers.
 *
 * INVARIANT: each use of a pool passes `require` first (`HostPaths.awaitMounts`). So nothing is written to
 * the mountpoint of a pool that is not mounted.
 */
import path from 'node:path';
import type { Ctx } from '../../../../context.js';
import { AppError } from '../../../../errors.js';
import { exists } from '../../../../lib/files.js';
import { KeyedMutex } from '../../../../lib/keyed-mutex.js';
import { onDisk } from '../../../../lib/on-disk.js';
import { sleep } from '../../../../lib/sleep.js';
import { runCommand } from '../../../command.js';
import { makeDirectory } from '../../../directories.js';
import type { HostPaths } from '../../../host-paths.js';
import type { HostView } from '../../../mounts/host-view.js';
import { setGrowingImage } from '../growing-images.js';
import { listDisks } from './block-devices.js';
import { findDevice } from './device.js';
import {
  findPoolImage,
  identifyLoopFile,
  isAtItsPath,
  isImageDevice,
  movedImageError,
  noteImage,
  rejectOtherImage,
} from './image-identity.js';
import { discardUnfinishedImage } from './image.js';
import { imageNote, listSources, type PoolSource } from './sources.js';

export interface PoolMountsDeps {
  /** Its `awaitMounts` only follows the host, and does not call `require`. */
  readonly paths: HostPaths;
  readonly hostView: Pick<HostView, 'mountAt' | 'namespaceFile'>;
}

/** The last attempt to mount a pool, if it has failed. */
interface Failure {
  readonly error: AppError;
  /** By the monotonic clock. */
  readonly atMs: number;
  /** The disks that the host had then, or the state of the image. */
  readonly disks: string;
}

/**
 * After this time the plugin starts without a pool whose disk is slow. The volumes of that pool wait longer.
 */
const START_MS = 5000;
/**
 * Pause after a failure, unless a disk or an image appears or disappears. The search for a device reads each
 * disk.
 */
const RETRY_MS = 30_000;

/** Mounts and unmounts the images and devices of pools. */
export class PoolMounts {
  readonly paths: HostPaths;
  readonly #life: Ctx;
  readonly #hostView: PoolMountsDeps['hostView'];
  /** By pool. */
  readonly #locks = new KeyedMutex();
  readonly #failures = new Map<string, Failure>();
  /** Pools that are being created or removed. */
  readonly #closed = new Set<string>();
  /**
   * By pool: the file of its loop device, as `ImageFile.identity`. Cached, because each lookup starts a
   * process.
   */
  readonly #mountedFiles = new Map<string, string | null>();
  /** The pools whose image was moved, according to the last `findMovedImage`. */
  readonly #moved = new Set<string>();
  #sources: readonly PoolSource[] = [];

  /** @param life lives as long as the process */
  constructor(life: Ctx, { paths, hostView }: PoolMountsDeps) {
    this.paths = paths;
    this.#life = life;
    this.#hostView = hostView;
  }

  /**
   * Mounts all pools, and deletes images whose creation was interrupted. Only logs a pool that fails: the
   * others still work.
   */
  async start(): Promise<void> {
    const { paths } = this;
    for (const source of await listSources(paths, { isUnfinished: true }))
      if (source.kind === 'image')
        await onDisk(`the disk with the image of pool ${source.pool}`, () =>
          discardUnfinishedImage(paths, source),
        ).catch((err: unknown) => {
          this.#life.log.warn({ pool: source.pool, err }, 'cannot delete the unfinished image of the pool');
        });
    await this.reload();
    const mounts = this.#sources.map(async (source) => {
      const { pool } = source;
      try {
        await this.require(paths.pool(pool));
        // It may have stayed mounted since an earlier process.
        await this.#noteGrowth(source);
      } catch (err) {
        this.#life.log.error({ pool, err }, 'cannot mount the pool: its volumes are unavailable');
      }
    });
    const waiting = new AbortController();
    await Promise.race([Promise.all(mounts), sleep(START_MS, waiting.signal)]);
    waiting.abort();
  }

  /** Reads again which pools the plugin has created. Somebody may have restored an image. */
  async reload(): Promise<void> {
    const { paths } = this;
    const before = this.#sources;
    this.#sources = await listSources(paths);
    for (const { pool } of before)
      if (this.sourceOf(pool)?.isGrowing !== true) setGrowingImage(paths.view(paths.pool(pool)), null);
  }

  /** Lets a mounted pool count the space that its image can still get. */
  async #noteGrowth(source: PoolSource): Promise<void> {
    if (source.isGrowing !== true) return;
    const { paths } = this;
    const { inPlugin } = await findPoolImage(paths, source);
    setGrowingImage(paths.view(paths.pool(source.pool)), path.dirname(inPlugin));
  }

  /** Returns the pools that the plugin has created, from memory. */
  sources(): readonly PoolSource[] {
    return this.#sources;
  }

  /** Returns the source of a pool, or undefined if the plugin has not created it. */
  sourceOf(pool: string): PoolSource | undefined {
    return this.#sources.find((source) => source.pool === pool);
  }

  /** Returns the device that the host has mounted at a pool, as of the last `awaitMounts`. */
  deviceAt(pool: string): string | undefined {
    return this.#hostView.mountAt(this.paths.pool(pool))?.source;
  }

  /** True if the pool is mounted, and from its image, as far as that is known in memory. */
  isAvailable(pool: string): boolean {
    return this.deviceAt(pool) !== undefined && !this.#moved.has(pool);
  }

  /** Returns why the last attempt to mount a pool has failed, unless it is mounted. */
  failureOf(pool: string): AppError | undefined {
    return this.deviceAt(pool) === undefined ? this.#failures.get(pool)?.error : undefined;
  }

  /**
   * Returns the error for a pool that is mounted from a file which is no longer at the path of its image;
   * null for any other pool.
   * @throws if that is unknown
   */
  async findMovedImage(pool: string): Promise<AppError | null> {
    const source = this.sourceOf(pool);
    const device = source?.kind === 'image' ? await this.#findDeviceOfMovedImage(source) : null;
    if (source === undefined || device === null) {
      this.#moved.delete(pool);
      return null;
    }
    this.#moved.add(pool);
    return movedImageError(this.paths, source, device);
  }

  /**
   * Records again which file a mounted image is, in case that has failed or somebody has deleted the note.
   * Call it after `findMovedImage`.
   */
  async renewNote(source: PoolSource): Promise<void> {
    const image = await findPoolImage(this.paths, source);
    if (image.identity !== null && image.identity === this.#mountedFiles.get(source.pool))
      await noteImage(this.paths, source, image);
  }

  async #findDeviceOfMovedImage(source: PoolSource): Promise<string | null> {
    const { paths } = this;
    const { pool } = source;
    const known = this.#mountedFiles.get(pool) ?? null;
    if (known !== null && (await isAtItsPath(paths, source, known))) return null;
    // A false alarm would be an outage, so all facts are read again.
    await paths.awaitMounts(paths.pool(pool));
    const device = this.deviceAt(pool) ?? '';
    const mounted = isImageDevice(device) ? await identifyLoopFile(this.#life, device) : null;
    this.#mountedFiles.set(pool, mounted);
    return mounted === null || mounted === (await findPoolImage(paths, source)).identity ? null : device;
  }

  /**
   * Mounts the pool that contains this directory of the host, if the plugin has created it and it is not
   * mounted.
   * @throws `unavailable` if that fails, or if the pool is being created or removed
   */
  async require(directory: string): Promise<void> {
    const [pool = ''] = path.relative(this.paths.pools, directory).split('/');
    if (this.#closed.has(pool))
      throw new AppError('unavailable', `pool ${pool} is being created or removed: try again in a moment`);
    if (this.sourceOf(pool) === undefined || this.deviceAt(pool) !== undefined) return;
    await onDisk(`the disk of pool ${pool}`, () => this.withLock(this.#life, pool, () => this.#retry(pool)));
  }

  /** Runs `work` while nothing else mounts or changes the pool. */
  withLock<T>(ctx: Ctx, pool: string, work: () => Promise<T>): Promise<T> {
    return this.#locks.run(pool, ctx.signal, work);
  }

  /** Like `withLock`, for work that creates or removes the pool: meanwhile `require` rejects it. */
  whileClosed<T>(ctx: Ctx, pool: string, work: () => Promise<T>): Promise<T> {
    return this.withLock(ctx, pool, async () => {
      this.#closed.add(pool);
      try {
        return await work();
      } finally {
        this.#failures.delete(pool);
        await this.reload().finally(() => this.#closed.delete(pool));
      }
    });
  }

  async #retry(pool: string): Promise<void> {
    const source = this.sourceOf(pool);
    if (source === undefined) return;
    const disks = source.kind === 'device' ? (await listDisks()).join() : await this.#stateOfImage(source);
    const last = this.#failures.get(pool);
    if (last?.disks === disks && performance.now() - last.atMs < RETRY_MS) throw last.error;
    try {
      await this.mount(this.#life, source);
      this.#failures.delete(pool);
    } catch (reason) {
      const error = AppError.from(reason);
      this.#failures.set(pool, { error, atMs: performance.now(), disks });
      throw error;
    }
  }

  async #stateOfImage(source: PoolSource): Promise<string> {
    const { paths } = this;
    const { identity } = await findPoolImage(paths, source);
    return JSON.stringify([identity, await exists(paths.view(imageNote(paths, source)))]);
  }

  /**
   * Mounts a pool unless it is mounted. Call it with the pool's lock.
   * @throws `unavailable`
   */
  async mount(ctx: Ctx, source: PoolSource): Promise<void> {
    const { paths } = this;
    const directory = paths.pool(source.pool);
    await paths.awaitMounts(directory);
    if (this.deviceAt(source.pool) !== undefined) return;
    try {
      await makeDirectory(paths, directory);
      if (source.kind === 'image') await this.#mountImage(ctx, source);
      else await this.#run(ctx, 'mount-device', await findDevice(ctx, paths, source), directory);
    } catch (cause) {
      const text = `pool ${source.pool} cannot be mounted: ${AppError.from(cause).message}. See "docker openebs explain a-pool-is-not-mounted"`;
      throw new AppError('unavailable', text, { cause });
    }
    await paths.awaitMounts(directory);
  }

  async #mountImage(ctx: Ctx, source: PoolSource): Promise<void> {
    const { paths } = this;
    const { pool } = source;
    this.#mountedFiles.delete(pool);
    const image = await findPoolImage(paths, source);
    await rejectOtherImage(paths, source, image);
    await this.#run(ctx, 'mount-image', image.onHost, paths.pool(pool));
    await this.#noteGrowth(source);
    // A full system disk must not stop the volumes of an image. `renewNote` retries.
    await noteImage(paths, source, image).catch((err: unknown) => {
      ctx.log.warn({ pool, err }, 'cannot note which file the image of the pool is: retrying');
    });
  }

  /**
   * Unmounts a pool. Call it with the pool's lock.
   * @throws `internal` with the kernel's reason
   */
  async unmount(ctx: Ctx, pool: string): Promise<void> {
    await this.#run(ctx, 'unmount', this.paths.pool(pool));
    await this.paths.awaitMounts(this.paths.pool(pool));
  }

  /** Has no time limit, because XFS may replay its log for minutes. */
  async #run(ctx: Ctx, command: string, ...locations: string[]): Promise<void> {
    const args = ['pool', command, await this.#hostView.namespaceFile(), ...locations];
    const { code, stderr } = await runCommand(ctx, 'openebs-mounter', args, { timeoutMs: Infinity });
    if (code !== 0) throw new AppError('internal', stderr.trim());
  }
}
