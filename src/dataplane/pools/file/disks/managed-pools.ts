/**
 * Creates, resizes and removes the pools of this host that are images or devices (sources.ts). After a crash,
 * each pool is either unchanged or as requested, and each call can be repeated.
 */
import { lstat, readdir, rm, rmdir } from 'node:fs/promises';
import path from 'node:path';
import type { Ctx } from '../../../../context.js';
import { AppError } from '../../../../errors.js';
import { failPoint } from '../../../../lib/fail-points.js';
import { exists, unlessMissing } from '../../../../lib/files.js';
import { formatSize } from '../../../../lib/size.js';
import { few } from '../../../../lib/text.js';
import { hasEntry } from '../../../../lib/untrusted-files.js';
import { mustRun, reportsErrno, runCommand } from '../../../command.js';
import { makeDirectory } from '../../../directories.js';
import { balloonBytesOf } from '../growing-images.js';
import { POOL_BALLOON, poolMarker, volumeOfUnfinished } from '../layout.js';
import { dropLedger } from '../ledger.js';
import { forgetPool, markPool, requireDisk } from '../pool-identity.js';
import { onPool } from '../pool-directory.js';
import { eraseDevice, formatDevice, isDeviceOf, resolveDevice } from './device.js';
import { mendImage, type MountedImage, resizeBalloon } from './image-balloon.js';
import { findPoolImage, identifyLoopFile } from './image-identity.js';
import {
  allocate,
  createImage,
  deleteImage,
  type ImageMedium,
  locateImage,
  missingBytesOf,
  resolveDirectory,
  sizeOfImage,
} from './image.js';
import { rejectMediumInMemory } from './memory.js';
import type { PoolMounts } from './pool-mounts.js';
import { imageNote, type PoolSource, sourceFile, syncSources } from './sources.js';
import { growXfs } from './xfs.js';

/** What a new pool is made of. */
export type PoolMedium = ImageMedium | { readonly device: string };

/** Throws if the records name volumes in the pool. It is called while no volume can be created there. */
export type RejectUsed = () => void;

/** Changes the pools of this host. Call one method at a time, except `maintain`, `grow` and `shrink`. */
export class ManagedPools {
  readonly #mounts: PoolMounts;
  /** Images whose last change of size is known to be complete. */
  readonly #complete = new Set<string>();

  constructor(mounts: PoolMounts) {
    this.#mounts = mounts;
  }

  /**
   * Creates a pool and mounts it. An empty directory of that name becomes its mountpoint.
   * @throws `conflict` if the pool exists with another medium, or if the device holds anything; `in_use`;
   * `no_space`
   */
  async create(ctx: Ctx, pool: string, given: PoolMedium, rejectUsed: RejectUsed): Promise<void> {
    const mounts = this.#mounts;
    const { paths } = mounts;
    const medium = await this.#resolve(given);
    const existing = mounts.sourceOf(pool);
    if (existing !== undefined) return this.#createAgain(ctx, existing, medium);
    await rejectMediumInMemory(
      paths,
      pool,
      'device' in medium ? medium : { directory: medium.directory ?? paths.poolImages },
    );
    // Checks before the pool is closed, because closing it would disturb the volumes in it.
    rejectUsed();
    await mounts.whileClosed(ctx, pool, async () => {
      rejectUsed();
      await this.#requireEmptyDirectory(pool);
      const source: PoolSource =
        'device' in medium
          ? { pool, kind: 'device' }
          : { pool, kind: 'image', isGrowing: medium.isGrowing === true };
      if ('device' in medium) await formatDevice(ctx, paths, source, medium.device);
      else await createImage(ctx, paths, source, medium);
      await this.#mountNew(ctx, source, medium);
      this.#complete.add(pool);
      await failPoint('after pool mount');
      await markPool(paths, pool);
    });
  }

  async #resolve(given: PoolMedium): Promise<PoolMedium> {
    if ('device' in given) return { device: await resolveDevice(given.device) };
    if (given.directory === undefined) return given;
    return { ...given, directory: await resolveDirectory(this.#mounts.paths, given.directory) };
  }

  /**
   * If the host cannot mount the new pool, for example without XFS, this deletes the image or erases the
   * device again.
   */
  async #mountNew(ctx: Ctx, source: PoolSource, medium: PoolMedium): Promise<void> {
    try {
      await failPoint('before pool mount');
      await this.#mounts.mount(ctx, source);
    } catch (reason) {
      await this.#forget(source)
        .then(() => ('device' in medium ? eraseDevice(medium.device) : undefined))
        .catch((err: unknown) => {
          ctx.log.warn({ pool: source.pool, err }, 'cannot remove the pool that has failed');
        });
      throw reason;
    }
  }

