/**
 * Finds backing files that a mount hides while containers use them. A device or a target keeps the file that
 * it has opened. All files of a pool count as hidden while it is mounted from a file that is no longer its
 * image (disks/image-identity.ts).
 *
 * INVARIANTS
 * - A file counts as hidden only on proof: its path leads elsewhere, and below a mount the same path leads to
 *   this very file. A false alarm would be an outage, so a check that fails changes nothing.
 * - The pool is refused for as long as the mount hides that file, also after its containers have stopped. So
 *   nobody uses the new disk, and an unmount brings everything back. The list of these files is in a
 *   directory that is empty after a boot.
 */
import { readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { z } from 'zod';
import type { Ctx } from '../../../context.js';
import { AppError } from '../../../errors.js';
import { attempt } from '../../../lib/attempt.js';
import { Format } from '../../../lib/formats/format.js';
import { SharedCalls } from '../../../lib/shared-calls.js';
import type { HostPaths } from '../../host-paths.js';
import type { HostMounts } from '../../mounts/host-view.js';
import type { Mounter } from '../../mounts/mounter.js';
import type { ReplicaKey } from '../pool.js';
import { identifyBacking } from './identity.js';
import { backingFile } from './layout.js';

/** A backing file below a mount. */
export interface HiddenFile extends ReplicaKey {
  /** See `identify` in pools.ts. */
  readonly identity: string;
  /** Where the mount is, on the host. */
  readonly mountpoint: string;
}

/** A backing file in use whose writes would be lost at the next boot. */
export interface LostWrites extends Omit<HiddenFile, 'mountpoint'> {
  /** Null: no mount hides it, but the image of its pool was moved. */
  readonly mountpoint: string | null;
}

export interface HiddenFilesDeps extends Pick<Mounter, 'watchMounts'> {
  readonly paths: HostPaths;
  readonly hostMounts: HostMounts;
  /** See `PoolMounts.findMovedImage`. */
  readonly findMovedImage: (pool: string) => Promise<AppError | null>;
  /** The replicas of this host that are attached to any host. */
  readonly usedReplicas: () => readonly ReplicaKey[];
  /** Identifies the file that a direct device or an admitted initiator uses. Empty: a deleted one. */
  readonly findOpenFile: (volumeId: string) => Promise<string | undefined>;
}

/** A search of one pool. */
interface Search {
  /** The fingerprint of the host's mounts at its start. */
  readonly mounts: string;
  readonly done: Promise<void>;
}

const fileShape = z.object({
  pool: z.string(),
  volumeId: z.string(),
  identity: z.string(),
  mountpoint: z.string(),
});
export const hiddenFilesFormat = new Format('hidden files', z.object({ files: z.array(fileShape) }));

export class HiddenFiles {
  readonly #life: Ctx;
  readonly #deps: HiddenFilesDeps;
  readonly #list: string;
  /** By volume ID. */
  readonly #hidden: Map<string, HiddenFile>;
  /** By pool, so that a disk that hangs delays no other pool. */
  readonly #searches = new Map<string, Search>();
  /** The pools with a moved image that were already reported to the listener. */
  readonly #moved = new Set<string>();
  readonly #imageChecks = new SharedCalls<AppError | null>();
  #isWatching = false;
  #listener: (volumeId: string) => void = () => undefined;

  /** @param life lives as long as the process */
  constructor(life: Ctx, deps: HiddenFilesDeps) {
    this.#life = life;
    this.#deps = deps;
    this.#list = deps.paths.view(path.join(deps.paths.run, 'hidden-files.json'));
    const stored = hiddenFilesFormat.decodeOrNull(attempt(() => readFileSync(this.#list, 'utf8')));
    this.#hidden = new Map(stored?.files.map((file) => [file.volumeId, file]));
  }

  /**
   * Returns the file that containers of the volume use, if a mount hides it now. Null also if that is
   * unknown. Never rejects.
   */
  async find(replica: ReplicaKey): Promise<LostWrites | null> {
    const { pool, volumeId } = replica;
    try {
      if (!((await this.#checkImage(pool)) instanceof AppError)) return await this.#checkOpenFile(replica);
      const identity = await this.#deps.findOpenFile(volumeId);
      return identity === undefined ? null : { pool, volumeId, identity, mountpoint: null };
    } catch (err) {
      this.#noteFailure(err);
      return null;
    }
  }

  /**
   * Checks the images of the pools in use. Call it often: no event tells that a file was moved. Never
   * rejects.
   */
  async checkImages(): Promise<void> {
    const pools = new Set(this.#deps.usedReplicas().map(({ pool }) => pool));
    await Promise.all([...pools].map((pool) => this.#checkImage(pool)));
  }

  async #checkImage(pool: string): Promise<AppError | 'clear' | 'unknown'> {
    const { findMovedImage, usedReplicas } = this.#deps;
    try {
      const error = await this.#imageChecks.run(pool, () => findMovedImage(pool));
      const hasChanged = this.#moved.has(pool) !== (error !== null);
      if (error === null) this.#moved.delete(pool);
      else this.#moved.add(pool);
      if (hasChanged)
        for (const replica of usedReplicas()) if (replica.pool === pool) this.#listener(replica.volumeId);
      return error ?? 'clear';
    } catch (err) {
      this.#noteFailure(err);
      return 'unknown';
    }
  }

  /** Returns the pool in which a mount hides this file of the volume. Never rejects. */
  async findPool(volumeId: string, identity: string): Promise<string | undefined> {
    const replica = this.#deps.usedReplicas().find((one) => one.volumeId === volumeId);
    return replica && (await this.#check(replica, identity).catch(() => null))?.pool;
  }

  /**
   * Checks that no mount hides a file of the pool that containers were using, and that its image was not
   * moved. Searches only if the host's mounts have changed.
   * @returns `unknown` if the search has failed
   * @throws `conflict`
   */
  async rejectCovered(pool: string): Promise<'clear' | 'unknown'> {
    const hasSearched = await this.#searchOnce(pool);
    const image = await this.#checkImage(pool);
    if (image instanceof AppError) throw image;
    const [hidden] = this.#hiddenIn(pool);
    if (hidden === undefined) return hasSearched ? image : 'unknown';
    const { mountpoint } = hidden;
    throw new AppError(
      'conflict',
      `a disk was mounted at ${mountpoint} while containers used volumes of pool ${pool}. It hides their data, so the plugin has stopped ` +
        `their writes. Run "umount ${mountpoint}": containers with a restart policy then start again. To move the pool, stop its containers before you copy it`,
    );
  }

  /**
   * Searches after each change of the host's mounts, and tells the listener the ID of each volume that it
   * finds hidden. Call it regularly, because a watch can fail.
   */
  watch(listener: (volumeId: string) => void): void {
    this.#listener = listener;
    if (this.#isWatching) return;
    this.#isWatching = true;
    this.#watch().catch((err: unknown) => {
      this.#isWatching = false;
      this.#noteFailure(err);
    });
  }

  async #watch(): Promise<void> {
    const { hostMounts, usedReplicas, watchMounts } = this.#deps;
    const table = await hostMounts.findTable();
    if (table === null) return;
    const search = () => {
      const pools = new Set([...usedReplicas(), ...this.#hidden.values()].map(({ pool }) => pool));
      for (const pool of pools) void this.#searchOnce(pool);
      void this.checkImages();
    };
    (await watchMounts(table)).on('data', search).on('close', () => (this.#isWatching = false));
  }

  /**
   * Most changes of the mounts are those of containers, and need no search. Returns false after a failure:
   * the next call searches again.
   */
  async #searchOnce(pool: string): Promise<boolean> {
    try {
      const mounts = await this.#deps.hostMounts.fingerprint();
      const known = this.#searches.get(pool);
      const search = known?.mounts === mounts ? known : { mounts, done: this.#search(pool, known) };
      this.#searches.set(pool, search);
      await search.done;
      return true;
    } catch (err) {
      this.#searches.delete(pool);
      this.#noteFailure(err);
      return false;
    }
  }

  async #search(pool: string, earlier: Search | undefined): Promise<void> {
    // Waits for the earlier search, so that its older results cannot overwrite these.
    await earlier?.done.catch(() => undefined);
    for (const file of this.#hiddenIn(pool)) await this.#check(file, file.identity);
    const used = this.#deps.usedReplicas().filter((replica) => replica.pool === pool);
    const results = await Promise.allSettled(used.map((replica) => this.#checkOpenFile(replica)));
    const failure = results.find((result) => result.status === 'rejected');
    if (failure) throw AppError.from(failure.reason);
  }

  async #checkOpenFile(replica: ReplicaKey): Promise<HiddenFile | null> {
    const { findOpenFile, paths } = this.#deps;
    // A target that does not answer must not make each use of its pool search again. The check of its volume
    // retries.
    const identity = (await findOpenFile(replica.volumeId).catch(() => '')) ?? '';
    // The proof needs a program, so this cheap comparison comes first.
    if (identity === '' || identity === (await identifyBacking(paths, replica))) return null;
    return this.#check(replica, identity);
  }

  /** Looks below the mounts, and remembers the result. */
  async #check({ pool, volumeId }: ReplicaKey, identity: string): Promise<HiddenFile | null> {
    const { hostMounts, paths } = this.#deps;
    const mountpoint = await hostMounts.findCover(backingFile(paths, { pool, volumeId }), identity);
    const known = this.#hidden.get(volumeId);
    if (mountpoint === null) {
      if (known?.identity === identity && this.#hidden.delete(volumeId)) this.#save();
      return null;
    }
    const hidden = { pool, volumeId, identity, mountpoint };
    this.#hidden.set(volumeId, hidden);
    this.#save();
    if (known === undefined) {
      // The mount may have gone since the proof, so the next use of the pool has to look again.
      this.#searches.delete(pool);
      this.#listener(volumeId);
    }
    return hidden;
  }

  #hiddenIn(pool: string): HiddenFile[] {
    return [...this.#hidden.values()].filter((file) => file.pool === pool);
  }

  #noteFailure(err: unknown): void {
    this.#life.log.debug({ err }, 'cannot check whether a mount hides a backing file: retrying');
  }

  /**
   * Writes synchronously, because the directory is in memory. If that fails, only the next process misses
   * these files.
   */
  #save(): void {
    attempt(() => {
      if (this.#hidden.size === 0) rmSync(this.#list, { force: true });
      else {
        const text = hiddenFilesFormat.encode({ files: [...this.#hidden.values()] });
        writeFileSync(`${this.#list}.new`, text, { mode: 0o600 });
        renameSync(`${this.#list}.new`, this.#list);
      }
    });
  }
}
