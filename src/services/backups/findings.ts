/** Orders and merges the findings about backups, so that one cause is one problem. */
import type { VolumeMessage } from '../../admin/messages.js';
import type { Code } from '../../lib/finding-codes.js';
import { about, type Finding } from '../../lib/finding.js';
import { few } from '../../lib/text.js';

/** The volumes of a project, and the codes of its own problems with backups. */
export interface ProjectProblems {
  readonly volumes: readonly string[];
  readonly problems: readonly Code[];
}

/** A finding about one volume. Findings with one code and one cause are reported together. */
interface OfVolume {
  readonly finding: Finding;
  readonly volume: VolumeMessage;
  readonly cause: string;
}

/** With one of these, a restore may fail or lose more data than was promised. The most serious is first. */
export const AT_RISK: readonly Code[] = [
  'repository-damaged',
  'verification-failed',
  'backup-failed',
  'backup-lost',
  'backup-overdue',
];

/** The codes that explain a code of the same subject. For example, a failed backup is also overdue. */
const EXPLAINED_BY: Readonly<Partial<Record<Code, readonly Code[]>>> = {
  'backup-overdue': ['backup-failed', 'backup-lost'],
  'retention-failed': ['repository-damaged'],
  'verification-overdue': ['verification-failed'],
};

/** One run has these for a project and for each of its volumes. */
const OF_RUNS: readonly Code[] = ['backup-failed', 'backup-overdue', 'retention-failed'];

/** The failure of the host with the data explains these. */
const NEED_HOST: readonly Code[] = ['backup-failed', 'backup-overdue'];

export function bySeverity(one: Finding, other: Finding): number {
  const rankOf = ({ code }: Finding) => (AT_RISK.includes(code) ? AT_RISK.indexOf(code) : AT_RISK.length);
  return rankOf(one) - rankOf(other);
}

/** A word or two for a cell of a table, such as `overdue`. */
export function labelOf({ code }: Finding): string {
  return code.replace(/^(backup|repository)-/, '').replaceAll('-', ' ');
}

/** Returns the findings about one subject that no other one of them explains. */
export function withoutExplained(findings: readonly Finding[]): Finding[] {
  return findings.filter(({ code }) => !findings.some((other) => EXPLAINED_BY[code]?.includes(other.code)));
}

/** Returns the findings about the backups of volumes. A project reports the runs that it shares with them. */
export function backupFindings(
  volumes: readonly VolumeMessage[],
  projects: readonly ProjectProblems[] = [],
): Finding[] {
  const all = volumes.flatMap((volume) => {
    const ofProjects = projects.flatMap((one) => (one.volumes.includes(volume.name) ? one.problems : []));
    return withoutExplained(volume.status.backupProblems ?? [])
      .filter(({ code }) => !(OF_RUNS.includes(code) && ofProjects.includes(code)))
      .map((finding) => ({ finding, volume, cause: causeOf(volume, finding) }));
  });
  // The command also runs on Node 20, which has no Map.groupBy.
  return all.flatMap((one) => {
    const group = all.filter(
      ({ cause, finding }) => finding.code === one.finding.code && cause === one.cause,
    );
    return group[0] === one ? merge(one.finding, group) : [];
  });
}

/** The remedies are those of the first volume. When the user has followed them, the next one is the first. */
function merge(first: Finding, group: readonly OfVolume[]): Finding {
  const volumes = group.map(({ volume }) => volume.name);
  const causedBy = NEED_HOST.includes(first.code) ? group.map(({ volume }) => volume.status.host ?? '') : [];
  const finding = about({ volumes, causedBy }, first);
  // An emptied repository is one problem, which stays the same while the user backs up one after the other.
  if (first.code === 'backup-lost')
    return { ...finding, object: first.key, what: `backups are gone: the last one of ${few(volumes)}` };
  if (volumes.length === 1) return finding;
  const key = first.key === first.object ? `volumes ${volumes.join(', ')}` : first.key;
  return { ...finding, key, object: `volumes ${few(volumes)}`, meanwhile: '' };
}

function causeOf({ status }: VolumeMessage, { code, key }: Finding): string {
  if (code === 'backup-overdue') return [status.backupSchedule, status.lastBackupAt].join(' ');
  if (code === 'verification-overdue') return [status.backupVerification, status.backupVerifiedAt].join(' ');
  return key;
}
