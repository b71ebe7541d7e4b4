/**
 * The contract for what a move leaves on the disks: a mark on the old replica, and a note on the new one.
 * Together they tell where a volume is, even if the records are older than its move. Each adapter passes
 * test/contract/move-marks-contract.ts.
 *
 * INVARIANTS
 * - A marked replica has no data for the rest of `Pool`, so nothing can serve, mount or change it.
 * - Each change survives a power failure when its method resolves. A mark needs no space, because full pools
 *   are a reason to move.
 */
import { AppError } from '../../errors.js';
import type { Replica, ReplicaKey } from './replica.js';

/** Marks the replicas that have left a pool, and those that have arrived. */
export interface MoveMarks {
  /**
   * Marks a replica as moved, in one atomic step. Nobody may have it open. Does nothing if it is marked
   * already.
   */
  mark(replica: ReplicaKey, successor: Successor): Promise<void>;
  /**
   * Returns null if the replica has no mark.
   * @throws `unavailable` if the pool cannot be read
   */
  find(replica: ReplicaKey): Promise<MovedReplica | null>;
  /**
   * Makes a marked replica usable again, with at least the generation of `replica`. Does nothing without a
   * mark.
   */
  unmark(replica: Replica): Promise<void>;
  /** Deletes a marked replica with its snapshots. Never deletes one without a mark. */
  delete(replica: ReplicaKey): Promise<void>;
  /** Notes that a move has made this replica the volume. Call it before the replica gets its first writer. */
  noteCutover(replica: ReplicaKey, cutover: Cutover): Promise<void>;
  /** Returns the note of a replica; null if it has none, has a mark, or does not exist. */
  readCutover(replica: ReplicaKey): Promise<Cutover | null>;
}

/** Identifies the move that has created a replica. */
export interface Cutover {
  /** The node that has received the replica. The note is not valid in a copy of its disk on another host. */
  readonly node: string;
  /** The generation with which it has arrived. */
  readonly generation: number;
}

/** The replica that replaces a marked one. */
export interface Successor extends Cutover {
  readonly pool: string;
}

export interface MovedReplica extends ReplicaKey {
  readonly successor: Successor;
}

/** Returns the error for data that has a mark. `remedy`: the command that removes the mark. */
export function movedAway(remedy: string): AppError {
  return new AppError(
    'unavailable',
    'the volume is moving to another host or pool, or has moved, so its data here may be outdated. The plugin corrects its records ' +
      `when etcd and all hosts answer: see "docker openebs status". If the new host is lost, and you want this data, run "${remedy}"`,
  );
}
