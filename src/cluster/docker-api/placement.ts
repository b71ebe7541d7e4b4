/**
 * Chooses the host of a new container. The first rule that applies decides:
 * 1. the host of its Compose project
 * 2. the host of the container that it replaces
 * 3. the host with something that it needs and that other hosts cannot use
 * 4. its placement labels
 * 5. the host with the data of its volume
 * 6. this host
 */
import type { EngineHost } from '../engines/engines.js';
import type { Ctx } from '../../context.js';
import { AppError } from '../../errors.js';
import type { Placement } from '../../lib/placement.js';
import type { ResourceNeeds, ContainerRanking } from '../scheduler/scheduler.js';
import { forecastFor, NO_FORECAST } from './compose-files.js';
import type { Forecast } from './compose-forecast.js';
import { isOneOff, placementOf, projectOf, resourcesOf, volumesOf } from '../../docker/container-spec.js';
import type { ContainerSpec } from '../../docker/shapes.js';
import type { ApiProxy } from './api-proxy.js';
import type { FormerContainers, Predecessor, Successors } from './former-containers.js';
import { ambiguousError } from './lookup.js';
import { findNeeds, type Need, type NeedsDeps, pathNeeds, rejectMissingPaths } from './needs.js';
import type { HostChoice } from './choice.js';

export interface PlacementDeps extends NeedsDeps {
  readonly formers: FormerContainers;
  readonly scheduling: ContainerRanking;
}

/** Says which host a container would get, and why. Changes nothing. */
export async function explainHost(
  ctx: Ctx,
  deps: PlacementDeps,
  name: string,
  spec: ContainerSpec,
): Promise<HostChoice> {
  const project = projectOf(spec);
  const wanted = { name, project, specs: [spec], forecast: NO_FORECAST };
  const host = project === '' ? null : await deps.projects.find(ctx, project);
  return choose(ctx, deps, wanted, host && { hosts: [host], why: `project ${project} is there` });
}

export interface NewContainer {
  /** Empty: the engine chooses one. */
  readonly name: string;
  readonly spec: ContainerSpec;
  /** Compose creates it, so the other services in its files may follow. */
  readonly isByCompose: boolean;
}

/**
 * Chooses the host of a new container. Also moves the new networks and volumes of a new project to that host,
 * or removes them if no host can run the project.
 */
export async function chooseContainerHost(
  ctx: Ctx,
  deps: PlacementDeps,
  container: NewContainer,
): Promise<HostChoice> {
  const { isByCompose, name, spec } = container;
  const project = projectOf(spec);
  const alone = { name, project: '', specs: [spec], forecast: NO_FORECAST };
  if (project === '') return choose(ctx, deps, alone, null);
  // A copy of a container without a project can still have the project label, inherited from its image.
  const former = isByCompose ? null : await deps.formers.find(ctx, alone);
  if (former?.isCopy === true && !former.wasInProject) return choose(ctx, deps, alone, null);
  return choose(ctx, deps, { ...alone, project }, await projectNeed(ctx, deps, container));
}

/**
 * The host of the container's project.
 * @throws if one of its services cannot run there
 */
async function projectNeed(ctx: Ctx, deps: PlacementDeps, container: NewContainer): Promise<Need> {
  const { proxy, filesOf, projects } = deps;
  const { isByCompose, name, spec } = container;
  const project = projectOf(spec);
  const host = projects.isBeginning(project) ? null : await projects.find(ctx, project);
  if (!host || projects.isBeginning(project))
    return { hosts: [await beginProject(ctx, deps, container)], why: `project ${project} begins there` };
  const need = { hosts: [host], why: `project ${project} is there` };
  // Check all services before the first one is replaced. Compose stops at the first error, and does not start
  // the containers that it has already replaced.
  if (host.peer !== null && isByCompose && !isOneOff(spec))
    await projects.checkOnce(project, async () => {
      const forecast = await forecastFor(ctx, filesOf(proxy.own()), spec);
      await choose(ctx, deps, { name, project, specs: [spec], forecast }, need);
    });
  return need;
}

