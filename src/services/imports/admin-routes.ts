/** The routes that begin imports. */
import { z } from 'zod';
import { post } from '../../admin/route.js';
import type { Ctx } from '../../context.js';
import type { Imports } from './imports.js';

declare module '../../admin/contract.js' {
  interface RouteGroups {
    readonly imports: typeof importRoutes;
  }
}

export function importRoutes(ctx: Ctx, imports: Imports) {
  return [
    post('/v1/imports/volumes', {
      input: z.strictObject({
        volume: z.string(),
        from: z.string().optional(),
        options: z.record(z.string(), z.string()),
        recreate: z.boolean(),
      }),
      handle: (request) => imports.importVolume(ctx, request),
    }),
  ];
}
