/** What a container needs that only some hosts have. */
import type { EngineHost } from '../engines/engines.js';
import { type Ctx, withDeadline } from '../../context.js';
import { AppError } from '../../errors.js';
import {
  usedContainersOf,
  GRAPHICS_CARD,
  networksOf,
  pathsOf,
  projectOf,
  volumesOf,
} from '../../docker/container-spec.js';
import type { ContainerSpec } from '../../docker/shapes.js';
import type { ApiProxy } from './api-proxy.js';
import type { HostFiles } from '../../docker/host-files.js';
import type { Lookup } from './lookup.js';
import type { ProjectLocator } from './projects.js';

const FILE_CHECK_TIMEOUT_MS = 10_000;

export interface NeedsDeps {
  readonly proxy: ApiProxy;
  readonly filesOf: (host: EngineHost) => Pick<HostFiles, 'kindOf' | 'read'>;
  readonly lookup: Lookup;
  readonly projects: ProjectLocator;
  /** The node that stores the data of one of our volumes; null: there is no such volume. */
  readonly storedOn: (volume: string) => string | null;
}

/** Something that only these hosts have. */
export interface Need {
  readonly hosts: readonly EngineHost[];
  readonly why: string;
  /** Name of a local volume: each host has other data in it. */
  readonly localVolume?: string;
  /** For a bridge network that several hosts have: those on which it has containers. */
  readonly preferred?: readonly EngineHost[];
}

/** The other containers, the local volumes and the networks that the container uses. */
export async function findNeeds(
  ctx: Ctx,
  { lookup, projects, storedOn }: NeedsDeps,
  spec: ContainerSpec,
): Promise<Need[]> {
  const needs: Need[] = [];
  for (const reference of usedContainersOf(spec)) {
    const { host } = await lookup.find(ctx, { collection: 'containers', reference });
    needs.push({ hosts: [host], why: `it uses container ${reference}` });
  }
  const project = projectOf(spec);
  const things = [
    ...volumesOf(spec)
      .filter((one) => storedOn(one) === null && !projects.isNew(project, one))
      .map((reference) => ({ collection: 'volumes', reference })),
    ...networksOf(spec)
      .filter((one) => !projects.isNew(project, one))
      .map((reference) => ({ collection: 'networks', reference })),
  ];
  for (const thing of things) {
    const hosts = await lookup.hostsWith(ctx, thing);
    const what = thing.collection === 'volumes' ? 'local volume' : 'network';
    // If no host has it, the engine creates the volume, or reports the missing network.
    const localVolume = thing.collection === 'volumes' && { localVolume: thing.reference };
    const isOpen = thing.collection === 'networks' && hosts.length > 1;
    const preferred = isOpen && { preferred: await lookup.hostsWithNeighbours(ctx, thing.reference) };
    if (hosts.length > 0)
      needs.push({ hosts, why: `${what} ${thing.reference} is there`, ...localVolume, ...preferred });
  }
  return needs;
}

/**
 * Finds the hosts to which the directories and devices of these containers bind them. Usually that is this
 * host. But if this host lacks a path that another host has, the user means that host: here, the engine would
 * mount a new, empty directory.
 * @throws `unavailable` if a host that could have the path does not answer
 */
export async function pathNeeds(ctx: Ctx, deps: NeedsDeps, specs: readonly ContainerSpec[]): Promise<Need[]> {
  const paths = [...new Set(specs.flatMap(pathsOf))];
  const elsewhere: Need[] = [];
  for (const path of paths.filter((one) => one.startsWith('/'))) {
    const hosts = await otherHostsWithPath(ctx, deps, path);
    if (hosts.length > 0) elsewhere.push({ hosts, why: `${path} is there, and not on this host` });
  }
  if (elsewhere.length > 0) return elsewhere;
  return paths.map((path) => ({
    hosts: [deps.proxy.own()],
    why:
      path.startsWith('/dev/') || path === GRAPHICS_CARD
        ? 'it uses a device of this host'
        : `it mounts ${path} of this host`,
  }));
}

/** The available hosts that have a path which this host lacks. */
async function otherHostsWithPath(
  ctx: Ctx,
  { proxy, filesOf }: NeedsDeps,
  path: string,
): Promise<EngineHost[]> {
  const others = proxy.hosts().filter((host) => host.peer !== null && !proxy.isUnavailable(host));
  if (others.length === 0 || (await filesOf(proxy.own()).kindOf(ctx, path)) !== 'missing') return [];
  const having = others.map(async (host) => {
    const kind = await filesOf(host)
      .kindOf(withDeadline(ctx, FILE_CHECK_TIMEOUT_MS), path)
      .catch(() => {
        if (proxy.isUnavailable(host)) return 'unknown';
        throw new AppError(
          'unavailable',
          `this host lacks ${path}, and host ${host.name}, which may have it, does not answer: try again, or create it here`,
        );
      });
    return kind === 'file' || kind === 'directory' ? [host] : [];
  });
  return (await Promise.all(having)).flat();
}

interface Destination {
  readonly host: EngineHost;
  /** Why the container belongs there. */
  readonly why: string;
}

/**
 * Refuses a host that lacks a file or directory which the containers mount, and which this host has. The
 * engine would mount a new, empty directory in its place.
 * @throws `conflict` for such a host
 */
export async function rejectMissingPaths(
  ctx: Ctx,
  { proxy, filesOf }: NeedsDeps,
  { host, why }: Destination,
  specs: readonly ContainerSpec[],
): Promise<void> {
  const own = proxy.own();
  if (host.peer === null) return;
  for (const path of new Set(specs.flatMap(pathsOf).filter((one) => one.startsWith('/')))) {
    const here = await filesOf(own).kindOf(ctx, path);
    if (here !== 'file' && here !== 'directory') continue;
    const there = await filesOf(host).kindOf(ctx, path);
    // If an engine once mounted a missing file, it has left an empty directory at that path.
    if (there !== 'missing' && !(here === 'file' && there === 'directory')) continue;
    const inProject = specs.some((spec) => projectOf(spec) !== '');
    throw new AppError(
      'conflict',
      `host ${own.name} has the ${here} ${path}, but the container belongs on host ${host.name} (${why}), which does not have it. ` +
        `Copy it there, or ${inProject ? 'run "compose down", which deletes the files of its containers outside of volumes, and give the services' : 'give the container'} the label openebs.node=${own.name}`,
    );
  }
}
