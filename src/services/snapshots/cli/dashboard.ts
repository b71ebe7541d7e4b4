/** What the dashboard shows about snapshots, and its button that takes one. */
import type { VolumeMessage } from '../../../admin/messages.js';
import type { AdminClient } from '../../../cli/clients.js';
import type { Cost, VolumeHistory, PointInTime, VolumeNotes } from '../../../cli/dashboard/messages.js';
import type { DashboardPart } from '../../../cli/dashboard/part.js';
import { size } from '../../../cli/output/table.js';
import { describeCost, UNASKED_HOLD_MS } from './cost.js';

const LAST_SNAPSHOT = { title: 'Last snapshot', isColumn: true, isFact: false };

export const dashboard: DashboardPart = {
  layout: {
    times: [LAST_SNAPSHOT],
    actions: [{ label: 'Snapshot', request: 'snapshot', cost: 'cost' }],
    histories: [{ things: 'snapshots', label: 'Snapshot', tone: 'busy', everyMs: 30_000 }],
  },
  createApi: (admin) => ({
    'GET /api/snapshots': ({ volume = '' }) => readSnapshots(admin, volume),
    'GET /api/cost': ({ volume = '' }) => readCost(admin, volume),
    'POST /api/snapshot': ({ volume = '', yes }) =>
      admin.post('/v1/snapshots', { volume, maxHoldMs: maxHoldMsOf(yes) }),
  }),
  readOverview: () => Promise.resolve({ notesOn }),
};

function notesOn({ status }: VolumeMessage): Partial<VolumeNotes> {
  const { lastSnapshotAt, skippedSnapshot, snapshots, state } = status;
  return {
    times: { [LAST_SNAPSHOT.title]: { time: lastSnapshotAt } },
    problems: skippedSnapshot === undefined ? [] : [skippedSnapshot],
    historyVersions: { snapshots: [snapshots, lastSnapshotAt, state].join() },
  };
}

/** @param yes the parameter with which the page reports the consent of its user */
export function maxHoldMsOf(yes: string | undefined): number | undefined {
  return yes === 'true' ? undefined : UNASKED_HOLD_MS;
}

async function readCost(admin: AdminClient, volume: string): Promise<Cost> {
  const cost = await admin.get('/v1/snapshots/cost', { volume });
  return { text: describeCost(`volume ${volume}`, cost), needsConsent: cost.holdMs > UNASKED_HOLD_MS };
}

async function readSnapshots(admin: AdminClient, volume: string): Promise<VolumeHistory> {
  const { snapshots } = await admin.get('/v1/snapshots', { volume });
  const points = snapshots.map(({ allocatedBytes, createdAt, kind, name }): PointInTime => ({
    name,
    time: createdAt,
    details: `${kind}, ${size(allocatedBytes)}`,
    command: ['snapshot', 'rollback', `${volume}@${name}`, '--restart'],
  }));
  return { points, problems: [] };
}
