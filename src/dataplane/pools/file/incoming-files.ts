/**
 * Reads and writes what a pool has received of a volume: `POOL/incoming-VOLUME-ID/`.
 *
 *   data/            becomes the directory of the replica. It has the file `generation` only after a
 *                    complete last pass
 *   snapshots/NAME/  becomes the directory of a snapshot. It has its description only when its data is
 *                    complete
 *
 * `data` is created first and adopted first. So a directory without it is empty, or belongs to a replica that
 * exists.
 */
import { lstat, mkdir, readdir, rename, rm } from 'node:fs/promises';
import path from 'node:path';
import type { Ctx } from '../../../context.js';
import { failPoint } from '../../../lib/fail-points.js';
import { removeUnfinished, syncPath, unlessMissing, writeFileAtomic } from '../../../lib/files.js';
import { parseSnapshotName } from '../../../lib/snapshot-names.js';
import type { Snapshot } from '../snapshots.js';
import type { ReplicaKey } from '../pool.js';
import { incompleteTransfer, occupiedPool } from '../transfers.js';
import { eraseDirectory } from './keeper-jobs.js';
import { backingDirectory, generationFile, incomingDirectory, snapshotsDirectory } from './layout.js';
import { markPool } from './pool-identity.js';
import { type PoolPaths, writeToPool } from './pool-probe.js';
import { readFromPool } from './pool-directory.js';
import { overwriteInPlace } from './replica-directory.js';
import {
  DESCRIPTION_FILE,
  forgetDescriptions,
  readSnapshotDescription,
  encodeDescription,
} from './snapshot-descriptions.js';
import { eraseSnapshots, moveAside } from './snapshot-files.js';
import type { StagingArea } from './staging.js';

/**
 * Stored beside the file that was received last, so that the next pass need not read that file
 * (plugin/roles/transfer.h).
 */
export const DIGESTS_FILE = 'digests';

/** The directories of one incoming replica. All paths are those of the plugin. */
export class IncomingFiles {
  readonly #paths: PoolPaths;
  readonly #replica: ReplicaKey;
  readonly #root: string;
  readonly #snapshots: string;
  readonly #generation: string;
  /** The directory of the live data. */
  readonly data: string;