/**
 * Chooses one host for all containers of a new project: one of them may need a volume, and another one a file
 * of this host.
 */
async function beginProject(
  ctx: Ctx,
  deps: PlacementDeps,
  { isByCompose, name, spec }: NewContainer,
): Promise<EngineHost> {
  const { proxy, filesOf, projects } = deps;
  const project = projectOf(spec);
  const { host } = await projects.chooseOnce(project, spec, async (specs) => {
    // Another container may have been created since.
    if (await projects.find(ctx, project)) return explainHost(ctx, deps, name, spec);
    const hasChoice = isByCompose && proxy.hosts().length > 1;
    const forecast = hasChoice ? await forecastFor(ctx, filesOf(proxy.own()), spec) : NO_FORECAST;
    const choice = await choose(ctx, deps, { name, project, specs, forecast }, null).catch(
      async (reason: unknown) => {
        await projects.discard(ctx, project);
        throw reason;
      },
    );
    await projects.move(ctx, project, choice.host);
    return choice;
  });
  return host;
}

/**
 * @param wanted the container; for a new project, also others. All of them get the same host
 * @param ofProject the host that the project has already
 */
async function choose(
  ctx: Ctx,
  deps: PlacementDeps,
  wanted: Successors,
  ofProject: Need | null,
): Promise<HostChoice> {
  const options = await findOptions(ctx, deps, wanted, ofProject);
  const { elsewhere, former, given, specs } = options;
  const choice =
    (keepsFormerHost(options) ? null : await chooseByAllLabels(ctx, deps, options)) ??
    chooseByData(deps, options);
  await rejectMissingPaths(
    ctx,
    deps,
    { ...choice, why: given?.why ?? elsewhere?.why ?? 'a label names that host' },
    specs,
  );
  return { ...choice, keepsName: former?.getsNameBack === true && former.host.node === choice.host.node };
}

/** The inputs for the choice among the possible hosts, by labels or by the location of data. */
interface Options extends Successors {
  readonly former: Predecessor | null;
  /** The host that the project or the former container prescribes; null if there is none. */
  readonly given: Need | null;
  /** A directory that this host lacks, and others have. */
  readonly elsewhere: Need | undefined;
  readonly isInProject: boolean;
  readonly needs: readonly Need[];
  readonly possible: readonly [EngineHost, ...EngineHost[]];
}

async function findOptions(
  ctx: Ctx,
  deps: PlacementDeps,
  wanted: Successors,
  ofProject: Need | null,
): Promise<Options> {
  const specs = [...wanted.specs, ...wanted.forecast.specs];
  const placements = specs.map(placementOf);
  const [former, ...found] = await Promise.all([
    ofProject && placements.every((one) => one === null) ? null : deps.formers.find(ctx, wanted),
    ...specs.map((spec) => findNeeds(ctx, deps, spec)),
  ]);
  const isNamed = placements.some(hasNode);
  const given = ofProject ?? (former && formerNeed(deps, wanted, former, { isNamed, needs: found.flat() }));
  const ofFiles =
    given || isNamed
      ? []
      : [...(await pathNeeds(ctx, deps, specs)), ...unresolvedPathNeeds(deps, wanted, found.flat())];
  const needs = [...(given ? [given] : []), ...found.flat(), ...ofFiles];
  const possible = possibleHosts(deps.proxy.hosts(), wanted.name, needs);
  const elsewhere = ofFiles.find((need) => !has(need, deps.proxy.own()));
  rejectUnclearPath(wanted.name, elsewhere, possible);
  return { ...wanted, specs, former, given, elsewhere, isInProject: ofProject !== null, needs, possible };
}

/**
 * Keeps a project on this host if its Compose files have paths that the plugin cannot resolve. These paths
 * are probably on this host, like the files. On another host, only half of the project would start.
 */
