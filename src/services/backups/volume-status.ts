import type { Finding } from '../../lib/finding.js';

declare module '../../volumes/requests/volume-service.js' {
  /** What backups add to `docker volume inspect`. */
  interface VolumeStatus {
    /** The options `backup`, `backup-repo` and `backup-verify`. */
    readonly backupSchedule?: string;
    readonly backupRepository?: string;
    readonly backupVerification?: string;
    /** The moment whose data its last backup has, RFC 3339; missing: it has none. */
    readonly lastBackupAt?: string;
    /** Name of the repository that has this backup. */
    readonly lastBackupIn?: string;
    /** When a backup was last restored and compared, RFC 3339; missing: never. */
    readonly backupVerifiedAt?: string;
    /** Backups and verifications that have failed or are overdue; missing: none. */
    readonly backupProblems?: readonly Finding[];
  }
}
