/**
 * What the dashboard shows about Compose projects: their gaps, their snapshots, and the updates between
 * these.
 */
import { type AdminClient, getIfAnswered } from '../../../admin/client.js';
import { namesOfNodes } from '../../../admin/host-names.js';
import type { VolumeMessage } from '../../../admin/messages.js';
import { NotFound } from '../../../cli/command.js';
import type { Cell, History, PointInTime, Query, WayBack } from '../../../cli/dashboard/messages.js';
import {
  type ApplicationNotes,
  type DashboardPart,
  type KnownApplication,
  scheduleOfAll,
  SLOW_MS,
  volumesIn,
} from '../../../cli/dashboard/part.js';
import { few } from '../../../lib/text.js';
import { costOf, maxHoldMsOf, readSnapshots, UNDO, undoOf } from '../../snapshots/cli/front.js';
import type { ListedProject, ListedSnapshot } from '../project-requests.js';
import type { ProjectReport } from '../reports.js';
import { forwardingTo } from './open-project.js';
import { meaningOf } from './snapshot-meaning.js';
import type { ApplicationFacts } from '../../../cli/application-facts.js';

/** What ran at some time. */
type Version = Pick<ListedSnapshot, 'images' | 'version'>;

const FAILED_UNDO: Cell = {
  text: 'failed',
  tone: 'bad',
  detail: 'its last update has no snapshot of the data',
};
const NO_VOLUME =
  'the project has no openebs volume, so a snapshot would have none of its data. Protect it first';

export const dashboard: DashboardPart = {
  layout: {
    actions: [
      {
        label: 'Snapshot',
        kind: 'project',
        request: 'project-snapshot',
        cost: 'project-cost',
      },
    ],
  },
  createApi(admin) {
    const hostOf = async (query: Query) => forwardingTo(admin, await findNode(admin, query));
    return {
      'GET /api/snapshots': (query) =>
        query['project'] === undefined ? readSnapshots(admin, volumesIn(query)) : readHistory(admin, query),
      async 'GET /api/project-cost'(query) {
        const { project: name = '' } = query;
        return costOf(
          `project ${name}`,
          await (await hostOf(query)).get('/v1/projects/:name/cost', { name }),
        );
      },
      async 'POST /api/project-snapshot'(query) {
        const request = { project: query['project'] ?? '', maxHoldMs: maxHoldMsOf(query['yes']) };
        const { operation } = await (await hostOf(query)).post('/v1/projects/snapshots', request, SLOW_MS);
        return { id: operation };
      },
    };
  },
  async readOverview(admin) {
    const answer = await getIfAnswered(admin, '/v1/project-reports');
    const projects = answer?.projects ?? [];
    return {
      unlisted: projects
        .filter(({ hasContainers, isPromised }) => isPromised && !hasContainers)
        .map(({ host, name, volumes }) => ({ host, name, volumes, kind: 'project', state: 'stopped' })),
      notesOnApplication(application, volumes) {
        const { host, kind, name } = application;
        if (kind !== 'project') return { facts: factsOn(undefined) };
        const report = projects.find((one) => one.name === name && one.host === host);
        const hasFailed = report?.problems.some(({ code }) => code === 'update-without-snapshot');
        return {
          ...notesOn(application, report, volumes),
          ...(hasFailed && { safeguards: { [UNDO]: FAILED_UNDO } }),
          facts: answer ? factsOn(report) : {},
        };
      },
    };
  },
};

function factsOn(report: ProjectReport | undefined): ApplicationFacts {
  const { isProtected = false, placesWithoutUndo, snapshotSchedule, undoesUpdates = false } = report ?? {};
  // The records of its volumes can lag behind the schedule of the project.
  const schedule = scheduleOfAll([snapshotSchedule]);
  return {
    isProtected,
    // No host knows the places of a project that it does not follow, and an empty list would promise undo.
    ...(placesWithoutUndo && { placesWithoutUndo }),
    undoesUpdates,
    ...(schedule !== null && { snapshotSchedule: schedule }),
  };
}

function notesOn(
  { host, name }: KnownApplication,
  report: ProjectReport | undefined,
  volumes: readonly VolumeMessage[],
): ApplicationNotes {
  const { gaps = [], isProtected = false, placesWithoutUndo = [], snapshotSchedule } = report ?? {};
  const scheduled = undoOf(volumes, snapshotSchedule);
  const periods = scheduled.tone === 'good' ? `, ${scheduled.text}` : '';
  const undo: Cell = report?.undoesUpdates
    ? { ...scheduled, tone: 'good', text: `updates${periods}` }
    : scheduled;
  const partial: Cell = { ...undo, tone: 'warn', text: `${undo.text}, without ${few(placesWithoutUndo, 1)}` };
  return {
    safeguards: { [UNDO]: undo.tone === 'good' && placesWithoutUndo.length > 0 ? partial : undo },
    hasSafeguard: isProtected,
    disabled: isProtected || volumes.length > 0 ? {} : { 'project-snapshot': NO_VOLUME },
    gaps,
    runs: isProtected
      ? []
      : [{ label: 'Protect', subject: name, query: { command: 'protect', project: name, host } }],
    commands: [{ purpose: 'List all its data', words: ['project', 'inspect', name] }],
  };
}

