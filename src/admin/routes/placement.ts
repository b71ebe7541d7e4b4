/** The routes that explain and change where volumes are stored. */
import type { Express } from 'express';
import { z } from 'zod';
import type { Scheduling } from '../../volumes/scheduling.js';
import { get, post } from '../endpoints.js';
import type { PlacementMessage, ScheduleMessage } from '../messages.js';

/** Adds `/v1/schedule` and `/v1/placement`. */
export function addPlacementRoutes(app: Express, placement: Scheduling): void {
  const schedule = z.strictObject({
    name: z.string().max(255).default(''),
    options: z.record(z.string(), z.string()).default({}),
  });
  post(app, '/v1/schedule', schedule, async (volume) => {
    return { hosts: await placement.explain(volume) } satisfies ScheduleMessage;
  });
  get(app, '/v1/placement', (): PlacementMessage => ({ options: placement.default() }));
  post(app, '/v1/placement', z.strictObject({ options: z.string().max(2000) }), async ({ options }) => {
    await placement.setDefault(options);
    return { options } satisfies PlacementMessage;
  });
}
