/** Tells the planner which projects the boot must hold, and whether they are still on this host. */
import type { Ctx } from '../../../context.js';
import { keys } from '../../../cluster/state/keys.js';
import { AppError } from '../../../errors.js';
import type { Confirmation } from '../../../volumes/waiting/evidence.js';
import { type Failover, UNCONFIRMED } from '../../../volumes/waiting/holds.js';
import type { FailoverDeps } from '../deps.js';
import type { FailoverRecord } from '../failover-record.js';
import { inspectContainersOf } from '../members.js';
import { titleOf } from '../records.js';
import { evictionsOf, hasEviction, isEvicted } from './evictions.js';
import { isWaiting } from './waiting.js';

export function failoverOf(deps: FailoverDeps, onRelease: Failover['onRelease']): Failover {
  const { cache, config, failovers, node, projects } = deps;
  return {
    onRelease,
    projects() {
      const own = failovers.all().filter((one) => canFailOverFrom(node, one));
      return config.clusterApi ? [...own, ...evictionsOf(deps)].map(({ name }) => name) : [];
    },
    // A restore of this host or of the records leaves old paths without an eviction.
    isElsewhere: ({ project, volume }) =>
      hasEviction(cache, node, project) ||
      failovers.all().some((one) => one.node !== node && one.volumes.includes(volume)),
    // Tries once, like the engine, but retries if a volume is unavailable: after a power failure, Ceph may
    // start later than this host.
    start: (ctx, containers) =>
      projects.start(ctx, containers).catch((err: unknown) => {
        if (isWaiting(err)) throw err;
        ctx.log.error({ err }, 'cannot start a container after the start of the engine');
      }),
  };
}

/** Finds out whether a held project is still on this host. Repeat it while the project is held. */
export async function confirmProject(ctx: Ctx, deps: FailoverDeps, name: string): Promise<void> {
  const { failovers, waiting } = deps;
  const confirmation = await fetchConfirmation(ctx, deps, name).catch((reason: unknown) => ({
    awaited: `${UNCONFIRMED} ${titleOf(name)}. If you know that none has, use "docker start" (${AppError.from(reason).message})`,
    running: failovers.get(name)?.running ?? [],
    lost: [],
  }));
  if (waiting.holds.confirm(name, confirmation)) void waiting.checkNow(ctx);
}

/** @throws `unavailable` until this host has a heartbeat, and etcd and the engine answer */
async function fetchConfirmation(ctx: Ctx, deps: FailoverDeps, name: string): Promise<Confirmation> {
  const { duplicate, engine, failovers, node, records, ownState } = deps;
  await engine.info(ctx);
  // Checks the heartbeat before reading the record, because no standby can take a project from a host with a
  // heartbeat.
  const heartbeat = await ownState.get(ctx, keys.alive(node));
  // A cloned host sees the heartbeat of its original, so the check for duplicates must have passed.
  if (heartbeat === null || !duplicate.isChecked || duplicate.host !== null)
    throw new AppError('unavailable', 'this host has no heartbeat yet');
  const record = await failovers.fetch(ctx, name);
  if (!(await isEvicted(ctx, deps, name))) {
    // A takeover starts its containers itself.
    if (record === null || (record.node === node && !record.takeover))
      return { awaited: null, running: record?.running ?? [], lost: [] };
    // A restore of this host or of the records leaves old containers without an eviction.
    if (record.node !== node)
      ctx.log.warn(
        { project: titleOf(name), host: records.nodeName(record.node) },
        'the plugin does not start a project that another host has now: remove its containers from this host',
      );
  }
  // Other containers were held only because they inherit the project's label from their images.
  const members = await inspectContainersOf(ctx, deps, name);
  return { awaited: null, running: [], lost: members.map(({ Id }) => Id) };
}

/** True if another host would take the project if this one were lost. */
export function canFailOverFrom(node: string, record: FailoverRecord): boolean {
  return record.node === node && (record.standby !== null || record.takeover !== undefined);
}
