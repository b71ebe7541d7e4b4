/** The routes of `project protect`, `project unprotect` and `project prune`. */
import { z } from 'zod';
import { post } from '../../../admin/route.js';
import type { Ctx } from '../../../context.js';
import type { Protections } from './protections.js';

declare module '../../../admin/contract.js' {
  interface RouteGroups {
    readonly protections: typeof protectionRoutes;
    readonly projectPrunes: typeof pruneRoutes;
  }
}

const places = z.array(z.string()).readonly();
const ofProject = z.strictObject({ project: z.string() });
const protection = ofProject.extend({
  keep: places,
  convert: places,
  exclude: places,
  options: z.record(z.string(), z.string()),
  pool: z.string().optional(),
});

/** Other hosts can call these too (projects/hosts/forwarding.ts). */
export function protectionRoutes(ctx: Ctx, protections: Protections) {
  return [
    post('/v1/projects/protection-plans', {
      input: protection,
      handle: (request) => protections.plan(ctx, request),
    }),
    post('/v1/projects/protections', {
      input: protection.extend({ agreed: places }),
      handle: async ({ agreed, ...request }) => ({
        operation: await protections.protect(ctx, request, agreed),
      }),
    }),
    post('/v1/projects/export-plans', {
      input: ofProject,
      handle: ({ project }) => protections.previewRemoval(ctx, project),
    }),
    post('/v1/projects/exports', {
      input: ofProject,
      handle: async ({ project }) => ({ operation: await protections.unprotect(ctx, project) }),
    }),
    post('/v1/projects/originals', {
      input: ofProject,
      handle: async ({ project }) => ({ originals: await protections.originals.list(ctx, project) }),
    }),
  ];
}

/** No other host can call these. */
export function pruneRoutes(ctx: Ctx, { originals }: Protections) {
  return [
    post('/v1/project-prunes', {
      input: ofProject.extend({ agreed: z.array(z.string()).readonly() }),
      handle: ({ agreed, project }) => originals.prune(ctx, project, agreed),
    }),
  ];
}
