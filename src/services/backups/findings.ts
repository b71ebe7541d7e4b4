/** Turns the state of the backups of volumes into findings. */
import type { VolumeMessage } from '../../admin/messages.js';
import type { Application } from '../../cluster/inventory/applications.js';
import type { Code } from '../../lib/finding-codes.js';
import { about, type Finding, note, wrong } from '../../lib/finding.js';
import { advice, command } from '../../lib/remedy.js';
import { few } from '../../lib/text.js';
import type { BackupProblem } from './problems.js';

/** A finding about one volume, and what it has in common with the same finding about other volumes. */
interface OfVolume {
  readonly finding: Finding;
  readonly volume: VolumeMessage;
  /** Findings with one code and one cause are reported together. */
  readonly cause: string;
}

/** The codes that explain a code of the same volume. For example, a failed backup is also overdue. */
const EXPLAINED_BY: Readonly<Partial<Record<Code, readonly Code[]>>> = {
  'backup-overdue': ['backup-failed', 'backup-lost'],
  'retention-failed': ['repository-damaged'],
  'verification-overdue': ['verification-failed'],
};

/** Returns the findings about one volume or project that no other one of them explains. */
export function withoutExplained(findings: readonly Finding[]): Finding[] {
  return findings.filter(({ code }) => !findings.some((other) => EXPLAINED_BY[code]?.includes(other.code)));
}

export const RETENTION_ADVICE =
  'remove the cause before the repository is full. The next scheduled backup tries again';

/** The failure of the host with the data explains these. */
const NEED_HOST: readonly Code[] = ['backup-failed', 'backup-overdue'];

/** Reports backups and verifications that have failed or are overdue. */
export function backupFindings(
  volumes: readonly VolumeMessage[],
  applications: readonly Application[] = [],
): Finding[] {
  const all = volumes.flatMap((volume) => {
    const { name, status } = volume;
    const project = applications.find((one) => one.kind === 'project' && one.volumes.includes(name));
    const found = (status.backupProblems ?? []).map((problem) => ({
      finding: findingOf(volume, problem, project?.name),
      volume,
      cause: causeOf(volume, problem),
    }));
    const unexplained = withoutExplained(found.map(({ finding }) => finding));
    return found.filter(({ finding }) => unexplained.includes(finding));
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
    return { ...finding, what: `backups are gone: the last one of ${few(volumes)}` };
  if (volumes.length === 1) return finding;
  const key = first.key === first.object ? `volumes ${volumes.join(', ')}` : first.key;
  return { ...finding, key, object: `volumes ${few(volumes)}`, meanwhile: '' };
}

function causeOf(
  { name, status }: VolumeMessage,
  { kind, options, project, repository }: BackupProblem,
): string {
  const causes: Partial<Record<BackupProblem['kind'], readonly (string | undefined)[]>> = {
    damaged: [status.lastBackupIn],
    failed: project === undefined ? [name] : ['project', project],
    lost: [repository],
    overdue: [status.backupSchedule, status.lastBackupAt],
    'schedule lost': options ?? [],
    'verification overdue': [status.backupVerification, status.backupVerifiedAt],
  };
  return (causes[kind] ?? [name]).join(' ');
}

/** @param user the project that uses the volume */
function findingOf(
  { name, status }: VolumeMessage,
  problem: BackupProblem,
  user: string | undefined,
): Finding {
  const { kind, options = [], project, repository = status.lastBackupIn ?? '', text } = problem;
  const object = `volume ${name}`;
  const create = (ofProject?: string) =>
    command`docker openebs backup create ${ofProject === undefined ? [name] : ['--project', ofProject]}`;
  const update = (...values: readonly string[]) =>
    command`docker openebs volume update ${name} ${values.flatMap((value) => ['-o', value])}`;
  const verify = command`docker openebs backup verify ${name}`;
  switch (kind) {
    case 'damaged': {
      const repair = command`docker openebs backup repo repair ${repository}`;
      const todo = advice`run "${repair}", and follow what it says. Until then, no old backup is removed`;
      return about({ key: `repository ${repository}` }, wrong('repository-damaged', object, text, todo));
    }
    case 'failed': {
      const last =
        status.lastBackupAt === undefined
          ? 'it has no backup'
          : `its last backup is from ${status.lastBackupAt}`;
      const retry = advice`remove the cause, then: ${create(project)}`;
      const todo =
        project === undefined ? advice`${retry}. If it needs no backups: ${update('backup=none')}` : retry;
      return wrong('backup-failed', object, text, todo, last);
    }
    case 'lost': {
      const todo = advice`check that its disk is mounted, and who can delete there. Then: ${create(user)}`;
      return wrong('backup-lost', `repository ${repository}`, text, todo);
    }
    case 'overdue': {
      const todo = advice`check the host with its data, and "docker openebs operation ls". To see why it fails: ${create()}`;
      return wrong('backup-overdue', object, text, todo);
    }
    case 'schedule lost': {
      const forAll = command`docker openebs backup default ${options}`;
      const todo = advice`for all volumes: ${forAll}. Only for ${name}: ${update(...options)}. The value none ends this report too`;
      return wrong('backup-schedule-missing', object, text, todo);
    }
    case 'shrunk':
    case 'shrunk a little': {
      const release = command`docker openebs backup release ${name}`;
      const todo = advice`to look at the former files: docker openebs backup restore ${name} --at ID --as ${name}-before. If nothing is missing: ${release}`;
      return (kind === 'shrunk' ? wrong : note)('backup-kept', object, text, todo);
    }
    case 'verification failed':
      return wrong('verification-failed', object, text, advice`remove the cause, then: ${verify}`);
    case 'verification overdue':
      return wrong('verification-overdue', object, text, advice`to see why it fails: ${verify}`);
    case 'retention failed': {
      return wrong('retention-failed', object, text, RETENTION_ADVICE);
    }
  }
}