function unresolvedPathNeeds(
  { proxy }: PlacementDeps,
  { forecast }: Successors,
  needs: readonly Need[],
): Need[] {
  const own = proxy.own();
  if (!forecast.isUncertain || forecast.specs.length === 0 || !needs.every((need) => has(need, own)))
    return [];
  return [
    { hosts: [own], why: 'a service may mount files of this host, and none has the label openebs.node' },
  ];
}

/**
 * True if the container already ran on this host with the same labels. The scheduler is then skipped: if it
 * refused, an update tool could not recreate the container that it has removed.
 */
function keepsFormerHost({ former, given }: Options): boolean {
  return given !== null && former?.hasOtherLabels === false && has(given, former.host);
}

const hasNode = (placement: Placement | null) => placement !== null && placement.node !== null;

interface Demands {
  /** The label `openebs.node` names a host. */
  readonly isNamed: boolean;
  readonly needs: readonly Need[];
}

/**
 * Returns why the container must stay on the host of the one that it replaces, or null if it need not.
 * @throws `unavailable` if it must, but cannot
 */
function formerNeed(
  { proxy }: PlacementDeps,
  { name, project }: Successors,
  { hasOtherLabels, host, isBound }: Predecessor,
  { isNamed, needs }: Demands,
): Need | null {
  if (hasOtherLabels && (isNamed || !isBound)) return null;
  const what = project === '' ? `container ${name}` : `project ${project}`;
  const isUnavailable = proxy.isUnavailable(host);
  if (isBound && isUnavailable)
    throw new AppError(
      'unavailable',
      `${what} had its directories, devices or local volumes on host ${host.name}, which does not answer: start it or reconnect it. ` +
        'To begin without them on another host, add the label openebs.node=HOST',
    );
  const isPossible = !isUnavailable && needs.every((need) => has(need, host));
  return isBound || isPossible ? { hosts: [host], why: `${what} was there before` } : null;
}

/**
 * Chooses a host by the placement labels of all containers. Null if no container has such labels.
 * @throws `unavailable` if no host satisfies the labels of all containers
 */
async function chooseByAllLabels(
  ctx: Ctx,
  deps: PlacementDeps,
  options: Options,
): Promise<HostChoice | null> {
  const labeled = options.specs.flatMap((spec) => {
    const placement = placementOf(spec);
    // Ignore the resources of a replacement: the old container still holds the same port and memory.
    return placement ? [{ placement, resources: options.given ? {} : resourcesOf(spec) }] : [];
  });
  const different = [...Map.groupBy(labeled, ({ placement }) => JSON.stringify(placement)).values()]
    .flatMap((same) => same.slice(0, 1))
    .toSorted((one, other) => Number(hasNode(other.placement)) - Number(hasNode(one.placement)));
  const [first, ...more] = different;
  if (!first) return null;
  const choice = await chooseByLabels(ctx, deps, { ...options, ...first });
  const needs = [
    ...options.needs,
    { hosts: [choice.host], why: 'the labels of another service demand its host' },
  ];
  for (const other of more)
    await chooseByLabels(ctx, deps, { ...options, ...other, needs, possible: [choice.host] });
  return choice;
}

function chooseByData(deps: PlacementDeps, { forecast, needs, possible, specs }: Options): HostChoice {
  const [host] = possible;
  const why = needs[0]?.why ?? 'this host, because nothing demands another one';
  if (prefersThisHost(needs, forecast)) return { host, why };
  // Its volumes work from any host, but its neighbours are reached only on theirs.
  const together = possible.filter((one) =>
    needs.every(({ preferred = [] }) => preferred.length === 0 || has({ hosts: preferred, why }, one)),
  );
  const [first = host] = together;
  const fallback =
    first === host ? { host, why } : { host: first, why: 'the other containers of its network are there' };
  return findData(deps, specs, together.length > 0 ? together : possible) ?? fallback;
}

/**
 * A local volume with the same name on another host has other data, and only this host has the files beside a
 * Compose file.
 */
