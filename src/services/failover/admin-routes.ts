/** The routes for the projects and containers that have asked for failover. */
import { z } from 'zod';
import { get, post } from '../../admin/route.js';
import type { FailoverPlan } from './takeover/request.js';
import type { FailoverView } from './view.js';

declare module '../../admin/contract.js' {
  interface RouteGroups {
    readonly failover: typeof failoverRoutes;
  }
}

export interface FailoversMessage {
  /** The name of this host. */
  readonly host: string;
  /** Of all hosts. */
  readonly failovers: readonly FailoverView[];
}

export interface FailoverRequests {
  readonly list: () => FailoversMessage;
  readonly plan: (name: string) => FailoverPlan;
  readonly request: (name: string) => Promise<void>;
}

export function failoverRoutes({ list, plan, request }: FailoverRequests) {
  const input = z.strictObject({ name: z.string() });
  return [
    get('/v1/failovers', { isReadOnly: true, handle: list }),
    post('/v1/failovers/plans', { input, handle: ({ name }) => plan(name) }),
    post('/v1/failovers', {
      input,
      async handle({ name }) {
        await request(name);
        return {};
      },
    }),
  ];
}
