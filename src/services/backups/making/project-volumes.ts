/**
 * Says which volumes are parts of a protected project, and so no subjects of their own. A volume is one until
 * the user gives it another schedule or repository.
 *
 * The record of such a volume has a copy of the project's schedule. That begins no backup. It says how many
 * backups stay, and keeps the volume safe if the project or its host goes away.
 */
import type { VolumeRecord } from '../../../cluster/state/records.js';
import type { Ctx } from '../../../context.js';
import { formatSchedule } from '../../../lib/time-schedule.js';
import type { ProjectRecord } from '../../projects/front.js';
import { withChangedPlan } from '../backup-health.js';
import { projectPlanOf, repositoryNamesOf, volumePlanOf, volumeRecordsOf } from '../backup-plan.js';
import type { BackupDeps } from '../deps.js';
import { backupFields, type BackupFields, withSummary } from '../volume-fields.js';
import { repositoryOf } from './due.js';

export function partsOf({ records, repositories }: BackupDeps, project: ProjectRecord): VolumeRecord[] {
  const plan = projectPlanOf(records, project);
  if (project.protection === undefined || plan.schedule.size === 0) return [];
  const repository = repositoryOf(repositories, plan);
  const places = project.places.filter(({ isLeftOut }) => !isLeftOut);
  return volumeRecordsOf(records, places).filter(
    (volume) =>
      followsProject(volume) &&
      repositoryOf(repositories, volumePlanOf(records, volume))?.id === repository?.id,
  );
}

/** Returns the volumes whose copy of the schedule is outdated, each with its new fields. */
export function outdatedVolumesOf(
  { records }: BackupDeps,
  project: ProjectRecord,
): (readonly [VolumeRecord, Partial<BackupFields>])[] {
  if (project.protection === undefined) return [];
  const plan = projectPlanOf(records, project);
  return project.places.flatMap(({ isLeftOut, kind, source }) => {
    const volume = kind === 'volume' ? records.readableVolume(source) : null;
    if (volume === null) return [];
    const now = backupFields.of(volume);
    const backupSchedule = (!isLeftOut && formatSchedule(plan.schedule)) || 'none';
    const backupRepository = repositoryNamesOf(project.protection)[0] ?? now.backupRepository;
    const isCurrent = now.backupSchedule === backupSchedule && now.backupRepository === backupRepository;
    return (isLeftOut || followsProject(volume)) && !isCurrent
      ? [[volume, { backupSchedule, backupRepository, scheduleOfProject: backupSchedule }] as const]
      : [];
  });
}

export async function passOnSchedule(ctx: Ctx, deps: BackupDeps, project: ProjectRecord): Promise<void> {
  for (const [volume, changes] of outdatedVolumesOf(deps, project))
    await deps.records.change(ctx, volume, (now) =>
      withSummary(backupFields.with(now, changes), (summary) => withChangedPlan(summary, changes)),
    );
}

function followsProject(volume: VolumeRecord): boolean {
  const { backupSchedule, scheduleOfProject } = backupFields.of(volume);
  return ['', scheduleOfProject].includes(backupSchedule);
}
