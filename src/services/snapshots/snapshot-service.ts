/**
 * The contract of snapshots for commands, schedules and projects. It works on any host. The pool of a volume
 * is the truth about its snapshots; the record of the volume has only a summary.
 *
 * ERRORS
 * Each method throws `not_found` if a volume does not exist, and `unavailable` if the host with its data does
 * not answer.
 */
import type { Ctx } from '../../context.js';
import type { Snapshot, SnapshotCost, SnapshotKind } from '../../dataplane/pools/snapshots.js';
import { AppError } from '../../errors.js';
import type { SnapshotReference } from '../../lib/snapshot-names.js';
import type { OperationRecord } from '../../cluster/state/records.js';
import type { VolumeKey } from '../../volumes/records/known-volumes.js';
import type { Parent } from '../../cluster/state/operation-record.js';

export interface SnapshotService {
  /** Returns what one snapshot of all these volumes costs. `holdMs` is 0 if no host uses any of them. */
  estimate(ctx: Ctx, volumes: readonly string[]): Promise<SnapshotCost>;
  /**
   * Checks that the pools have the space for one snapshot of all these volumes now.
   * @throws `no_space`, as a `ShortageError` if the missing amount is known
   */
  checkSpace(ctx: Ctx, volumes: readonly string[]): Promise<void>;
  /** @throws `no_space` unless a snapshot of this volume leaves its pool room for other things */
  checkRoutineSpace(ctx: Ctx, volume: string): Promise<void>;
  /**
   * Begins an operation of the kind `snapshot`, and returns before it has run. It waits until earlier
   * operations on its volumes have ended. Then all volumes get the snapshot at one point in time, or none
   * does. `Operations.awaitEnd` returns the result; each snapshot has the ID of the operation in its label.
   * @throws `invalid_argument` for a wrong name; `conflict` if a volume is not ready
   */
  begin(ctx: Ctx, request: SnapshotRequest): Promise<OperationRecord>;
  /**
   * Holds the writers of these volumes at once, and captures their data. It is no operation, and does not
   * survive this process.
   */
  takeUrgent(ctx: Ctx, request: UrgentRequest): UrgentSnapshot;
  /**
   * Lists the snapshots of a volume, the oldest first.
   * @param only the name of the one to list, if it exists
   */
  list(ctx: Ctx, volume: string, only?: string): Promise<Snapshot[]>;
  /**
   * Deletes a snapshot for good.
   * @throws `not_found` if there is none; `conflict` while an operation of another kind has the volume
   */
  remove(ctx: Ctx, volume: string, name: string): Promise<void>;
}

/** Asks for a snapshot of one or more volumes. */
export interface SnapshotRequest {
  readonly volumes: readonly string[];
  /** What users call its object: the name of a volume or of a project. */
  readonly subject: string;
  /**
   * Without it, the name is derived from the time (`nameByTime`). The operation fails if a volume has a
   * snapshot of this name.
   */
  readonly name?: string | undefined;
  readonly kind: SnapshotKind;
  readonly project?: string | undefined;
  /** For a schedule: `hourly`, `daily` and so on. */
  readonly periods?: readonly string[] | undefined;
  /**
   * The operation fails if the estimated wait of writers exceeds this, or if their actual wait exceeds about
   * three times this.
   */
  readonly maxHoldMs?: number | undefined;
  readonly parent?: Parent | undefined;
}

/** Asks for an urgent snapshot of the volumes of a project on this host. */
export interface UrgentRequest {
  readonly volumes: readonly VolumeKey[];
  readonly project: string;
  readonly name: string;
  /** Runs as soon as nobody can write to any of the volumes. */
  readonly onHeld: () => void;
}

/** Captures that become snapshots only by `commit`. Disposing of it discards them otherwise. */
export interface UrgentSnapshot extends AsyncDisposable {
  /** Resolves when the writers go on, also after a failure. */
  readonly released: Promise<void>;
  /**
   * Lets the writers go on without a snapshot. Does nothing once they have gone on.
   * @param why a clause for users
   * @param volumes if it holds none of these any more, it goes on
   */
  giveUp(why: string, volumes?: readonly string[]): void;
  /**
   * Makes the captures snapshots. After a failure, some of the volumes may have theirs.
   * @throws why there are no captures; `no_space`; `conflict` if an operation keeps one of the volumes
   */
  commit(): Promise<void>;
}

/**
 * Checks that a user's deletion of a snapshot breaks no project snapshot.
 * @param snapshots those of the volume
 * @throws `conflict`
 */
export function rejectPartOfProject(
  snapshots: readonly Snapshot[],
  { volume, name }: SnapshotReference,
): void {
  const project = snapshots.find((one) => one.name === name)?.project;
  if (project === undefined) return;
  throw new AppError(
    'conflict',
    `${volume}@${name} is a part of snapshot ${name} of project ${project}, which cannot be rolled back without it. To delete that whole ` +
      `snapshot, run "docker openebs snapshot rm -p ${project} ${name}" on the host of the project. To delete only this part, use --force`,
  );
}
