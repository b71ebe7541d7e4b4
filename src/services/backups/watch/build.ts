/** Puts the parts together that report on backups and verify them. */
import type { Operations } from '../../../operations/operations.js';
import { Integrity } from '../repositories/integrity.js';
import type { Restic } from '../restic/restic.js';
import type { Notifications } from '../../../cluster/notifications/notifications.js';
import { Reports, type ReportsDeps } from './reports.js';
import { VerificationSchedules } from './verification-schedules.js';
import { type VerificationDeps, Verifications } from './verification.js';

export interface WatchParts extends Omit<VerificationDeps, 'reports'>, Pick<ReportsDeps, 'events'> {
  readonly restic: Restic;
  readonly notifications: Notifications;
  readonly operations: Operations;
}

export interface BackupWatch {
  readonly reports: Reports;
  readonly integrity: Integrity;
  readonly verifications: Verifications;
  readonly schedules: VerificationSchedules;
}

export function buildBackupWatch(parts: WatchParts): BackupWatch {
  const { events, node, notifications, operations, populator, records, repositories, restic, pools } = parts;
  const reports = new Reports({ records, notifications, events });
  const verifications = new Verifications({
    node,
    records,
    operations,
    pools,
    populator,
    repositories,
    restic,
    reports,
  });
  const schedules = new VerificationSchedules({
    node,
    records,
    operations,
    reports,
    verifications,
  });
  const integrity = new Integrity({ restic, repositories, reports });
  return { reports, integrity, verifications, schedules };
}
