/** What the dashboard shows about backups, and its button that makes one. */
import type { VolumeMessage } from '../../../admin/messages.js';
import { type AdminClient, getIfAnswered } from '../../../cli/clients.js';
import {
  AGE,
  type Fallback,
  type VolumeHistory,
  type PointInTime,
  VOLUME,
  type VolumeNotes,
} from '../../../cli/dashboard/messages.js';
import { type DashboardPart, SLOW_MS } from '../../../cli/dashboard/part.js';
import { shareCalls } from '../../../cli/dashboard/shared-calls.js';
import { size } from '../../../cli/output/table.js';
import { maxHoldMsOf } from '../../snapshots/cli/dashboard.js';
import type { BackupsMessage } from '../admin-routes.js';
import { type FallbackKind, fallbackKindOf } from './fallback.js';

const LAST_BACKUP = { title: 'Last backup', isColumn: true, isFact: true };
const LAST_VERIFICATION = { title: 'Last verification', isColumn: false, isFact: true };

/** Listing backups sends requests to the repository, so it is rare. A new backup still appears at once. */
const LIST_EVERY_MS = 600_000;

const losses: Record<Exclude<FallbackKind, 'none'>, Omit<Fallback, 'time'>> = {
  unreliable: {
    tone: 'bad',
    text: 'Perhaps all of these: their backup has failed its verification, or its repository is unknown',
  },
  nearby: { tone: 'warn', text: `Changes since a backup ${AGE}, or all if its repository is lost too` },
  server: { tone: 'good', text: `Only changes since a backup ${AGE}` },
};

export const dashboard: DashboardPart = {
  layout: {
    times: [LAST_BACKUP, LAST_VERIFICATION],
    actions: [
      {
        label: 'Back up',
        request: 'backup',
        text: 'The backup is made from a snapshot. It stops or dumps only containers whose labels ask for that.',
        cost: 'cost',
      },
    ],
    histories: [{ things: 'backups', label: 'Backup', tone: 'good', everyMs: LIST_EVERY_MS }],
    commands: [
      { purpose: 'Back it up every day', words: ['volume', 'update', VOLUME, '-o', 'backup=daily:7'] },
      { purpose: 'Verify its last backup', words: ['backup', 'verify', VOLUME] },
    ],
  },
  createApi(admin) {
    // Each call starts restic and returns the backups of all volumes, so callers share it.
    const listBackups = shareCalls(() => readBackups(admin));
    return {
      'GET /api/backups': async ({ volume = '' }) => backupsOf(await listBackups(), volume),
      'POST /api/backup': ({ volume = '', yes }) =>
        admin.post('/v1/backup-runs', { type: 'volume', name: volume, maxHoldMs: maxHoldMsOf(yes) }, SLOW_MS),
    };
  },
  async readOverview(admin, { cluster, nodes: { nodes } }) {
    const answer = cluster.etcd.usable ? await getIfAnswered(admin, '/v1/repositories') : undefined;
    return {
      notesOn({ status }) {
        const storing = nodes.find(({ id }) => id === status.node);
        return notesOf(status, fallbackKindOf(status, answer?.repositories ?? [], storing));
      },
    };
  },
};

function notesOf(status: VolumeMessage['status'], fallback: FallbackKind): VolumeNotes {
  const { backupProblems = [], backupVerifiedAt, lastBackupAt } = status;
  return {
    times: {
      [LAST_BACKUP.title]: { time: lastBackupAt, problem: backupProblems[0]?.kind },
      [LAST_VERIFICATION.title]: { time: backupVerifiedAt },
    },
    problems: backupProblems.map(({ text }) => text),
    historyVersions: { backups: lastBackupAt ?? '' },
    fallback: fallback === 'none' ? null : { ...losses[fallback], time: lastBackupAt ?? '' },
  };
}

async function readBackups(admin: AdminClient): Promise<BackupsMessage> {
  const { repositories } = await admin.get('/v1/repositories');
  if (repositories.length === 0) return { backups: [], problems: [] };
  return admin.get('/v1/repositories/backups', {}, SLOW_MS);
}

function backupsOf({ backups, problems }: BackupsMessage, volume: string): VolumeHistory {
  const points = backups
    .filter(({ name, type }) => type === 'volume' && name === volume)
    .map(({ id, kind, repository, sizeBytes, time }): PointInTime => ({
      name: id.slice(0, 8),
      time,
      details: `${kind}, ${size(sizeBytes)}, in repository ${repository}`,
      command: ['backup', 'restore', volume, '--repo', repository, '--id', id.slice(0, 8), '--restart'],
    }));
  return { points, problems };
}
