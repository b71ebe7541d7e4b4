/** Puts the parts together that report on backups and verify them. */
import type { Operations } from '../../../operations/operations.js';
import type { State } from '../../../cluster/state/state.js';
import type { VolumeDeps } from '../../../volumes/deps.js';
import { Integrity } from '../repositories/integrity.js';
import type { Restic } from '../restic/restic.js';
import { Notifications } from '../../../cluster/notifications/notifications.js';
import { Reports, type ReportsDeps } from './reports.js';
import { VerificationSchedules } from './verification-schedules.js';
import { type VerificationDeps, Verifications } from './verification.js';

/** What these parts need from the rest of the plugin. */
export interface WatchParts
  extends Omit<VerificationDeps, 'reports'>, Pick<VolumeDeps, 'duplicate'>, Pick<ReportsDeps, 'events'> {
  readonly restic: Restic;
  readonly state: State;
  readonly operations: Operations;
}

/** What the rest of the plugin gets. */
export interface BackupWatch {
  readonly notifications: Notifications;
  readonly reports: Reports;
  readonly integrity: Integrity;
  readonly verifications: Verifications;
  readonly schedules: VerificationSchedules;
}

/** Builds the parts. */
export function buildBackupWatch(parts: WatchParts): BackupWatch {
  const notifications = new Notifications(parts.state);
  const reports = new Reports({ ...parts, notifications });
  const verifications = new Verifications({ ...parts, reports });
  const schedules = new VerificationSchedules({ ...parts, reports, verifications });
  const integrity = new Integrity({ ...parts, reports });
  return { notifications, reports, integrity, verifications, schedules };
}
