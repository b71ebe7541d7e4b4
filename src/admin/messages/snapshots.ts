/** Messages about snapshots. */
import type { Snapshot, SnapshotCost } from '../../dataplane/pools/snapshots.js';

/** A snapshot, with the name of its volume. */
export interface SnapshotMessage extends Snapshot {
  readonly volume: string;
}

/** GET /v1/snapshots?volume=NAME. The oldest is first. */
export interface SnapshotsMessage {
  readonly snapshots: readonly SnapshotMessage[];
}

/** GET /v1/snapshots/cost?volume=NAME */
export type SnapshotCostMessage = SnapshotCost;

/** POST /v1/snapshots. Answers with `BegunMessage`. */
export interface TakeSnapshotRequest {
  readonly volume: string;
  readonly name?: string | undefined;
  /** The snapshot fails if writers are expected to wait for longer. */
  readonly maxHoldMs?: number | undefined;
}

/** POST /v1/snapshots/rollback. Answers with `BegunMessage`. */
export interface RollBackRequest {
  /** VOLUME@NAME */
  readonly snapshot: string;
  /** Stops the containers that use the volume, and starts them again. */
  readonly restart: boolean;
}
