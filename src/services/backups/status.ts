/** What `status` says about the backups of volumes and projects. */
import { getIfAnswered } from '../../admin/client.js';
import type { VolumeMessage } from '../../admin/messages.js';
import { count, few } from '../../lib/text.js';
import { span } from '../../lib/duration.js';
import {
  type Finding,
  local,
  type ServiceStatus,
  type StatusPart,
  type StatusSources,
  wrong,
} from '../../admin/status/finding.js';
import { backupFindings } from './findings.js';
import { MAX_BACKUPS } from './limits.js';
import type { ListedProjectPlan } from './plan-list.js';
import type { AppendOnlyRepository } from './repositories/append-only.js';

export const status: ServiceStatus = { read };

async function read({ admin, documents }: StatusSources): Promise<StatusPart> {
  const [known, plans] = await Promise.all([documents, getIfAnswered(admin, '/v1/backup-plans')]);
  const { volumes } = known.volumes;
  const appendOnly = plans?.appendOnly ?? [];
  return {
    findings: [
      ...backupFindings(volumes, plans?.projects),
      ...local(plans?.longHolds ?? []),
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

/** Announces the limit early: from there on, scheduled backups fail. */
function appendOnlyFindings(repositories: readonly AppendOnlyRepository[]): Finding[] {
  return repositories
    .filter(({ backups }) => backups > MAX_BACKUPS / 2)
    .map(({ backups, name }) =>
      wrong(
        'retention-failed',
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
