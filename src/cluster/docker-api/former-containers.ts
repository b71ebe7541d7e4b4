/**
 * Remembers the host of each container that a client stops, renames, removes or prunes through the socket.
 * Update tools replace a container with a new one of the same name. The new one needs the same host, because
 * its bind-mounted directories are empty on all other hosts.
 */
import { hash } from 'node:crypto';
import type { EngineHost } from '../engines/engines.js';
import { type Ctx, withDeadline } from '../../context.js';
import { AppError } from '../../errors.js';
import { composeProjectOf, isOwnContainer } from '../../docker/container-labels.js';
import { KeyedMutex } from '../../lib/keyed-mutex.js';
import { keys } from '../state/keys.js';
import type { FormerContainer } from '../state/container-records.js';
import { records } from '../state/records.js';
import type { State } from '../state/state.js';
import { changeRecord } from '../state/change-record.js';
import { NO_FORECAST } from './compose-files.js';
import type { Forecast } from './compose-forecast.js';
import { pathsOf, placementLabelsOf, serviceOf, volumesOf } from '../../docker/container-spec.js';
import { nameOf } from '../../docker/containers.js';
import type { Container, ContainerSpec, ContainerSummary } from '../../docker/shapes.js';
import type { ApiProxy } from './api-proxy.js';
import type { ObjectLocation } from './lookup.js';

export interface FormerDeps {
  readonly proxy: ApiProxy;
  readonly state: State;
  /** The node that stores the data of one of our volumes; null: there is no such volume. */
  readonly storedOn: (volume: string) => string | null;
}

/** New containers that may replace former ones. */
export interface Successors {
  /** The name of the container. */
  readonly name: string;
  /** The Compose project; empty if there is none. */
  readonly project: string;
  readonly specs: readonly ContainerSpec[];
  readonly forecast: Forecast;
}

/** The former container that a new one replaces. */
export interface Predecessor {
  readonly host: EngineHost;
  /**
   * The old and the new container share a directory, a device or a local volume, so they need the same host.
   */
  readonly isBound: boolean;
  /** The new container was created from an inspection of the former one: it has the same host name. */
  readonly isCopy: boolean;
  /** The new container is a copy, and has the name that the former one had. */
  readonly getsNameBack: boolean;
  readonly wasInProject: boolean;
  /** The new container has different placement labels. */
  readonly hasOtherLabels: boolean;
}

const REMEMBERED_MS = 24 * 3_600_000;
/** All names are hashed to a fixed number of records of limited size, so old entries need no cleanup. */
const RECORDS = 128;
const PER_RECORD = 32;
const TIMEOUT_MS = 2000;
/**
 * The default host name that an engine gives a container. A create request has one only if it was copied from
 * an inspection.
 */
const SHORT_ID = /^[\da-f]{12}$/;

const keyOf = ({ name, project }: Pick<FormerContainer, 'name' | 'project'>) =>
  keys.formerContainers(hash('sha256', project || name, 'buffer').readUInt16BE() % RECORDS);

/** Writes the records of former containers, and finds the predecessor of a new container in them. */
export class FormerContainers {
  readonly #deps: FormerDeps;
  /** The entries that this process has written, by key. They are also available without etcd. */
  readonly #noted = new Map<string, readonly FormerContainer[]>();
  readonly #writes = new KeyedMutex();

  constructor(deps: FormerDeps) {
    this.#deps = deps;
  }

  /**
   * Records the host of a container. Call it before the container can lose its name.
   * @returns the spec of the container; null if it does not exist
   * @throws if its host does not answer
   */
  async note(ctx: Ctx, { host, name }: ObjectLocation): Promise<ContainerSpec | null> {
    const container = await this.#deps.proxy.inspect(ctx, host, 'containers', name);
    if (container === null) return null;
    await this.#remember(ctx, await this.#notesOf(ctx, host, container));
    return specOf(container);
  }

