/** Connects the protection of projects, on their hosts and on their standbys. */
import { freemem } from 'node:os';
import type { Ctx } from '../context.js';
import { createStandbyEngine } from '../docker/standby-engine.js';
import type { FailoverDeps } from '../services/failover/deps.js';
import type { ProtectionDeps } from '../services/failover/protection/deps.js';
import { Protection } from '../services/failover/protection/protection.js';
import { keys } from '../cluster/state/keys.js';
import { records } from '../cluster/state/records.js';
import { decodeAll } from '../volumes/records/known-volumes.js';
import type { ProjectParts } from './projects.js';

/** Protects the projects of this host, and stands by for those of the others, until the signal aborts. */
export function startProtection(
  ctx: Ctx,
  { cluster: { cache, link }, host }: ProjectParts,
  given: FailoverDeps & Pick<ProtectionDeps, 'isSettled' | 'reachesPool' | 'scheduling'>,
): Protection {
  const deps: ProtectionDeps = {
    ...given,
    link,
    standbyEngine: createStandbyEngine(host.paths.view(host.config.dockerSocket)),
    prepareCephClient: (ctx) => host.engine.cephImage.prepare(ctx),
    etcdHosts: () =>
      decodeAll(records.peer, cache.list(keys.peers)).flatMap(({ member, node }) =>
        member === null ? [] : node,
      ),
    freeMemoryBytes: freemem,
  };
  return new Protection(ctx, deps);
}
