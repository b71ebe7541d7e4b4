/** A Docker engine in memory. It passes contract/engine-contract.ts. */
import { endpointsOf, mountsOf } from '../../src/docker/container-spec.js';
import { createHash } from 'node:crypto';
import { dirname } from 'node:path';
import { Readable } from 'node:stream';
import { buffer } from 'node:stream/consumers';
import type { EngineInfo } from '../../src/docker/about-engine.js';
import { DockerClient, type Filters, type VolumeMetadata } from '../../src/docker/client.js';
import type { ChangedPath } from '../../src/docker/container-layer.js';
import type { DockerEvent } from '../../src/docker/docker-event.js';
import {
  type Collection,
  type Container,
  containerShape,
  type ContainerSpec,
  containerSpecShape,
  type Inspection,
  parseInspection,
  parseList,
  type RestartPolicy,
  type Summary,
} from '../../src/docker/shapes.js';
import { readEntries, writeTar } from '../../src/docker/tar.js';
import { AppError } from '../../src/errors.js';
import { labelsOf } from '../../src/docker/container-labels.js';
import type { Engine } from '../../src/docker/engine.js';
import { asObject, asText, type JsonObject } from '../../src/lib/json.js';
import { stub } from '../support/stub.js';

export interface FakeContainer {
  readonly id: string;
  readonly name: string;
  readonly imageId: string;
  spec: ContainerSpec;
  readonly networks: Map<string, unknown>;
  isRunning: boolean;
  /** Of its last start. */
  pid?: number;
  /** RFC 3339. */
  finishedAt?: string;
  startedAt?: string;
  /** Name -> ID of the networks in which it has last run. */
  networkIds?: Map<string, unknown>;
  /** Path -> bytes of the files that it has written outside of its mounts. */
  written?: ReadonlyMap<string, number>;
  /** The paths of its image that it has deleted. */
  deleted?: readonly string[];
}

/** Counts for all engines, so that two of them never choose the same ID. */
let created = 0;
let lastPid = 0;

/** A later process has a greater ID. */
export function newPid(): number {
  lastPid += 1;
  return lastPid;
}

export class MemoryEngine extends DockerClient {
  readonly containers = new Map<string, FakeContainer>();
  /** ID -> labels */
  readonly images = new Map<string, JsonObject>();
  /** reference -> ID */
  readonly tags = new Map<string, string>();
  /**
   * By name. As before Docker 25, a name can have several networks: the further ones have their ID as the
   * key.
   */
  readonly networks = new Map<string, JsonObject>();
  readonly volumes = new Map<string, JsonObject>();
  /** Such as `stop shop-db`, in their order. */
  readonly changes: string[] = [];
  /** The removals that it remembers. */
  readonly events: DockerEvent[] = [];
  /** Operation -> the images and volumes that its pins use (memory-pins.ts). */
  readonly pins = new Map<string, Set<string>>();
  /** The change that fails, as in `changes`. */
  failing = '';
  /** Returns what the driver says about a volume. */
  statusOf: (volume: string) => JsonObject = () => ({});
  /** True if the driver does not know a volume. The engine then forgets it, with its labels. */
  isGone: (volume: string) => boolean = () => false;
  /** ID -> more fields of the inspection of an image. */
  readonly imageFacts = new Map<string, JsonObject>();
  /** The files and directories that each image has. */
  readonly imagePaths = new Set(['/etc', '/tmp', '/usr', '/var', '/var/lib']);
  /** Name -> fields that replace those in the inspection of a container. */
  readonly troubles = new Map<string, JsonObject>();
  /** The engine's own properties. */
  about: EngineInfo = {
    id: 'engine',
    hostname: 'host',
    version: '28.0.0',
    labels: {},
    facts: {},
    dataRoot: '/var/lib/docker',
    processors: 4,
    runtimes: ['runc'],
    logDrivers: ['local'],
    networkDrivers: ['bridge', 'macvlan', 'overlay'],
    volumeDrivers: ['local', 'openebs'],
    nowMs: 0,
  };
  /** Called before each change. */
  onChange: (change: string) => void = () => undefined;

