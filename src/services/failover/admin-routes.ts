/** The route that shows the projects and containers that have asked for failover. */
import { get } from '../../admin/route.js';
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

export function failoverRoutes(list: () => FailoversMessage) {
  return [get('/v1/failovers', { isReadOnly: true, handle: list })];
}