  constructor(paths: PoolPaths, replica: ReplicaKey) {
    this.#paths = paths;
    this.#replica = replica;
    this.#root = paths.view(incomingDirectory(paths, replica));
    this.#snapshots = path.join(this.#root, 'snapshots');
    this.data = path.join(this.#root, 'data');
    this.#generation = path.join(this.data, path.basename(generationFile(paths, replica)));
  }

  directoryOf(name: string): string {
    return path.join(this.#snapshots, parseSnapshotName(name));
  }

  /** Makes the directories if they are missing, and marks the data as incomplete. */
  async beginPass(ctx: Ctx): Promise<void> {
    await this.#write(async () => {
      await markPool(this.#paths, this.#replica.pool);
      await makeDirectory(this.#root);
      await overwriteInPlace(ctx, this.#root);
      await makeDirectory(this.data);
      await makeDirectory(this.#snapshots);
      await rm(this.#generation, { force: true });
      await syncPath(this.data);
    });
  }

  /** Marks the data as complete, so that it can be adopted. */
  complete(generation: number): Promise<void> {
    return this.#write(() => writeFileAtomic(this.#generation, `${String(generation)}\n`));
  }

  /** Lists the names of the snapshots, also of incomplete ones. */
  async snapshotNames(): Promise<string[]> {
    return (await this.#read(() => unlessMissing(readdir(this.#snapshots)))) ?? [];
  }

  /**
   * Says what the directory with this snapshot's name contains: the complete snapshot, incomplete data, or
   * another complete snapshot.
   */
  async stateOf(wanted: Snapshot): Promise<'complete' | 'incomplete' | 'other'> {
    const found = await this.#read(() => readSnapshotDescription(this.directoryOf(wanted.name)));
    forgetDescriptions(this.#snapshots, new Set());
    if (found === undefined) return 'incomplete';
    const facts = ['operation', 'createdAt', 'sequence', 'sizeBytes'] as const;
    return facts.every((fact) => found[fact] === wanted[fact]) ? 'complete' : 'other';
  }

  /** Makes the directory of a snapshot if it is missing, and returns it. */
  async beginSnapshot(name: string): Promise<string> {
    await this.#write(() => makeDirectory(this.directoryOf(name)));
    return this.directoryOf(name);
  }

  /** Marks a snapshot as complete. */
  describe(snapshot: Snapshot): Promise<void> {
    const text = encodeDescription(snapshot);
    const file = path.join(this.directoryOf(snapshot.name), DESCRIPTION_FILE);
    return this.#write(() => writeFileAtomic(file, text));
  }

  /** Deletes a snapshot that its source no longer has. */
  eraseSnapshot(name: string): Promise<void> {
    return this.#erase(this.directoryOf(name));
  }

  /**
   * Gives the replica its data and its snapshots (`Transfers.adopt`), or completes an interrupted attempt.
   */
  async adopt(staging: StagingArea): Promise<void> {
    if (await this.#has(this.#generation)) await this.#adoptData(staging);
    else if ((await this.#has(this.data)) || !(await this.hasReplica()))
      throw incompleteTransfer(this.#replica.pool);
    await this.#write(() => syncPath(path.dirname(this.#root)));
    await this.discard();
  }

  async #adoptData(staging: StagingArea): Promise<void> {
    const [paths, replica] = [this.#paths, this.#replica];
    if (await this.hasReplica()) throw occupiedPool(replica.pool);
    // Existing snapshots belong to data that somebody has deleted by hand.
    await eraseSnapshots(paths, replica, staging);
    const snapshots = (await this.snapshotNames()).map((name) => this.directoryOf(name));
    await this.#write(async () => {
      for (const directory of [this.data, ...snapshots]) {
        await rm(path.join(directory, DIGESTS_FILE), { force: true });
        await removeUnfinished(directory);
      }
      await failPoint('before adoption of data');
      await rename(this.data, paths.view(backingDirectory(paths, replica)));
      await failPoint('after adoption of data');
    });
  }

  /**
   * Deletes all that was received. If the data was already adopted, this adopts its snapshots instead of
   * deleting them.
   */
  async discard(): Promise<void> {
    const names = (await this.#has(this.data)) ? [] : await this.snapshotNames();
    const adopted = this.#paths.view(snapshotsDirectory(this.#paths, this.#replica));
    // One by one, because the replica may have got a new snapshot since a crash.
    const adoptSnapshots = async () => {
      await makeDirectory(adopted);
      for (const name of names) await rename(this.directoryOf(name), path.join(adopted, name));
      await syncPath(adopted);
    };
    if (names.length > 0) await this.#write(adoptSnapshots);
    await this.erase();
  }

  /** Deletes all that was received. */
  erase(): Promise<void> {
    return this.#erase(this.#root, [this.#snapshots]);
  }

  /**
   * True if the pool has a directory of the replica. An empty one does not count: Docker makes those for the
   * mounts of a target.
   */
  async hasReplica(): Promise<boolean> {
    const directory = this.#paths.view(backingDirectory(this.#paths, this.#replica));
    return ((await this.#read(() => unlessMissing(readdir(directory)))) ?? []).length > 0;
  }

  /** @param first the directories to erase first, if the pool is too full for a rename */
  async #erase(directory: string, first: readonly string[] = []): Promise<void> {
    const [paths, { pool }] = [this.#paths, this.#replica];
    const eraseInPlace = async () => {
      // Whatever remains after a crash must not count as complete.
      await rm(this.#generation, { force: true });
      await rm(path.join(directory, DESCRIPTION_FILE), { force: true });
      for (const one of [...first, directory]) await eraseDirectory(paths, pool, one);
    };
    await eraseDirectory(paths, pool, await moveAside(paths, this.#replica, directory, eraseInPlace));
  }

  /** Throws if the check fails, because a wrong answer could discard the only copy of the data. */
  async #has(file: string): Promise<boolean> {
    return (await this.#read(() => unlessMissing(lstat(file)))) !== null;
  }

  #read<T>(read: () => Promise<T>): Promise<T> {
    return readFromPool(this.#replica.pool, read);
  }

  #write(write: () => Promise<void>): Promise<void> {
    return writeToPool(this.#paths, this.#replica.pool, write, 'sync');
  }
}

/** Makes a directory that survives a power failure, unless it exists. */
async function makeDirectory(directory: string): Promise<void> {
  await mkdir(directory, { mode: 0o700 }).catch((reason: unknown) => {
    if ((reason as NodeJS.ErrnoException).code !== 'EEXIST') throw reason;
  });
  await syncPath(path.dirname(directory));
}
