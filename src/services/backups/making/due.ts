/**
 * Says from the records in memory whether a scheduled backup may be due. The run then decides by what the
 * repository has (retention.ts).
 */
import { duePeriods, periods } from '../../../lib/time-schedule.js';
import type { VolumeRecord } from '../../../cluster/state/records.js';
import { type BackupPlan, backupPlanOf } from '../backup-plan.js';
import type { VolumeRecords } from '../../../volumes/records/volume-records.js';
import type { Repository } from '../restic/restic.js';
import type { BackupDeps } from '../deps.js';
import { isComplete } from './run.js';
import { knownDefault } from '../records.js';
import { backupFields } from '../volume-fields.js';
import type { Repositories } from '../repositories/repositories.js';

export function volumePlanOf(records: VolumeRecords, volume: VolumeRecord): BackupPlan {
  return backupPlanOf(volume, knownDefault(records));
}

/** A plan that names no repository uses the default one, which is the first. */
export function repositoryOf(repositories: Repositories, { repository }: BackupPlan): Repository | undefined {
  return repositories.known().find(({ name }) => repository === '' || name === repository);
}

export function isScheduled(records: VolumeRecords, volume: VolumeRecord): boolean {
  return volumePlanOf(records, volume).schedule.size > 0 && isComplete(volume);
}

export function mayBeDue({ records, repositories }: BackupDeps, volume: VolumeRecord, now: Date): boolean {
  if (!isScheduled(records, volume)) return false;
  const plan = volumePlanOf(records, volume);
  const last = backupFields.of(volume).scheduledBackup;
  if (!last || last.repositoryId !== repositoryOf(repositories, plan)?.id) return true;
  return duePeriods(plan.schedule, [{ createdAt: last.at, periods }], now).length > 0;
}
