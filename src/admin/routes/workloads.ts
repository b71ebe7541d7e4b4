/** The routes that report what runs on the hosts. They change nothing. */
import { z } from 'zod';
import { applicationsOf } from '../../cluster/inventory/applications.js';
import { listInventories } from '../../cluster/inventory/inventory.js';
import type { State } from '../../cluster/state/state.js';
import type { Ctx } from '../../context.js';
import { listRoutes, listServices } from '../../registrator/listing.js';
import { queryIo } from '../../volumes/space/io-query.js';
import { get } from '../route.js';
import type { VolumeDeps } from '../../volumes/deps.js';

export function workloadRoutes(ctx: Ctx, state: State, deps: VolumeDeps) {
  return [
    get('/v1/inventory', { handle: async () => ({ hosts: await listInventories(ctx, state) }) }),
    get('/v1/applications', {
      // Only the names of projects, containers and volumes, and what runs.
      isReadOnly: true,
      async handle() {
        const hosts = await listInventories(ctx, state);
        const stops = hosts.flatMap(({ node, stoppedAt }) =>
          stoppedAt === undefined ? [] : { node, secondsAgo: (Date.now() - Date.parse(stoppedAt)) / 1000 },
        );
        return { applications: hosts.flatMap(applicationsOf), stops };
      },
    }),
    get('/v1/services', {
      handle: async () => ({
        services: await listServices(ctx, state),
        routes: await listRoutes(ctx, state),
      }),
    }),
    get('/v1/io', {
      input: z.strictObject({ volume: z.string() }),
      handle: async ({ volume }) => ({ sample: await queryIo(ctx, deps, volume) }),
    }),
  ];
}
