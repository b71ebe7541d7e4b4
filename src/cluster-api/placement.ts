/**
 * Decides on which host a new container runs: on that of its Compose project; else where something is that it needs and that other
 * hosts cannot use; else by its labels; else where the data of its volume is; else on this host.
 */
import type { EngineHost } from '../cluster/engines/engines.js';
import type { Ctx } from '../context.js';
import { AppError } from '../errors.js';
import { asObject, parseJson } from '../lib/json.js';
import type { Placement } from '../lib/placement.js';
import type { Needs } from '../scheduler/scheduler.js';
import type { Scheduling } from '../volumes/placement.js';
import {
  bindSourcesOf,
  containersOf,
  type ContainerSpec,
  networksOf,
  placementOf,
  projectOf,
  resourcesOf,
  volumesOf,
} from './container-spec.js';
import type { EngineClient } from './engine-client.js';
import { ambiguousError, type Lookup } from './lookup.js';
import type { Projects } from './projects.js';

export interface PlacementDeps {
  readonly client: EngineClient;
  readonly lookup: Lookup;
  readonly projects: Projects;
  readonly scheduling: Pick<Scheduling, 'rankForContainer'>;
  /** The node that stores the data of one of our volumes; null: there is no such volume. */
  readonly storedOn: (volume: string) => string | null;
}

export interface Choice {
  readonly host: EngineHost;
  /** For users: a sentence without its beginning. */
  readonly why: string;
}

/** Something that only these hosts have. */
interface Need {
  readonly hosts: readonly EngineHost[];
  readonly why: string;
  /** Name of a local volume: each host has other data in it. */
  readonly localVolume?: string;
}

/** Changes nothing. */
export async function explainHost(
  ctx: Ctx,
  deps: PlacementDeps,
  name: string,
  spec: ContainerSpec,
): Promise<Choice> {
  const project = projectOf(spec);
  const host = project === '' ? null : await deps.projects.find(ctx, project);
  const given = host ? [{ hosts: [host], why: `project ${project} is there` }] : [];
  return choose(ctx, deps, { name, specs: [spec], given });
}

/** Also moves the new networks and volumes of a new project to its host. */
export async function chooseHost(
  ctx: Ctx,
  deps: PlacementDeps,
  name: string,
  spec: ContainerSpec,
): Promise<Choice> {
  const { projects } = deps;
  const project = projectOf(spec);
  if (project === '' || (await projects.find(ctx, project))) return explainHost(ctx, deps, name, spec);
  // The first containers of a project decide together: one of them may have the volume.
  const { host } = await projects.chooseOnce(project, spec, async (specs) => {
    // Another container may have been created since.
    if (await projects.find(ctx, project)) return explainHost(ctx, deps, name, spec);
    const choice = await choose(ctx, deps, { name, specs, given: [] });
    await projects.move(ctx, project, choice.host);
    return choice;
  });
  // This container may have come after the choice, and need another host.
  const given = [{ hosts: [host], why: `project ${project} begins there` }];
  return choose(ctx, deps, { name, specs: [spec], given });
}

interface Wanted {
  readonly name: string;
  /** The container; for a new project, also others. All of them get the same host. */
  readonly specs: readonly ContainerSpec[];
  readonly given: readonly Need[];
}

async function choose(ctx: Ctx, deps: PlacementDeps, { name, specs, given }: Wanted): Promise<Choice> {
  const { client } = deps;
  const found = await Promise.all(specs.map((spec) => findNeeds(ctx, deps, spec)));
  const needs = [...given, ...found.flat()];
  const [first, ...more] = possibleHosts(client.hosts(), name, needs);
  const possible = [first, ...more];
  const isInProject = given.length > 0;
  for (const spec of specs) {
    const placement = placementOf(spec);
    // Compose replaces a container while the old one still has its port and its memory.
    const resources = isInProject ? {} : resourcesOf(spec);
    if (placement)
      return chooseByLabels(ctx, deps, { name, placement, resources, possible, needs, isInProject });
  }
  const why = needs[0]?.why ?? 'this host, because nothing demands another one';
  return (usesLocalVolume(needs) ? null : findData(deps, specs, possible)) ?? { host: first, why };
}

/** Then this host is preferred: a volume with the same name on another host has other data. */
const usesLocalVolume = (needs: readonly Need[]) =>
  needs.some(({ localVolume }) => localVolume !== undefined);

/** This host is the first one. @throws `conflict` if there is none, or if it is unclear which local volume is meant */
function possibleHosts(
  hosts: readonly EngineHost[],
  name: string,
  needs: readonly Need[],
): readonly [EngineHost, ...EngineHost[]] {
  const [first, ...more] = hosts.filter((host) => needs.every((need) => has(need, host)));
  if (!first) throw contradiction(name, needs);
  const volume = needs.find(({ localVolume }) => localVolume !== undefined)?.localVolume;
  if (volume === undefined || first.peer === null || more.length === 0) return [first, ...more];
  throw ambiguousError(
    volume,
    [first, ...more].map((host) => ({ host })),
  );
}

