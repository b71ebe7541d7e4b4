/** Messages about making backups. */
import type { OptionTexts } from '../../services/backups/defaults.js';
import type { BackupResult, NewBackup } from '../../services/backups/making/backup-service.js';
import type { SnapshotCost } from '../../dataplane/pools/snapshots.js';

/** POST /v1/backup-runs, which answers with `BegunMessage`, and POST /v1/backup-runs/cost. */
export type NewBackupRequest = NewBackup;

/** The answer to POST /v1/backup-runs/cost. */
export interface BackupCostMessage {
  /** Null if that backup runs already. */
  readonly cost: SnapshotCost | null;
}

/** GET /v1/backup-runs/OPERATION */
export type BackupResultMessage = BackupResult;

/** GET and POST /v1/backup-default. A POST changes only the options that it names. */
export interface BackupDefaultMessage {
  readonly options: OptionTexts;
}
