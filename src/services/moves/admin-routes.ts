/** The routes that begin the move of a volume, and of all volumes of a host. */
import { z } from 'zod';
import { post } from '../../admin/route.js';
import type { Ctx } from '../../context.js';
import type { Drains } from './drain.js';
import type { StartedMoves } from './build.js';

declare module '../../admin/contract.js' {
  interface RouteGroups {
    readonly moves: typeof moveRoutes;
  }
}

const move = z.strictObject({
  volume: z.string(),
  node: z.string().optional(),
  pool: z.string().optional(),
  restart: z.boolean(),
});

export function moveRoutes(ctx: Ctx, moves: StartedMoves, drains: Drains) {
  return [
    post('/v1/move-plans', {
      input: move,
      handle: async (request) => ({ plan: await moves.plan(ctx, request) }),
    }),
    post('/v1/moves', {
      input: move,
      // There is no operation if the volume is in that location already.
      handle: async (request) => ({ id: (await moves.begin(ctx, request))?.id ?? null }),
    }),
    post('/v1/drains', {
      input: z.strictObject({ node: z.string(), restart: z.boolean() }),
      handle: async (request) => ({ id: (await drains.begin(ctx, request)).id }),
    }),
  ];
}