  /**
   * Records the host of all stopped containers. Call it before a prune.
   * @throws if the host does not answer
   */
  async noteStopped(ctx: Ctx, host: EngineHost): Promise<void> {
    const listed = await this.#deps.proxy.engineOf(ctx, host).list(ctx, 'containers');
    const stopped = listed.filter(({ State }) => State !== 'running');
    const notes: FormerContainer[] = [];
    for await (const container of this.#inspectEach(ctx, host, stopped.toReversed()))
      notes.push(...(await this.#notesOf(ctx, host, container)));
    await this.#remember(ctx, notes);
  }

  /**
   * A container of a project gets a second entry under its own name, because update tools omit the project
   * label if the image has the same label.
   */
  async #notesOf(ctx: Ctx, host: EngineHost, container: Container): Promise<FormerContainer[]> {
    const project = await composeProjectOf(container, (id) =>
      this.#deps.proxy.inspect(ctx, host, 'images', id),
    );
    const spec = specOf(container);
    const byName: FormerContainer = {
      project: '',
      name: nameOf(container),
      wasInProject: project !== '',
      node: host.node,
      hostname: hostnameOf(spec),
      paths: pathsOf(spec),
      volumes: volumesOf(spec),
      placement: placementLabelsOf(spec),
      at: Date.now(),
    };
    return project === '' ? [byName] : [byName, { ...byName, project, name: serviceOf(spec) }];
  }

  /** Saves the former containers on this host and in etcd. Never rejects: a failure is only logged. */
  async #remember(ctx: Ctx, notes: readonly FormerContainer[]): Promise<void> {
    const limited = withDeadline(ctx, TIMEOUT_MS);
    const writes = [...Map.groupBy(notes, keyOf)].map(([key, formers]) => {
      this.#noted.set(key, formers.reduce(withFormer, this.#noted.get(key) ?? []));
      return this.#writes.run(key, limited.signal, () => this.#write(limited, key, formers));
    });
    await Promise.all(writes).catch((err: unknown) => {
      ctx.log.warn({ err }, 'cannot tell the other hosts on which host a container was');
    });
  }

  /** Skips the plugin's own containers, and those that are gone. */
  async *#inspectEach(
    ctx: Ctx,
    host: EngineHost,
    listed: readonly ContainerSummary[],
  ): AsyncGenerator<Container> {
    for (const { Id } of listed.filter((one) => !isOwnContainer(one))) {
      const container = await this.#deps.proxy.inspect(ctx, host, 'containers', Id);
      if (container) yield container;
    }
  }

