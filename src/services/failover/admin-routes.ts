/** The routes for the projects and containers that have asked for failover. */
import { z } from 'zod';
import { get, post } from '../../admin/route.js';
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

export function failoverRoutes(list: () => FailoversMessage, acceptFormer: (name: string) => Promise<void>) {
  return [
    get('/v1/failovers', { isReadOnly: true, handle: list }),
    post('/v1/failovers/former-version', {
      input: z.strictObject({ name: z.string() }),
      async handle({ name }) {
        await acceptFormer(name);
        return {};
      },
    }),
  ];
}
