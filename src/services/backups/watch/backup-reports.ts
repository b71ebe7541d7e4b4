/** The contract by which backups, restores and verifications report how they have ended. */
import type { Ctx } from '../../../context.js';
import type { Decline } from '../../../lib/sharp-drops.js';
import type { VolumeKey } from '../../../volumes/records/volume-records.js';
import type { Backup } from '../format.js';
import type { Repository } from '../restic/restic.js';
import type { KnownBackup } from '../summary.js';

/**
 * Records the end of a run in the summary of its volumes and in the journal, and announces a success. Each
 * call can be repeated, and ignores volumes that were removed. It rejects only if shared state is
 * unavailable, never because of a URL.
 */
export interface BackupReports {
  /** Call it once for the whole run, when the repository has all of it. */
  backedUp(ctx: Ctx, subject: string, backups: readonly VolumeBackup[]): Promise<void>;
  /** Call it also if a schedule cannot begin the backup, but not for a cancellation. */
  backupFailed(ctx: Ctx, run: FailedRun): Promise<void>;
  /**
   * Call it when a schedule has removed the old backups of these volumes, or has failed to for this reason.
   */
  retentionEnded(ctx: Ctx, volumes: readonly VolumeKey[], failure: string | null): Promise<void>;
  /**
   * Call it after each check of the repository with this name. `damage` is the error's message, or null if it
   * is intact.
   */
  repositoryChecked(ctx: Ctx, repository: string, damage: string | null): Promise<void>;
  /** Call it after each scheduled backup with all sharp drops of the volume. */
  dropsFound(
    ctx: Ctx,
    volume: VolumeKey,
    repository: Pick<Repository, 'id' | 'name'>,
    drops: readonly Decline<Backup>[],
  ): Promise<void>;
  /**
   * Call it after restoring a backup of the volume's own lineage. That backup becomes its last one, unless it
   * has a newer one.
   */
  restored(ctx: Ctx, restored: RestoreReport): Promise<void>;
}

/** A volume with the backup from which it was restored. */
export interface RestoreReport extends VolumeBackup {
  /** The values of `backup` and `backup-verify` at the time of that backup. */
  readonly formerSchedules?: Readonly<Record<string, string>> | undefined;
}

/** A volume with one of its backups. */
export interface VolumeBackup {
  readonly volume: VolumeKey;
  readonly backup: KnownBackup;
}

export interface FailedRun {
  readonly volumes: readonly VolumeKey[];
  /** For users, with the remedy, and without secrets. */
  readonly reason: string;
  /** Set if it was the backup of a whole project. */
  readonly project?: string | undefined;
}
