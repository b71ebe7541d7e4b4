import { z } from 'zod';
import { get, post } from '../../admin/route.js';
import type { Ctx } from '../../context.js';
import type { Finding } from '../../lib/finding.js';
import type { NetworkRequests } from './requests.js';

declare module '../../admin/contract.js' {
  interface RouteGroups {
    readonly networks: typeof networkRoutes;
  }
}

const name = z.string().max(255);
const creation = z.strictObject({ name, isInternal: z.boolean(), isEncrypted: z.boolean() });

export function networkRoutes(ctx: Ctx, requests: NetworkRequests, findFaults: () => Promise<Finding[]>) {
  return [
    get('/v1/networks/faults', { isReadOnly: true, handle: async () => ({ findings: await findFaults() }) }),
    get('/v1/networks', { isReadOnly: true, handle: () => requests.list(ctx) }),
    post('/v1/networks/plans', { input: creation, handle: (request) => requests.plan(ctx, request) }),
    post('/v1/networks', {
      input: creation.extend({ agreed: z.array(z.string()) }),
      handle: async ({ agreed, ...request }) => {
        await requests.create(ctx, request, agreed);
        return requests.list(ctx);
      },
    }),
    post('/v1/networks/removals', {
      input: z.strictObject({ name, force: z.boolean() }),
      handle: async (request) => ({ notes: await requests.remove(ctx, request.name, request.force) }),
    }),
  ];
}
