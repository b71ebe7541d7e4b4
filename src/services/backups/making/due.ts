/**
 * Says from the records in memory whether a scheduled backup may be due. The run then decides by what the
 * repository has (retention.ts).
 */
import { duePeriods, periods } from '../../../lib/time-schedule.js';
import type { VolumeRecord } from '../../../cluster/state/records.js';
import { type BackupPlan, backupPlanOf, projectPlanOf } from '../backup-plan.js';
import type { VolumeRecords } from '../../../volumes/records/volume-records.js';
import type { ProjectRecord } from '../../projects/front.js';
import { knownSummary } from '../projects/summaries.js';
import type { Repository } from '../restic/restic.js';
import type { BackupDeps } from '../deps.js';
import { isComplete } from './run-volumes.js';
import { knownDefault } from '../records.js';
import { backupFields, type BackupFields } from '../volume-fields.js';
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
  const last = backupFields.of(volume).scheduledBackup;
  return isScheduled(records, volume) && isDue(repositories, volumePlanOf(records, volume), last, now);
}

export function isProjectDue(
  { records, repositories, summaries }: BackupDeps,
  project: ProjectRecord,
): boolean {
  const { scheduled } = knownSummary(summaries, project);
  return isDue(repositories, projectPlanOf(records, project), scheduled, new Date());
}

/**
 * Names the last rollback, restore and move, unless a backup has followed, or the project is down. Without an
 * extra backup, the newest one would have a state that the user has given up, or the paths of another host.
 */
export function unfollowedChangeOf(
  { records, summaries }: BackupDeps,
  project: ProjectRecord,
): string | undefined {
  const { generation = '', hasContainers, rolledBack } = project;
  const change = `${String(generation)} ${rolledBack?.at(-1)?.to ?? ''}`.trim();
  const isFollowed = change === '' || change === knownSummary(summaries, project).followedChange;
  return isFollowed || !hasContainers || projectPlanOf(records, project).schedule.size === 0
    ? undefined
    : change;
}

function isDue(
  repositories: Repositories,
  plan: BackupPlan,
  last: BackupFields['scheduledBackup'],
  now: Date,
): boolean {
  const counts = last !== undefined && last.repositoryId === repositoryOf(repositories, plan)?.id;
  return duePeriods(plan.schedule, counts ? [{ createdAt: last.at, periods }] : [], now).length > 0;
}
