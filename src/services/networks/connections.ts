/** The containers of this host in a network. They keep running while the network below them is replaced. */
import { isDeepStrictEqual } from 'node:util';
import type { Ctx } from '../../context.js';
import { inNetworkOf } from '../../dataplane/network-namespace.js';
import { inspectContainers } from '../../docker/client.js';
import { isOwnContainer, PROJECT_LABEL } from '../../docker/container-labels.js';
import { endpointsOf } from '../../docker/container-spec.js';
import { nameOf } from '../../docker/containers.js';
import { saveContainer } from '../../docker/saved-container.js';
import type { Container, Endpoint, Network } from '../../docker/shapes.js';
import { failPoint } from '../../lib/fail-points.js';
import { asText } from '../../lib/json.js';
import type { NetworkDeps } from './deps.js';
import type { Connection } from './host-file.js';
import { endOrphanedSockets } from './orphaned-sockets.js';
import type { LocalNetwork } from './routes.js';

export function pinNameOf(network: string): string {
  return `openebs-network-${network}`;
}

export async function isPinned(ctx: Ctx, { engine }: NetworkDeps, network: string): Promise<boolean> {
  const pin = await engine.inspect(ctx, 'containers', pinNameOf(network));
  return pin?.State.Running === true && network in pin.NetworkSettings.Networks;
}

/** Returns those of this host first. A worker has that of the Swarm only while a container runs in it. */
export async function networksNamed(ctx: Ctx, { engine }: NetworkDeps, name: string): Promise<Network[]> {
  const all = (await engine.list(ctx, 'networks', { name: [name] })).filter(({ Name }) => Name === name);
  return all.toSorted((one, other) => Number(isOverlay(one)) - Number(isOverlay(other)));
}

export function isOverlay({ Driver }: Network): boolean {
  return Driver === 'overlay';
}

/**
 * True if the engine has chosen the address in an overlay without the Swarm, so that a container of another
 * host may have it too. The engine does that at the next start after the Swarm has not answered in time.
 */
export function isSelfAssigned(endpoint: Endpoint): boolean {
  return asText(endpoint['IPAddress']) !== '' && !endpoint.IPAMConfig?.IPv4Address;
}

export async function usersOf(
  ctx: Ctx,
  { engine }: NetworkDeps,
  network: string,
  isWanted: (endpoint: Endpoint) => boolean = () => true,
): Promise<Container[]> {
  const listed = (await engine.list(ctx, 'containers')).filter((one) => {
    const endpoint = one.NetworkSettings.Networks[network];
    return endpoint !== undefined && isWanted(endpoint) && !isOwnContainer(one);
  });
  const ids = listed.map(({ Id }) => Id);
  return inspectContainers(ctx, engine, ids);
}

/** Returns null if the engine has neither such a network nor containers for it. */
export async function describeNetwork(
  ctx: Ctx,
  deps: NetworkDeps,
  name: string,
): Promise<Omit<LocalNetwork, 'faults'> | null> {
  const [[network], users] = await Promise.all([networksNamed(ctx, deps, name), usersOf(ctx, deps, name)]);
  if (network === undefined && users.length === 0) return null;
  return {
    name,
    driver: network?.Driver ?? 'overlay',
    isInternal: network?.['Internal'] === true,
    containers: users.map(nameOf),
    project: network?.Labels[PROJECT_LABEL] ?? '',
    blockers: network ? blockersOf(network, users) : [],
    isPinned: await isPinned(ctx, deps, name),
  };
}

function blockersOf(network: Network, users: readonly Container[]): string[] {
  const { Attachable, Driver, Id, Name } = network;
  if (isOverlay(network))
    return Attachable === true
      ? []
      : [`the Swarm has a network ${Name} that takes no containers: choose another name`];
  if (Driver !== 'bridge') return [`it has a ${Driver} network ${Name}: choose another name`];
  return users.flatMap((user) => {
    const mode = user.HostConfig.NetworkMode ?? '';
    const fixed = Object.values(user.NetworkSettings.Networks[Name]?.IPAMConfig ?? {})
      .map(asText)
      .join('');
    if (fixed !== '')
      return `container ${nameOf(user)} has a fixed address in ${Name}: create it without one`;
    return mode.length >= 12 && Id.startsWith(mode)
      ? `container ${nameOf(user)} names ${Name} by its ID: remove it, and create it again afterwards`
      : [];
  });
}

