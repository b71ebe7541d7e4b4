/**
 * The contract of private snapshots: copies of volumes at one point in time, for one operation. No command
 * lists them, and they survive no crash. They take and claim space like other snapshots.
 */
import type { Ctx } from '../../context.js';
import type { Progress } from '../../dataplane/pools/snapshots.js';
import type { VolumeRecord } from '../../cluster/state/records.js';
import type { VolumeKey } from '../../volumes/records/known-volumes.js';
import type { AttemptKey } from './routes.js';

export interface PrivateSnapshots {
  /**
   * Takes one, from any host. The caller has reserved the volumes, and can release them afterwards.
   * @throws `conflict` if writers would wait for too long; `no_space`; `unavailable` if another attempt may
   * succeed
   */
  take(ctx: Ctx, request: PrivateRequest): Promise<PrivateSnapshot>;
  /**
   * Calls `read` with a copy on this host, which stays until that has ended. Its file system can be mounted
   * beside its origin.
   * @throws `unavailable` if the copy is gone
   */
  read<Result>(ctx: Ctx, key: AttemptKey, read: ReadCopy<Result>): Promise<Result>;
}

/**
 * Reads the copy of a volume. `file` is a path on the host. The signal aborts if the snapshot is given up.
 */
export type ReadCopy<Result> = (ctx: Ctx, file: string, volume: VolumeRecord) => Promise<Result>;

export interface PrivateRequest {
  /** The ID of the operation that needs it. */
  readonly operation: string;
  readonly volumes: readonly VolumeKey[];
  /** True for a scheduled snapshot, which must leave more free space in the pool. */
  readonly isRoutine: boolean;
  readonly maxHoldMs: number | undefined;
  /** Tells users how to allow a longer hold, such as `take it with --yes`. */
  readonly consent: string;
  readonly progress: Progress;
}

/** The copies of one private snapshot. Disposing of it deletes them, and so does the end of this process. */
export interface PrivateSnapshot extends AsyncDisposable {
  /** RFC 3339. */
  readonly takenAt: string;
  readonly copies: readonly PlacedCopy[];
  /** Aborts with the reason if a copy is lost. */
  readonly signal: AbortSignal;
}

/** Where the copy of one volume is. */
export interface PlacedCopy {
  readonly node: string;
  readonly key: AttemptKey;
}
