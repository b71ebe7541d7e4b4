/** The routes that begin the move of a volume, and of all volumes of a host. */
import type { Express } from 'express';
import { z } from 'zod';
import type { Ctx } from '../../context.js';
import type { Drains } from '../../services/moves/drain.js';
import type { Moves } from '../../services/moves/moves.js';
import { post } from '../endpoints.js';
import type { BegunMessage, BegunMoveMessage } from '../messages.js';

/** What the routes for moves need. */
export interface MoveRouteDeps {
  readonly ctx: Ctx;
  readonly moves: Moves;
  readonly drains: Pick<Drains, 'begin'>;
}

const moveRequest = z.strictObject({
  volume: z.string(),
  node: z.string().optional(),
  pool: z.string().optional(),
  restart: z.boolean(),
});

/** Adds `/v1/moves` and `/v1/drains`. */
export function addMoveRoutes(app: Express, { ctx, drains, moves }: MoveRouteDeps): void {
  post(app, '/v1/moves', moveRequest, async (request): Promise<BegunMoveMessage> => {
    return { id: (await moves.begin(ctx, request))?.id ?? null };
  });
  const drainRequest = z.strictObject({ node: z.string(), restart: z.boolean() });
  post(app, '/v1/drains', drainRequest, async (request): Promise<BegunMessage> => {
    return { id: (await drains.begin(ctx, request)).id };
  });
}
