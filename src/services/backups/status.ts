/** What `status` says about the backups of volumes and projects. */
import { getIfAnswered } from '../../admin/client.js';
import type { VolumeMessage } from '../../admin/messages.js';
import type { Application } from '../../cluster/inventory/applications.js';
import { count, few, forShell } from '../../lib/text.js';
import { span } from '../../lib/duration.js';
import {
  about,
  type Finding,
  local,
  type ServiceStatus,
  type StatusPart,
  type StatusSources,
  wrong,
} from '../../admin/status/finding.js';
import type { LongHold } from '../snapshots/front.js';
import { MAX_BACKUPS } from './limits.js';
import type { ListedProjectPlan } from './plan-list.js';
import type { AppendOnlyRepository } from './repositories/append-only.js';

type Problem = NonNullable<VolumeMessage['status']['backupProblems']>[number];

const remedies: Readonly<Record<Exclude<Problem['kind'], 'lost'>, (volume: string) => string>> = {
  damaged: () => 'run that command, and follow what it says. Until then, no old backup is removed',
  'schedule lost': (volume) =>
    `give these options to "docker openebs backup default", or with -o to "docker openebs volume update ${volume}". The value none ends this report too`,
  shrunk: remedyForDrop,
  'shrunk a little': remedyForDrop,
  failed: (volume) =>
    `remove the cause, then: docker openebs backup create ${volume}. If it needs no backups: docker openebs volume update ${volume} -o backup=none`,
  overdue: (volume) =>
    `check the host with its data, and "docker openebs operation ls". To see why it fails: docker openebs backup create ${volume}`,
  'verification failed': (volume) => `remove the cause, then: docker openebs backup verify ${volume}`,
  'verification overdue': (volume) => `to see why it fails: docker openebs backup verify ${volume}`,
  'retention failed': () =>
    'remove the cause before the repository is full. The next scheduled backup tries again',
};

function remedyForDrop(volume: string): string {
  return `to look at the former files: docker openebs backup restore ${volume} --at ID --as ${volume}-before. If nothing is missing: docker openebs backup release ${volume}`;
}

export const status: ServiceStatus = { read };

async function read({ admin, documents }: StatusSources): Promise<StatusPart> {
  const [known, plans] = await Promise.all([documents, getIfAnswered(admin, '/v1/backup-plans')]);
  const { volumes } = known.volumes;
  const appendOnly = plans?.appendOnly ?? [];
  return {
    findings: [
      ...backupFindings(volumes, known.workloads?.applications),
      ...local((plans?.longHolds ?? []).map(longHoldFinding)),
      ...appendOnlyFindings(appendOnly),
    ],
    lines: [
      ['backups', backupsLine(volumes, Date.now())],
      ['append-only', appendOnlyLine(appendOnly)],
      ['projects', projectsLine(plans?.projects ?? [])],
    ],
    volumeCounts: { backedUp: volumes.filter(({ status }) => status.lastBackupAt !== undefined).length },
  };
}

/** Reports backups and verifications that have failed or are overdue. */
export function* backupFindings(
  volumes: readonly VolumeMessage[],
  applications: readonly Application[] = [],
): Generator<Finding> {
  yield* lossFindings(volumes, applications);
  const all = volumes.flatMap(({ name, status }) =>
    withoutConsequences(status.backupProblems ?? []).map((problem) => ({ ...problem, name, status })),
  );
  // A damaged repository, or the failed backup of a project, gives several volumes the same problem.
  for (const cause of new Set(all.map(({ text }) => text))) {
    const affected = all.filter(({ text }) => text === cause);
    const [first] = affected;
    if (first === undefined || first.kind === 'lost') continue;
    const { kind, project, status } = first;
    const names = affected.map(({ name }) => name);
    const isSingle = names.length === 1;
    const last =
      status.lastBackupAt === undefined
        ? 'it has no backup'
        : `its last backup is from ${status.lastBackupAt}`;
    const finding = wrong(
      `${isSingle ? 'volume' : 'volumes'} ${few(names)}`,
      cause,
      project === undefined
        ? remedies[kind](isSingle ? first.name : 'VOLUME')
        : `remove the cause, then: docker openebs backup create --project ${forShell(project)}`,
      kind === 'failed' && isSingle ? last : '',
    );
    const causedBy =
      kind === 'overdue' || kind === 'failed' ? affected.map((one) => one.status.host ?? '') : [];
    const level = kind === 'shrunk a little' ? 'note' : 'wrong';
    yield about({ volumes: names, causedBy }, { ...finding, level });
  }
}

