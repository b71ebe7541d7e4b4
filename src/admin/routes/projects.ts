/** The routes for the snapshots and moves of Compose projects. */
import type { Express } from 'express';
import { z } from 'zod';
import type { Ctx } from '../../context.js';
import { configurationShape as configuration } from '../../services/projects/manifest.js';
import type { ProjectMoveRequests, ProjectRequests } from '../../services/projects/project-requests.js';
import { get, post, postFiles } from '../endpoints.js';
import type { FailoversMessage, ProjectProblemsMessage, ProjectsMessage } from '../messages.js';

/** What the routes for projects need. */
export interface ProjectRouteDeps {
  readonly ctx: Ctx;
  readonly projects: ProjectRequests;
  readonly projectMoves: ProjectMoveRequests;
}

const project = z.string();
const snapshotShape = z.strictObject({
  project,
  name: z.string().optional(),
  configuration,
  maxHoldMs: z.number().optional(),
});
const updateShape = z.strictObject({
  project,
  configuration,
  starts: z.array(z.string()),
  recreatesAll: z.boolean(),
  keep: z.int().positive(),
  maxHoldMs: z.number().nonnegative(),
});
const rollbackShape = z.strictObject({ project, snapshot: z.string(), configuration });
const moveShape = z.strictObject({
  project,
  node: z.string(),
  force: z.boolean(),
  configuration: configuration.optional(),
});

export function addFailoverRoutes(app: Express, failovers: () => FailoversMessage): void {
  get(app, '/v1/failovers', failovers);
}

/** Adds `/v1/projects` and `/v1/project-problems`. */
export function addProjectRoutes(app: Express, { ctx, projects, projectMoves }: ProjectRouteDeps): void {
  get(app, '/v1/projects', async (): Promise<ProjectsMessage> => ({ projects: await projects.list(ctx) }));
  get(app, '/v1/project-problems', async (): Promise<ProjectProblemsMessage> => ({
    problems: await projects.problems(ctx),
  }));
  get(app, '/v1/projects/:name', ({ params }) => projects.describe(ctx, String(params['name'])));
  get(app, '/v1/projects/:name/cost', ({ params }) => projects.estimate(ctx, String(params['name'])));
  postFiles(app, '/v1/projects/snapshots', snapshotShape, (request) => projects.snapshot(ctx, request));
  postFiles(app, '/v1/projects/updates', updateShape, (request) => projects.prepareUpdate(ctx, request));
  postFiles(app, '/v1/projects/rollbacks', rollbackShape, (request) => projects.rollBack(ctx, request));
  postFiles(app, '/v1/projects/moves', moveShape, (request) => projectMoves.begin(ctx, request));
  post(
    app,
    '/v1/projects/restored-files',
    z.strictObject({ project, operation: z.string() }),
    async (request) => {
      await projects.confirmFiles(ctx, request.project, request.operation);
      return {};
    },
  );
  post(app, '/v1/projects/remove', z.strictObject({ project, snapshot: z.string() }), async (request) => {
    await projects.remove(ctx, request.project, request.snapshot);
    return {};
  });
}