function has({ hosts }: Need, { node }: Pick<EngineHost, 'node'>): boolean {
  return hosts.some((host) => host.node === node);
}

/** A host that stores the data of a volume. */
function findData(
  { client, storedOn }: PlacementDeps,
  specs: readonly ContainerSpec[],
  possible: readonly EngineHost[],
): Choice | null {
  for (const volume of specs.flatMap(volumesOf)) {
    const host = possible.find(({ node }) => node === storedOn(volume));
    if (host && !client.isUnavailable(host)) return { host, why: `the data of volume ${volume} is there` };
  }
  return null;
}

const called = (name: string) => (name === '' ? 'the container' : `container ${name}`);
const describe = ({ hosts, why }: Need) => `${why} (${hosts.map(({ name }) => name).join(', ')})`;

function contradiction(name: string, needs: readonly Need[]): AppError {
  const reasons = [...new Set(needs.map(describe))];
  return new AppError(
    'conflict',
    `no host has all that ${called(name)} needs: ${reasons.join('; ')}. To keep a new project on one host, give its first container the ` +
      'label openebs.node=HOST',
  );
}

/** These are the same on every host, or those of the host that runs the container. */
const SAME_EVERYWHERE =
  /^\/(etc\/(localtime|timezone|ssl\/certs)|usr\/share\/(zoneinfo|ca-certificates)|dev\/(null|zero|u?random|shm)|proc|sys)(\/|$)/;

async function findNeeds(
  ctx: Ctx,
  { client, lookup, projects, storedOn }: PlacementDeps,
  spec: ContainerSpec,
): Promise<Need[]> {
  const own = [client.own()];
  const { Devices, DeviceRequests } = asObject(spec['HostConfig']);
  const needs: Need[] = [];
  for (const reference of containersOf(spec)) {
    const { host } = await lookup.find(ctx, { collection: 'containers', reference });
    needs.push({ hosts: [host], why: `it uses container ${reference}` });
  }
  for (const source of bindSourcesOf(spec).filter((one) => !SAME_EVERYWHERE.test(one)))
    needs.push({ hosts: own, why: `it mounts ${source} of this host` });
  if ([Devices, DeviceRequests].some((list) => Array.isArray(list) && list.length > 0))
    needs.push({ hosts: own, why: 'it uses a device of this host' });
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
    if (hosts.length > 0) needs.push({ hosts, why: `${what} ${thing.reference} is there`, ...localVolume });
  }
  return needs;
}

const FIRST_DECIDES =
  'The first container of a project decides its host. To choose another one, remove the project, and give each service the label';

interface Labeled {
  /** Its project has a host already. */
  readonly isInProject: boolean;
  readonly name: string;
  readonly placement: Placement;
  readonly resources: Needs;
  readonly possible: readonly EngineHost[];
  readonly needs: readonly Need[];
}

async function chooseByLabels(
  ctx: Ctx,
  { client, scheduling }: PlacementDeps,
  { name, placement, resources, possible, needs, isInProject }: Labeled,
): Promise<Choice> {
  const container = { name, ...placement, needs: resources };
  const ranked = await scheduling.rankForContainer(ctx, container, await usedPorts(ctx, client));
  const preferred = usesLocalVolume(needs) ? ranked.filter(({ host }) => host === client.own().node) : [];
  for (const { host: node, isPossible, reason } of [...preferred, ...ranked]) {
    const host = possible.find((one) => one.node === node);
    if (host && isPossible) return { host, why: reason };
  }
  const reasons = ranked.map(({ host: node, hostname, isPossible, reason }) => {
    if (!client.hosts().some((host) => host.node === node))
      return `${hostname}: not possible, because its setting CLUSTER_API is off`;
    const missing = needs.find((need) => !has(need, { node }));
    return `${hostname}: ${isPossible && missing ? `not possible, because ${describe(missing)}` : reason}`;
  });
  const lines = [`no host can run ${called(name)}:`, ...reasons, ...(isInProject ? [FIRST_DECIDES] : [])];
  throw new AppError('unavailable', lines.join('\n  '));
}

async function usedPorts(ctx: Ctx, client: EngineClient) {
  const { found } = await client.askAll(ctx, { path: '/containers/json', version: '' });
  return new Map(
    found.map(({ host, text }) => {
      const containers = parseJson(text);
      const ports = (Array.isArray(containers) ? containers : []).flatMap((one) => asObject(one)['Ports']);
      const used = ports.map((port) => Number(asObject(port)['PublicPort'])).filter((port) => port > 0);
      return [host.node, used] as const;
    }),
  );
}
