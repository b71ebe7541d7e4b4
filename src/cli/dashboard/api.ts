/** All that the page can ask for. It never reaches the admin socket itself, so its secret cannot destroy data or read a key. */
import type { BackupsMessage } from '../../services/backups/admin-routes.js';
import type { AdminClient } from '../clients.js';
import { eventRow } from '../events.js';
import { namesOfNodes } from '../nodes.js';
import { size } from '../output/table.js';
import { describeCost, UNASKED_HOLD_MS } from '../../services/snapshots/cli/cost.js';
import type { Cost, EventRows, History, PointInTime } from './messages.js';
import { createOverviewReader } from './overview.js';
import type { Api } from './server.js';
import { shareCalls } from './shared-calls.js';

/** For requests that wait for another host, or for a repository. */
const SLOW_MS = 120_000;
const EVENTS = 200;

/** Creates the handlers. */
export function createApi(admin: AdminClient): Api {
  // Each list starts restic, and has the backups of all volumes.
  const listBackups = shareCalls(() => readBackups(admin));
  return {
    'GET /api/overview': createOverviewReader(admin),
    'GET /api/services': shareCalls(() => admin.get('/v1/services')),
    'GET /api/events': shareCalls(() => readEvents(admin)),
    'GET /api/io': ({ volume = '' }) => admin.get('/v1/io', { volume }),
    'GET /api/snapshots': ({ volume = '' }) => readSnapshots(admin, volume),
    'GET /api/backups': async ({ volume = '' }) => backupsOf(await listBackups(), volume),
    'GET /api/cost': ({ volume = '' }) => readCost(admin, volume),
    'POST /api/snapshot'({ volume = '', yes }) {
      return admin.post('/v1/snapshots', { volume, maxHoldMs: maxHoldMsOf(yes) });
    },
    'POST /api/backup'({ volume = '', yes }) {
      return admin.post(
        '/v1/backup-runs',
        { type: 'volume', name: volume, maxHoldMs: maxHoldMsOf(yes) },
        SLOW_MS,
      );
    },
    'POST /api/resize'({ volume = '', size: wanted = '' }) {
      return admin.post('/v1/resizes', { volume, size: wanted });
    },
    async 'POST /api/restore'({ id = '', name }) {
      await admin.post('/v1/trash/restore', { name: id, newName: name }, SLOW_MS);
      return {};
    },
  };
}

function maxHoldMsOf(yes: string | undefined): number | undefined {
  return yes === 'true' ? undefined : UNASKED_HOLD_MS;
}

async function readCost(admin: AdminClient, volume: string): Promise<Cost> {
  const cost = await admin.get('/v1/snapshots/cost', { volume });
  return { text: describeCost(`volume ${volume}`, cost), needsConsent: cost.holdMs > UNASKED_HOLD_MS };
}

async function readEvents(admin: AdminClient): Promise<EventRows> {
  const [{ nodes }, { events }] = await Promise.all([
    admin.get('/v1/nodes'),
    admin.get('/v1/events', { limit: String(EVENTS) }),
  ]);
  const nameOf = namesOfNodes(nodes);
  return events.map((event) => eventRow(event, nameOf(event.node))).reverse();
}

async function readSnapshots(admin: AdminClient, volume: string): Promise<History> {
  const { snapshots } = await admin.get('/v1/snapshots', { volume });
  const points = snapshots.map(({ allocatedBytes, createdAt, kind, name }): PointInTime => ({
    type: 'snapshot',
    name,
    time: createdAt,
    details: `${kind}, ${size(allocatedBytes)}`,
    command: ['snapshot', 'rollback', `${volume}@${name}`, '--restart'],
  }));
  return { points, problems: [] };
}

async function readBackups(admin: AdminClient): Promise<BackupsMessage> {
  const { repositories } = await admin.get('/v1/repositories');
  if (repositories.length === 0) return { backups: [], problems: [] };
  return admin.get('/v1/repositories/backups', {}, SLOW_MS);
}

function backupsOf({ backups, problems }: BackupsMessage, volume: string): History {
  const points = backups
    .filter(({ name, type }) => type === 'volume' && name === volume)
    .map(({ id, kind, repository, sizeBytes, time }): PointInTime => ({
      type: 'backup',
      name: id.slice(0, 8),
      time,
      details: `${kind}, ${size(sizeBytes)}, in repository ${repository}`,
      command: ['backup', 'restore', volume, '--repo', repository, '--id', id.slice(0, 8), '--restart'],
    }));
  return { points, problems };
}
