/** When and where a volume or a project is backed up and proven. It needs only the records. */
import { AppError } from '../../errors.js';
import { few, quote } from '../../lib/text.js';
import {
  formatSchedule,
  parseSchedule,
  type Period,
  periods,
  type Schedule,
} from '../../lib/time-schedule.js';
import type { VolumeRecord } from '../../cluster/state/records.js';
import type { KnownVolumes } from '../../volumes/records/known-volumes.js';
import type { ProjectRecord } from '../projects/front.js';
import {
  type BackupDefaultRecord,
  backupKeys,
  type CachedRecords,
  knownDefault,
  knownRepositoryNames,
} from './records.js';
import { repositoryRecord } from './repositories/repository-record.js';
import { backupFields, summaryOf } from './volume-fields.js';

export interface BackupPlan {
  /** Empty: only by hand. */
  readonly schedule: Schedule;
  /** Name of the repository; empty: the default one. */
  readonly repository: string;
  /** How often its last backup is verified; null: only by hand. */
  readonly verification: Period | null;
  /** Since when this schedule applies, RFC 3339. */
  readonly since: string;
  /** The same for `verification`. */
  readonly verificationSince: string;
  /** Only for a project, whose verifications are rehearsals: what the user has said about them. */
  readonly rehearsals?: 'wanted' | 'nothing' | 'ended';
}

export type PlanRecords = CachedRecords & Pick<KnownVolumes, 'readableVolume'>;
export type PlannedProject = Pick<ProjectRecord, 'places' | 'protection'>;

/** For a protected project, unless the user or the cluster's default says something else. */
const DEFAULT_SCHEDULE = 'daily:7,weekly:4';

/** Returns the plan of a volume. Its own options override the cluster's default. */
export function backupPlanOf(volume: VolumeRecord, defaults: BackupDefaultRecord | null): BackupPlan {
  const own = backupFields.of(volume);
  const followed = own.backupSchedule === '' ? defaults : null;
  const verification = own.backupVerification || defaults?.backupVerification;
  return {
    schedule: parseSchedule((followed ?? own).backupSchedule) ?? new Map<Period, number>(),
    repository: own.backupRepository || (defaults?.backupRepository ?? ''),
    verification: periods.find((period) => period === verification) ?? null,
    since: lastChangeOf(volume, followed),
    verificationSince: lastChangeOf(volume, defaults),
  };
}

/** Like `backupPlanOf`, with the default that this host has in memory. */
export function volumePlanOf(records: CachedRecords, volume: VolumeRecord): BackupPlan {
  return backupPlanOf(volume, knownDefault(records));
}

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
    repository: [repositoryNamesOf(protection)[0], defaults?.backupRepository].find(Boolean) ?? '',
    verification: periods.find((period) => period === verification) ?? null,
    since: [since, firstRepositoryAt(records)].reduce((one, other) => (one > other ? one : other)),
    verificationSince: since,
    rehearsals: rehearsalsOf(options['backup-verify']),
  };
}

/** Returns the names in the option `backup-repo`. Those after the first are its further repositories. */
export function repositoryNamesOf(protection: PlannedProject['protection']): string[] {
  return protection?.options['backup-repo']?.split(',') ?? [];
}

export function furtherRepositoriesOf({ protection }: Pick<PlannedProject, 'protection'>): string[] {
  return repositoryNamesOf(protection).slice(1);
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

/**
 * Returns the options `backup` and `backup-verify` that give a volume this plan. It leaves out those that are
 * `none`.
 */
export function schedulesOf({
  schedule,
  verification,
}: Pick<BackupPlan, 'schedule' | 'verification'>): Record<string, string> {
  return {
    ...(schedule.size > 0 && { backup: formatSchedule(schedule) }),
    ...(verification !== null && { 'backup-verify': verification }),
  };
}

/**
 * Returns the valid schedules of a backup's description. Anybody with the repository's password can forge
 * them.
 */
export function parseSchedules(texts: Readonly<Record<string, string>> = {}): Record<string, string> {
  return schedulesOf({
    schedule: parseSchedule(texts['backup'] ?? '') ?? new Map<Period, number>(),
    verification: periods.find((period) => period === texts['backup-verify']) ?? null,
  });
}

/**
 * Returns `OPTION=VALUE` for each schedule that a volume had before its restore, unless the user has set that
 * option since, on the volume or as the default. `none` counts as a value.
 */
export function lostSchedulesOf(
  former: Readonly<Record<string, string>> | undefined,
  volume: Readonly<Record<'backupSchedule' | 'backupVerification', string>>,
  defaults: BackupDefaultRecord | null,
): string[] {
  const chosen: Readonly<Record<string, string | undefined>> = {
    backup: volume.backupSchedule || defaults?.backupSchedule,
    'backup-verify': volume.backupVerification || defaults?.backupVerification,
  };
  return Object.entries(former ?? {})
    .filter(([name]) => !chosen[name])
    .map(([name, value]) => `${name}=${value}`);
}

function lastChangeOf(volume: VolumeRecord, defaults: BackupDefaultRecord | null): string {
  const changes = [volume.createdAt, summaryOf(volume).plannedAt ?? '', defaults?.since ?? ''];
  return changes.reduce((one, other) => (one > other ? one : other));
}

/**
 * Returns the error for a repository that is not among those of the cluster. An empty name stands for the
 * default one.
 */
export function missingRepositoryError(name: string, existing: readonly string[]): AppError {
  const which = name === '' ? '' : ` ${quote(name)}`;
  const remedy =
    existing.length === 0
      ? 'add one with "docker openebs backup repo add NAME URL"'
      : `use ${few(existing)}, or add it with "docker openebs backup repo add"`;
  return new AppError('not_found', `there is no backup repository${which}: ${remedy}`);
}

/**
 * Checks the option `backup-repo`, so that a typo is reported now and not at the first backup.
 * @throws `invalid_argument`
 */
export function checkRepositoryOption(records: CachedRecords, name = ''): void {
  if (name === '') return;
  const existing = knownRepositoryNames(records);
  if (existing.includes(name)) return;
  throw new AppError(
    'invalid_argument',
    `option backup-repo: ${missingRepositoryError(name, existing).message}`,
  );
}

/** Returns the ID of the series to which the backups of the volume belong. */
export function lineageOf(volume: VolumeRecord): string {
  return backupFields.of(volume).lineage ?? volume.id;
}
