/**
 * Says from the records in memory whether a scheduled backup may be due. The run then decides by what the
 * repository has (retention.ts).
 */
import { duePeriods, periods } from '../../../lib/time-schedule.js';
import type { VolumeRecord } from '../../../cluster/state/records.js';
import { type BackupPlan, furtherRepositoriesOf, volumePlanOf } from '../backup-plan.js';
import type { VolumeRecords } from '../../../volumes/records/volume-records.js';
import { type ProjectRecord, volumesOf } from '../../projects/front.js';
import type { Subject } from '../subject.js';
import type { Repository } from '../restic/restic.js';
import type { BackupDeps } from '../deps.js';
import { isRestoring } from '../../../volumes/records/volume.js';
import { backupFields, type BackupFields } from '../volume-fields.js';
import type { Repositories } from '../repositories/repositories.js';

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
  { repositories }: BackupDeps,
  { protection }: ProjectRecord,
  { plan, summary }: Subject,
): boolean {
  if (protection === undefined) return false;
  const now = new Date();
  // `project protect` may have added places.
  const isOutdated = (summary.scheduled?.at ?? '') < plan.since && plan.since <= now.toISOString();
  return isDue(repositories, plan, isOutdated ? undefined : summary.scheduled, now);
}

/**
 * Names the last rollback, restore and move, unless a backup has followed, or the project is down. Without an
 * extra backup, the newest one would have a state that the user has given up, or the paths of another host.
 */
export function unfollowedChangeOf(project: ProjectRecord, { plan, summary }: Subject): string | undefined {
  const { generation = '', hasContainers, rolledBack } = project;
  const change = `${String(generation)} ${rolledBack?.at(-1)?.to ?? ''}`.trim();
  const isFollowed = change === '' || change === summary.followedChange;
  return isFollowed || !hasContainers || plan.schedule.size === 0 ? undefined : change;
}

/**
 * Returns the project that sends the volume to this further repository, if any. The record of a volume tells
 * only of its own repository, and the project has the results in the others.
 */
export function senderOf(
  deps: BackupDeps,
  volume: VolumeRecord,
  repository: string,
): ProjectRecord | undefined {
  const sender = deps.projects
    .owners()
    .find((one) => furtherRepositoriesOf(one).includes(repository) && volumesOf(one).includes(volume.name));
  return sender && repositoryOf(deps.repositories, volumePlanOf(deps.records, volume))?.name !== repository
    ? sender
    : undefined;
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

/** False while a clone, a restore or an import has not given the volume all of its files. */
export function isComplete(volume: VolumeRecord): boolean {
  return (
    volume.status === 'ready' &&
    volume.cloning === undefined &&
    volume.populating === undefined &&
    !isRestoring(volume)
  );
}
