/**
 * The contract of a pool. A pool keeps the data of volumes; `Access` turns that data into a block device.
 * Each kind of pool passes test/contract/pool-contract.ts.
 *
 * INVARIANTS
 * - Only `create` makes data. If the data of a replica is missing, all other methods report that: an empty
 *   disk would hide the loss.
 * - Each method can be repeated, also after a crash in the middle of it.
 * - Each deliberate change of the data raises its generation, first in the pool and then in the records. So a
 *   pool may be ahead of the records, after a crash or a restore of older records, and that is no error. Data
 *   that is behind them is an old copy.
 * - No method waits for ever. If the disk of a pool does not answer, the method rejects with `unavailable`.
 */
import type { Ctx } from '../../context.js';
import { AppError } from '../../errors.js';
import type { Claims, RecountScope } from './claims.js';
import type { Descriptions } from './descriptions.js';
import type { MovedReplica, MoveMarks } from './move-marks.js';
import type { PoolDisk } from './pool-space.js';
import type { Replica, ReplicaKey } from './replica.js';
import type { SnapshotCost, Snapshots } from './snapshots.js';
import type { Transfers } from './transfers.js';

export type { Replica, ReplicaKey };

/** One pool, as this host reaches it. Each replica that a method gets must be of this pool. */
export interface Pool {
  readonly name: string;
  /**
   * True if one host owns the data: only that host changes it, and other hosts reach it through a target.
   * False for a shared pool: any host may restore or purge its data, and may attach it after a fence.
   */
  readonly hasHost: boolean;
  /**
   * Each call crosses the network, so it is slow and may get no answer. Routine work must not wait for it.
   */
  readonly isRemote: boolean;

  /**
   * Measures its disk.
   * @throws if the pool cannot be read
   */
  disk(): Promise<PoolDisk>;
  /**
   * Checks that a pool in which replicas were created is still there, and is not the empty mountpoint of its
   * disk.
   * @throws LostDataError if it has none of its data; `unavailable` if it is missing
   */
  requireData(): Promise<void>;
  /**
   * Checks that the pool has its disk. Unlike `requireData`, it accepts a pool whose last data was deleted.
   * @throws `unavailable` if the pool is missing, has the disk of another pool, or had a disk of its own that
   * is not mounted
   */
  requireDisk(): Promise<void>;
  /**
   * Checks that the pool can take more data.
   * @throws `no_space` if it is full; `unavailable` if it is missing
   */
  requireSpace(): Promise<void>;
  /**
   * Lets a growing pool get this much of the free space that `disk` reports, so that it can be claimed or
   * allocated at once. Does nothing in other pools.
   * @throws `no_space` if the disk below it has just lost that space
   */
  makeRoom(ctx: Ctx, bytes: number): Promise<void>;
  /**
   * Checks from memory that this kind of pool can store such a replica.
   * @throws `invalid_argument`
   */
  rejectUnsupported(replica: Pick<Replica, 'isThick'>): void;
  /**
   * True if a snapshot shares its blocks with the replica, so that it is instant and takes no space at first.
   * @throws `unavailable` if the pool cannot be read
   */
  sharesBlocks(): Promise<boolean>;
  /** Like `Snapshots.estimate`, for this much data that is about to come into the pool. */
  estimateSnapshot(dataBytes: number): Promise<SnapshotCost>;
  /**
   * Counts again what its replicas share (claims.ts). Never rejects.
   * @param scope `sharing` unless given
   */
  recountClaims(scope?: RecountScope): Promise<void>;

  // A pool that does not answer may reject these four calls, or list nothing. So an empty list proves
  // nothing.
  /** Lists the data, with or without a record. Leaves out the trash. */
  list(): Promise<StoredReplica[]>;
  /** The oldest comes first. */
  listTrash(): Promise<TrashedReplica[]>;
  /** Lists the replicas that a move has marked (move-marks.ts). */
  listMoved(): Promise<MovedReplica[]>;
  /** Lists what the pool has received and not adopted (transfers.ts). */
  listIncoming(): Promise<ReplicaKey[]>;

