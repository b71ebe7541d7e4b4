/**
 * The contract for moving a replica with its snapshots into another pool, of this host or of another one. The
 * receiver pulls, in passes. Each pass compares all data, and transfers only the blocks that differ. So the
 * first pass, its repetition after a crash, and the last pass are the same call. Each adapter passes
 * test/contract/transfers-contract.ts.
 *
 * INVARIANTS
 * - A transfer never changes its source.
 * - What a pool has received is invisible to the rest of `Pool` until `adopt`. It survives crashes, and stays
 *   until `adopt`, `discard` or `Pool.delete`.
 * - When a pass resolves, the disk has all data, and the data was read back from there.
 * - A pass stops with `no_space` before it takes the reserve of the pool.
 * - A pass may take any time while it makes progress. It ends with its context, or with `unavailable` if a
 *   disk stops answering.
 */
import type { Duplex } from 'node:stream';
import type { Ctx } from '../../context.js';
import { AppError } from '../../errors.js';
import type { ClaimedBytes } from './claims.js';
import type { Replica, ReplicaKey } from './replica.js';
import type { Progress, Snapshot } from './snapshots.js';

/** Sends the replicas of a pool, and receives replicas into it. */
export interface Transfers {
  /**
   * Describes what a pass has to copy now.
   * @throws what `Pool.verify` throws; `conflict` if the replica has data that a move would not transfer
   */
  offer(ctx: Ctx, replica: Replica): Promise<Offer>;
  /**
   * Opens the connection on which a receiver gets one part of an offer. Only the receiving pool understands
   * its bytes. It ends with the context.
   * @throws what `Pool.verify` throws; `not_found` if the snapshot is missing; for the live data in the last
   * pass, `in_use` while a device or a target has it open (see `Targets.release`), and `conflict` if it has
   * changed its size or generation since the offer
   */
  send(ctx: Ctx, replica: Replica, part: Part): Promise<Duplex>;
  /**
   * Predicts how much more space a pool needs for an offer. If snapshots share blocks, they can need more.
   * @throws `unavailable` if the pool cannot be used
   */
  spaceFor(destination: TransferDestination, offer: Offer): Promise<ClaimedBytes>;
  /**
   * Runs one pass. However this call ends, a later one continues with the data that has arrived.
   * @throws what `send` throws; `no_space`; `conflict` if the pool has data of the volume already, also in
   * its trash; `invalid_argument` if the pool cannot store a replica of that size
   */
  receive(ctx: Ctx, destination: TransferDestination, pass: Pass): Promise<Received>;
  /**
   * Makes the received data and snapshots the replica of this pool. Does nothing if it has done that before.
   * @throws `not_found` unless the latest pass was a last pass, and has resolved; `conflict` if other data
   * has taken its place
   */
  adopt(ctx: Ctx, destination: ReplicaKey): Promise<void>;
  /**
   * Deletes what the pool has received, if anything. Never deletes what `adopt` has made visible. End the
   * pass first.
   */
  discard(destination: ReplicaKey): Promise<void>;
}

/** The replica that a transfer is to make. */
export type TransferDestination = Pick<Replica, 'pool' | 'volumeId' | 'isThick'>;

/** Describes the source replica of a pass, as it is in its pool now. */
export interface Offer {
  readonly sizeBytes: number;
  readonly generation: number;
  /** The size of the live data without its holes. Ceph counts whole objects, so fewer bytes may arrive. */
  readonly dataBytes: number;
  /** The oldest first. */
  readonly snapshots: readonly Snapshot[];
}

/** The live data of an offer, or one of its snapshots. */
export interface Part {
  /** Undefined for the live data. */
  readonly snapshot?: string | undefined;
  /** As in the offer. */
  readonly sizeBytes: number;
  /**
   * Only for the live data in the last pass: the generation of the offer. Writers are kept away while the
   * data is read.
   */
  readonly finalGeneration?: number | undefined;
}

export interface Pass {
  readonly offer: Offer;
  /** Calls `send` of the pool with the data. */
  readonly connect: (ctx: Ctx, part: Part) => Promise<Duplex>;
  /**
   * False: the source may have a writer, so the received data may be inconsistent. True: the source must have
   * none, and the caller must keep new ones away for good, from before this pass.
   */
  readonly isLast: boolean;
  /** Counts the bytes that were compared, whether they were transferred or not. */
  readonly progress: Progress;
}

export interface Received {
  readonly sizeBytes: number;
  /** The generation of the replica after `adopt`: one more than that of its source. */
  readonly generation: number;
  /** The bytes that differed, and were transferred. */
  readonly sentBytes: number;
}

export function occupiedPool(pool: string): AppError {
  return new AppError(
    'conflict',
    `pool ${pool} has other data of the volume already, possibly in its trash: "docker openebs status" shows data without a record`,
  );
}

export function incompleteTransfer(pool: string): AppError {
  return new AppError('not_found', `pool ${pool} has not received all data of the volume: move it again`);
}

export function outdatedOffer(): AppError {
  return new AppError('conflict', 'the volume was resized or rolled back during its move: move it again');
}