/** An emptied repository is one problem, which stays the same while the user backs up one after the other. */
function* lossFindings(
  volumes: readonly VolumeMessage[],
  applications: readonly Application[],
): Generator<Finding> {
  const losses = volumes.flatMap(({ name, status: { backupProblems = [] } }) =>
    backupProblems.flatMap(({ repository }) => (repository === undefined ? [] : { name, repository })),
  );
  for (const repository of new Set(losses.map((loss) => loss.repository))) {
    const names = losses.filter((loss) => loss.repository === repository).map(({ name }) => name);
    const [first = ''] = names;
    const project = applications.find((one) => one.kind === 'project' && one.volumes.includes(first));
    const create = `docker openebs backup create ${project ? `--project ${forShell(project.name)}` : first}`;
    const finding = wrong(
      `repository ${repository}`,
      `backups are gone: the last one of ${few(names)}`,
      `check that its disk is mounted, and who can delete there. Then${names.length === 1 ? '' : ' back up each again, for example'}: ${create}`,
    );
    yield about({ volumes: names }, finding);
  }
}

function longHoldFinding({ todo, volumes, what }: LongHold): Finding {
  const object = `${volumes.length === 1 ? 'volume' : 'volumes'} ${few(volumes.toSorted())}`;
  return about(
    { volumes },
    wrong(object, `each scheduled backup ${what}`, `${todo}. Or raise the setting BACKUP_MAX_HOLD`),
  );
}

/** Announces the limit early: from there on, scheduled backups fail. */
function appendOnlyFindings(repositories: readonly AppendOnlyRepository[]): Finding[] {
  return repositories
    .filter(({ backups }) => backups > MAX_BACKUPS / 2)
    .map(({ backups, name }) =>
      wrong(
        `repository ${name}`,
        `it is append-only and has ${count(backups, 'backup')}. Backups fail beyond ${String(MAX_BACKUPS)}`,
        'on its server, run "restic forget --keep-within 90d --prune", or with fewer days. This report ends after the next scheduled backup',
      ),
    );
}

/** For example `vault has 120 backups; only the server can remove old ones`. Empty without any. */
function appendOnlyLine(repositories: readonly AppendOnlyRepository[]): string {
  if (repositories.length === 0) return '';
  const counts = repositories.map(({ backups, name }) => `${name} has ${count(backups, 'backup')}`);
  return `${few(counts)}; only the server can remove old ones`;
}

/** Omits problems that follow from another one. For example, a failed backup is also overdue. */
function withoutConsequences(problems: readonly Problem[]): Problem[] {
  const has = (wanted: Problem['kind']) => problems.some(({ kind }) => kind === wanted);
  return problems.filter(
    ({ kind }) =>
      !(kind === 'overdue' && (has('failed') || has('lost'))) &&
      !(kind === 'retention failed' && has('damaged')) &&
      !(kind === 'verification overdue' && has('verification failed')),
  );
}

/** For example `1 of 3 rehearsed; not rehearsed: blog; no backup: wiki`. Empty without projects. */
export function projectsLine(
  projects: readonly Pick<ListedProjectPlan, 'last' | 'name' | 'rehearsal'>[],
): string {
  if (projects.length === 0) return '';
  const saved = projects.filter(({ last }) => last !== undefined);
  const rehearsed = saved.filter(({ rehearsal }) => rehearsal !== undefined);
  const part = (what: string, those: typeof projects) =>
    those.length === 0 ? [] : [`${what}: ${few(those.map(({ name }) => name))}`];
  return [
    `${String(rehearsed.length)} of ${String(projects.length)} rehearsed`,
    ...part(
      'only in part',
      rehearsed.filter(({ rehearsal }) => rehearsal?.skipped?.length),
    ),
    ...part(
      'not rehearsed',
      saved.filter((one) => !rehearsed.includes(one)),
    ),
    ...part(
      'no backup',
      projects.filter((one) => !saved.includes(one)),
    ),
  ].join('; ');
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
