/** What the dashboard shows about backups, and its buttons that make one. */
import { type AdminClient, getIfAnswered } from '../../../../admin/client.js';
import { namesOfNodes } from '../../../../admin/host-names.js';
import type { VolumeMessage } from '../../../../admin/messages.js';
import {
  AGE,
  type Cost,
  type Fallback,
  VOLUME,
  type VolumeNotes,
} from '../../../../cli/dashboard/messages.js';
import { type DashboardPart, type OverviewPart, SLOW_MS, volumesIn } from '../../../../cli/dashboard/part.js';
import type { RemedyKind } from '../../../../cli/command.js';
import type { Documents } from '../../../../admin/status/finding.js';
import { shareCalls } from '../../../../lib/shared-calls.js';
import { requireProjectHost } from '../../../projects/cli/front.js';
import { costOf, maxHoldMsOf } from '../../../snapshots/cli/front.js';
import type { BackupsMessage } from '../../admin-routes.js';
import { labelOf } from '../../findings.js';
import { type FallbackKind, fallbackKindOf } from '../fallback.js';
import { BACKUP_KINDS } from '../../runs.js';
import { historyOf, listRuns } from './history.js';
import { backupsOf, factsOn, listRepositories, listSchedules, rehearsalOf } from './schedules.js';

const LAST_BACKUP = { title: 'Last backup', isColumn: true, isFact: true };
const LAST_VERIFICATION = { title: 'Last verification', isColumn: false, isFact: true };
const [BACKUPS, REHEARSAL] = ['Backups', 'Rehearsal'];

/** Listing backups sends requests to the repository, so it is rare. A new backup still appears at once. */
const LISTING = { everyMs: 600_000, changedBy: BACKUP_KINDS };
const EVERY_MS = 5000;

const ABOUT_BACKUP =
  'The backup is made from a snapshot. It stops or dumps only containers whose labels ask for that.';
const ADD_REPOSITORY =
  'Add a directory on another disk or a NAS, for example with "docker openebs backup repo add nas /mnt/nas/backups". ' +
  'For S3, SFTP or a REST server, see "docker openebs backup repo add --help"';
const NO_REPOSITORY = `there is no repository. ${ADD_REPOSITORY}`;

const losses: Record<Exclude<FallbackKind, 'none'>, Omit<Fallback, 'time'>> = {
  unreliable: {
    tone: 'bad',
    text: 'Perhaps these volumes: their backup has failed its verification, or its repository is unknown',
  },
  nearby: { tone: 'warn', text: `Changes of the last ${AGE}. Warning: the backups may be on this host too` },
  server: { tone: 'good', text: `Changes of the last ${AGE}` },
};

export const remedyKinds: readonly RemedyKind[] = [
  { label: 'Back up', command: 'openebs backup create', plan: ABOUT_BACKUP },
  {
    label: 'Back up',
    command: 'openebs backup create --project',
    plan: ABOUT_BACKUP,
    requireHost: requireProjectHost,
  },
  {
    label: 'Verify',
    command: 'openebs backup verify',
    options: ['--project'],
    plan: 'This restores the last backup into a temporary place, and checks it. The present data stays as it is.',
  },
  {
    label: 'Repair',
    command: 'openebs backup repo repair',
    plan: 'This lets the next backups upload the lost data again. It removes no backup.',
  },
  {
    label: 'Back it up daily',
    command: 'openebs volume update',
    options: ['-o backup=daily:7'],
    plan: 'The volume then gets a backup each day, of which the last 7 stay.',
  },
];

export const dashboard: DashboardPart = {
  layout: {
    times: [LAST_BACKUP, LAST_VERIFICATION],
    safeguards: [BACKUPS, REHEARSAL],
    actions: [
      {
        label: 'Back up',
        kind: 'volume',
        request: 'backup',
        text: ABOUT_BACKUP,
        cost: 'cost',
      },
      {
        label: 'Back up',
        kind: 'project',
        request: 'project-backup',
        text: ABOUT_BACKUP,
        cost: 'project-backup-cost',
      },
    ],
    histories: [{ things: 'backups', needsData: false, ...LISTING }],
    commands: [
      { purpose: 'Back it up every day', words: ['volume', 'update', VOLUME, '-o', 'backup=daily:7'] },
      { purpose: 'Verify its last backup', words: ['backup', 'verify', VOLUME] },
    ],
    pages: [
      {
        title: 'Backups',
        tables: [
          {
            title: 'Repositories',
            request: 'repositories',
            everyMs: EVERY_MS,
            empty: `There is no repository yet. ${ADD_REPOSITORY}`,
          },
          {
            title: 'Schedules',
            request: 'backup-schedules',
            everyMs: EVERY_MS,
            empty: 'There are no volumes yet.',
          },
          { title: 'History', request: 'backup-runs', ...LISTING, empty: 'There are no backups yet.' },
        ],
      },
    ],
  },
  createApi(admin) {
    // Each call starts restic and returns the backups of all volumes, so callers share it.
    const listBackups = shareCalls(() => readBackups(admin));
    const begin = (type: 'volume' | 'project', name: string, yes: string | undefined) =>
      admin.post('/v1/backup-runs', { type, name, maxHoldMs: maxHoldMsOf(yes) }, SLOW_MS);
    return {
      'GET /api/backups': async (query) =>
        historyOf(await listBackups(), {
          project: query['project'],
          host: query['host'],
          volumes: volumesIn(query),
        }),
      'GET /api/repositories': async () =>
        listRepositories((await admin.get('/v1/repositories')).repositories),
      'GET /api/backup-schedules': () => listSchedules(admin),
      'GET /api/backup-runs': async () =>
        listRuns(await listBackups(), (await admin.get('/v1/operations')).operations),
      'GET /api/project-backup-cost': ({ project = '' }) => readProjectCost(admin, project),
      'POST /api/backup': ({ volume = '', yes }) => begin('volume', volume, yes),
      'POST /api/project-backup': ({ project = '', yes }) => begin('project', project, yes),
    };
  },
  readOverview,
};

