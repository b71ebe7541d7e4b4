/**
 * Lists the schedule, the next run and the last result of each project and volume. It reads only from memory.
 */
import type { VolumeRecord } from '../../cluster/state/records.js';
import { duePeriods, formatSchedule, periods, type Schedule } from '../../lib/time-schedule.js';
import { volumesOf } from '../projects/front.js';
import { projectProblemsOf } from './projects/extension.js';
import { backupPlanOf, projectPlanOf, volumeRecordsOf } from './backup-plan.js';
import type { BackupDeps } from './deps.js';
import type { ProjectProblems } from './findings.js';
import { knownSummary, type ProjectBackupSummary } from './projects/summaries.js';
import { knownDefault } from './records.js';
import { type AppendOnlyRepository, knownAppendOnly } from './repositories/append-only.js';
import { backupFields, summaryOf } from './volume-fields.js';

export interface ListedPlan extends Pick<ProjectBackupSummary, 'failure' | 'last'> {
  readonly name: string;
  /** Empty: it has none. */
  readonly schedule: string;
  /** RFC 3339. `due`: a backup is due or is being retried. Null: it has no schedule. */
  readonly nextAt: string | null;
}

export interface ListedProjectPlan
  extends ListedPlan, ProjectProblems, Pick<ProjectBackupSummary, 'rehearsal' | 'rehearsalFailure'> {
  readonly host: string;
  /** Its volumes then follow its schedule, although their records can lag behind. */
  readonly isProtected?: boolean;
}

export interface PlanList {
  readonly projects: readonly ListedProjectPlan[];
  readonly volumes: readonly ListedPlan[];
  /** The repositories in which no schedule can remove a backup. */
  readonly appendOnly: readonly AppendOnlyRepository[];
}

const MINUTE_MS = 60_000;
const LONGEST_PERIOD_MINUTES = 32 * 24 * 60;

export function listPlans({ projects, records, summaries }: BackupDeps, now: Date): PlanList {
  const defaults = knownDefault(records);
  const planOf = (volume: VolumeRecord): ListedPlan => {
    const { schedule } = backupPlanOf(volume, defaults);
    const { failure, last } = summaryOf(volume);
    const nextAt = nextRunOf(schedule, backupFields.of(volume).scheduledBackup?.at, now);
    return { name: volume.name, schedule: formatSchedule(schedule), nextAt, last, failure };
  };
  const plans = projects.owners().map((project): ListedProjectPlan => {
    const { schedule } = projectPlanOf(records, project);
    const { failure, last, rehearsal, rehearsalFailure, scheduled } = knownSummary(summaries, project);
    // The schedules of its volumes start the backups of a project that is not protected.
    const runs = project.protection
      ? [nextRunOf(schedule, scheduled?.at, now)]
      : volumeRecordsOf(records, project.places).map((volume) => planOf(volume).nextAt);
    return {
      name: project.name,
      host: records.nodeName(project.node),
      ...(project.protection && { isProtected: true }),
      schedule: formatSchedule(schedule),
      nextAt: runs.includes('due') ? 'due' : (runs.filter(Boolean).toSorted()[0] ?? null),
      last,
      failure,
      rehearsal,
      rehearsalFailure,
      volumes: volumesOf(project),
      problems: projectProblemsOf({ records, summaries }, project).map(({ code }) => code),
    };
  });
  return { projects: plans, volumes: records.volumes().map(planOf), appendOnly: knownAppendOnly(records) };
}

/**
 * Returns `ListedPlan.nextAt`.
 * @param lastAt the time of the last scheduled backup
 */
export function nextRunOf(schedule: Schedule, lastAt: string | undefined, now: Date): string | null {
  if (schedule.size === 0) return null;
  const isDue = (copyAt: string, time: Date) =>
    duePeriods(schedule, [{ createdAt: copyAt, periods }], time).length > 0;
  if (lastAt === undefined || isDue(lastAt, now)) return 'due';
  // A binary search for the minute, because days can begin at any one, and differ in length.
  let notYet = Math.floor(now.getTime() / MINUTE_MS);
  let due = notYet + LONGEST_PERIOD_MINUTES;
  while (due - notYet > 1) {
    const middle = Math.floor((notYet + due) / 2);
    if (isDue(lastAt, new Date(middle * MINUTE_MS))) due = middle;
    else notYet = middle;
  }
  return new Date(due * MINUTE_MS).toISOString();
}
