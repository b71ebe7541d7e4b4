/**
 * The plugin's client of a Docker engine, on this host or on another one.
 *
 * The abstract methods are requests: http-client.ts sends them, and the tests answer them from memory. The
 * other methods are queries that combine such requests, so they are the same for both.
 */
import type { Ctx } from '../context.js';
import { composeProjectOf, type InspectImage, isOwnContainer, PROJECT_LABEL } from './container-labels.js';
import { forEachConcurrently } from '../lib/concurrently.js';
import type { JsonObject } from '../lib/json.js';
import type { EngineInfo } from './about-engine.js';
import type { ShellCommand } from './container-commands.js';
import type { ChangedPath } from './container-layer.js';
import { isPlaceholder } from './container-spec.js';
import {
  type ContainerState,
  containerStateOf,
  followersAmong,
  type RunningContainer,
  runningContainerOf,
  type StoppedContainer,
} from './container-state.js';
import {
  bindSourcesOf,
  type ListedContainer,
  type LocalVolume,
  nameOf,
  oneTimeContainers,
  pluginVolumesOf,
} from './containers.js';
import type { DockerEvent } from './docker-event.js';
import type {
  Collection,
  Container,
  ContainerSummary,
  Endpoint,
  Inspection,
  Mount,
  RestartPolicy,
  Summary,
  TextMap,
} from './shapes.js';

/** The filters of Docker's API, such as `{ status: ['running'] }`. */
export type Filters = Readonly<Record<string, readonly string[]>>;

/** One of the networks that have the same name. */
export interface NamedNetwork {
  readonly id: string;
  /** True if a container, running or stopped, refers to this particular network. */
  readonly isUsed: boolean;
}

/** What a create has told the engine about a volume. */
export interface VolumeMetadata {
  readonly labels: TextMap;
  readonly options: TextMap;
}

/** The times are milliseconds since 1970, by the clock of the engine. */
export interface EventQuery {
  readonly sinceMs: number;
  /** If this time is in the engine's future, the request blocks until then. */
  readonly untilMs: number;
  readonly filters?: Filters;
}

/** Finds the mount of a volume at a path: by the source of a bind mount, or by the name of the volume. */
export interface VolumesAtPaths {
  at(source: string): { readonly volume: string } | undefined;
  of(volume: string): object | undefined;
}

/**
 * The states of a container that has its volumes mounted. One that waits for a restart has unmounted them.
 */
const MOUNTING = ['running', 'paused'];
/** The states of a container that does not run, and can start. */
const STOPPED = ['created', 'restarting', 'exited'];
/** The states that `docker ps` shows. */
const ACTIVE = [...MOUNTING, 'restarting'];

/**
 * Each call throws `unavailable` while the engine does not answer. Each change is idempotent, except the
 * creation of a container or a network.
 *
 * The engine would also treat a name such as `db` as an ID prefix. This client never does.
 */
export abstract class DockerClient {
  /** The volumes that are mounted at paths of its host. A container that binds such a path is their user. */
  pathMounts: VolumesAtPaths = { at: () => undefined, of: () => undefined };

  abstract info(ctx: Ctx): Promise<EngineInfo>;

  /** Returns a word such as `amd64`. It is much cheaper than `info`, for which the engine starts programs. */
  abstract architecture(ctx: Ctx): Promise<string>;

  /**
   * Includes stopped containers. If two volumes have the same name, lists the one that containers would get.
   */
  abstract list<Of extends Collection>(ctx: Ctx, collection: Of, filters?: Filters): Promise<Summary<Of>[]>;

  /**
   * Returns what `docker inspect` shows for a name or an ID, or null if there is no such object. If several
   * networks have the name, returns the first of `networksNamed`. The engine blocks the inspection of a
   * container while it starts that container.
   */
  abstract inspect<Of extends Collection>(
    ctx: Ctx,
    collection: Of,
    key: string,
  ): Promise<Inspection<Of> | null>;

  /** Creates a container, a network or a volume from the body that the engine's API takes. */
  abstract create(ctx: Ctx, collection: Collection, name: string, spec: JsonObject): Promise<void>;

