/** What the dashboard shows about snapshots, and its button that takes one. */
import type { AdminClient } from '../../../admin/client.js';
import type { VolumeMessage } from '../../../admin/messages.js';
import {
  AGE,
  type Cell,
  type Cost,
  type History,
  type PointInTime,
  type VolumeNotes,
} from '../../../cli/dashboard/messages.js';
import {
  type DashboardPart,
  oldestOf,
  periodsOf,
  scheduleOfAll,
  shareOfVolumes,
  volumesIn,
} from '../../../cli/dashboard/part.js';
import { size } from '../../../cli/output/table.js';
import type { SnapshotCost } from '../../../dataplane/pools/snapshots.js';
import type { SnapshotMessage } from '../admin-routes.js';
import { describeCost, UNASKED_HOLD_MS } from './cost.js';
import type { ApplicationFacts } from '../../../cli/application-facts.js';

const LAST_SNAPSHOT = { title: 'Last snapshot', isColumn: true, isFact: false };
/** The title of the safeguard that snapshots give. */
export const UNDO = 'Undo';

export const dashboard: DashboardPart = {
  layout: {
    times: [LAST_SNAPSHOT],
    safeguards: [UNDO],
    actions: [{ label: 'Snapshot', kind: 'volume', request: 'snapshot', cost: 'cost' }],
    histories: [{ things: 'snapshots', needsData: true, everyMs: 30_000 }],
  },
  createApi: (admin) => ({
    'GET /api/snapshots': (query) => readSnapshots(admin, volumesIn(query)),
    'GET /api/cost': async ({ volume = '' }) =>
      costOf(`volume ${volume}`, await admin.get('/v1/snapshots/cost', { volume })),
    'POST /api/snapshot': ({ volume = '', yes }) =>
      admin.post('/v1/snapshots', { volume, maxHoldMs: maxHoldMsOf(yes) }),
  }),
  readOverview: () =>
    Promise.resolve({
      notesOn,
      notesOnApplication: (_application, volumes) => ({
        facts: factsOn(volumes),
        hasSafeguard: volumes.some(({ status }) => periodsOf(status.snapshotSchedule) !== ''),
        safeguards: { [UNDO]: undoOf(volumes) },
      }),
    }),
};

function factsOn(volumes: readonly VolumeMessage[]): ApplicationFacts {
  return {
    snapshotSchedule: scheduleOfAll(volumes.map(({ status }) => status.snapshotSchedule)),
    lastSnapshotAt: oldestOf(volumes.map(({ status }) => status.lastSnapshotAt)) ?? null,
  };
}

function notesOn({ status: { lastSnapshotAt, skippedSnapshot } }: VolumeMessage): Partial<VolumeNotes> {
  return {
    times: { [LAST_SNAPSHOT.title]: { time: lastSnapshotAt } },
    problems: skippedSnapshot === undefined ? [] : [skippedSnapshot],
  };
}

/**
 * Says how often the volumes of an application get a snapshot, and how old the last one is.
 * @param schedule one that covers all of them
 */
export function undoOf(volumes: readonly VolumeMessage[], schedule?: string): Cell {
  const time = oldestOf(volumes.map(({ status }) => status.lastSnapshotAt));
  const detail = time === undefined ? undefined : `last ${AGE} ago`;
  const scheduled = volumes
    .map(({ status }) => periodsOf(schedule) || periodsOf(status.snapshotSchedule))
    .filter(Boolean);
  const [text] = scheduled;
  if (text === undefined)
    return { text: time === undefined ? 'none' : 'no schedule', tone: 'absent', detail, time };
  return scheduled.length === volumes.length
    ? { text, tone: 'good', detail, time }
    : { text: shareOfVolumes(scheduled, volumes), tone: 'warn', detail, time };
}

/** @param yes the parameter with which the page reports the consent of its user */
export function maxHoldMsOf(yes: string | undefined): number | undefined {
  return yes === 'true' ? undefined : UNASKED_HOLD_MS;
}

/** @param subject such as `volume db` */
export function costOf(subject: string, cost: SnapshotCost): Cost {
  return { text: describeCost(subject, cost), needsConsent: cost.holdMs > UNASKED_HOLD_MS };
}

/** Lists the snapshots of these volumes, each with the command that rolls back only its volume. */
export async function readSnapshots(
  admin: AdminClient,
  volumes: readonly string[],
  isWanted: (snapshot: SnapshotMessage) => boolean = () => true,
): Promise<History> {
  const lists = await Promise.all(volumes.map((volume) => admin.get('/v1/snapshots', { volume })));
  const points = lists
    .flatMap(({ snapshots }) => snapshots.filter(isWanted))
    .map(({ allocatedBytes, createdAt, kind, name, volume }): PointInTime => ({
      label: 'Snapshot',
      tone: 'busy',
      name,
      time: createdAt,
      details: `${kind}, volume ${volume}, ${size(allocatedBytes)}`,
      wayBack: {
        text: `This restarts the containers of volume ${volume} with the data of that time, and keeps the newer data as a snapshot:`,
        commands: [['openebs', 'snapshot', 'rollback', volume, '--at', name, '--restart']],
      },
    }));
  return { points, problems: [] };
}
