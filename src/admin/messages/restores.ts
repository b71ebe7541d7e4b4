/** Messages about restores of backups. */
export type {
  BeginRequest as BeginRestoreRequest,
  BegunRestore,
  PlannedRestore,
  ProjectBackup,
  RestoredProject,
  RestorePlan,
  RestoreRequest,
} from '../../services/backups/restore/restore-requests.js';