  /**
   * Removes an object without force. The volumes of a container are kept, and an image with other tags loses
   * only this one.
   * @throws `conflict` if the object is in use
   */
  abstract remove(ctx: Ctx, collection: Collection, key: string): Promise<void>;

  /** @throws `conflict` if the container or one of its networks is gone */
  abstract startContainer(ctx: Ctx, container: string): Promise<void>;

  /** Stops a container with its own signal and time limit. Succeeds if it is gone. */
  abstract stopContainer(ctx: Ctx, container: string): Promise<void>;

  /** Unlike a stop and a start, it ends also if the caller is gone. Succeeds if the container is gone. */
  abstract restartContainer(ctx: Ctx, container: string): Promise<void>;

  abstract setRestartPolicy(ctx: Ctx, containerId: string, policy: RestartPolicy): Promise<void>;

  abstract connect(ctx: Ctx, network: string, container: string, endpoint: Endpoint): Promise<void>;

  /** Returns a file of a container as a tar archive, or null if it does not exist. */
  abstract readFile(ctx: Ctx, containerId: string, path: string): Promise<Buffer | null>;

  /** Writes what `readFile` has returned, and creates missing directories. */
  abstract writeFile(ctx: Ctx, container: string, path: string, archive: Buffer): Promise<void>;

  /**
   * Runs a command to its end, and returns its exit code; null if its container ended first. Discards the
   * output, which can contain secrets. The engine cannot stop a command, so this first waits for an identical
   * command that an interrupted caller may have left running.
   */
  abstract runInContainer(ctx: Ctx, command: ShellCommand): Promise<number | null>;

  /** The memory of a container's processes, without the page cache; 0 if the engine does not measure it. */
  abstract usedMemoryBytes(ctx: Ctx, containerId: string): Promise<number>;

  /**
   * What a container has added, changed or deleted outside of its mounts, with the directories above, and
   * with its mountpoints. Empty if the container is gone.
   * @param maxBytes of the engine's answer
   * @throws TooManyChangesError if the list is too long
   */
  abstract changedPaths(ctx: Ctx, containerId: string, maxBytes?: number): Promise<ChangedPath[]>;

  /** The size of all files in `changedPaths`. */
  abstract layerBytes(ctx: Ctx, containerId: string): Promise<number>;

  /** 0 for a directory or a missing file. As for `readFile`, the engine mounts the container's volumes. */
  abstract fileBytes(ctx: Ctx, containerId: string, path: string): Promise<number>;

  /** All files of a container with those of its image, as a tar archive. It mounts no volume. */
  abstract exportFiles(ctx: Ctx, containerId: string): Promise<AsyncIterable<Buffer>>;

  /** Unpacks a tar archive of any size at the root of a container, with its volumes mounted. */
  abstract importFiles(ctx: Ctx, container: string, archive: AsyncIterable<Buffer>): Promise<void>;

  /** The oldest first. The engine remembers 256 events, and none after a restart. */
  abstract pastEvents(ctx: Ctx, query: EventQuery): Promise<DockerEvent[]>;

  abstract tag(ctx: Ctx, imageId: string, reference: string): Promise<void>;

  /**
   * Tells the engine the labels and options of a volume that the plugin has created by itself. The engine
   * accepts them only for a name that it has not looked up since its start. `inspect` is such a lookup, and
   * `list` is not.
   * @throws `conflict` if a local volume has the name
   */
  abstract registerVolume(ctx: Ctx, name: string, metadata: VolumeMetadata): Promise<void>;

  /** Like `pluginVolumesOf`, with the volumes at the paths that the container binds. */
  volumesOf(container: Pick<Container, 'Mounts'>): string[] {
    const bound = container.Mounts.flatMap((mount) => volumeBoundBy(this, mount) ?? []);
    return [...new Set([...pluginVolumesOf(container), ...bound])].toSorted();
  }

  /** All containers, also stopped ones. Leaves out the plugin's own: a host can have hundreds. */
  async userContainers(ctx: Ctx): Promise<ListedContainer[]> {
    const inspectImage = inspectEachImageOnce(ctx, this);
    const listed: ListedContainer[] = [];
    const containers = (await this.list(ctx, 'containers')).filter(isOfUser);
    const oneTime = oneTimeContainers(containers);
    for (const container of containers) {
      const project = await composeProjectOf(container, inspectImage);
      listed.push({
        id: container.Id,
        name: nameOf(container),
        image: container.Image,
        volumes: this.volumesOf(container),
        ...(project !== '' && { project }),
        ...(['running', 'paused'].includes(container.State) && { isRunning: true }),
        ...(oneTime.has(container.Id) && { isOneTime: true }),
      });
    }
    return listed;
  }

