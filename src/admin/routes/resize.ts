/** The route that begins a resize. */
import type { Express } from 'express';
import { z } from 'zod';
import { post } from '../endpoints.js';
import type { BegunMessage, ResizeRequest } from '../messages.js';

/** What the route for resizes needs. */
export interface ResizeRequests {
  begin(request: ResizeRequest): Promise<BegunMessage>;
}

/** Adds `/v1/resizes`. */
export function addResizeRoutes(app: Express, resizes: ResizeRequests): void {
  const shape = z.strictObject({ volume: z.string(), size: z.string() });
  post(app, '/v1/resizes', shape, async (request): Promise<BegunMessage> => {
    const { id } = await resizes.begin(request);
    return { id };
  });
}
