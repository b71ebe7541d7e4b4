/** What becomes of a move of a project with failover if one of its two hosts is lost. */
import { keys } from '../../../cluster/state/keys.js';
import type { Ctx } from '../../../context.js';
import { isLost } from '../../../volumes/records/liveness.js';
import type { ProjectExtension } from '../../projects/front.js';
import type { FailoverDeps } from '../deps.js';
import type { FailoverRecord } from '../failover-record.js';
import { evictionFrom, hasEviction, isEvicted } from './evictions.js';

export function moveHooks(deps: FailoverDeps): Pick<ProjectExtension, 'failover'> {
  const { config, failovers, node, records } = deps;
  const mayTakeBack = (project: string, from: string) => {
    const record = failovers.get(project);
    // If that host has a standby for the project already, the standby takes it. After an update there, the
    // containers of this host may not understand the data.
    const isUntouched = record?.node === from && record.version === null && record.isUpdated !== true;
    const isOwn = record?.node === node || isUntouched;
    return config.clusterApi && isOwn && isLost(deps, from);
  };
  return {
    failover: {
      isEvictedFrom: (project, from) => hasEviction(deps.cache, from, project),
      mayTakeBack,
      async takeBack(ctx, project, from) {
        const known = await failovers.fetch(ctx, project);
        if (known === null || !mayTakeBack(project, from)) return false;
        const eviction = evictionFrom({ ...known, node: from }, records.nodeName(node));
        const after = await failovers.change(
          ctx,
          project,
          (now) => (now?.number === known.number ? { ...now, node, number: now.number + 1 } : now),
          { if: [{ key: keys.alive(from), absent: true }], then: [eviction] },
        );
        return after?.node === node && after.number > known.number;
      },
      async successorOf(ctx, project) {
        if (!config.clusterApi || !(await isEvicted(ctx, deps, project))) return null;
        return (await failovers.fetch(ctx, project))?.node ?? null;
      },
    },
  };
}

/**
 * For the host that takes a project over. The target of a move may have its containers already, and one of
 * its volumes.
 */
export async function cancelChangesOfLostHost(
  ctx: Ctx,
  deps: FailoverDeps,
  record: FailoverRecord,
): Promise<void> {
  const { node, ownState, projects, records } = deps;
  const targets = await projects.cancelChanges(ctx, record.name, record.takeover?.from ?? '');
  const then = targets
    .filter((target) => target !== node)
    .map((target) => evictionFrom({ ...record, node: target }, records.nodeName(node)));
  if (then.length > 0) await ownState.transact(ctx, { if: [], then });
}