  async #createAgain(ctx: Ctx, source: PoolSource, medium: PoolMedium): Promise<void> {
    const { paths } = this.#mounts;
    const { pool, kind, isGrowing = false } = source;
    let what = 'a device';
    if (kind === 'image') {
      await this.#mounts.require(paths.pool(pool));
      await this.#rejectMovedImage(pool);
      const sizeBytes = await sizeOfImage(paths, source);
      const directory = path.dirname((await findPoolImage(paths, source)).onHost);
      if (
        'sizeBytes' in medium &&
        (medium.isGrowing === true ? isGrowing : !isGrowing && medium.sizeBytes === sizeBytes) &&
        (medium.directory ?? directory) === directory
      )
        return;
      what = `${isGrowing ? 'a growing' : 'an'} image of ${formatSize(sizeBytes)} in ${directory}`;
    } else if ('device' in medium && (await isDeviceOf(ctx, paths, source, medium.device)))
      return this.#mounts.require(paths.pool(pool));
    throw new AppError(
      'conflict',
      `pool ${pool} exists already, as ${what}: choose another name. "docker openebs pool resize" makes it larger`,
    );
  }

  /** Checks that a pool which the plugin has not created is at most an empty directory. */
  async #requireEmptyDirectory(pool: string): Promise<void> {
    const { paths } = this.#mounts;
    const directory = paths.pool(pool);
    await paths.awaitMounts(directory);
    if (this.#mounts.deviceAt(pool) !== undefined)
      throw new AppError(
        'conflict',
        `pool ${pool} is a disk that the plugin has not mounted: unmount ${directory} first`,
      );
    if (!(await exists(paths.view(directory)))) return;
    await requireDisk(paths, pool);
    await this.#requireEmpty(pool);
  }

  async #requireEmpty(pool: string): Promise<void> {
    const { paths } = this.#mounts;
    const names = await onPool(pool, () => readdir(paths.view(paths.pool(pool))));
    const own = [path.basename(poolMarker(paths, pool)), POOL_BALLOON];
    const others = names.filter((name) => !own.includes(name) && volumeOfUnfinished(name) === null);
    if (others.length === 0) return;
    throw new AppError(
      'conflict',
      `pool ${pool} is not empty: ${paths.pool(pool)} contains ${few(others)}. Move these files away, or delete them`,
    );
  }

  /**
   * Extends an image to `sizeBytes`, or the pool of a device to the size that the device has now. Volumes
   * stay in use.
   * @throws `invalid_argument` for a smaller size; `no_space`
   */
  async resize(ctx: Ctx, source: PoolSource, sizeBytes = 0): Promise<void> {
    const mounts = this.#mounts;
    const { paths } = mounts;
    await mounts.withLock(ctx, source.pool, async () => {
      await mounts.mount(ctx, source);
      if (source.kind === 'device')
        return growXfs(ctx, paths.view(paths.pool(source.pool)), await this.#ownDevice(ctx, source));
      const image = await this.#completeImage(ctx, source);
      const present = (await sizeOfImage(paths, source)) - (await balloonBytesOf(image.directory));
      if (sizeBytes >= present) return this.#growBy(ctx, image, sizeBytes - present);
      const text = `pool ${source.pool} has ${formatSize(present)}, and cannot shrink: choose a larger size`;
      throw new AppError('invalid_argument', text);
    });
  }

  /**
   * Gives a mounted image more space.
   * @param measure returns how many bytes. It is called when no other change is in progress or unfinished
   * @throws `no_space`
   */
  grow(ctx: Ctx, pool: string, measure: () => Promise<number>): Promise<void> {
    return this.#withImage(ctx, pool, async (image) => {
      const bytes = await measure();
      if (bytes === 0) return;
      await this.#growBy(ctx, image, bytes);
      ctx.log.info({ pool, bytes }, 'extended the image of the pool');
    });
  }

  /**
   * Gives free space of a growing image back to its disk.
   * @param measure as for `grow`
   */
  shrink(ctx: Ctx, pool: string, measure: () => Promise<number>): Promise<void> {
    return this.#withImage(ctx, pool, async (image) => {
      const bytes = await measure();
      if (bytes === 0) return;
      await this.#resizeBalloon(ctx, image, (await balloonBytesOf(image.directory)) + bytes);
      ctx.log.info({ pool, bytes }, 'gave space of the pool back to its disk');
    });
  }

  #withImage(ctx: Ctx, pool: string, work: (image: MountedImage) => Promise<void>): Promise<void> {
    return this.#mounts.withLock(ctx, pool, async () => {
      const source = this.#mounts.sourceOf(pool);
      if (source?.kind === 'image') await work(await this.#completeImage(ctx, source));
    });
  }

  /** Finishes an interrupted change of a mounted image, and returns the image. */
  async #completeImage(ctx: Ctx, source: PoolSource): Promise<MountedImage> {
    const { paths } = this.#mounts;
    const device = await this.#ownDevice(ctx, source);
    const image = {
      ...(await locateImage(paths, source)),
      device,
      directory: paths.view(paths.pool(source.pool)),
    };
    if (this.#complete.has(source.pool)) return image;
    // Only a complete image gets a balloon, and only an image without one is extended.
    if ((await balloonBytesOf(image.directory)) > 0) await mendImage(ctx, image);
    else await this.#extend(ctx, image, 0);
    this.#complete.add(source.pool);
    return image;
  }

  async #growBy(ctx: Ctx, image: MountedImage, bytes: number): Promise<void> {
    const balloonBytes = await balloonBytesOf(image.directory);
    if (balloonBytes > 0) await this.#resizeBalloon(ctx, image, Math.max(0, balloonBytes - bytes));
    if (bytes >= balloonBytes) await this.#extend(ctx, image, bytes - balloonBytes);
  }

  async #resizeBalloon(ctx: Ctx, image: MountedImage, bytes: number): Promise<void> {
    this.#complete.delete(image.pool);
    await resizeBalloon(ctx, image, bytes);
    this.#complete.add(image.pool);
  }

  async #extend(ctx: Ctx, image: MountedImage, bytes: number): Promise<void> {
    this.#complete.delete(image.pool);
    await allocate(ctx, image, (await lstat(image.inPlugin)).size + bytes);
    await failPoint('after pool extension');
    await mustRun(ctx, 'losetup', ['--set-capacity', image.device]);
    await failPoint('before pool growth');
    await growXfs(ctx, image.directory, image.device);
    this.#complete.add(image.pool);
  }

  /** Returns the device that is mounted at the pool. The user may have put another disk in its place. */
  async #ownDevice(ctx: Ctx, source: PoolSource): Promise<string> {
    const { paths } = this.#mounts;
    const device = this.#mounts.deviceAt(source.pool) ?? '';
    await this.#rejectMovedImage(source.pool);
    const isOwn =
      source.kind === 'device'
        ? await isDeviceOf(ctx, paths, source, device)
        : await this.#isLoopOf(ctx, source, device);
    if (isOwn) return device;
    const files = [sourceFile(paths, source), ...(source.kind === 'image' ? [imageNote(paths, source)] : [])];
    throw new AppError(
      'conflict',
      `${device} is mounted at ${paths.pool(source.pool)}, but is not the ${source.kind} of pool ${source.pool}: unmount it. If the ` +
        `pool has moved there, delete ${files.join(' and ')}, and restart the plugin`,
    );
  }

  async #isLoopOf(ctx: Ctx, source: PoolSource, device: string): Promise<boolean> {
    const { identity } = await findPoolImage(this.#mounts.paths, source);
    return identity !== null && identity === (await identifyLoopFile(ctx, device));
  }

  async #rejectMovedImage(pool: string): Promise<void> {
    const error = await this.#mounts.findMovedImage(pool);
    if (error !== null) throw error;
  }

  /**
   * Mounts what is not mounted, completes an interrupted growth, and allocates the blocks that an image has
   * lost.
   * @throws the first failure, after it has tried all pools
   */
  async maintain(ctx: Ctx): Promise<void> {
    const results = await Promise.allSettled(this.#mounts.sources().map((one) => this.#maintain(ctx, one)));
    for (const result of results) if (result.status === 'rejected') throw result.reason;
  }

  async #maintain(ctx: Ctx, source: PoolSource): Promise<void> {
    const mounts = this.#mounts;
    const { paths } = mounts;
    const { pool } = source;
    await paths.awaitMounts(paths.pool(pool));
    await mounts.require(paths.pool(pool));
    if (source.kind !== 'image') return;
    await mounts.withLock(ctx, pool, async () => {
      if (mounts.sourceOf(pool)?.kind !== 'image') return;
      await this.#rejectMovedImage(pool);
      await mounts.renewNote(source);
      const { inPlugin } = await locateImage(paths, source);
      if ((await missingBytesOf(inPlugin, paths.view(paths.pool(pool)))) > 0) this.#complete.delete(pool);
      if (!this.#complete.has(pool)) await this.#completeImage(ctx, source);
    });
  }

  /**
   * Removes an empty pool: deletes its image, or makes its device blank. Forgets a device that is missing.
   * @returns what the user should know, or ''
   * @throws `conflict` if it contains files; `in_use`
   */
  remove(ctx: Ctx, pool: string, rejectUsed: RejectUsed): Promise<string> {
    rejectUsed();
    return this.#mounts.whileClosed(ctx, pool, async () => {
      rejectUsed();
      const source = this.#mounts.sourceOf(pool);
      if (source !== undefined) return this.#removeSource(ctx, source);
      await this.#requireEmptyDirectory(pool);
      await this.#removeDirectory(pool);
      return '';
    });
  }

  async #removeSource(ctx: Ctx, source: PoolSource): Promise<string> {
    const device = await this.#unmountEmpty(ctx, source);
    await failPoint('after pool unmount');
    await this.#forget(source);
    if (device === null)
      return source.kind === 'image'
        ? ''
        : `the disk of pool ${source.pool} cannot be mounted, so it keeps its file system`;
    if (source.kind === 'image') {
      // If this fails, the next image gets the device.
      await runCommand(ctx, 'openebs-mounter', ['pool', 'remove-loop', device.replace('/dev/loop', '')]);
      return '';
    }
    return eraseDevice(device).then(
      () => '',
      (reason: unknown) => `${device} keeps its empty file system: ${AppError.from(reason).message}`,
    );
  }

  /**
   * Deletes the mountpoint of a pool that is not mounted, and then its image or the note about its device.
   */
  async #forget(source: PoolSource): Promise<void> {
    const { paths } = this.#mounts;
    await this.#removeDirectory(source.pool);
    await failPoint('before pool deletion');
    if (source.kind === 'image') return deleteImage(paths, source);
    await rm(paths.view(sourceFile(paths, source)));
    await syncSources(paths, source);
  }

  /**
   * Returns the device that was mounted; null for a disk that cannot be mounted, or a deleted image. Throws
   * for an image that exists but cannot be mounted, because it may not be empty.
   */
  async #unmountEmpty(ctx: Ctx, source: PoolSource): Promise<string | null> {
    const { pool } = source;
    try {
      await this.#mounts.mount(ctx, source);
    } catch (reason) {
      const { paths } = this.#mounts;
      const file = sourceFile(paths, source);
      if (source.kind === 'device' || !(await hasEntry(paths.view(file)))) return null;
      const text = `${AppError.from(reason).message}. If nobody needs its data, delete ${file}, and run the command again`;
      throw new AppError('unavailable', text, { cause: reason });
    }
    const device = await this.#ownDevice(ctx, source);
    await this.#requireEmpty(pool);
    await this.#mounts.unmount(ctx, pool).catch((cause: unknown) => {
      if (!reportsErrno(cause, 'EBUSY')) throw cause;
      const text = `a program uses pool ${pool}: find it with "fuser -vm ${this.#mounts.paths.pool(pool)}", and stop it`;
      throw new AppError('in_use', text, { cause });
    });
    return device;
  }

  /**
   * The kernel also unmounts the copies that containers have of a mount, when their mountpoint is removed.
   */
  async #removeDirectory(pool: string): Promise<void> {
    const { paths } = this.#mounts;
    const directory = paths.view(paths.pool(pool));
    await rm(paths.view(poolMarker(paths, pool)), { force: true });
    await unlessMissing(rmdir(directory)).catch((reason: unknown) => {
      // While the pool was not mounted, Docker may have created the directory of a volume here.
      if ((reason as NodeJS.ErrnoException).code !== 'ENOTEMPTY') throw reason;
    });
    await forgetPool(paths, pool);
    dropLedger(directory);
    this.#complete.delete(pool);
    if (pool === 'default') await makeDirectory(paths, paths.pool(pool));
  }
}
