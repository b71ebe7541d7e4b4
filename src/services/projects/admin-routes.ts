/** The routes for the snapshots and moves of Compose projects. */
import { z } from 'zod';
import { get, post } from '../../admin/route.js';
import type { Ctx } from '../../context.js';
import { configurationShape as configuration } from './manifest.js';
import type { ProjectMoveRequests, ProjectRequests } from './project-requests.js';

declare module '../../admin/contract.js' {
  interface RouteGroups {
    readonly projects: typeof projectRoutes;
  }
}

export interface ProjectRouteDeps {
  readonly ctx: Ctx;
  readonly projects: ProjectRequests;
  readonly projectMoves: ProjectMoveRequests;
}

const project = z.string();

export function projectRoutes({ ctx, projects, projectMoves }: ProjectRouteDeps) {
  return [
    get('/v1/projects', {
      // The paths of files, without their content.
      isReadOnly: true,
      handle: async () => ({ projects: await projects.list(ctx) }),
    }),
    get('/v1/project-problems', {
      isReadOnly: true,
      handle: async () => ({ problems: await projects.problems(ctx) }),
    }),
    get('/v1/projects/:name', {
      input: z.strictObject({ name: project }),
      handle: ({ name }) => projects.describe(ctx, name),
    }),
    get('/v1/projects/:name/cost', {
      input: z.strictObject({ name: project }),
      handle: ({ name }) => projects.estimate(ctx, name),
    }),
    post('/v1/projects/snapshots', {
      hasFiles: true,
      input: z.strictObject({
        project,
        name: z.string().optional(),
        configuration,
        maxHoldMs: z.number().optional(),
      }),
      handle: (request) => projects.snapshot(ctx, request),
    }),
    post('/v1/projects/updates', {
      hasFiles: true,
      input: z.strictObject({
        project,
        configuration,
        starts: z.array(z.string()),
        recreatesAll: z.boolean(),
        keep: z.int().positive(),
        maxHoldMs: z.number().nonnegative(),
      }),
      handle: (request) => projects.prepareUpdate(ctx, request),
    }),
    post('/v1/projects/rollbacks', {
      hasFiles: true,
      input: z.strictObject({ project, snapshot: z.string(), configuration }),
      handle: (request) => projects.rollBack(ctx, request),
    }),
    post('/v1/projects/moves', {
      hasFiles: true,
      input: z.strictObject({
        project,
        node: z.string(),
        force: z.boolean(),
        configuration: configuration.optional(),
      }),
      handle: (request) => projectMoves.begin(ctx, request),
    }),
    post('/v1/projects/restored-files', {
      input: z.strictObject({ project, operation: z.string() }),
      handle: (request) => projects.confirmFiles(ctx, request.project, request.operation),
    }),
    post('/v1/projects/remove', {
      input: z.strictObject({ project, snapshot: z.string() }),
      handle: (request) => projects.remove(ctx, request.project, request.snapshot),
    }),
  ];
}
