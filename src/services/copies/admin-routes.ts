/** The routes for the copies of this host. No other host can call them. */
import { z } from 'zod';
import { get, post } from '../../admin/route.js';
import type { Ctx } from '../../context.js';
import { asObject, isObject } from '../../lib/json.js';
import { parseProjectName } from '../projects/front.js';
import type { Copies } from './copies.js';
import type { CopyDeps } from './deps.js';
import { pullShape } from './pulls.js';
import { copyIdShape as id } from './record.js';
import { copyRequestShape } from './request.js';
import { readOutcomes, readVersions } from './update-checks.js';
import { findLostMounts, readPresent } from './update-hazards.js';

declare module '../../admin/contract.js' {
  interface RouteGroups {
    readonly copies: typeof copyRoutes;
  }
}

const [name, project] = [z.string(), z.string()];

export function copyRoutes(ctx: Ctx, deps: CopyDeps, copies: Copies) {
  const { engine, node, notifications, records, store } = deps;
  return [
    get('/v1/copies', {
      isReadOnly: true,
      handle: async () => ({ copies: await store.all(), host: records.nodeName(node) }),
    }),
    post('/v1/copies', {
      hasFiles: true,
      input: copyRequestShape.extend({
        snapshot: z.string().optional(),
        next: z.custom<object>(isObject).optional(),
        maxHoldMs: z.number().optional(),
      }),
      handle: (request) => copies.create(ctx, request),
    }),
    post('/v1/copies/keep', {
      input: z.strictObject({ name, id }),
      handle: (request) => copies.keep(ctx, request.name, request.id),
    }),
    post('/v1/copies/remove', {
      input: z.strictObject({ name, id }),
      handle: (request) => copies.remove(ctx, request.name, request.id),
    }),
    post('/v1/copies/renew', {
      input: z.strictObject({ id, updated: project.optional() }),
      handle(request) {
        copies.renew(request.id, request.updated);
      },
    }),
    post('/v1/copies/release', {
      input: z.strictObject({ id }),
      handle: (request) => copies.release(ctx, request.id),
    }),
    post('/v1/updates/present', {
      input: z.strictObject({ project }),
      handle: (request) => readPresent(ctx, deps, parseProjectName(request.project)),
    }),
    post('/v1/updates/lost-mounts', {
      hasFiles: true,
      input: z.strictObject({ project, next: z.custom<object>(isObject) }),
      handle: async (request) => ({
        lost: await findLostMounts(ctx, deps, parseProjectName(request.project), asObject(request.next)),
      }),
    }),
    post('/v1/updates/begin-pull', {
      input: z.strictObject({ id, pull: pullShape }),
      handle: (request) => copies.pulls.begin(ctx, request.id, request.pull),
    }),
    post('/v1/updates/keep-pull', {
      input: z.strictObject({ id, pull: pullShape }),
      handle(request) {
        copies.pulls.keep(request.id, request.pull);
      },
    }),
    post('/v1/updates/end-pull', {
      input: z.strictObject({ id, pull: pullShape }),
      handle: (request) => copies.pulls.end(ctx, request.id, request.pull),
    }),
    post('/v1/updates/end-trial', {
      input: z.strictObject({ id }),
      handle(request) {
        copies.endTrial(request.id);
      },
    }),
    post('/v1/updates/versions', {
      input: z.strictObject({ project, references: z.array(z.string()).readonly() }),
      handle: (request) => readVersions(ctx, engine, parseProjectName(request.project), request.references),
    }),
    post('/v1/updates/outcomes', {
      input: z.strictObject({
        project,
        expected: z.record(z.string(), z.enum(['job', 'daemon', 'either', 'job or healthy'])),
      }),
      handle: async (request) => ({
        outcomes: await readOutcomes(ctx, engine, parseProjectName(request.project), request.expected),
      }),
    }),
    post('/v1/updates/notices', {
      input: z.strictObject({ project, isSuccess: z.boolean(), text: z.string() }),
      handle: ({ isSuccess, project: updated, text }) =>
        notifications.send(ctx, {
          outcome: isSuccess ? 'event' : 'warning',
          text,
          fields: {
            event: isSuccess ? 'update' : 'update-fail',
            project: updated,
            host: records.nodeName(node),
          },
        }),
    }),
  ];
}
