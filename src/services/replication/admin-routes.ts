/** The routes of the replicated pool. Those that change it answer with the ID of an operation. */
import { z } from 'zod';
import { get, post } from '../../admin/route.js';
import type { Ctx } from '../../context.js';
import { additionRequest, creationRequest, type PoolRequests } from './requests.js';
import type { PoolWatch } from './watch.js';

declare module '../../admin/contract.js' {
  interface RouteGroups {
    readonly replication: typeof replicationRoutes;
  }
}

export interface ReplicationRouteDeps {
  readonly ctx: Ctx;
  readonly requests: PoolRequests;
  readonly watch: PoolWatch;
  /** Returns the name of the pool, from memory; null if the cluster has none. */
  readonly poolName: () => string | null;
}

const named = z.strictObject({ name: z.string().max(255) });
const forced = named.extend({ force: z.boolean() });

export function replicationRoutes({ ctx, poolName, requests, watch }: ReplicationRouteDeps) {
  return [
    get('/v1/replicated-pool', { isReadOnly: true, handle: () => watch.report() }),
    get('/v1/replicated-pool/name', { isReadOnly: true, handle: () => ({ name: poolName() }) }),
    post('/v1/replicated-pool', {
      input: creationRequest,
      handle: async (request) => ({ id: await requests.create(ctx, request) }),
    }),
    post('/v1/replicated-pool/add', {
      input: additionRequest,
      handle: async (request) => ({ id: await requests.add(ctx, request) }),
    }),
    post('/v1/replicated-pool/add-checks', {
      input: additionRequest,
      handle: (request) => requests.checkAddition(ctx, request),
    }),
    post('/v1/replicated-pool/leave-checks', {
      input: named,
      handle: ({ name }) => requests.checkDeparture(ctx, name),
    }),
    post('/v1/replicated-pool/upgrade-checks', {
      input: named,
      handle: ({ name }) => requests.checkUpgrade(ctx, name),
    }),
    post('/v1/replicated-pool/leave', {
      input: named,
      handle: async ({ name }) => ({ id: await requests.leave(ctx, name) }),
    }),
    post('/v1/replicated-pool/resize', {
      input: named.extend({ size: z.string().max(64).optional() }),
      handle: async ({ name, size }) => ({ id: await requests.resize(ctx, name, size) }),
    }),
    post('/v1/replicated-pool/upgrade', {
      input: named,
      handle: async ({ name }) => ({ id: await requests.upgrade(ctx, name) }),
    }),
    post('/v1/replicated-pool/repair-plan', {
      input: named,
      handle: ({ name }) => requests.planRepair(ctx, name),
    }),
    post('/v1/replicated-pool/repair', {
      input: named.extend({ agreed: z.string().nullable() }),
      handle: async ({ agreed, name }) => ({ id: await requests.repair(ctx, name, agreed) }),
    }),
    post('/v1/replicated-pool/remove', {
      input: forced,
      handle: async ({ force, name }) => ({ id: await requests.remove(ctx, name, force) }),
    }),
    post('/v1/replicated-pool/remove-old-copy', {
      input: forced,
      handle: ({ force, name }) => requests.removeOldCopy(ctx, name, force),
    }),
    post('/v1/replicated-pool/tool', {
      input: z.strictObject({ words: z.array(z.string()).readonly() }),
      handle: ({ words }) => requests.runTool(ctx, words),
    }),
  ];
}
