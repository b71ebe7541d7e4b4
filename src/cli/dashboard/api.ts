/**
 * All requests that the page can make. The page has no direct access to the admin socket, so its secret
 * cannot be used to delete data or to read a key of the plugin.
 */
import type { CommandContext } from '../command.js';
import { readEvents } from './events.js';
import { createOverviewReader } from './overview.js';
import { type Api, SLOW_MS } from './part.js';
import { runRemedy } from './remedies.js';
import { createRunApi } from './runs.js';
import { shareCalls } from '../../lib/shared-calls.js';

export function createApi(context: CommandContext): Api {
  const { admin, services } = context;
  // Nobody reads the terminal of the dashboard.
  const quiet = { ...context, printError: () => undefined };
  const commands = services.flatMap(({ pageCommands = {} }) => Object.entries(pageCommands));
  const ofServices = services.flatMap(({ createPageApi, dashboard }) =>
    Object.entries({ ...dashboard?.createApi?.(admin), ...createPageApi?.(quiet) }),
  );
  const [allEvents, userEvents] = [
    shareCalls(() => readEvents(admin, { hidesOwn: false })),
    shareCalls(() => readEvents(admin, { hidesOwn: true })),
  ];
  return {
    ...Object.fromEntries(ofServices),
    ...createRunApi(context, { ...Object.fromEntries(commands), remedy: runRemedy }),
    'GET /api/overview': createOverviewReader(admin, services),
    'GET /api/services': shareCalls(() => admin.get('/v1/services')),
    'GET /api/events': ({ all }) => (all === 'true' ? allEvents() : userEvents()),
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
