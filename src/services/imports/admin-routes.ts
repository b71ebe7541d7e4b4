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

const volumeImport = z.strictObject({
  volume: z.string(),
  from: z.string().optional(),
  options: z.record(z.string(), z.string()),
  recreate: z.boolean(),
});

export function importRoutes(ctx: Ctx, imports: Imports) {
  return [
    post('/v1/imports/volume-plans', {
      input: volumeImport,
      handle: (request) => imports.previewVolume(ctx, request),
    }),
    post('/v1/imports/volumes', {
      input: volumeImport,
      handle: (request) => imports.importVolume(ctx, request),
    }),
  ];
}
