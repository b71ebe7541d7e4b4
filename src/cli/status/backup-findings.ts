/** What `status` says about the backups of volumes. */
import type { VolumeMessage } from '../../admin/messages.js';
import { few } from '../../lib/text.js';
import { count, span } from '../output/table.js';
import { type Documents, type Finding, wrong } from './finding.js';

type Problem = NonNullable<VolumeMessage['status']['backupProblems']>[number];

const remedies: Readonly<Record<Problem['kind'], (volume: string) => string>> = {
  failed: (volume) =>
    `remove the cause, then: docker openebs backup create ${volume}. If it needs no backups: docker openebs volume update ${volume} -o backup=none`,
  overdue: (volume) =>
    `check the host with its data, and "docker openebs operation ls". To see why it fails: docker openebs backup create ${volume}`,
  'verification failed': (volume) => `remove the cause, then: docker openebs backup verify ${volume}`,
  'verification overdue': (volume) => `to see why it fails: docker openebs backup verify ${volume}`,
  'retention failed': () =>
    'remove the cause before the repository is full. The next scheduled backup tries again',
};

/** Reports backups and verifications that have failed or are overdue, and URLs that the plugin cannot call. */
export function* backupFindings({ volumes: { volumes }, notifications }: Documents): Generator<Finding> {
  for (const { name, status } of volumes) {
    const { backupProblems = [], lastBackupAt } = status;
    const last = lastBackupAt === undefined ? 'it has no backup' : `its last backup is from ${lastBackupAt}`;
    for (const { kind, text } of withoutConsequences(backupProblems))
      yield wrong(`volume ${name}`, text, remedies[kind](name), kind === 'failed' ? last : '');
  }
  for (const { kind, failure } of notifications?.notifications ?? [])
    if (failure !== undefined)
      yield wrong(
        `notification ${kind}`,
        `its call failed at ${failure.at}: ${failure.reason}`,
        `remove the cause, or set another URL: docker openebs backup notify set ${kind}`,
        'you may not learn of backups that fail',
      );
}

/** A failure explains why the run is overdue. */
function withoutConsequences(problems: readonly Problem[]): Problem[] {
  const has = (wanted: Problem['kind']) => problems.some(({ kind }) => kind === wanted);
  return problems.filter(
    ({ kind }) =>
      !(kind === 'overdue' && has('failed')) &&
      !(kind === 'verification overdue' && has('verification failed')),
  );
}

/** For example `of 2 volumes, at most 5 h old; none of cache`. Empty without volumes. */
export function backupsLine(volumes: readonly VolumeMessage[], now: number): string {
  if (volumes.length === 0) return '';
  const times = volumes.flatMap(({ status: { lastBackupAt } }) =>
    lastBackupAt === undefined ? [] : Date.parse(lastBackupAt),
  );
  if (times.length === 0) return 'none: no volume has a backup ("docker openebs backup --help")';
  const age = span(Math.max(0, now - Math.min(...times)) / 1000);
  const missing = volumes.filter(({ status }) => status.lastBackupAt === undefined).map(({ name }) => name);
  const saved = `of ${count(times.length, 'volume')}, at most ${age} old`;
  return missing.length === 0 ? saved : `${saved}; none of ${few(missing)}`;
}
