/** The route that begins the move of a volume. */
import type { Express } from 'express';
import { z } from 'zod';
import type { Ctx } from '../../context.js';
import type { Moves } from '../../moves/moves.js';
import { post } from '../endpoints.js';
import type { BegunMoveMessage } from '../messages.js';

/** What the route for moves needs. */
export interface MoveRouteDeps {
  readonly ctx: Ctx;
  readonly moves: Moves;
}

const moveRequest = z.strictObject({
  volume: z.string(),
  node: z.string().optional(),
  pool: z.string().optional(),
  restart: z.boolean(),
});

/** Adds `/v1/moves`. */
export function addMoveRoutes(app: Express, { ctx, moves }: MoveRouteDeps): void {
  post(app, '/v1/moves', moveRequest, async (request): Promise<BegunMoveMessage> => {
    return { id: (await moves.begin(ctx, request))?.id ?? null };
  });
}
