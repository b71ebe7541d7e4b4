/**
 * All requests that the page can make. The page has no direct access to the admin socket, so its secret
 * cannot be used to destroy data or to read a key.
 */
import type { AdminClient } from '../clients.js';
import { eventRow } from '../events.js';
import { namesOfNodes } from '../nodes.js';
import type { ServiceViews } from '../service-views.js';
import type { EventRows } from './messages.js';
import { createOverviewReader } from './overview.js';
import { type Api, SLOW_MS } from './part.js';
import { shareCalls } from './shared-calls.js';

const EVENTS = 200;

export function createApi(admin: AdminClient, services: readonly ServiceViews[]): Api {
  const ofServices = services.flatMap(({ dashboard }) => Object.entries(dashboard?.createApi?.(admin) ?? {}));
  return {
    ...Object.fromEntries(ofServices),
    'GET /api/overview': createOverviewReader(admin, services),
    'GET /api/services': shareCalls(() => admin.get('/v1/services')),
    'GET /api/events': shareCalls(() => readEvents(admin)),
    'GET /api/io': ({ volume = '' }) => admin.get('/v1/io', { volume }),
    'POST /api/resize'({ volume = '', size: wanted = '' }) {
      return admin.post('/v1/resizes', { volume, size: wanted });
    },
    async 'POST /api/restore'({ id = '', name }) {
      await admin.post('/v1/trash/restore', { name: id, newName: name }, SLOW_MS);
      return {};
    },
  };
}

async function readEvents(admin: AdminClient): Promise<EventRows> {
  const [{ nodes }, { events }] = await Promise.all([
    admin.get('/v1/nodes'),
    admin.get('/v1/events', { limit: String(EVENTS) }),
  ]);
  const nameOf = namesOfNodes(nodes);
  return events.map((event) => eventRow(event, nameOf(event.node))).reverse();
}