  async #write(ctx: Ctx, key: string, formers: readonly FormerContainer[]): Promise<void> {
    const { state } = this.#deps;
    await changeRecord(ctx, { state, key, codec: records.formerContainers }, (now) => ({
      schema: 1,
      containers: formers.reduce(withFormer, now?.containers ?? []),
    }));
  }

  /**
   * Finds the container that the new containers replace. Returns null if they replace none, even if a name is
   * the same.
   * @throws `unavailable` for a copy that mounts directories, if etcd does not answer and the former host is
   * unknown
   */
  async find(ctx: Ctx, successors: Successors): Promise<Predecessor | null> {
    const { name, project, specs } = successors;
    const shared = name === '' && project === '' ? [] : await this.#readShared(ctx, keyOf(successors));
    const noted = await this.#findNoted(ctx, successors, shared);
    const copy = specs.find((spec) => SHORT_ID.test(hostnameOf(spec)));
    if (!copy || noted?.isCopy === true) return noted;
    const found = (await this.#findOriginal(ctx, successors, copy)) ?? noted;
    if (found || shared !== null || pathsOf(copy).length === 0) return found;
    throw new AppError(
      'unavailable',
      `cannot find out on which host container ${name} had its directories, because etcd does not answer: try again, ` +
        'or use "docker --context HOST"',
    );
  }

  /** True if this container, or the one that it was copied from, had this name on this host. */
  async hadName(ctx: Ctx, { host, name }: ObjectLocation, spec: ContainerSpec): Promise<boolean> {
    const successors = { name, project: '', specs: [spec], forecast: NO_FORECAST };
    const former = await this.#findNoted(ctx, successors, await this.#readShared(ctx, keyOf(successors)));
    return former?.getsNameBack === true && former.host.node === host.node;
  }

  /**
   * Searches the existing containers, because some update tools create the copy under a temporary name while
   * the original still exists. Compares host names, not IDs, because the original can itself be a copy.
   */
  async #findOriginal(ctx: Ctx, successors: Successors, copy: ContainerSpec): Promise<Predecessor | null> {
    for (const { host, value: listed } of (await this.#deps.proxy.listAll(ctx, 'containers')).found)
      for await (const container of this.#inspectEach(ctx, host, listed)) {
        if (hostnameOf(specOf(container)) !== hostnameOf(copy)) continue;
        const notes = await this.#notesOf(ctx, host, container);
        const former = notes.find(({ project }) => project === successors.project);
        return former ? this.#asPredecessor(former, successors) : null;
      }
    return null;
  }

  async #findNoted(
    ctx: Ctx,
    successors: Successors,
    shared: readonly FormerContainer[] | null,
  ): Promise<Predecessor | null> {
    const { name, project } = successors;
    const found = newestFirst([...(this.#noted.get(keyOf(successors)) ?? []), ...(shared ?? [])])
      .filter((former) => former.project === project && (project !== '' || former.name === name))
      .flatMap((former) => this.#asPredecessor(former, successors) ?? []);
    // Several hosts can have had a container with this name, and an update tool may have removed them all. So
    // skip the hosts on which it has already recreated one.
    const isShared = project === '' && new Set(found.map(({ host }) => host.node)).size > 1;
    const free = isShared ? await this.#withoutName(ctx, name, found) : found;
    return free.find(({ isCopy }) => isCopy) ?? free.find(({ isBound }) => isBound) ?? free[0] ?? null;
  }

  /** Reads one record from etcd. Returns null if etcd does not answer. */
  async #readShared(ctx: Ctx, key: string): Promise<readonly FormerContainer[] | null> {
    try {
      const entry = await this.#deps.state.get(withDeadline(ctx, TIMEOUT_MS), key);
      return (entry && records.formerContainers.decodeOrNull(entry))?.containers ?? [];
    } catch {
      return null;
    }
  }

  async #withoutName(ctx: Ctx, name: string, found: readonly Predecessor[]): Promise<Predecessor[]> {
    const answers = await this.#deps.proxy.inspectAll(ctx, 'containers', name);
    // For a name such as "db", the engine also finds a container whose ID has this prefix.
    const taken = answers.found.filter(({ value }) => value.Name === `/${name}`).map(({ host }) => host.node);
    return found.filter(({ host }) => !taken.includes(host.node));
  }

  #asPredecessor(
    former: FormerContainer,
    { forecast, name, project, specs }: Successors,
  ): Predecessor | null {
    const { proxy, storedOn } = this.#deps;
    const host = proxy.hosts().find(({ node }) => node === former.node);
    const all = [...specs, ...forecast.specs];
    const same = all.find((spec) => project === '' || serviceOf(spec) === former.name);
    const paths = all.flatMap(pathsOf);
    const volumes = all.flatMap(volumesOf).filter((volume) => former.volumes.includes(volume));
    const sharesPath = former.paths.some((path) => forecast.isUncertain || paths.includes(path));
    // If the new container mounts only different directories, the user means the directories of this host.
    const isSame = sharesPath || (paths.length === 0 && (volumes.length > 0 || mountNothing(former, same)));
    if (!host || !isSame) return null;
    const isCopy = same !== undefined && isCopyOf(former, same);
    return {
      host,
      isBound: sharesPath || volumes.some((volume) => storedOn(volume) === null),
      isCopy,
      getsNameBack: isCopy && (project !== '' || former.name === name),
      wasInProject: former.wasInProject,
      hasOtherLabels: all.some((spec) => asksForOtherPlacement(former, spec, spec === same)),
    };
  }
}

function specOf({ Config, HostConfig }: Container): ContainerSpec {
  return { ...Config, HostConfig };
}

function newestFirst(notes: readonly FormerContainer[]): FormerContainer[] {
  return notes
    .filter(({ at }) => Date.now() - at < REMEMBERED_MS)
    .toSorted((one, other) => one.at - other.at)
    .reduce(withFormer, []);
}

function mountNothing({ paths, volumes }: FormerContainer, spec: ContainerSpec | undefined): boolean {
  return spec !== undefined && [...paths, ...volumes, ...volumesOf(spec)].length === 0;
}

const isCopyOf = ({ hostname }: FormerContainer, spec: ContainerSpec) =>
  hostname !== '' && hostnameOf(spec) === hostname;

/** @param isSame false for another service of the project */
function asksForOtherPlacement(former: FormerContainer, spec: ContainerSpec, isSame: boolean): boolean {
  const placement = placementLabelsOf(spec);
  if (placement === former.placement) return false;
  // Update tools omit the labels that came from the image.
  return placement !== '' || (isSame && !isCopyOf(former, spec));
}

/** Puts the entry first, and drops an older entry of the same container. */
function withFormer(list: readonly FormerContainer[], former: FormerContainer): FormerContainer[] {
  const isOther = ({ name, node, project }: FormerContainer) =>
    name !== former.name || node !== former.node || project !== former.project;
  return [former, ...list.filter(isOther)].slice(0, PER_RECORD);
}

const hostnameOf = (spec: ContainerSpec) => spec.Hostname ?? '';
