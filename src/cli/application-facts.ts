/**
 * What the services know about an application, as values for scripts. A field is null if the application has
 * no such thing, and missing if its service cannot tell, for example while etcd does not answer.
 */
export interface ApplicationFacts {
  /** `project protect` has run for it. */
  readonly isProtected?: boolean;
  /** Each update gets a snapshot. */
  readonly undoesUpdates?: boolean;
  /** The places whose data a rollback does not restore. */
  readonly placesWithoutUndo?: readonly string[];
  /** This and `backupSchedule` are null unless each of its volumes has a schedule. */
  readonly snapshotSchedule?: string | null;
  /** This and `lastBackupAt` are those of the volume that has waited longest, and null if one has none. */
  readonly lastSnapshotAt?: string | null;
  readonly backupSchedule?: string | null;
  readonly lastBackupAt?: string | null;
  /** Such as `failed` or `overdue`. */
  readonly backupProblem?: string | null;
  /** The last rehearsal that has succeeded. */
  readonly lastRehearsalAt?: string | null;
  readonly hasRehearsalFailed?: boolean;
  /** The project that it is a copy of, and when that was made. Only its own host knows these. */
  readonly copyOf?: string | null;
  readonly copiedAt?: string | null;
  /** The name of a host. */
  readonly standby?: string | null;
  /** Null unless it has asked for failover. */
  readonly failover?: 'ready' | 'preparing' | 'unready' | 'down' | 'stopped' | 'starting' | 'failed' | null;
}
