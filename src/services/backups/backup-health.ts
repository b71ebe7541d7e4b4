/** Adds to the problems of any subject (problems.ts) those that only a volume has. */
import { isLargeLoss } from '../../lib/sharp-drops.js';
import { roundSize } from '../../lib/size.js';
import type { VolumeRecord } from '../../cluster/state/records.js';
import { count } from '../../lib/text.js';
import { about, type Finding, note, wrong } from '../../lib/finding.js';
import { advice, command } from '../../lib/remedy.js';
import { type BackupPlan, lostSchedulesOf } from './backup-plan.js';
import type { KnownVolumes } from '../../volumes/records/known-volumes.js';
import { bySeverity } from './findings.js';
import { backupProblemsOf, proofProblemsOf } from './problems.js';
import { knownDefault, type CachedRecords } from './records.js';
import { volumeSubject } from './subject.js';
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
  readonly problems: readonly Finding[];
}

/** Never throws: a damaged default must not prevent Docker from listing volumes. */
export function backupHealthOf(records: CachedRecords, volume: VolumeRecord): BackupHealth {
  const subject = volumeSubject(records, volume);
  const problems = [
    ...backupProblemsOf(subject, Date.now()),
    ...proofProblemsOf(subject, Date.now()),
    ...ownProblemsOf(records, volume),
  ];
  return {
    ...summaryOf(volume),
    plan: subject.plan,
    problems: volume.status === 'ready' ? problems.toSorted(bySeverity) : [],
  };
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

function ownProblemsOf(records: CachedRecords, volume: VolumeRecord): Finding[] {
  const { name } = volume;
  const { damage, drops = [], formerSchedules, last } = summaryOf(volume);
  const object = `volume ${name}`;
  const problems: Finding[] = [];
  if (damage && damage.repository === last?.repository) {
    const repair = command`docker openebs backup repo repair ${damage.repository}`;
    const todo = advice`run "${repair}", and follow what it says. Until then, no old backup is removed`;
    const key = `repository ${damage.repository}`;
    problems.push(about({ key }, wrong('repository-damaged', object, damage.reason, todo)));
  }
  const options = lostSchedulesOf(formerSchedules, backupFields.of(volume), knownDefault(records));
  if (options.length > 0) {
    const forAll = command`docker openebs backup default ${options}`;
    const update = command`docker openebs volume update ${name} ${options.flatMap((one) => ['-o', one])}`;
    const what = `the restore has not brought back ${options.join(' ')}`;
    const todo = advice`for all volumes: ${forAll}. Only for ${name}: ${update}. The value none ends this report too`;
    const key = `volumes with ${options.join(' ')}`;
    problems.push(about({ key }, wrong('backup-schedule-missing', object, what, todo)));
  }
  if (drops.length > 0) {
    const release = command`docker openebs backup release ${name}`;
    const todo = advice`to look at the former files: docker openebs backup restore ${name} --at ID --as ${name}-before. If nothing is missing: ${release}`;
    const level = drops.some(isLargeLoss) ? wrong : note;
    problems.push(level('backup-kept', object, describeDrops(drops), todo));
  }
  return problems;
}