  /** The containers that do not run, also those that wait for a restart. Leaves out the plugin's own. */
  async stoppedContainers(ctx: Ctx): Promise<StoppedContainer[]> {
    const found = await this.list(ctx, 'containers', { status: STOPPED });
    return found.filter(isOfUser).map((one) => ({
      id: one.Id,
      name: nameOf(one),
      project: one.Labels[PROJECT_LABEL] ?? '',
      binds: bindSourcesOf(one),
      volumes: pluginVolumesOf(one),
      networks: Object.keys(one.NetworkSettings.Networks),
    }));
  }

  /** What the inspection of a container says about its last start. Null if there is no such container. */
  async containerState(ctx: Ctx, key: string): Promise<ContainerState | null> {
    const container = await this.inspect(ctx, 'containers', key);
    return container && containerStateOf(container);
  }

  /**
   * The IDs of all containers with the label of this project. The label may be inherited from an image
   * (container-labels.ts).
   */
  async labeledContainers(ctx: Ctx, project: string): Promise<string[]> {
    const listed = await this.list(ctx, 'containers', projectFilter(project));
    return listed.filter((one) => !isPlaceholder(one)).map(({ Id }) => Id);
  }

  /** The names of all volumes with the label of this project. */
  async labeledVolumes(ctx: Ctx, project: string): Promise<string[]> {
    return (await this.list(ctx, 'volumes', projectFilter(project))).map(({ Name }) => Name);
  }

  /**
   * The names of the containers that have this volume of a plugin; by default, of those that have mounted it.
   * One that mounts it at two paths appears twice, because the engine mounts it twice.
   * @param which `by name`: the running ones for which the engine has asked the driver
   */
  async volumeUsers(
    ctx: Ctx,
    volume: string,
    which: 'running' | 'by name' | 'all' = 'running',
  ): Promise<string[]> {
    const found = await (which === 'by name'
      ? this.list(ctx, 'containers', { volume: [volume], status: MOUNTING })
      : possibleUsers(ctx, this, [volume], which === 'all' ? [...MOUNTING, ...STOPPED] : MOUNTING));
    // The engine's filter also finds similar names, paths in the container, and local volumes.
    const isUse = (mount: Mount) =>
      (mount.Name === volume && mount.Driver !== 'local') ||
      (which !== 'by name' && volumeBoundBy(this, mount) === volume);
    return found.flatMap((container) => container.Mounts.filter(isUse).map(() => nameOf(container)));
  }

  /**
   * The containers that have one of these volumes mounted, or that the engine is about to restart with one.
   */
  async runningUsers(ctx: Ctx, volumes: readonly string[]): Promise<RunningContainer[]> {
    const found = await possibleUsers(ctx, this, volumes, ACTIVE);
    const users = found.filter((one) => this.volumesOf(one).some((name) => volumes.includes(name)));
    return (await inspectRunning(ctx, this, users)).map(runningContainerOf);
  }

  /**
   * The other running containers that share the network, PID or IPC namespace of `owners`. A restart of the
   * owner disconnects them.
   */
  async followersOf(ctx: Ctx, owners: readonly RunningContainer[]): Promise<RunningContainer[]> {
    const found = await this.list(ctx, 'containers', { status: ACTIVE });
    const candidates = found.filter((container) => !isOwnContainer(container));
    return followersAmong(await inspectRunning(ctx, this, candidates), owners);
  }

  /** The volumes that all stopped containers with this volume have in common. */
  async volumesBeside(ctx: Ctx, volume: string): Promise<ReadonlySet<string>> {
    const found = await this.list(ctx, 'containers', { volume: [volume], status: STOPPED });
    const [first = [], ...others] = found.map(pluginVolumesOf).filter((volumes) => volumes.includes(volume));
    return new Set(first.filter((name) => others.every((volumes) => volumes.includes(name))));
  }

