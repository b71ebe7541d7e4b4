/**
 * Gives out the staging directories in which snapshots, rollbacks and clones are built:
 * `POOL/unfinished-VOLUME-ID-RANDOM`. Only this process knows which of them are in use. All others are
 * leftovers of a crash or of a deletion, and never have the only copy of any data.
 */
import { mkdir, readdir } from 'node:fs/promises';
import path from 'node:path';
import { sleep } from '../../../lib/sleep.js';
import type { ReplicaKey } from '../pool.js';
import { eraseDirectory } from './keeper-jobs.js';
import { newUnfinishedDirectory, volumeOfUnfinished } from './layout.js';
import { type PoolPaths, writeToPool } from './pool-probe.js';
import { readFromPool } from './pool-directory.js';

/** An empty directory for new data. Disposing of it erases it, unless it was renamed. */
export interface StagingDirectory extends AsyncDisposable {
  /** A path of the plugin. */
  readonly directory: string;
}

/**
 * How long a caller waits for the space of erased data. A large file that shares its blocks can take minutes.
 */
const ERASE_WAIT_MS = 2000;

export class StagingArea {
  readonly #paths: PoolPaths;
  /** Names of the directories that are in use, or that are being erased. */
  readonly #busy = new Set<string>();
  /** By pool: the sweep that has removed its leftovers, or is removing them. */
  readonly #swept = new Map<string, Promise<void>>();

  constructor(paths: PoolPaths) {
    this.#paths = paths;
  }

  /** True if this process uses or erases the directory of a pool with this name. */
  isBusy(name: string): boolean {
    return this.#busy.has(name);
  }

  /** Makes a directory in the pool of a replica. */
  async open(replica: ReplicaKey): Promise<StagingDirectory> {
    const { pool } = replica;
    const directory = this.#paths.view(newUnfinishedDirectory(this.#paths, replica));
    this.#busy.add(path.basename(directory));
    await writeToPool(this.#paths, pool, () => mkdir(directory, { mode: 0o700 })).catch((reason: unknown) => {
      this.#busy.delete(path.basename(directory));
      throw reason;
    });
    return { directory, [Symbol.asyncDispose]: () => this.erase(pool, directory) };
  }

  /** Lets `fill` work in a new directory, or in `begun`, and erases the directory if that fails. */
  async build<T>(
    replica: ReplicaKey,
    fill: (directory: string) => Promise<T>,
    begun?: StagingDirectory,
  ): Promise<T & Staged> {
    const stagingDirectory = begun ?? (await this.open(replica));
    try {
      return { ...(await fill(stagingDirectory.directory)), stagingDirectory };
    } catch (reason) {
      await stagingDirectory[Symbol.asyncDispose]();
      throw reason;
    }
  }

  /**
   * Erases a staging directory, and goes on in the background if that takes long. Never rejects: a sweep
   * retries.
   */
  async erase(pool: string, directory: string): Promise<void> {
    const timer = new AbortController();
    await Promise.race([this.#erase(pool, directory), sleep(ERASE_WAIT_MS, timer.signal)]);
    timer.abort();
  }

  /**
   * Erases the leftovers in a pool. It reads the pool only at the first call, and after a failure. Never
   * rejects.
   */
  sweep(pool: string): Promise<void> {
    const sweep = this.#swept.get(pool) ?? this.#sweep(pool);
    this.#swept.set(pool, sweep);
    return sweep;
  }

  async #sweep(pool: string): Promise<void> {
    const parent = this.#paths.view(this.#paths.pool(pool));
    try {
      for (const name of await readFromPool(pool, () => readdir(parent)))
        if (volumeOfUnfinished(name) !== null && !this.#busy.has(name))
          await this.#erase(pool, path.join(parent, name));
    } catch {
      this.#swept.delete(pool);
    }
  }

  async #erase(pool: string, directory: string): Promise<void> {
    this.#busy.add(path.basename(directory));
    await eraseDirectory(this.#paths, pool, directory).catch(() => this.#swept.delete(pool));
    this.#busy.delete(path.basename(directory));
  }
}

/** Data in a staging directory that waits for its next step. */
export interface Staged {
  readonly stagingDirectory: StagingDirectory;
}

/** Long enough for the copies of the other volumes of the same operation. */
const EXPIRY_MS = 6 * 3_600_000;

/**
 * Keeps unfinished work between two calls, in memory only: after a crash nobody knows whether it is complete.
 * It discards work that no operation continues, for example because the host that runs it has died.
 */
export class StagedItems<T extends Staged> {
  readonly #items = new Map<string, { readonly item: T; readonly expiry: NodeJS.Timeout }>();

  /** Replaces what has this key. */
  put(key: string, item: T): void {
    void this.discard(key);
    const expiry = setTimeout(() => void this.discard(key), EXPIRY_MS).unref();
    this.#items.set(key, { item, expiry });
  }

  /** The caller must dispose of its staging directory. */
  take(key: string): T | undefined {
    const found = this.#items.get(key);
    this.#items.delete(key);
    clearTimeout(found?.expiry);
    return found?.item;
  }

  async discard(key: string): Promise<void> {
    await this.take(key)?.stagingDirectory[Symbol.asyncDispose]();
  }
}
