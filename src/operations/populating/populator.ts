/**
 * The contract for operations that write files into a volume, such as a restore or an import.
 * populating-kind.ts makes a whole kind of operation of it; an operation with other steps calls it directly.
 *
 * GUARANTEES
 * - From `create` or `reuse` until `complete`, no container can mount the volume, on any host, and whatever
 *   crashes.
 * - Each method can be repeated. All but `check` and `chooseHost` run on the host of the operation, which
 *   must stay the same.
 */
import type { Ctx } from '../../context.js';
import { hasCode, isTemporary } from '../../errors.js';
import { RollbackError } from '../rollback-replicas.js';
import type { VolumeRecord } from '../../cluster/state/records.js';

/** Names the operation that populates a volume, and that volume. */
export interface Population {
  /** The ID of the operation. */
  readonly operation: string;
  /** The name of its kind. */
  readonly kind: string;
  /** The name of the volume. */
  readonly volume: string;
}

/** Describes a volume that does not exist yet. */
export interface VolumeToCreate {
  /** As the texts of `-o`. */
  readonly options: Readonly<Record<string, string>>;
  /** Changes its record before that is written. */
  readonly adapt?: ((volume: VolumeRecord) => VolumeRecord) | undefined;
}

/**
 * Keeps a directory or a regular file open until the work ends, by its name in the directory that containers
 * see. Call it before the engine gets its path: another host can change the file system on its device, and
 * the engine follows links.
 * @throws `conflict` if it is something else, such as a link
 */
export type HoldEntry = (name: string) => Promise<void>;

export interface CompleteOptions {
  /** What `writeAll` has mounted stays so until the operation ends, for containers that it starts. */
  readonly staysMounted?: boolean;
}

/** Gives an operation exclusive use of a volume while its files are incomplete. */
export interface Populator {
  /**
   * Checks the name and the options of a new volume.
   * @throws `invalid_argument`; `conflict` if the name is taken
   */
  check(ctx: Ctx, name: string, options: Readonly<Record<string, string>>): Promise<void>;
  /**
   * Checks the same, and returns the node on which the operation for that volume should run. Changes nothing.
   * @throws also `unavailable` if no host can store it
   */
  chooseHost(ctx: Ctx, name: string, options: Readonly<Record<string, string>>): Promise<string>;
  /**
   * Creates the volume on this host, and adds it to the volumes that the operation has reserved.
   * @throws `conflict` if the name is taken
   */
  create(ctx: Ctx, population: Population, volume: VolumeToCreate): Promise<void>;
  /**
   * Takes a snapshot of a volume that this host stores, and that the operation holds exclusively.
   * @returns the name of the snapshot that has the former data
   * @throws `no_space`
   */
  reuse(ctx: Ctx, population: Population): Promise<string>;
  /**
   * Mounts the volume, calls `work`, flushes its writes to the disk, and unmounts the volume. After a crash,
   * `work` may find any part of what it wrote before.
   * @param work gets the path on the host of the directory that containers see, for the mount of a job
   */
  write<Result>(
    ctx: Ctx,
    population: Population,
    work: (directory: string, hold: HoldEntry) => Promise<Result>,
  ): Promise<Result>;
  /**
   * Like `write`, for several volumes, which stay mounted.
   * @param work gets the directories by the names of their volumes
   */
  writeAll<Result>(
    ctx: Ctx,
    populations: readonly Population[],
    work: (directories: ReadonlyMap<string, string>) => Promise<Result>,
  ): Promise<Result>;
  /** Lets the next `write` or `writeAll` read the files from the disk, and not from the page cache. */
  unmount(ctx: Ctx, population: Population): Promise<void>;
  /** Lets containers use the volume. Call it at or after the point of no return. */
  complete(ctx: Ctx, population: Population, options?: CompleteOptions): Promise<void>;
  /**
   * Deletes a new volume for good, and gives a reused one its former data back. Changes no data after
   * `complete`. Its caller retries on `mayAbandonLater`.
   */
  abandon(ctx: Ctx, population: Population): Promise<void>;
}

/** True if `abandon` may succeed later. A job that has just ended can keep the device open for a moment. */
export function mayAbandonLater(reason: unknown): boolean {
  if (reason instanceof RollbackError) return reason.data === 'switched';
  return isTemporary(reason) || hasCode(reason, 'in_use');
}
