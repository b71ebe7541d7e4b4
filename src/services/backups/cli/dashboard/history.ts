/**
 * The backups in the timelines and in the history of the dashboard. A run of a project counts as one backup.
 */
import type { OperationMessage } from '../../../../admin/messages.js';
import {
  AGE,
  type Cell,
  type History,
  type Listing,
  type PointInTime,
} from '../../../../cli/dashboard/messages.js';
import { size } from '../../../../cli/output/table.js';
import type { BackupMessage, BackupsMessage } from '../../admin-routes.js';
import { BACKUP_KINDS, joinRuns, MANUAL_BACKUP, shortId } from '../../runs.js';

/** An application or a volume. */
interface Selection {
  readonly project: string | undefined;
  readonly host: string | undefined;
  readonly volumes: readonly string[];
}

/** Returns the backups of the project, and those of its volumes that are not a part of one. */
export function historyOf(
  { backups, problems }: BackupsMessage,
  { host = '', project, volumes }: Selection,
): History {
  const points = (project === undefined ? backups : joinRuns(backups)).flatMap((backup) => {
    if (backup.type === 'project' && backup.name === project) return projectPoint(backup, host);
    return backup.type === 'volume' && volumes.includes(backup.name) ? volumePoint(backup) : [];
  });
  return { points, problems };
}

/** Returns the backups of all repositories, and the recent runs that have failed. The newest is first. */
export function listRuns(
  { backups, problems }: BackupsMessage,
  operations: readonly OperationMessage[],
): Listing {
  const made = joinRuns(backups).map((backup) => ({
    Time: { text: `${AGE} ago`, time: backup.time },
    Name: { text: backup.name, detail: backup.type },
    Result: {
      text: backup.defect ?? 'succeeded',
      tone: backup.defect ? 'warn' : 'good',
    } satisfies Cell,
    Kind: { text: backup.kind },
    Size: { text: size(backup.sizeBytes), detail: `${size(backup.addedBytes)} added` },
    Repository: { text: backup.repository },
    ID: { text: shortId(backup) },
  }));
  const failed = operations
    .filter(({ kind, state }) => BACKUP_KINDS.includes(kind) && state === 'failed')
    .map(({ createdAt, error, kind, subject }) => ({
      Time: { text: `${AGE} ago`, time: createdAt },
      Name: { text: subject },
      Result: { text: 'failed', tone: 'bad', detail: error } satisfies Cell,
      Kind: { text: kind === MANUAL_BACKUP ? 'manual' : 'schedule' },
    }));
  const rows = [...made, ...failed].toSorted(
    (one, other) => Date.parse(other.Time.time) - Date.parse(one.Time.time),
  );
  return { rows, problems };
}

function pointOf(backup: BackupMessage): Omit<PointInTime, 'wayBack'> {
  const { kind, name, repository, sizeBytes, time, type } = backup;
  const details = [
    kind,
    ...(backup.defect ? [backup.defect] : []),
    ...(type === 'volume' ? [`volume ${name}`] : []),
    `${size(sizeBytes)} in ${repository}`,
  ];
  const files = { [type === 'project' ? 'project' : 'volume']: name, repository, id: backup.id };
  return { label: 'Backup', tone: 'good', name: shortId(backup), time, details: details.join(', '), files };
}

function restoreOf(backup: BackupMessage, ...subject: readonly string[]): string[] {
  return ['openebs', 'backup', 'restore', ...subject, '--repo', backup.repository, '--at', shortId(backup)];
}

function volumePoint(backup: BackupMessage): PointInTime {
  const restore = restoreOf(backup, backup.name);
  return {
    ...pointOf(backup),
    wayBack: {
      text: `This restarts the containers of volume ${backup.name} with the data of that time, and keeps the newer data as a snapshot:`,
      commands: [[...restore, '--restart']],
    },
    withoutData: {
      text: 'This restores the backup into a new volume, because the present one is unavailable:',
      commands: [[...restore, '--as', `${backup.name}-restored`]],
    },
  };
}

function projectPoint(backup: BackupMessage, host: string): PointInTime {
  const restore = [...restoreOf(backup, '--project', backup.name), '--files', 'replace'];
  const query = {
    command: 'clone',
    project: backup.name,
    host,
    at: shortId(backup),
    repo: backup.repository,
  };
  return {
    ...pointOf(backup),
    wayBack: {
      text: `This restores the data and the Compose files, and keeps what it replaces. Run it on ${host}, in the directory of the project:`,
      commands: [['compose', 'down'], restore, ['compose', 'up', '-d']],
      runs: [{ label: 'Open a copy', subject: backup.name, query }],
    },
    withoutData: {
      text: 'The project cannot be restored while its host or one of its volumes is unavailable. First follow the remedy of that problem.',
      commands: [],
    },
  };
}
