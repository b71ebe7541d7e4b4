/**
 * Keeps the pools that the plugin has created mounted on the host (plugin/roles/pool.c). It needs neither Docker nor etcd, because
 * a starting engine mounts volumes before it answers.
 *
 * INVARIANT: each use of a pool passes `require` first (`HostPaths.awaitMounts`). So nothing is written to the mountpoint of a
 * pool that is not mounted.
 */
import { rm } from 'node:fs/promises';
import path from 'node:path';
import type { Ctx } from '../../context.js';
import { AppError } from '../../errors.js';
import { KeyedMutex } from '../../lib/keyed-mutex.js';
import { onDisk } from '../../lib/on-disk.js';
import { sleep } from '../../lib/sleep.js';
import { runCommand } from '../command.js';
import { makeDirectory } from '../directories.js';
import type { HostPaths } from '../host-paths.js';
import type { HostView } from '../mounts/host-view.js';
import { listDisks } from './block-devices.js';
import { findDevice } from './device.js';
import { listSources, type PoolSource, sourceFile, unfinishedFile } from './sources.js';

/** What the mounts of pools work with. */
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
  /** The disks that the host had then. */
  readonly disks: string;
}

/** After this time the plugin starts without a pool whose disk is slow. The volumes of that pool wait longer. */
const START_MS = 5000;
/** Pause after a failure, unless a disk appears or disappears. The search for a device reads each disk. */
const RETRY_MS = 30_000;

/** Mounts and unmounts the images and devices of pools. */
export class PoolMounts {
  readonly paths: HostPaths;
  readonly #life: Ctx;
  readonly #hostView: PoolMountsDeps['hostView'];
  /** By pool. */
  readonly #turns = new KeyedMutex();
  readonly #failures = new Map<string, Failure>();
  /** Pools that are being created or removed. */
  readonly #closed = new Set<string>();
  #sources: readonly PoolSource[] = [];

  /** @param life lives as long as the process */
  constructor(life: Ctx, { paths, hostView }: PoolMountsDeps) {
    this.paths = paths;
    this.#life = life;
    this.#hostView = hostView;
  }

  /** Mounts all pools, and deletes images whose creation was interrupted. Only logs a pool that fails: the others still work. */
  async start(): Promise<void> {
    const { paths } = this;
    for (const source of await listSources(paths, { isUnfinished: true }))
      if (source.kind === 'image') await rm(paths.view(unfinishedFile(paths, source)), { force: true });
    await this.reload();
    const mounts = this.#sources.map(({ pool }) =>
      this.require(paths.pool(pool)).catch((err: unknown) => {
        this.#life.log.error({ pool, err }, 'cannot mount the pool: its volumes are unavailable');
      }),
    );
    const waiting = new AbortController();
    await Promise.race([Promise.all(mounts), sleep(START_MS, waiting.signal)]);
    waiting.abort();
  }

  /** Reads again which pools the plugin has created. Somebody may have restored an image. */
  async reload(): Promise<void> {
    this.#sources = await listSources(this.paths);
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

  /**
   * Mounts the pool that contains this directory of the host, if the plugin has created it and it is not mounted.
   * @throws `unavailable` if that fails, or if the pool is being created or removed
   */
  async require(directory: string): Promise<void> {
    const [pool = ''] = path.relative(this.paths.pools, directory).split('/');
    if (this.#closed.has(pool))
      throw new AppError('unavailable', `pool ${pool} is being created or removed: try again in a moment`);
    if (this.sourceOf(pool) === undefined || this.deviceAt(pool) !== undefined) return;
    await onDisk(`the disk of pool ${pool}`, () => this.inTurn(this.#life, pool, () => this.#retry(pool)));
  }

  /** Runs `work` while nothing else mounts or changes the pool. */
  inTurn<T>(ctx: Ctx, pool: string, work: () => Promise<T>): Promise<T> {
    return this.#turns.run(pool, ctx.signal, work);
  }

  /** Like `inTurn`, for work that creates or removes the pool: meanwhile `require` rejects it. */
  whileClosed<T>(ctx: Ctx, pool: string, work: () => Promise<T>): Promise<T> {
    return this.inTurn(ctx, pool, async () => {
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
    const disks = source.kind === 'device' ? (await listDisks()).join() : '';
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

  /**
   * Mounts a pool unless it is mounted. Call it in the pool's turn.
   * @throws `unavailable`
   */
  async mount(ctx: Ctx, source: PoolSource): Promise<void> {
    const { paths } = this;
    const directory = paths.pool(source.pool);
    await paths.awaitMounts(directory);
    if (this.deviceAt(source.pool) !== undefined) return;
    try {
      await makeDirectory(paths, directory);
      const from = source.kind === 'image' ? sourceFile(paths, source) : await findDevice(ctx, paths, source);
      await this.#run(ctx, `mount-${source.kind}`, from, directory);
    } catch (cause) {
      const text = `pool ${source.pool} cannot be mounted: ${AppError.from(cause).message}. See "A pool is not mounted" in troubleshooting.md`;
      throw new AppError('unavailable', text, { cause });
    }
    await paths.awaitMounts(directory);
  }

  /**
   * Unmounts a pool. Call it in the pool's turn.
   * @throws `internal` with the kernel's reason
   */
  async unmount(ctx: Ctx, pool: string): Promise<void> {
    await this.#run(ctx, 'unmount', this.paths.pool(pool));
    await this.paths.awaitMounts(this.paths.pool(pool));
  }

  /** Has no time limit, because XFS may replay its log for minutes. */
  async #run(ctx: Ctx, command: string, ...places: string[]): Promise<void> {
    const args = ['pool', command, await this.#hostView.namespaceFile(), ...places];
    const { code, stderr } = await runCommand(ctx, 'openebs-mounter', args, { timeoutMs: Infinity });
    if (code !== 0) throw new AppError('internal', stderr.trim());
  }
}