  info(): Promise<EngineInfo> {
    return Promise.resolve(this.about);
  }

  architecture(): Promise<string> {
    return Promise.resolve('amd64');
  }

  list<Of extends Collection>(_ctx: unknown, collection: Of, filters: Filters = {}): Promise<Summary<Of>[]> {
    const found = this.#summaries(collection).filter((one) => matches(one, filters));
    return Promise.resolve(parseList(collection, collection === 'volumes' ? { Volumes: found } : found));
  }

  #summaries(collection: Collection): JsonObject[] {
    if (collection === 'containers')
      return [...this.containers.values()].map((one) => summaryOf(this.#inspection(one)));
    if (collection === 'images') return [...this.tags].map(([tag, Id]) => ({ Id, RepoTags: [tag] }));
    if (collection === 'networks') return [...this.networks.values()];
    return collection === 'volumes' ? this.listedVolumes() : [];
  }

  protected listedVolumes(): JsonObject[] {
    return Array.from(this.volumes, ([Name, volume]) => ({ ...volume, Name }));
  }

  /** Runs a call after the driver has denied a volume. */
  forgetting(volume: string, call: () => Promise<void>): Promise<void> {
    this.volumes.delete(volume);
    return call();
  }

  inspect<Of extends Collection>(_ctx: unknown, kind: Of, key: string): Promise<Inspection<Of> | null> {
    if (kind === 'volumes' && this.volumes.get(key)?.['Driver'] === 'openebs' && this.isGone(key))
      this.volumes.delete(key);
    const imageId = this.tags.get(key) ?? key;
    const [container, volume] = [this.#container(key), this.volumes.get(key)];
    const found = {
      containers: container && this.#inspection(container),
      images: this.images.has(imageId) ? this.#image(imageId) : undefined,
      networks: this.#network(key),
      plugins: undefined,
      volumes: volume && { ...volume, Status: this.statusOf(key) },
    }[kind];
    return Promise.resolve(found ? parseInspection(kind, found) : null);
  }

  async remove(_ctx: unknown, kind: Collection, key: string): Promise<void> {
    const container = kind === 'containers' ? this.#container(key) : undefined;
    const network = kind === 'networks' ? this.#network(key) : undefined;
    const name = container?.name ?? asText(network?.['Name'] ?? key);
    await this.#change(`remove ${name}`);
    if (container?.isRunning) throw new AppError('conflict', `container ${name} is running`);
    const mounts = [...this.containers.values()].flatMap((one) => this.mountsOf(one));
    if (kind === 'volumes' && (this.isPinned(key) || mounts.some(({ Name }) => Name === key)))
      throw new AppError('conflict', `volume ${key} is in use`);
    if (kind === 'containers') this.containers.delete(name);
    if (container) this.#note('container', 'destroy', container.id, name);
    if (network) this.#note('network', 'destroy', key, name);
    for (const [place, one] of this.networks) if (one === network) this.networks.delete(place);
    if (kind === 'volumes') this.volumes.delete(key);
    if (kind === 'images') this.tags.delete(key);
  }

  async create(_ctx: unknown, kind: Collection, name: string, spec: JsonObject): Promise<void> {
    await this.#change(`create ${name}`);
    created += 1;
    const id = this.newId(name);
    if (kind === 'volumes' && !this.volumes.has(name))
      this.volumes.set(name, { Driver: 'local', ...spec, Name: name });
    if (kind === 'networks')
      this.networks.set(this.networks.has(name) ? id : name, {
        ...spec,
        Id: id,
        Name: name,
        Created: new Date(created * 1000).toISOString(),
      });
    if (kind !== 'containers') return;
    const imageId = this.tags.get(asText(spec['Image'])) ?? asText(spec['Image']);
    if (!this.images.has(imageId) || this.containers.has(name))
      throw new AppError('conflict', `cannot create ${name}`);
    const parsed = containerSpecShape.parse(spec);
    const networks = new Map(Object.entries(endpointsOf(parsed)));
    this.containers.set(name, { id, name, imageId, spec: parsed, networks, isRunning: false });
  }

  protected newId(_name: string): string {
    return createHash('sha256').update(String(created)).digest('hex');
  }

  pastEvents(): Promise<DockerEvent[]> {
    return Promise.resolve([...this.events]);
  }

  async tag(_ctx: unknown, imageId: string, reference: string): Promise<void> {
    await this.#change(`tag ${reference}`);
    if (!this.images.has(imageId)) throw new AppError('conflict', `no such image: ${imageId}`);
    this.tags.set(reference, imageId);
  }

  async connect(_ctx: unknown, network: string, key: string, endpoint: JsonObject): Promise<void> {
    await this.#change(`connect ${this.nameOf(key)}`);
    this.#existing(key).networks.set(network, endpoint);
    this.#existing(key).networkIds?.delete(network);
  }

  readFile(_ctx: unknown, _id: string, _path: string): Promise<Buffer | null> {
    return Promise.resolve(null);
  }

  writeFile(_ctx: unknown, name: string, path: string): Promise<void> {
    return this.#change(`write ${path} in ${name}`);
  }

  async setRestartPolicy(_ctx: unknown, id: string, RestartPolicy: RestartPolicy): Promise<void> {
    const container = this.#existing(id);
    await this.#change(`restart ${container.name} ${RestartPolicy.Name ?? ''}`);
    const HostConfig = { ...container.spec.HostConfig, RestartPolicy };
    container.spec = { ...container.spec, HostConfig };
  }

  async startContainer(_ctx: unknown, key: string): Promise<void> {
    await this.#change(`start ${this.nameOf(key)}`);
    const container = this.#existing(key);
    for (const network of container.networks.keys()) {
      const { length } = [...this.networks.values()].filter(({ Name }) => Name === network);
      if (length !== 1)
        throw new AppError('conflict', `network ${network} ${length === 0 ? 'not found' : 'is ambiguous'}`);
    }
    for (const [network, id] of container.networkIds ?? [])
      if (this.#network(network)?.['Id'] !== id)
        throw new AppError('conflict', `network ${String(id)} not found`);
    container.networkIds = new Map(
      [...container.networks.keys()].map((one) => [one, this.#network(one)?.['Id']]),
    );
    if (!container.isRunning) container.pid = newPid();
    container.isRunning = true;
  }

  async stopContainer(_ctx: unknown, key: string): Promise<void> {
    await this.#change(`stop ${this.nameOf(key)}`);
    const container = this.#container(key);
    if (container) container.isRunning = false;
  }

  async restartContainer(ctx: unknown, key: string): Promise<void> {
    await this.stopContainer(ctx, key);
    if (this.#container(key)) await this.startContainer(ctx, key);
  }

  runInContainer(): Promise<number | null> {
    return Promise.resolve(0);
  }

  usedMemoryBytes(): Promise<number> {
    return Promise.resolve(0);
  }

  changedPaths(_ctx: unknown, id: string): Promise<ChangedPath[]> {
    const container = this.#container(id);
    const mountpoints = container ? mountsOf(container.spec).map(({ target }) => target) : [];
    const paths = new Set([...(container?.written?.keys() ?? []), ...mountpoints]);
    for (const path of paths) paths.add(dirname(path));
    paths.delete('/');
    return Promise.resolve([
      ...Array.from(paths, (path) => ({ path, isAdded: !this.imagePaths.has(path) })),
      ...(container?.deleted ?? []).map((path) => ({ path, isAdded: false, isDeleted: true })),
    ]);
  }

  layerBytes(_ctx: unknown, id: string): Promise<number> {
    const sizes = [...(this.#container(id)?.written?.values() ?? [])];
    return Promise.resolve(sizes.reduce((sum, bytes) => sum + bytes, 0));
  }

  fileBytes(_ctx: unknown, id: string, path: string): Promise<number> {
    return Promise.resolve(this.#container(id)?.written?.get(path) ?? 0);
  }

  exportFiles(_ctx: unknown, id: string): Promise<AsyncIterable<Buffer>> {
    const files = [['/of-the-image', 1] as const, ...(this.#existing(id).written ?? [])];
    const entries = files.map(([path, bytes]) => ({ name: path.slice(1), content: '\0'.repeat(bytes) }));
    return Promise.resolve(Readable.from([writeTar(entries)]));
  }

  async importFiles(_ctx: unknown, key: string, archive: AsyncIterable<Buffer>): Promise<void> {
    const items = await readEntries(await buffer(archive));
    await this.#change(`import files into ${this.nameOf(key)}`);
    const container = this.#existing(key);
    const broken = items.find(({ entry }) => entry.type === 'link' && entry.linkname === entry.name)?.entry;
    if (broken) {
      container.deleted = [...(container.deleted ?? []), `/${broken.name}`];
      throw new AppError('internal', `cannot write: link ${broken.name}: no such file or directory`);
    }
    const files = items.filter(({ entry }) => entry.type === 'file');
    const added = files.map(({ content, entry }) => [`/${entry.name}`, content.length] as const);
    container.written = new Map([...(container.written ?? []), ...added]);
  }

  registerVolume(ctx: unknown, name: string, { labels, options }: VolumeMetadata): Promise<void> {
    return this.create(ctx, 'volumes', name, { Driver: 'openebs', Labels: labels, DriverOpts: options });
  }

  /** Deletes the images that have no tag and no container, as `docker image prune` does. */
  prune(): void {
    const used = new Set([
      ...this.tags.values(),
      ...[...this.containers.values()].map(({ imageId }) => imageId),
    ]);
    for (const id of this.images.keys()) if (!used.has(id)) this.images.delete(id);
  }

  /** Does what `docker system prune --all --volumes` does. */
  pruneAll(): void {
    for (const { id, isRunning, name } of this.containers.values())
      if (!isRunning && this.containers.delete(name)) this.#note('container', 'destroy', id, name);
    this.#note('container', 'prune', '', '');
    this.pruneNetworks();
    for (const [name, { Driver, DriverOpts, Options }] of this.volumes) {
      const isUsed = this.isPinned(name) || this.usersOf(name).length > 0;
      if (Driver === 'local' && (DriverOpts ?? Options) === undefined && !isUsed) this.deleteVolume(name);
    }
    const used = [...this.containers.values()].map(({ imageId }) => imageId);
    for (const id of this.images.keys()) if (!used.includes(id) && !this.isPinned(id)) this.images.delete(id);
    for (const [tag, id] of this.tags) if (!this.images.has(id)) this.tags.delete(tag);
  }

  /** Does what `docker network prune` does. */
  pruneNetworks(): void {
    const running = [...this.containers.values()].filter(({ isRunning }) => isRunning);
    for (const name of this.networks.keys())
      if (!running.some(({ networks }) => networks.has(name))) this.networks.delete(name);
  }

  isPinned(imageOrVolume: string): boolean {
    return [...this.pins.values()].some((pinned) => pinned.has(imageOrVolume));
  }

  protected deleteVolume(name: string): void {
    this.volumes.delete(name);
  }

  /** Takes the ID or the name of a container. */
  protected nameOf(key: string): string {
    return this.#container(key)?.name ?? key;
  }

  #note(type: string, action: string, actorId: string, name: string): void {
    const timeNano = String(BigInt(Date.now()) * 1_000_000n);
    this.events.push({ type, action, actorId, attributes: { name }, scope: 'local', timeNano });
  }

  /** The names of the containers that mount a volume; by default only of those that run. */
  usersOf(volume: string, withStopped = false): string[] {
    const counted = [...this.containers.values()].filter(({ isRunning }) => isRunning || withStopped);
    return counted
      .filter((one) => this.mountsOf(one).some(({ Name }) => Name === volume))
      .map(({ name }) => name);
  }

  #image(id: string): JsonObject {
    return {
      Id: id,
      Config: { Labels: this.images.get(id) },
      RepoTags: [...this.tags].flatMap(([tag, tagged]) => (tagged === id ? tag : [])),
      RootFS: { Layers: [id] },
      ...this.imageFacts.get(id),
    };
  }

  #container(key: string): FakeContainer | undefined {
    return [...this.containers.values()].find(({ id, name }) => key === id || key === name);
  }

  #existing(key: string): FakeContainer {
    const container = this.#container(key);
    if (container === undefined) throw new AppError('conflict', `no such container: ${key}`);
    return container;
  }

  /** Of several networks with this name, the first one that a container uses. */
  #network(key: string): JsonObject | undefined {
    const endpoints = [...this.containers.values()].flatMap(({ networks }) => [...networks.values()]);
    const found = [...this.networks.values()].filter(({ Id, Name }) => Id === key || Name === key);
    return found.find(({ Id }) => endpoints.some((one) => asObject(one)['NetworkID'] === Id)) ?? found[0];
  }

  protected mountsOf({ spec }: FakeContainer): JsonObject[] {
    return mountsOf(spec).map(({ isReadOnly, source, target: Destination, type }) => {
      const RW = !isReadOnly;
      if (type === 'image') return { Type: type, Name: source, Destination, RW };
      if (source.startsWith('/')) return { Type: 'bind', Source: source, Destination, RW };
      const Driver = this.volumes.get(source)?.['Driver'] ?? 'openebs';
      return { Type: 'volume', Name: source, Driver, Destination, RW };
    });
  }

  #inspection(container: FakeContainer): Container {
    const { id, name, imageId, spec, networks, isRunning } = container;
    const { HostConfig, NetworkingConfig, ...Config } = spec;
    const endpoints = Array.from(networks, ([network, endpoint]) => {
      return [network, { NetworkID: container.networkIds?.get(network), ...asObject(endpoint) }] as const;
    });
    return containerShape.parse({
      Id: id,
      Name: `/${name}`,
      Created: '2026-01-01T00:00:00Z',
      Image: imageId,
      State: {
        Running: isRunning,
        Pid: isRunning ? container.pid : 0,
        StartedAt: container.startedAt,
        FinishedAt: container.finishedAt ?? '0001-01-01T00:00:00Z',
      },
      Config,
      HostConfig,
      Mounts: this.mountsOf(container),
      NetworkSettings: { Networks: Object.fromEntries(endpoints) },
      ...this.troubles.get(name),
    });
  }

  #change(change: string): Promise<void> {
    if (change === this.failing) return Promise.reject(new AppError('internal', `cannot ${change}`));
    this.onChange(change);
    this.changes.push(change);
    return Promise.resolve();
  }
}

function summaryOf({ Id, Name, Image, Config, State, Mounts, NetworkSettings }: Container): JsonObject {
  const status = State.Running ? 'running' : 'exited';
  return {
    Id,
    Names: [Name],
    Image: Config.Image,
    ImageID: Image,
    Labels: Config.Labels,
    State: State.Restarting ? 'restarting' : status,
    Mounts,
    NetworkSettings,
  };
}

/** Ignores the filters that callers must check again anyway, because Docker also finds similar names. */
function matches(summary: JsonObject, { driver, label = [], status }: Filters): boolean {
  const labels = labelsOf(summary);
  return (
    (driver?.includes(asText(summary['Driver'])) ?? true) &&
    (status?.includes(asText(summary['State'])) ?? true) &&
    label
      .map((pair) => pair.split('='))
      .every(([name = '', value]) => (value === undefined ? name in labels : labels[name] === value))
  );
}

/** Lets a fake of the client stand in for the engine of the core. */
export function asEngine(client: DockerClient): Engine {
  return stub<Engine>(client);
}
