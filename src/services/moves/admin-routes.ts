/** The routes that begin the move of a volume, and of all volumes of a host. */
import { z } from 'zod';
import { post } from '../../admin/route.js';
import type { Ctx } from '../../context.js';
import type { Drains } from './drain.js';
import type { Moves } from './moves.js';

declare module '../../admin/contract.js' {
  interface RouteGroups {
    readonly moves: typeof moveRoutes;
  }
}

export function moveRoutes(ctx: Ctx, moves: Moves, drains: Drains) {
  return [
    post('/v1/moves', {
      input: z.strictObject({
        volume: z.string(),
        node: z.string().optional(),
        pool: z.string().optional(),
        restart: z.boolean(),
      }),
      // There is no operation if the volume is in that location already.
      handle: async (request) => ({ id: (await moves.begin(ctx, request))?.id ?? null }),
    }),
    post('/v1/drains', {
      input: z.strictObject({ node: z.string(), restart: z.boolean() }),
      handle: async (request) => ({ id: (await drains.begin(ctx, request)).id }),
    }),
  ];
}
