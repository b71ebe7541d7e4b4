/** Adds to the problems of any subject (problems.ts) those that only a volume has. */
import { isLargeLoss } from '../../lib/sharp-drops.js';
import { roundSize } from '../../lib/size.js';
import type { VolumeRecord } from '../../cluster/state/records.js';
import { count } from '../../lib/text.js';
import { type BackupPlan, backupPlanOf, lostSchedulesOf } from './backup-plan.js';
import type { KnownVolumes } from '../../volumes/records/known-volumes.js';
import { type BackupProblem, bySeverity, problemsOf } from './problems.js';
import { knownDefault, type BackupDefaultRecord, type CachedRecords } from './records.js';
import {
  backupFields,
  type BackupFields,
  type BackupSummary,
  type SizeDrop,
  summaryOf,
} from './volume-fields.js';

/** What is known about the backups of a volume now. */
export interface BackupHealth extends BackupSummary {
  readonly plan: BackupPlan;
  /** The most serious one is first. */
  readonly problems: readonly BackupProblem[];
}

/** Never throws: a damaged default must not prevent Docker from listing volumes. */
export function backupHealthOf(records: CachedRecords, volume: VolumeRecord): BackupHealth {
  const defaults = knownDefault(records);
  const plan = backupPlanOf(volume, defaults);
  return { ...summaryOf(volume), plan, problems: problemsOfVolume(volume, plan, defaults) };
}

/** Returns the health of each volume that has backups or should have them, by volume name. */
export function backupHealthOfAll(
  records: CachedRecords & Pick<KnownVolumes, 'volumes'>,
): Record<string, BackupHealth> {
  const all = records.volumes().map((volume) => [volume.name, backupHealthOf(records, volume)] as const);
  return Object.fromEntries(
    all.filter(
      ([, { last, plan, problems }]) => last !== undefined || plan.schedule.size + problems.length > 0,
    ),
  );
}

/**
 * Returns the summary after the user has changed these options. Turning a schedule off clears its failure.
 */
export function withChangedPlan(
  summary: BackupSummary,
  { backupSchedule, backupVerification }: Partial<BackupFields>,
): BackupSummary {
  return {
    ...summary,
    plannedAt: new Date().toISOString(),
    failure: backupSchedule === 'none' ? undefined : summary.failure,
    verifyFailure: backupVerification === 'none' ? undefined : summary.verifyFailure,
  };
}

/**
 * Returns the summary after the user has released the current size drops. `isForGood` also releases future
 * ones.
 */
export function withReleasedDrops(summary: BackupSummary, isForGood: boolean): BackupSummary {
  const earlier = summary.releasedDrops === 'all' ? undefined : summary.releasedDrops;
  const releasedDrops = isForGood ? 'all' : (summary.drops?.at(-1)?.after ?? earlier);
  return { ...summary, drops: undefined, releasedDrops, releasedAt: new Date().toISOString() };
}

/** Returns the sequence number in this repository up to which the user has released all size drops. */
export function releasedUpTo(summary: BackupSummary, repositoryId: string): number {
  const released = summary.releasedDrops;
  if (released === 'all') return Infinity;
  return released?.repositoryId === repositoryId ? released.sequence : 0;
}

/** The text completes a message that starts with "volume db: ". */
export function describeDrop({ before, fromBytes, toBytes }: SizeDrop): string {
  const sizes = `from ${roundSize(fromBytes).text} to ${roundSize(toBytes).text}`;
  return `its files have shrunk ${sizes}, so backup ${before.id.slice(0, 8)} of ${before.at} does not expire`;
}

/** Tells each large loss, but only the last small one: rotated logs have one each month. */
function describeDrops(drops: readonly SizeDrop[]): string {
  const shown = drops.some(isLargeLoss) ? drops.filter(isLargeLoss) : drops.slice(-1);
  const others = drops.length - shown.length;
  const rest = others === 0 ? '' : `. The same holds for ${count(others, 'other backup')}`;
  return shown.map(describeDrop).join('. Also, ') + rest;
}

function problemsOfVolume(
  volume: VolumeRecord,
  plan: BackupPlan,
  defaults: BackupDefaultRecord | null,
): BackupProblem[] {
  if (volume.status !== 'ready') return [];
  const summary = summaryOf(volume);
  const { damage, drops = [], formerSchedules, last } = summary;
  const problems = problemsOf(summary, plan, Date.now());
  if (damage && damage.repository === last?.repository)
    problems.push({ kind: 'damaged', text: damage.reason });
  const options = lostSchedulesOf(formerSchedules, backupFields.of(volume), defaults);
  if (options.length > 0)
    problems.push({
      kind: 'schedule lost',
      text: `the restore has not brought back ${options.join(' ')}`,
      options,
    });
  if (drops.length > 0)
    problems.push({
      kind: drops.some(isLargeLoss) ? 'shrunk' : 'shrunk a little',
      text: describeDrops(drops),
    });
  return problems.toSorted(bySeverity);
}