async function readOverview(admin: AdminClient, documents: Documents): Promise<OverviewPart> {
  const {
    cluster,
    nodes: { nodes },
    workloads,
  } = documents;
  const [answer, plans] = await Promise.all([
    cluster.etcd.usable ? getIfAnswered(admin, '/v1/repositories') : undefined,
    getIfAnswered(admin, '/v1/backup-plans'),
  ]);
  const lacksRepository = answer?.repositories.length === 0;
  const disabled = lacksRepository ? { backup: NO_REPOSITORY, 'project-backup': NO_REPOSITORY } : {};
  const self = namesOfNodes(nodes)(cluster.node);
  const isOnThisHost = (name: string) =>
    workloads?.applications.some(
      (one) => one.kind === 'project' && one.name === name && one.node === cluster.node,
    );
  return {
    notesOn({ status }) {
      const storing = nodes.find(({ id }) => id === status.node);
      return { ...notesOf(status, fallbackKindOf(status, answer?.repositories ?? [], storing)), disabled };
    },
    notesOnApplication({ host, kind, name }, volumes) {
      if (!plans) return { disabled };
      const plan = plans.projects.find((one) => kind === 'project' && one.name === name && one.host === host);
      // The plugin would back up the project of this host.
      const nameConflict =
        host !== self && isOnThisHost(name) && `host ${self} has a project with the same name`;
      const ofVolumes = plans.volumes.filter((one) => volumes.some((volume) => volume.name === one.name));
      // "Protect" refuses then, and the page cannot ask for a repository.
      const offersChoice = lacksRepository && kind === 'project' && plan?.isProtected !== true;
      const query = { command: 'protect', project: name, host, backup: 'none' };
      return {
        runs: offersChoice ? [{ label: 'Protect without backups', subject: name, query }] : [],
        facts: factsOn(plan, volumes, plans.volumes),
        hasSafeguard: [plan, ...ofVolumes].some((one) => one?.schedule),
        safeguards: {
          [BACKUPS]: backupsOf(plan, volumes, plans.volumes),
          [REHEARSAL]: rehearsalOf(plan, volumes),
        },
        commands: plan?.last
          ? [{ purpose: 'Rehearse its restore', words: ['backup', 'verify', '--project', name] }]
          : [],
        disabled: { ...(nameConflict && { 'project-backup': nameConflict }), ...disabled },
      };
    },
  };
}

function notesOf(status: VolumeMessage['status'], fallback: FallbackKind): Partial<VolumeNotes> {
  const { backupProblems = [], backupVerifiedAt, lastBackupAt } = status;
  return {
    times: {
      [LAST_BACKUP.title]: { time: lastBackupAt, problem: backupProblems.map(labelOf)[0] },
      [LAST_VERIFICATION.title]: { time: backupVerifiedAt },
    },
    problems: backupProblems.map(({ what }) => what),
    fallback: fallback === 'none' ? null : { ...losses[fallback], time: lastBackupAt ?? '' },
  };
}

async function readProjectCost(admin: AdminClient, name: string): Promise<Cost> {
  const { cost } = await admin.post('/v1/backup-runs/cost', { type: 'project', name }, SLOW_MS);
  return cost ? costOf(`project ${name}`, cost) : { text: 'It needs no new snapshot.', needsConsent: false };
}

async function readBackups(admin: AdminClient): Promise<BackupsMessage> {
  const { repositories } = await admin.get('/v1/repositories');
  if (repositories.length === 0) return { backups: [], problems: [] };
  const { backups, problems } = await admin.get('/v1/repositories/backups', {}, SLOW_MS);
  return { backups: backups.filter(({ incomplete }) => incomplete === undefined), problems };
}