  /** The paths of the host that running containers mount. */
  async mountedPaths(ctx: Ctx): Promise<string[]> {
    const running = await this.list(ctx, 'containers', { status: ACTIVE });
    return running.flatMap(({ Mounts }) => Mounts.map(({ Source }) => Source));
  }

  /** The volumes of Docker's own driver `local`, by name. */
  async localVolumes(ctx: Ctx): Promise<ReadonlyMap<string, LocalVolume>> {
    const volumes = await this.list(ctx, 'volumes', { driver: ['local'] });
    return new Map(
      volumes.map(({ Name, Mountpoint, Labels }) => {
        const project = Labels[PROJECT_LABEL] ?? '';
        return [Name, { directory: Mountpoint, ...(project !== '' && { project }) }];
      }),
    );
  }

  /** All tags of a repository, each with the repository in front. */
  async tagsOf(ctx: Ctx, repository: string): Promise<string[]> {
    const images = await this.list(ctx, 'images', { reference: [repository] });
    return images.flatMap(({ RepoTags }) => RepoTags).filter((tag) => tag.startsWith(`${repository}:`));
  }

  /**
   * The networks with exactly this name: those that containers use first, then the oldest. Engines before
   * version 25 allow several.
   */
  async networksNamed(ctx: Ctx, name: string): Promise<NamedNetwork[]> {
    const networks = (await this.list(ctx, 'networks')).filter(({ Name }) => Name === name);
    if (networks.length === 0) return [];
    const used = (await this.list(ctx, 'containers'))
      .flatMap(({ NetworkSettings }) => Object.values(NetworkSettings.Networks))
      .map(({ NetworkID }) => NetworkID);
    return networks
      .toSorted(
        (one, other) => Date.parse(one.Created) - Date.parse(other.Created) || one.Id.localeCompare(other.Id),
      )
      .map(({ Id }) => ({ id: Id, isUsed: used.includes(Id) }))
      .toSorted((one, other) => Number(other.isUsed) - Number(one.isUsed));
  }
}

export function projectFilter(project: string): Filters {
  return { label: [`${PROJECT_LABEL}=${project}`] };
}

/**
 * A container with a plugin's volume always counts as a user's container, so that nothing removes a volume in
 * use.
 */
function isOfUser(container: ContainerSummary): boolean {
  return pluginVolumesOf(container).length > 0 || !isOwnContainer(container);
}

function inspectEachImageOnce(ctx: Ctx, client: DockerClient): InspectImage {
  const known = new Map<string, Promise<unknown>>();
  return (id) => {
    const image = known.get(id) ?? client.inspect(ctx, 'images', id);
    known.set(id, image);
    return image;
  };
}

/** Each inspection has a connection of its own, and a host can have a thousand containers. */
const INSPECTIONS_AT_ONCE = 8;

/** Inspects containers side by side. The result has their order, without those that are gone. */
export async function inspectContainers(
  ctx: Ctx,
  client: DockerClient,
  ids: readonly string[],
): Promise<Container[]> {
  const inspected = new Map<string, Container | null>();
  await forEachConcurrently(ids, INSPECTIONS_AT_ONCE, async (id) => {
    inspected.set(id, await client.inspect(ctx, 'containers', id));
  });
  return ids.flatMap((id) => inspected.get(id) ?? []);
}

async function inspectRunning(
  ctx: Ctx,
  client: DockerClient,
  listed: readonly ContainerSummary[],
): Promise<Container[]> {
  const ids = listed.map(({ Id }) => Id);
  return (await inspectContainers(ctx, client, ids)).filter(({ State }) => State.Running);
}

function volumeBoundBy({ pathMounts }: DockerClient, { Source, Type }: Mount): string | undefined {
  return Type === 'bind' ? pathMounts.at(Source)?.volume : undefined;
}

/** The engine's filter knows nothing of paths. */
function possibleUsers(
  ctx: Ctx,
  engine: DockerClient,
  volumes: readonly string[],
  status: readonly string[],
): Promise<ContainerSummary[]> {
  const hasPath = volumes.some((name) => engine.pathMounts.of(name) !== undefined);
  return engine.list(ctx, 'containers', hasPath ? { status } : { volume: volumes, status });
}
