/** The routes that begin a resize, and show how far it is. */
import type { Express } from 'express';
import { z } from 'zod';
import { get, post } from '../endpoints.js';
import type { ResizeMessage, ResizeRequest } from '../messages.js';

/** What the routes for resizes need. */
export interface ResizeRequests {
  begin(request: ResizeRequest): Promise<ResizeMessage>;
  /** Reads a resize by the ID of its operation. */
  get(id: string): Promise<ResizeMessage>;
}

/** Adds `/v1/resizes` and the routes below it. */
export function addResizeRoutes(app: Express, resizes: ResizeRequests): void {
  const shape = z.strictObject({ volume: z.string(), size: z.string() });
  post(app, '/v1/resizes', shape, (request) => resizes.begin(request));
  get(app, '/v1/resizes/:id', ({ params }) => resizes.get(String(params['id'])));
}
