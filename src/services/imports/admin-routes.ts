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

export interface ImportRouteDeps {
  readonly ctx: Ctx;
  readonly imports: Pick<Imports, 'importVolume' | 'importProject'>;
}

const choices = z.strictObject({ options: z.record(z.string(), z.string()), recreate: z.boolean() });

export function importRoutes({ ctx, imports }: ImportRouteDeps) {
  return [
    post('/v1/imports/volumes', {
      input: choices.extend({ volume: z.string(), from: z.string().optional() }),
      handle: (request) => imports.importVolume(ctx, request),
    }),
    post('/v1/imports/projects', {
      input: choices.extend({ project: z.string(), copiedPaths: z.record(z.string(), z.array(z.string())) }),
      handle: (request) => imports.importProject(ctx, request),
    }),
  ];
}
