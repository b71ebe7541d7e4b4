/** The routes that explain and change where volumes are stored. */
import { z } from 'zod';
import type { Scheduling } from '../../volumes/scheduling.js';
import { get, post } from '../route.js';

export function placementRoutes(placement: Scheduling) {
  return [
    // Ranks the hosts for a volume, without creating it.
    post('/v1/schedule', {
      input: z.strictObject({
        name: z.string().max(255).default(''),
        /** As in `docker volume create -o`. */
        options: z.record(z.string(), z.string()).default({}),
      }),
      handle: async (volume) => ({ hosts: await placement.explain(volume) }),
    }),
    get('/v1/placement', { isReadOnly: true, handle: () => ({ options: placement.default() }) }),
    post('/v1/placement', {
      input: z.strictObject({
        /** As in the setting PLACEMENT; empty: no default. */
        options: z.string().max(2000),
      }),
      async handle({ options }) {
        await placement.setDefault(options);
        return { options };
      },
    }),
  ];
}
