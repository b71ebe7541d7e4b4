/** When and where a whole project is backed up and rehearsed. It needs only the records. */
import type { VolumeRecord } from '../../../cluster/state/records.js';
import {
  formatSchedule,
  parseSchedule,
  type Period,
  periods,
  type Schedule,
} from '../../../lib/time-schedule.js';
import type { KnownVolumes } from '../../../volumes/records/known-volumes.js';
import type { ProjectRecord } from '../../projects/front.js';
import { type BackupPlan, backupPlanOf } from '../backup-plan.js';
import { repositoryRecord } from '../repositories/repository-record.js';
import { backupKeys, type CachedRecords, knownDefault, knownRepositoryNames } from '../records.js';

export type PlanRecords = CachedRecords & Pick<KnownVolumes, 'readableVolume'>;
export type PlannedProject = Pick<ProjectRecord, 'places' | 'protection'>;

/** For a protected project, unless the user or the cluster's default says something else. */
const DEFAULT_SCHEDULE = 'daily:7,weekly:4';

/**
 * A protected project has its own plan, as soon as there is a repository. Any other one has that of its
 * volumes: their schedule is a promise for the whole application.
 */
export function projectPlanOf(records: PlanRecords, { places, protection }: PlannedProject): BackupPlan {
  const defaults = knownDefault(records);
  if (protection === undefined) {
    return unionOf(volumeRecordsOf(records, places).map((volume) => backupPlanOf(volume, defaults)));
  }
  const { options, since } = protection;
  const hasRepository = knownRepositoryNames(records).length > 0;
  const schedule = hasRepository ? wantedScheduleOf(records, protection) : new Map<Period, number>();
  const verification = options['backup-verify'] ?? (schedule.size > 0 ? 'monthly' : 'none');
  return {
    schedule,
    repository: [options['backup-repo'], defaults?.backupRepository].find(Boolean) ?? '',
    verification: periods.find((period) => period === verification) ?? null,
    since: [since, firstRepositoryAt(records)].reduce((one, other) => (one > other ? one : other)),
    verificationSince: since,
    rehearsals: rehearsalsOf(options['backup-verify']),
  };
}

function rehearsalsOf(option: string | undefined): NonNullable<BackupPlan['rehearsals']> {
  if (option === undefined) return 'nothing';
  return option === 'none' ? 'ended' : 'wanted';
}

function firstRepositoryAt({ cache }: PlanRecords): string {
  const repositories = repositoryRecord.decodeAll(cache.list(backupKeys.repositories));
  return repositories.map(({ createdAt }) => createdAt).toSorted()[0] ?? '';
}

/** Returns the schedule that a protected project has as soon as there is a repository. */
export function wantedScheduleOf(
  records: PlanRecords,
  { options }: NonNullable<PlannedProject['protection']>,
): Schedule {
  const text = [options['backup'], knownDefault(records)?.backupSchedule].find(Boolean) ?? DEFAULT_SCHEDULE;
  return parseSchedule(text) ?? new Map<Period, number>();
}

export function volumeRecordsOf(records: PlanRecords, places: PlannedProject['places']): VolumeRecord[] {
  return places
    .filter(({ kind }) => kind === 'volume')
    .flatMap(({ source }) => records.readableVolume(source) ?? []);
}

/** Keeps the largest number of each period. */
function unionOf(all: readonly BackupPlan[]): BackupPlan {
  const plans = all.filter(({ schedule }) => schedule.size > 0);
  const counts = plans.flatMap(({ schedule }) => [...schedule]).toSorted(([, one], [, other]) => one - other);
  const since =
    plans
      .map((plan) => plan.since)
      .toSorted()
      .at(-1) ?? '';
  return {
    schedule: new Map(counts),
    repository: plans[0]?.repository ?? '',
    verification: null,
    rehearsals: 'wanted',
    since,
    verificationSince: since,
  };
}

/** Returns the value of the option `backup` that gives a volume this plan. */
export function scheduleTextOf({ schedule }: BackupPlan): string {
  return formatSchedule(schedule) || 'none';
}
