/**
 * The part of a pool's contract about space that is free on a disk, but already reserved.
 *
 * To overwrite a block that a replica shares with a snapshot or a clone takes a new block. No balloon can
 * prevent that write, and if it fails, the file system of the volume breaks. So each shared block of a
 * replica is a claim on the free space of its pool, whether the volume is mounted or not. `Pool.disk` leaves
 * all claims out of `freeBytes`.
 */
import type { ReplicaKey } from './replica.js';

/** The counts are in memory, and may be too high until the next `Pool.recountClaims`. */
export interface Claims {
  /**
   * Counts the blocks of one replica, and with them its claim.
   * @throws `unavailable` if its data cannot be read
   */
  count(replica: ReplicaKey): Promise<BlockCounts>;
  /** Claims space for a replica, which need not exist yet. Call it before its blocks are shared or copied. */
  add(replica: ReplicaKey, bytes: ClaimedBytes): Promise<Claim>;
}

/**
 * `uncounted` takes only the replicas whose count is missing or may be too low. `sharing` also takes those
 * that shared blocks the last time.
 */
export type RecountScope = 'uncounted' | 'sharing';

/** The blocks of a replica, in bytes. */
export interface BlockCounts {
  /** The space that a full copy needs. */
  readonly writtenBytes: number;
  /** What it would share with a new snapshot, if its pool shares blocks. */
  readonly shareableBytes: number;
  /** What it shares now. */
  readonly sharedBytes: number;
}

/** The space for one snapshot, rollback or clone. */
export interface ClaimedBytes {
  /** What the replica will share in total. This includes what it shares already. */
  readonly sharedBytes: number;
  /** What will be copied or allocated. */
  readonly copyBytes: number;
}

/** Space that is reserved until `release`. */
export interface Claim {
  /** Reports how much of `copyBytes` the copy has taken from the disk so far. */
  setCopied(bytes: number): void;
  /** Ends the claim. What the replica shares from now on stays claimed. Idempotent. */
  release(): void;
}