async function findNode(admin: AdminClient, { host = '' }: Query): Promise<string> {
  const { nodes } = await admin.get('/v1/nodes');
  const nameOf = namesOfNodes(nodes);
  const node = nodes.find(({ id }) => nameOf(id) === host);
  if (node) return node.id;
  throw new NotFound(`the cluster has no host ${host}`);
}

/** Lists the snapshots of a project, and those of its volumes that are not a part of one. */
async function readHistory(admin: AdminClient, query: Query): Promise<History> {
  const { host = '', project: name = '' } = query;
  const node = await findNode(admin, query);
  const problems: string[] = [];
  const [listed, { hosts }] = await Promise.all([
    forwardingTo(admin, node)
      .get('/v1/project-snapshots', { name }, SLOW_MS)
      .catch((reason: unknown) => {
        problems.push(
          `only host ${host} has the snapshots of project ${name}, and ${(reason as Error).message}`,
        );
      }),
    admin.get('/v1/inventory'),
  ]);
  const project = listed?.project;
  const containers = hosts.find((one) => one.node === node)?.containers ?? [];
  const images = containers.filter((one) => one.project === name).map(({ image }) => image);
  const ofVolumes = await readSnapshots(
    admin,
    volumesIn(query),
    (snapshot) => snapshot.project !== name && !project?.snapshots.some((one) => one.name === snapshot.name),
  );
  return { points: [...(project ? pointsOf(project, host, images) : []), ...ofVolumes.points], problems };
}

/** @param images those of its present containers */
function pointsOf(project: ListedProject, host: string, images: readonly string[]): PointInTime[] {
  const { containers, snapshots, version } = project;
  const present = containers.length > 0 ? { images, version } : undefined;
  return snapshots.map((snapshot, index) => ({
    name: snapshot.name,
    time: snapshot.createdAt,
    ...describe(snapshot, snapshots[index + 1] ?? present),
    wayBack: wayBackTo(snapshot, project.name, host),
  }));
}

function describe(
  snapshot: ListedSnapshot,
  next: Version = snapshot,
): Pick<PointInTime, 'details' | 'label' | 'tone'> {
  const { images, kind, version } = snapshot;
  const { label, warning } = meaningOf(snapshot);
  const change = describeChange(snapshot, next);
  if (kind === 'manual' || kind === 'schedule') {
    const later = next.version === version ? '' : `, updated later${change && ': '}${change}`;
    return { label: 'Snapshot', tone: 'busy', details: label + later };
  }
  const details = [(kind === 'update' && change) || few(images, 3), warning].filter(Boolean).join('; ');
  return { label: label.charAt(0).toUpperCase() + label.slice(1), tone: 'warn', details };
}

/** Returns `old → new`. Empty if the names of the images do not show a change. */
function describeChange({ images }: Version, next: Version): string {
  const removed = images.filter((image) => !next.images.includes(image));
  // The engine lists an ID if the tag of a container's image has moved.
  const added = [...new Set(next.images)].filter(
    (image) => !images.includes(image) && !image.startsWith('sha256:'),
  );
  return removed.length > 0 && added.length > 0 ? `${few(removed, 2)} → ${few(added, 2)}` : '';
}

function wayBackTo(
  { leftBehind, name, blockers, update, usable }: ListedSnapshot,
  project: string,
  host: string,
): WayBack {
  if (usable === 'no') return { text: `This snapshot cannot be used: ${blockers.join('; ')}`, commands: [] };
  const exception = leftBehind.length === 0 ? '' : ` It does not restore ${few(leftBehind)}.`;
  const query = { command: 'rollback', project, host, at: name };
  const hasData = update?.failure === undefined;
  const restored = hasData ? 'the data, the images' : 'no data, only the images';
  return {
    text: `This restores ${restored} and the Compose files, and keeps the newer state as a snapshot.${exception} It shows its plan, and asks. Use a button, or run this on ${host}:`,
    commands: [
      [
        'openebs',
        'snapshot',
        'rollback',
        '--project',
        project,
        '--at',
        name,
        ...(hasData ? [] : ['--keep-data']),
      ],
    ],
    runs: [
      ...(hasData ? [{ label: 'Roll back', subject: project, query }] : []),
      { label: 'Roll back, but keep the data', subject: project, query: { ...query, keepData: 'true' } },
      ...(hasData ? [{ label: 'Open a copy', subject: project, query: { ...query, command: 'clone' } }] : []),
    ],
  };
}
