/**
 * Brings this host's engine into the plugin's Swarm, and out of it. Each function finds out what is left to
 * do.
 */
import type { Ctx } from '../../context.js';
import { AppError } from '../../errors.js';
import { failPoint } from '../../lib/fail-points.js';
import { disconnectAll } from './connections.js';
import type { NetworkDeps } from './deps.js';
import type { OwnSwarm } from './record.js';
import { HOST_LABEL, nextRoleStep } from './roles.js';
import { type SwarmFacts, swarmRoute } from './routes.js';

export const PORTS = 'TCP 2377, TCP and UDP 7946, and UDP 4789';
/** One pass labels, promotes and removes at most this many nodes. */
const MAX_STEPS = 20;

/**
 * Asks the first manager that answers.
 * @throws `unavailable`
 */
export async function askManagers(ctx: Ctx, deps: NetworkDeps, { key }: OwnSwarm): Promise<SwarmFacts> {
  const hosts = deps.records.nodeRecords().filter(({ id }) => deps.liveness.unavailableMs(id) === 0);
  const ask = async (node: string) =>
    (await deps.link.request(ctx, node, swarmRoute, key)) ?? Promise.reject(new Error());
  return Promise.any(hosts.map(({ id }) => ask(id))).catch(() => {
    throw new AppError(
      'unavailable',
      'the Swarm has no leader, so no container can start in its networks: bring its managers back. If most are lost for good, run "docker swarm init --force-new-cluster" on one that is left',
    );
  });
}

/** @param cannotAttach a container has failed to attach, so the managers may have removed this node */
export async function ensureMember(
  ctx: Ctx,
  deps: NetworkDeps,
  swarm: OwnSwarm,
  cannotAttach: boolean,
): Promise<void> {
  const { clusterId, engine, file, networks, node } = deps;
  const [state, { joined }, own] = await Promise.all([
    engine.swarm.state(ctx),
    file.read(),
    deps.ownInterface(),
  ]);
  if (own === null)
    throw new AppError(
      'conflict',
      'this host has no address that other hosts reach: name one in the setting TARGET_ADDRESS',
    );
  const isOurs = state.isMember && joined?.key === swarm.key;
  // The node of a promoted worker fails for good if the manager through which it has joined is gone.
  const isCurrent = isOurs && !state.hasFailed && state.address === own.address;
  if (isCurrent && !cannotAttach && swarm.founder !== node) return;
  if (state.hasLiveRestore)
    throw new AppError('conflict', 'Docker allows no Swarm with its setting live-restore: turn that off');
  const facts = swarm.founder === node ? null : await askManagers(ctx, deps, swarm);
  const isListed = facts?.nodeIds.includes(state.nodeId) ?? isOurs;
  if (state.isMember && joined === null && !isListed)
    throw new AppError('conflict', 'this host is in another Swarm: run "docker swarm leave"');
  const stays = state.isMember && isListed && state.address === own.address;
  if (state.isMember && !stays) await leave(ctx, deps);
  const membership = { cluster: clusterId, key: swarm.key };
  await file.change({ joined: { ...membership, nodeId: stays ? state.nodeId : '' } });
  try {
    if (!stays && facts === null) await engine.swarm.init(ctx, own.address, swarm.addressPool);
    if (!stays && facts !== null) await join(ctx, deps, own.address, facts);
    await failPoint('after swarm join');
  } finally {
    const { isMember, nodeId } = await engine.swarm.state(ctx);
    await file.change({ joined: isMember ? { ...membership, nodeId } : null });
  }
  if (facts === null)
    await networks.change(ctx, (now) =>
      now.swarm?.key === swarm.key ? { ...now, swarm: { ...now.swarm, founder: null } } : now,
    );
}

async function join(ctx: Ctx, { engine }: NetworkDeps, address: string, facts: SwarmFacts): Promise<void> {
  await engine.swarm.join(ctx, address, facts.managers, facts.token).catch((cause: unknown) => {
    const message = `${AppError.from(cause).message}. Open ${PORTS} between the hosts`;
    throw new AppError('unavailable', message, { cause });
  });
}