/** A worker may not have the network any more. Then no way out is the safe guess. */
async function isInternalNetwork(ctx: Ctx, deps: NetworkDeps, name: string): Promise<boolean> {
  const [network] = await networksNamed(ctx, deps, name);
  return network?.['Internal'] !== false;
}

export async function disconnectAll(ctx: Ctx, deps: NetworkDeps, network: string): Promise<void> {
  await disconnect(ctx, deps, network, await usersOf(ctx, deps, network));
}

async function connectionsOf(
  ctx: Ctx,
  deps: NetworkDeps,
  network: string,
  users: readonly Container[],
): Promise<Connection[]> {
  const isInternal = await isInternalNetwork(ctx, deps, network);
  return users.map((user) => {
    const endpoint = endpointsOf(saveContainer(user).spec)[network] ?? {};
    return { network, isInternal, container: user.Id, endpoint: { ...endpoint, IPAMConfig: null } };
  });
}

/** Saves which containers are in a network, so that `noteLosses` can tell. */
export async function noteConnections(ctx: Ctx, deps: NetworkDeps, network: string): Promise<void> {
  const { engine, file } = deps;
  const now = await connectionsOf(ctx, deps, network, await usersOf(ctx, deps, network));
  // Asks last: an engine that leaves its Swarm disconnects the containers one by one.
  if (!(await engine.swarm.state(ctx)).isMember || !(await isPinned(ctx, deps, network))) return;
  const { connected } = await file.read();
  const others = connected.filter((one) => one.network !== network);
  const before = connected.filter((one) => one.network === network);
  if (!isDeepStrictEqual(before, now)) await file.change({ connected: [...others, ...now] });
}

/**
 * Lets `reconnect` bring back the containers that have lost a network together with its pin. A container that
 * a user disconnects stays so, because the pin stays connected then.
 */
export async function noteLosses({ file }: NetworkDeps, network: string): Promise<void> {
  const { connected, disconnected } = await file.read();
  const isNoted = ({ container }: Connection) =>
    disconnected.some((one) => one.network === network && one.container === container);
  const own = connected.filter((one) => one.network === network);
  if (own.length === 0) return;
  await file.change({
    connected: connected.filter((one) => !own.includes(one)),
    disconnected: [...disconnected, ...own.filter((one) => !isNoted(one))],
  });
}

/** Returns the running containers that wait for `reconnect`. */
export async function disconnectedFrom(
  ctx: Ctx,
  { engine, file }: NetworkDeps,
  network: string,
): Promise<Container[]> {
  const due = (await file.read()).disconnected.filter((one) => one.network === network);
  const ids = due.map(({ container }) => container);
  const found = await inspectContainers(ctx, engine, ids);
  return found.filter((one) => one.State.Running && !(network in one.NetworkSettings.Networks));
}

/** `reconnect` brings them back, also after a crash. */
export async function disconnect(
  ctx: Ctx,
  deps: NetworkDeps,
  network: string,
  users: readonly Container[],
): Promise<void> {
  const { engine, file } = deps;
  const added = await connectionsOf(ctx, deps, network, users);
  const earlier = (await file.read()).disconnected.filter(
    (one) => one.network !== network || !users.some(({ Id }) => Id === one.container),
  );
  await file.change({ disconnected: [...earlier, ...added] });
  for (const { Id } of users) await engine.disconnect(ctx, network, Id);
  await failPoint('after containers have left a network');
}

/** One container that fails does not keep the others from their network. */
export async function reconnect(ctx: Ctx, deps: NetworkDeps, network: string): Promise<void> {
  const { engine, file, paths } = deps;
  const due = (await file.read()).disconnected.filter((one) => one.network === network);
  if (due.length === 0) return;
  const results = await Promise.allSettled(
    due.map(async ({ container, endpoint }) => {
      const found = await engine.inspect(ctx, 'containers', container);
      if (found && !(network in found.NetworkSettings.Networks))
        await engine.connect(ctx, network, container, endpoint);
      if (!found?.State.Running) return;
      await endOrphanedSockets(ctx, inNetworkOf(paths, found.State.Pid)).catch((err: unknown) => {
        ctx.log.warn({ container: nameOf(found), err }, 'cannot end the connections from a former address');
      });
    }),
  );
  const done = due.filter((_one, index) => results[index]?.status === 'fulfilled');
  await file.change({ disconnected: (await file.read()).disconnected.filter((one) => !done.includes(one)) });
  const failed = results.find((result) => result.status === 'rejected');
  if (failed) throw failed.reason;
}
