/** What `status` says about the backups of volumes. */
import type { AnswerOf } from '../../../admin/contract.js';
import type { VolumeMessage } from '../../../admin/messages.js';
import { getIfAnswered } from '../../../cli/clients.js';
import { few } from '../../../lib/text.js';
import { count, span } from '../../../cli/output/table.js';
import { type Finding, type StatusPart, type StatusSources, wrong } from '../../../cli/status/finding.js';

type Problem = NonNullable<VolumeMessage['status']['backupProblems']>[number];

const remedies: Readonly<Record<Problem['kind'], (volume: string) => string>> = {
  damaged: () => 'run that command, and follow what it says. Until then, no old backup is removed',
  'schedule lost': (volume) =>
    `give these options to "docker openebs backup default", or with -o to "docker openebs volume update ${volume}". The value none ends this report too`,
  shrunk: (volume) =>
    `to look at the former files: docker openebs backup restore ${volume} --id ID --as ${volume}-before. If nothing is missing: docker openebs backup release ${volume}`,
  failed: (volume) =>
    `remove the cause, then: docker openebs backup create ${volume}. If it needs no backups: docker openebs volume update ${volume} -o backup=none`,
  overdue: (volume) =>
    `check the host with its data, and "docker openebs operation ls". To see why it fails: docker openebs backup create ${volume}`,
  'verification failed': (volume) => `remove the cause, then: docker openebs backup verify ${volume}`,
  'verification overdue': (volume) => `to see why it fails: docker openebs backup verify ${volume}`,
  'retention failed': () =>
    'remove the cause before the repository is full. The next scheduled backup tries again',
};

export async function readStatus({ admin, documents }: StatusSources): Promise<StatusPart> {
  const {
    cluster,
    volumes: { volumes },
  } = await documents;
  const answer = cluster.etcd.usable ? await getIfAnswered(admin, '/v1/notifications') : undefined;
  return {
    findings: [...backupFindings(volumes, answer?.notifications ?? [])],
    lines: [['backups', backupsLine(volumes, Date.now())]],
    volumeCounts: { backedUp: volumes.filter(({ status }) => status.lastBackupAt !== undefined).length },
  };
}

/**
 * Reports backups and verifications that have failed or are overdue, and URLs that the plugin cannot call.
 */
export function* backupFindings(
  volumes: readonly VolumeMessage[],
  notifications: AnswerOf<'GET', '/v1/notifications'>['notifications'],
): Generator<Finding> {
  yield* sharedFindings(volumes);
  for (const { name, status } of volumes) {
    const { backupProblems = [], lastBackupAt } = status;
    const last = lastBackupAt === undefined ? 'it has no backup' : `its last backup is from ${lastBackupAt}`;
    for (const { kind, text } of withoutConsequences(backupProblems).filter((one) => !isShared(one)))
      yield wrong(`volume ${name}`, text, remedies[kind](name), kind === 'failed' ? last : '');
  }
  for (const { kind, failure, server } of notifications)
    if (server === undefined)
      yield wrong(
        `notification ${kind}`,
        'the restore has not brought back its URL, which is in no backup',
        `docker openebs backup notify set ${kind}. If you do not need it: docker openebs backup notify rm ${kind}`,
        'you do not learn of backups that fail',
      );
    else if (failure !== undefined)
      yield wrong(
        `notification ${kind}`,
        `its call failed at ${failure.at}: ${failure.reason}`,
        `remove the cause, or set another URL: docker openebs backup notify set ${kind}`,
        'you may not learn of backups that fail',
      );
}

/** True for problems that affect many volumes for the same cause. They are reported once. */
function isShared({ kind }: Problem): boolean {
  return kind === 'damaged' || kind === 'schedule lost';
}

function* sharedFindings(volumes: readonly VolumeMessage[]): Generator<Finding> {
  const all = volumes.flatMap(({ name, status: { backupProblems = [] } }) =>
    backupProblems.filter(isShared).map((problem) => ({ ...problem, name })),
  );
  for (const cause of new Set(all.map(({ text }) => text))) {
    const [first, ...others] = all.filter(({ text }) => text === cause);
    if (first === undefined) continue;
    const names = [first, ...others].map(({ name }) => name);
    const object = `${others.length > 0 ? 'volumes' : 'volume'} ${few(names)}`;
    yield wrong(object, first.text, remedies[first.kind](others.length > 0 ? 'VOLUME' : first.name));
  }
}

/** Omits problems that follow from another one. For example, a failed backup is also overdue. */
function withoutConsequences(problems: readonly Problem[]): Problem[] {
  const has = (wanted: Problem['kind']) => problems.some(({ kind }) => kind === wanted);
  return problems.filter(
    ({ kind }) =>
      !(kind === 'overdue' && has('failed')) &&
      !(kind === 'retention failed' && has('damaged')) &&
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