const prefersThisHost = (needs: readonly Need[], forecast: Forecast) =>
  forecast.isUncertain || needs.some(({ localVolume }) => localVolume !== undefined);

/**
 * Returns the hosts that meet all needs. If this host does, it comes first.
 * @throws `conflict` if there is none, or if it is unclear which local volume is meant
 */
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
  { proxy, storedOn }: PlacementDeps,
  specs: readonly ContainerSpec[],
  possible: readonly EngineHost[],
): HostChoice | null {
  for (const volume of specs.flatMap(volumesOf)) {
    const host = possible.find(({ node }) => node === storedOn(volume));
    if (host && !proxy.isUnavailable(host)) return { host, why: `the data of volume ${volume} is there` };
  }
  return null;
}

const called = (name: string) => (name === '' ? 'the container' : `container ${name}`);
const describe = ({ hosts, why }: Need) => `${why} (${hosts.map(({ name }) => name).join(', ')})`;

function contradiction(name: string, needs: readonly Need[]): AppError {
  const reasons = [...new Set(needs.map(describe))];
  return new AppError(
    'conflict',
    `no host has all that ${called(name)} needs: ${reasons.join('; ')}. To use the directories and devices of another host, add the ` +
      'label openebs.node=HOST',
  );
}

function rejectUnclearPath(name: string, need: Need | undefined, possible: readonly EngineHost[]): void {
  if (!need || possible.length === 1) return;
  throw new AppError(
    'conflict',
    `several hosts have what ${called(name)} needs: ${describe(need)}. Choose one, or this host, with the label openebs.node=HOST`,
  );
}

const FIRST_DECIDES =
  'All containers of a project run on one host. To take it and its data to another one, use "docker openebs project move". ' +
  'To start it anew there, without its local volumes and directories, run "compose down", and give each service the label';

interface Labeled extends Pick<Successors, 'forecast'> {
  /** Its project has a host already. */
  readonly isInProject: boolean;
  readonly name: string;
  readonly placement: Placement;
  readonly resources: ResourceNeeds;
  readonly possible: readonly EngineHost[];
  readonly needs: readonly Need[];
}

async function chooseByLabels(
  ctx: Ctx,
  { proxy, scheduling }: PlacementDeps,
  { forecast, name, placement, resources, possible, needs, isInProject }: Labeled,
): Promise<HostChoice> {
  const container = { name, ...placement, needs: resources };
  const ranked = await scheduling.rankForContainer(ctx, container, await usedPorts(ctx, proxy));
  const preferred = prefersThisHost(needs, forecast)
    ? ranked.filter(({ host }) => host === proxy.own().node)
    : [];
  for (const { host: node, isPossible, reason } of [...preferred, ...ranked]) {
    const host = possible.find((one) => one.node === node);
    if (host && isPossible) return { host, why: reason };
  }
  const reasons = ranked.map(({ host: node, hostname, isPossible, reason }) => {
    if (!proxy.hosts().some((host) => host.node === node))
      return `${hostname}: not possible, because its setting CLUSTER_API is off`;
    const missing = needs.find((need) => !has(need, { node }));
    return `${hostname}: ${isPossible && missing ? `not possible, because ${describe(missing)}` : reason}`;
  });
  const lines = [...reasons, ...(isInProject ? [FIRST_DECIDES] : [])].map((line) => `  ${line}`);
  throw new AppError('unavailable', [`no host can run ${called(name)}:`, ...lines]);
}

async function usedPorts(ctx: Ctx, proxy: ApiProxy) {
  const { found } = await proxy.listAll(ctx, 'containers', { status: ['running', 'paused', 'restarting'] });
  return new Map(
    found.map(({ host, value: containers }) => {
      const ports = containers.flatMap(({ Ports }) => Ports);
      const used = ports.map(({ PublicPort }) => PublicPort).filter((port) => port > 0);
      return [host.node, used] as const;
    }),
  );
}
