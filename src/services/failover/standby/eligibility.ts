/**
 * Finds out whether this host could run a project of another one. It changes nothing, and calls no other
 * host.
 */
import { BlockList, isIPv6 } from 'node:net';
import { posix } from 'node:path';
import type { Ctx } from '../../../context.js';
import { runsOn } from '../../../docker/images.js';
import type { Network } from '../../../docker/shapes.js';
import { AppError } from '../../../errors.js';
import { labelsOf, PROJECT_LABEL } from '../../../docker/container-labels.js';
import { ambiguousNetworkText } from '../../../docker/creation.js';
import { isInSwarmOf } from '../../../docker/about-engine.js';
import { notInSwarmText } from '../../projects/move/checks.js';
import { problemOfPort } from '../../projects/preflight/ports.js';
import { digestOf, isReplaceable } from '../archives.js';
import { inspectContainersOf } from '../members.js';
import { titleOf } from '../records.js';
import type { StandbyDeps } from './deps.js';
import { originOf, subnetsOf } from './needs.js';
import type { Needs, NetworkNeed, PathNeed } from './routes.js';

const GIB = 2 ** 30;

/**
 * Returns why this host cannot be the standby. Each text completes a message that starts with "host NAME ".
 * @throws `unavailable` if its disk fails, which may be temporary
 */
export async function findBlockers(ctx: Ctx, deps: StandbyDeps, needs: Needs): Promise<string[]> {
  const { name } = needs;
  const diskProblem = deps.disks.problem();
  if (diskProblem !== null) throw new AppError('unavailable', diskProblem);
  if (!deps.sharesEngine)
    return ['has the setting CLUSTER_API off: run "sudo docker openebs set CLUSTER_API=on" there'];
  if (!deps.isSettled(name)) return ['has not removed the containers from before the last failover yet'];
  if ((await inspectContainersOf(ctx, deps, name)).length > 0)
    return [`has a ${titleOf(name)} too: remove one of them`];
  const blockers = [
    ...(await takenNames(ctx, deps, needs)),
    ...(await lackingResources(ctx, deps, needs)),
    ...(await lackingFeatures(ctx, deps, needs)),
  ];
  for (const network of needs.networks) blockers.push(...(await networkBlockers(ctx, deps, needs, network)));
  for (const path of needs.paths) blockers.push(...(await pathBlockers(ctx, deps, name, path)));
  return blockers;
}

async function takenNames(ctx: Ctx, deps: StandbyDeps, { containers, volumes }: Needs): Promise<string[]> {
  const blockers: string[] = [];
  for (const name of containers)
    if (await deps.engine.inspect(ctx, 'containers', name))
      blockers.push(`has a container with the name ${name}: rename or remove it`);
  // Lists the volumes, because inspecting an openebs volume would register it in the engine without its
  // labels.
  const local = volumes.length === 0 ? [] : await deps.engine.list(ctx, 'volumes', { driver: ['local'] });
  for (const { Name, Options } of local)
    if (volumes.some(({ name, origin }) => name === Name && origin !== originOf(Options)))
      blockers.push(`has a local volume with the name ${Name}: remove that one`);
  return blockers;
}

async function lackingResources(ctx: Ctx, deps: StandbyDeps, needs: Needs): Promise<string[]> {
  const own = await deps.engine.architecture(ctx);
  const blockers = needs.images
    .filter(({ architecture }) => !runsOn({ Architecture: architecture }, own))
    .map(({ reference, architecture }) => `cannot run the image ${reference}, which is for ${architecture}`);
  for (const port of needs.ports) {
    const problem = await problemOfPort(port);
    if (problem !== null) blockers.push(`cannot publish its ports: ${problem}`);
  }
  if (needs.cephPools.length > 0)
    await deps.prepareCephClient(ctx).catch((reason: unknown) => {
      blockers.push(`cannot use Ceph: ${AppError.from(reason).message}`);
    });
  if (needs.memoryBytes > deps.freeMemoryBytes()) {
    const needed = (needs.memoryBytes / GIB).toFixed(1);
    blockers.push(`has less free memory than the ${needed} GiB that it would have to take over`);
  }
  return blockers;
}

async function lackingFeatures(ctx: Ctx, { engine }: StandbyDeps, needs: Needs): Promise<string[]> {
  const info = await engine.info(ctx);
  const plugins = (await engine.list(ctx, 'plugins')).filter(({ Enabled }) => Enabled);
  const logDrivers = ['none', ...info.logDrivers, ...plugins.map(({ Name }) => Name)];
  const hasDriver = (name: string) => logDrivers.includes(name) || logDrivers.includes(`${name}:latest`);
  // The engine finds a runtime such as io.containerd.runsc.v1 by itself, and does not list it.
  const hasRuntime = (name: string) => info.runtimes.includes(name) || name.includes('.');
  return [
    ...needs.runtimes
      .filter((name) => !hasRuntime(name))
      .map((name) => `lacks the runtime ${name}: install it there`),
    ...needs.logDrivers
      .filter((name) => !hasDriver(name))
      .map((name) => `lacks the log driver ${name}: install it there`),
    ...(needs.processors > info.processors
      ? [
          `has fewer processors than the limit of ${String(needs.processors)} of a container: lower that limit`,
        ]
      : []),
  ];
}