  readonly claims: Claims;
  readonly snapshots: Snapshots;
  readonly transfers: Transfers;
  readonly moveMarks: MoveMarks;
  /** Only if `hasHost`. */
  readonly descriptions?: Descriptions;
  /**
   * Creates blank data for a new replica, or completes an interrupted attempt.
   * @returns what `format` has returned, or false if this kind of pool cannot call it
   * @throws `no_space`; `unavailable` if the pool cannot be used; `invalid_argument` if it cannot store a
   * replica of that size
   */
  create(ctx: Ctx, replica: Replica, format: Format): Promise<boolean>;
  /**
   * Extends the data of a replica to at least `sizeBytes`, also while a writer uses it. The new part reads as
   * zeros, and survives a power failure. Never makes the data smaller.
   * @returns the generation that the data has now
   * @throws what `verify` throws; `no_space` or `invalid_argument` if the pool cannot store that much: then
   * size and space stay
   */
  grow(ctx: Ctx, replica: Replica, sizeBytes: number): Promise<number>;
  /**
   * Returns the size of the replica's data in bytes, or null if there is no data.
   * @throws `conflict` if something else has taken the place of the data
   */
  sizeOf(replica: ReplicaKey): Promise<number | null>;
  /**
   * Checks that the data is that of the replica. Call it before the replica gets a new writer.
   * @throws LostDataError if the data is missing; `conflict` if somebody has replaced it or made it smaller,
   * or if it is of an earlier generation; `unavailable` if a move has marked it
   */
  verify(replica: Replica): Promise<void>;
  /**
   * Checks a replica and its pool, and gives a thick replica back the space that it has lost. Call it
   * regularly.
   * @throws what `verify` and `requireSpace` throw, and any other reason why writes to the replica may fail
   */
  maintain(ctx: Ctx, replica: Replica): Promise<void>;
  /** Returns what the replica takes from its pool, or null if its data is missing or unreadable. */
  usage(replica: ReplicaKey): Promise<ReplicaUsage | null>;
  /**
   * Returns only `allocatedBytes` of `usage`. It does not open the data, so a list of all volumes can call
   * it.
   */
  allocatedBytes(replica: ReplicaKey): Promise<number | null>;
  /** Returns the first `HEAD_BYTES` of the data. Call `verify` first. */
  readHead(replica: ReplicaKey): Promise<Buffer>;
  /**
   * Deletes the data and its snapshots for good, also from the trash, and what the pool has received of the
   * volume. Missing data counts as deleted, so call `requireData` first.
   */
  delete(replica: ReplicaKey): Promise<void>;
  /**
   * Moves the data to the trash of its pool, where it keeps its space. Does nothing if there is no data
   * outside of the trash.
   * @param label a text that stays with the data, if the pool has room for it
   * @throws `no_space` if the pool is too full even for that
   */
  trash(replica: ReplicaKey, label: string): Promise<void>;
  /**
   * Moves the data out of the trash. Does nothing if it is already in its place.
   * @throws LostDataError if there is no data, `conflict` if there is data in both places
   */
  restore(replica: ReplicaKey): Promise<void>;
  /**
   * Deletes the data for good if it is in the trash, and only then. The pool may get the space back a little
   * later.
   */
  purge(replica: ReplicaKey): Promise<void>;
  /**
   * Waits until the disk counts the space of purged data as free, but only briefly: other programs may take
   * it meanwhile.
   */
  awaitRelease(ctx: Ctx, release: Release): Promise<void>;
  /**
   * Returns null if the replica is not in the trash.
   * @throws `unavailable` if the pool cannot be read
   */
  findInTrash(replica: ReplicaKey): Promise<TrashedReplica | null>;
}

/** In this many bytes at its start, an ext4 or xfs describes its layout. */
export const HEAD_BYTES = 4096;

/**
 * Makes a file system in the blank file at this path of the plugin. Returns false if it has left the file
 * blank.
 */
export type Format = (file: string) => Promise<boolean>;

/** What a replica takes from its pool. */
export interface ReplicaUsage {
  /** Bytes that the data occupies on the disk. */
  readonly allocatedBytes: number;
  /**
   * Bytes that the file system of the volume keeps for itself and never writes. They take no space in the
   * pool.
   */
  readonly idleBytes: number;
}

/** A replica whose data is in a pool. */
export interface StoredReplica extends ReplicaKey {
  /** Where a user finds the data, for example a directory of the host. */
  readonly location: string;
}

/** The data of a deleted volume. */
export interface TrashedReplica extends StoredReplica {
  /** Milliseconds since 1970. */
  readonly deletedAtMs: number;
  /**
   * What a purge gives back to the pool, with the snapshots. Only an estimate if they or clones share blocks.
   */
  readonly allocatedBytes: number;
  /** False for the leftovers of an interrupted purge. */
  readonly hasData: boolean;
  /** As it was passed to `trash`; null if the pool had no room for it. */
  readonly label: string | null;
}

/** The space that purges give back to a disk. */
export interface Release {
  /** The disk before the purges. */
  readonly before: PoolDisk;
  readonly purgedBytes: number;
}

/**
 * The data of a volume is missing. Only the user knows whether it can return, so the code is `unavailable`.
 */
export class LostDataError extends AppError {
  constructor(message: string) {
    super('unavailable', message);
  }
}

/** The command that gives up a volume whose data is lost. */
export const FORGET = 'docker openebs volume forget';
