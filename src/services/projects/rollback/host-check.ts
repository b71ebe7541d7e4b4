/**
 * Finds out whether this host can still create and start the containers of a snapshot. It makes the checks of
 * a move, but counts as free what the present containers and networks give up.
 */
import type { Ctx } from '../../../context.js';
import {
  devicesOf,
  portsOf,
  type PublishedPort,
  throttledDisksOf,
  usedContainersOf,
} from '../../../docker/container-spec.js';
import { isRunning, type SavedContainer } from '../../../docker/saved-container.js';
import type { ProjectDeps } from '../deps.js';
import type { ProjectObjects } from '../model/definition.js';
import type { Manifest } from '../model/manifest.js';
import { checkFeatures } from '../preflight/engine.js';
import { type Needs, needsOf } from '../preflight/needs.js';
import { checkNetwork } from '../preflight/networks.js';
import { checkPaths } from '../preflight/paths.js';
import { checkPorts } from '../preflight/ports.js';
import type { Blocker } from '../preflight/result.js';
import { findNeighbours } from './neighbours.js';
import { outdatedNetworks } from './replacement.js';

/** What the project has before the rollback. */
export type Present = Pick<ProjectObjects, 'containers' | 'networks' | 'volumes'>;

/** Returns one sentence for each blocker. */
export async function findHostProblems(
  ctx: Ctx,
  deps: ProjectDeps,
  target: Manifest,
  present: Present,
): Promise<string[]> {
  if (target.containers.length === 0) return [];
  const { engine, node, records } = deps;
  const { project } = target;
  const needs = needsOf(project, target);
  const devices = target.containers.flatMap(({ spec, wasRunning }) =>
    wasRunning ? [...devicesOf(spec), ...throttledDisksOf(spec)] : [],
  );
  const paths = [...new Set(devices)].map((path) => ({ path, type: 'system' as const, isFile: false }));
  // The list makes the engine find the volume plugins that it does not manage.
  if (needs.drivers.volume.some((driver) => driver !== 'local')) await engine.list(ctx, 'volumes');
  const blockers = [
    ...(await checkFeatures(ctx, engine, needs)),
    ...(await checkPorts(
      ctx,
      needs.ports.filter((port) => !mayBeHeld(port, present)),
    )),
    ...(await checkPaths(ctx, deps, { project, paths })).blockers,
    ...(await checkNetworks(ctx, deps, { target, present }, needs)),
  ];
  return [
    ...blockers.map(({ text }) => `host ${records.nodeName(node)} ${text}`),
    ...(await findMissingContainers(ctx, deps, target.containers)),
  ];
}

/** A container in the network of its host can listen on any port. */
function mayBeHeld({ port, protocol }: PublishedPort, { containers }: Present): boolean {
  const holds = ({ spec }: SavedContainer) =>
    spec.HostConfig?.NetworkMode === 'host' ||
    portsOf(spec).some((one) => one.port === port && one.protocol === protocol);
  return containers.some((one) => one.wasRunning && holds(one));
}

async function checkNetworks(
  ctx: Ctx,
  deps: ProjectDeps,
  { present, target }: { readonly target: Manifest; readonly present: Present },
  needs: Needs,
): Promise<Blocker[]> {
  const shared = (await findNeighbours(ctx, deps, target.project)).flatMap(({ networks }) => networks);
  const leaving = {
    containers: present.containers.map(({ name }) => name),
    networks: outdatedNetworks(target, present.networks, shared).map(({ name }) => name),
  };
  const blockers: Blocker[] = [];
  // A Swarm without a leader does not answer for its networks, and the rollback does not need it to.
  for (const need of needs.networks.filter(({ driver }) => driver !== 'overlay'))
    blockers.push(...(await checkNetwork(ctx, deps.engine, { ...needs, leaving }, need)));
  return blockers;
}

/** The engine needs the owner of volumes to create a container, and that of a namespace to start it. */
async function findMissingContainers(
  ctx: Ctx,
  { engine }: ProjectDeps,
  containers: readonly SavedContainer[],
): Promise<string[]> {
  const isMember = (key: string) => containers.some(({ id, name }) => [id, name, `/${name}`].includes(key));
  const problems: string[] = [];
  for (const { name, spec, wasRunning } of containers) {
    const donors = usedContainersOf({ HostConfig: { VolumesFrom: spec.HostConfig?.VolumesFrom } });
    const used = wasRunning ? usedContainersOf(spec) : donors;
    for (const key of used.filter((one) => !isMember(one))) {
      const other = await engine.inspect(ctx, 'containers', key.replace(/^\//, ''));
      if (other === null)
        problems.push(
          `${name} uses the container ${key}, which no longer exists: take back the data with --data-only, and the software with Compose`,
        );
      else if (!donors.includes(key) && !isRunning(other))
        problems.push(`${name} uses the container ${key}, which does not run: start it`);
    }
  }
  return problems;
}