/** Asks this host's engine, which must be a manager. */
export async function factsOf(ctx: Ctx, { engine }: NetworkDeps): Promise<SwarmFacts> {
  const { managers } = await engine.swarm.state(ctx);
  const nodes = await engine.swarm.nodes(ctx);
  const overlays = await engine.list(ctx, 'networks', { driver: ['overlay'] });
  const hasUserNodes =
    nodes.length > 1 && nodes.some(({ isReady, labels }) => isReady && !(HOST_LABEL in labels));
  return {
    nodeIds: nodes.map(({ id }) => id),
    token: await engine.swarm.workerToken(ctx),
    managers: managers.map(({ address }) => address),
    networks: overlays.filter((one) => one['Ingress'] !== true).map(({ Name }) => Name),
    hasObjects: hasUserNodes || (await engine.swarm.hasObjects(ctx)),
  };
}

/**
 * True if the end of the Swarm would destroy something of the user.
 * @param own the networks that the plugin has made
 */
export function isUsedByUser({ hasObjects, networks }: SwarmFacts, own: readonly string[]): boolean {
  return hasObjects || networks.some((name) => !own.includes(name));
}

/** Notes the containers in its networks first, because the engine forgets them. */
export async function leave(ctx: Ctx, deps: NetworkDeps): Promise<void> {
  const { engine, file } = deps;
  for (const network of (await file.read()).pinned) {
    await disconnectAll(ctx, deps, network);
    await deps.removePin(ctx, network);
  }
  if ((await engine.swarm.state(ctx)).isMember) await engine.swarm.leave(ctx);
  await failPoint('after swarm leave');
  // The engine has made it for the Swarm. It stays if something else uses it.
  await engine.remove(ctx, 'networks', 'docker_gwbridge').catch(() => undefined);
  await file.change({ joined: null, pinned: [], connected: [] });
}

/**
 * Takes one step out of the Swarm, for a host that no longer belongs to its networks. Returns true when it
 * is out, or has left the Swarm to the user.
 * @throws if it is a manager, and the Swarm has no leader: then nobody knows what would be lost
 */
export async function resign(ctx: Ctx, deps: NetworkDeps): Promise<boolean> {
  const { engine, file } = deps;
  const { isManager, nodeId } = await engine.swarm.state(ctx);
  const nodes = isManager ? await engine.swarm.nodes(ctx) : [];
  const others = nodes.filter(({ id, isReady }) => id !== nodeId && isReady);
  const [successor] = others;
  if (successor === undefined) {
    const isKept = isManager && isUsedByUser(await factsOf(ctx, deps), (await file.read()).pinned);
    await (isKept ? file.change({ joined: null }) : leave(ctx, deps));
    return true;
  }
  // Without the name of its host, the leader does not promote it again.
  if (others.some(({ vote }) => vote === 'leader' || vote === 'reachable'))
    await engine.swarm.changeNode(ctx, nodeId, { role: 'worker', labels: { [HOST_LABEL]: '' } });
  else await engine.swarm.changeNode(ctx, successor.id, { role: 'manager' });
  return false;
}

/** Does nothing unless this host leads the Swarm. */
export async function adjustRoles(ctx: Ctx, deps: NetworkDeps): Promise<void> {
  const { swarm } = deps.engine;
  const { isManager, nodeId } = await swarm.state(ctx);
  for (let steps = 0; isManager && deps.records.current && steps < MAX_STEPS; steps += 1) {
    const nodes = await swarm.nodes(ctx);
    const voters = deps.etcdHosts();
    const hosts = deps.records
      .nodeRecords()
      .map(({ address, id }) => ({ id, address, runsEtcd: voters.includes(id) }));
    const step = nodes.some(({ id, vote }) => id === nodeId && vote === 'leader')
      ? nextRoleStep(nodes, hosts)
      : null;
    if (step === null) return;
    ctx.log.info(step, 'changing a node of the Swarm');
    if (step.kind === 'remove') await swarm.removeNode(ctx, step.id);
    else
      await swarm.changeNode(
        ctx,
        step.id,
        step.kind === 'role' ? { role: step.role } : { labels: { [HOST_LABEL]: step.host } },
      );
  }
}