async function networkBlockers(
  ctx: Ctx,
  deps: StandbyDeps,
  { name: project, swarmManagers }: Needs,
  need: NetworkNeed,
): Promise<string[]> {
  const { name, isOwn, driver, addresses } = need;
  const here = await deps.engine.inspect(ctx, 'networks', name);
  if (driver === 'overlay' && here && here.Driver !== driver)
    return [`has another network with the name ${name}: remove it`];
  if (driver === 'overlay')
    return isInSwarmOf(await deps.engine.info(ctx), swarmManagers) ? [] : [notInSwarmText(name)];
  // The takeover removes the duplicates that no container uses.
  if (here && (await deps.engine.networksNamed(ctx, name)).filter(({ isUsed }) => isUsed).length > 1)
    return [ambiguousNetworkText(name)];
  if (here && isOwn && labelsOf(here)[PROJECT_LABEL] !== project)
    return [`has another network with the name ${name}: remove it`];
  if (here) return addresses.flatMap((address) => addressBlockers(here, address));
  // Other drivers depend on the interfaces of a host.
  if (!isOwn && driver !== 'bridge') return [`lacks the ${driver} network ${name}: create it there`];
  // Without fixed addresses, the network can have any subnet.
  if (addresses.length === 0) return [];
  const overlaps = (other: string) =>
    need.subnets.some((own) => contains(own, other) || contains(other, own));
  return (await deps.engine.list(ctx, 'networks'))
    .filter((other) => subnetsOf(other).some(overlaps))
    .map(
      ({ Name }) => `uses the fixed addresses of network ${name} for its network ${Name}: change one subnet`,
    );
}

function addressBlockers(network: Network, address: string): string[] {
  const name = network.Name;
  if (!subnetsOf(network).some((subnet) => contains(subnet, address)))
    return [`has a network ${name} without the address ${address}: give it the same subnet`];
  return Object.values(network.Containers)
    .filter(({ IPv4Address, IPv6Address }) =>
      [IPv4Address, IPv6Address].some((one) => one.startsWith(`${address}/`)),
    )
    .map(({ Name }) => `has given the address ${address} in network ${name} to ${Name}: change one of them`);
}

/** @param inner an address, or a subnet of which the first address counts */
function contains(subnet: string, inner: string): boolean {
  const [[first = '', bits], [address = '']] = [subnet.split('/'), inner.split('/')];
  const familyOf = (one: string) => (isIPv6(one) ? 'ipv6' : 'ipv4');
  if (bits === undefined) return false;
  const list = new BlockList();
  list.addSubnet(first, Number(bits), familyOf(first));
  return list.check(address, familyOf(address));
}

/** This host must have the expected content at the path, or an older version that the project left here. */
async function pathBlockers(ctx: Ctx, deps: StandbyDeps, name: string, need: PathNeed): Promise<string[]> {
  const { hosts, node } = deps;
  const { path, kind, digest, isLarge } = need;
  const here = await hosts.kindOf(ctx, node, path);
  if (here === 'missing' && digest !== null) return [];
  if (here === 'missing')
    return [isLarge ? `lacks ${path}, which has more than 1 MiB: copy it there` : `lacks ${path}`];
  if (here === 'directory' && kind === 'file')
    return [`has a directory in place of the file ${path}: remove it`];
  if (digest === null && !isLarge) return [];
  return (await isContentUsable(ctx, deps, name, need)) ? [] : [`has a different ${path}: make both equal`];
}

async function isContentUsable(
  ctx: Ctx,
  deps: StandbyDeps,
  name: string,
  { path, digest, names }: PathNeed,
): Promise<boolean> {
  const archive = await deps.hosts.pack(ctx, path);
  // Large paths are not compared. It is enough that the path is large on both hosts.
  if (archive === null || digest === null) return archive === null && digest === null;
  if ((await digestOf(archive)) === digest) return true;
  const isInUse = (await deps.engine.mountedPaths(ctx)).some((one) => `${one}/`.startsWith(`${path}/`));
  return !isInUse && isReplaceable(archive, (await deps.bundles.formerFiles(name))[path], names);
}

/**
 * Returns the files of Compose of which this host has its own version. They are no blocker, because the
 * failover does not read them. But the next `compose up` does.
 */
export async function differentFilesOf(ctx: Ctx, deps: StandbyDeps, needs: Needs): Promise<string[]> {
  const different: string[] = [];
  for (const file of needs.composeFiles)
    if ((await pathBlockers(ctx, deps, needs.name, file)).length > 0) different.push(file.path);
  return different;
}

/** Returns the directories above these paths that this host lacks, parents first. */
export async function missingParents(
  ctx: Ctx,
  { hosts, node }: StandbyDeps,
  paths: readonly string[],
): Promise<string[]> {
  const parents = new Set(paths.map((path) => posix.dirname(path)));
  const missing: string[] = [];
  for (const parent of parents) {
    if ((await hosts.kindOf(ctx, node, parent)) !== 'missing') continue;
    missing.push(parent);
    parents.add(posix.dirname(parent));
  }
  return missing.toSorted();
}
