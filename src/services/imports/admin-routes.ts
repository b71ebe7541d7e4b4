/** The routes that begin imports and replacements. */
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

/** Names or IDs in the trash. */
const deletedVolumes = z.strictObject({ volumes: z.array(z.string().min(1).max(255)).min(1) });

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
    post('/v1/replacement-plans', {
      input: deletedVolumes,
      handle: ({ volumes }) => imports.replacements.plan(ctx, volumes),
    }),
    post('/v1/replacements', {
      input: deletedVolumes,
      handle: ({ volumes }) => imports.replacements.begin(ctx, volumes),
    }),
  ];
}
