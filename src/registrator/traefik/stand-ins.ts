/**
 * Stand-ins for a middleware or service that is missing, ambiguous or invalid. Without one, Traefik would
 * drop the routers that need it. A router with a wider rule would then get their requests, and serve a
 * protected path without its access control.
 */
import type { JsonObject } from '../../lib/json.js';
import type { Definition } from './container-routes.js';
import { missingRelease, type Version } from './versions.js';

/** The kinds of definitions that other definitions can name. */
export type ReferenceKind = 'services' | 'middlewares';

/** No label can define these, because a name in a label has no dot. */
export const standInNames: Readonly<Record<ReferenceKind, string>> = {
  middlewares: 'openebs.refuse',
  services: 'openebs.unavailable',
};

/**
 * A middleware that refuses all requests, with 404 where Traefik allows that, or a service without servers.
 */
export function standInFor(
  protocol: Definition['protocol'],
  kind: ReferenceKind,
  version: Version,
): JsonObject {
  if (kind === 'services') return { loadBalancer: { servers: [] } };
  const hasStatus = protocol === 'http' && missingRelease(version, ['3.0']) === null;
  return {
    ipAllowList: { sourceRange: ['255.255.255.255/32'], ...(hasStatus && { rejectStatusCode: 404 }) },
  };
}
