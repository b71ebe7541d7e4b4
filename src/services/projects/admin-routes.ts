/** The routes for the snapshots and moves of Compose projects. */
import { z } from 'zod';
import { get, post } from '../../admin/route.js';
import type { Ctx } from '../../context.js';
import { routeNameShape } from './hosts/forwarding.js';
import { acceptLosses, restoreFiles } from './losses/requests.js';
import { acceptPaths, inspectProject, listDirectories, locateProject } from './inspection.js';
import { describeCrashLoop } from './health/finding.js';
import type { ProjectDeps } from './deps.js';
import { deploymentShape } from './model/deployment.js';
import { pathChangeShape } from './model/state.js';
import type { ProjectMoveRequests, ProjectRequests } from './project-requests.js';
import { filesToRestoreShape, restoreHere } from './rollback/files.js';
import { type Retirement, retirementShape } from './move/retirement.js';

declare module '../../admin/contract.js' {
  interface RouteGroups {
    readonly projects: typeof projectRoutes;
    readonly retirement: typeof retirementRoutes;
    readonly projectHosts: typeof projectHostRoutes;
  }
}

const project = z.string();

const paths = z.array(z.string().startsWith('/')).readonly();

const rollback = z.strictObject({
  project,
  snapshot: z.string(),
  keepData: z.boolean(),
  dataOnly: z.boolean().optional(),
  onDisk: deploymentShape,
});

/** The routes about the projects of all hosts. */
export function projectHostRoutes(ctx: Ctx, deps: ProjectDeps) {
  const { forwarding, node: self, records, reports } = deps;
  return [
    get('/v1/project-reports', {
      // The paths of directories, and the names of volumes.
      isReadOnly: true,
      handle: () => ({
        projects: reports.all(),
        crashLoops: deps.crashLoops.known().map((one) => describeCrashLoop(one, records.nodeName(one.node))),
        host: records.nodeName(self),
      }),
    }),
    get('/v1/project-hosts/:name', {
      input: z.strictObject({ name: project, only: z.literal('here').optional() }),
      async handle({ name, only }) {
        const node = only === undefined ? await locateProject(ctx, deps, name) : self;
        return { node, host: records.nodeName(node), self };
      },
    }),
    get('/v1/project-directories', {
      handle: async () => ({ projects: await listDirectories(ctx, deps) }),
    }),
    post('/v1/project-requests', {
      hasFiles: true,
      input: routeNameShape.extend({ node: z.string(), input: z.unknown() }),
      handle: ({ node, method, path, input }) => forwarding.call(ctx, node, { method, path }, input),
    }),
  ];
}

/** The routes about the projects of this host. Other hosts can call them too (hosts/forwarding.ts). */
export function projectRoutes(
  ctx: Ctx,
  deps: ProjectDeps,
  projects: ProjectRequests,
  projectMoves: ProjectMoveRequests,
) {
  return [
    post('/v1/projects/inspections', {
      input: z.strictObject({ project }),
      handle: (request) => inspectProject(ctx, deps, request.project),
    }),
    post('/v1/projects/accepted-paths', {
      input: z.strictObject({ project, changes: z.array(pathChangeShape).readonly() }),
      handle: (request) => acceptPaths(ctx, deps, request.project, request.changes),
    }),
    post('/v1/projects/accepted-losses', {
      input: z.strictObject({ project, ids: z.array(z.string()).readonly() }),
      handle: async (request) => ({ losses: await acceptLosses(ctx, deps, request.project, request.ids) }),
    }),
    post('/v1/projects/deleted-files', {
      hasFiles: true,
      input: z.strictObject({ project, files: paths }),
      handle: async (request) => ({ deleted: await restoreFiles(ctx, deps, request.project, request.files) }),
    }),
    post('/v1/projects/read-files', {
      input: z.strictObject({
        source: deploymentShape.shape.source,
        mounted: paths,
        more: paths,
        accepted: paths.optional(),
        project: project.optional(),
      }),
      handle: (request) => deps.definitions.readHere(ctx, request),
    }),
    post('/v1/projects/restore-files', {
      hasFiles: true,
      input: filesToRestoreShape,
      handle: (request) => restoreHere(ctx, deps.userDisk, request),
    }),
    get('/v1/projects', {
      isReadOnly: true,
      handle: async () => ({ names: await projects.names(ctx) }),
    }),
    get('/v1/project-snapshots', {
      // The paths of files, without their content.
      isReadOnly: true,
      input: z.strictObject({ name: z.string() }),
      handle: async ({ name }) => ({ project: await projects.list(ctx, name) }),
    }),
    get('/v1/project-problems', {
      isReadOnly: true,
      handle: async () => ({ problems: await projects.problems.all(ctx) }),
    }),
    get('/v1/projects/:name', {
      input: z.strictObject({ name: project }),
      handle: ({ name }) => projects.describe(ctx, name),
    }),
    get('/v1/projects/:name/cost', {
      input: z.strictObject({ name: project }),
      handle: ({ name }) => projects.estimate(ctx, name),
    }),
    get('/v1/projects/:name/newest-data', {
      input: z.strictObject({ name: project }),
      handle: async ({ name }) => ({ snapshot: await projects.rollbacks.newestData(ctx, name) }),
    }),
    post('/v1/projects/snapshots', {
      hasFiles: true,
      input: z.strictObject({
        project,
        name: z.string().optional(),
        onDisk: deploymentShape.optional(),
        maxHoldMs: z.number().optional(),
      }),
      handle: (request) => projects.snapshot(ctx, request),
    }),
    post('/v1/projects/rollback-plans', {
      hasFiles: true,
      input: rollback,
      handle: (request) => projects.rollbacks.plan(ctx, request),
    }),
    post('/v1/projects/rollbacks', {
      hasFiles: true,
      input: rollback.extend({ home: z.string().optional(), agreedPaths: paths.optional() }),
      handle: (request) => projects.rollbacks.begin(ctx, request),
    }),
    post('/v1/projects/startup', {
      input: z.strictObject({ containers: z.array(z.string()).readonly() }),
      handle: ({ containers }) => projects.rollbacks.checkStartup(ctx, containers),
    }),
    post('/v1/projects/moves', {
      hasFiles: true,
      input: z.strictObject({
        project,
        node: z.string(),
        force: z.boolean(),
        isPreview: z.boolean().optional(),
        onDisk: deploymentShape.optional(),
      }),
      handle: (request) => projectMoves.begin(ctx, request),
    }),
    post('/v1/projects/remove', {
      input: z.strictObject({ project, snapshot: z.string() }),
      handle: (request) => projects.remove(ctx, request.project, request.snapshot),
    }),
  ];
}

/** The routes of `cluster leave --to`. No other host can call them. */
export function retirementRoutes(ctx: Ctx, retirement: Retirement) {
  return [
    get('/v1/retirement', {
      input: z.strictObject({ to: z.string() }),
      handle: async ({ to }) => ({ id: await retirement.findRunning(ctx, to) }),
    }),
    post('/v1/retirement', {
      input: retirementShape,
      handle: async (request) => ({ id: await retirement.begin(ctx, request) }),
    }),
  ];
}
