/** An engine in memory for the containers, images, networks and volumes of Compose projects. It passes contract/engine-contract.ts. */
import { createHash } from 'node:crypto';
import type { NamedNetwork, ObjectKind, ProjectEngine } from '../../src/docker/project-engine.js';
import { AppError } from '../../src/errors.js';
import { labelsOf, PROJECT_LABEL } from '../../src/lib/container-labels.js';
import { asList, asObject, asText, type JsonObject } from '../../src/lib/json.js';

export interface FakeContainer {
  readonly id: string;
  readonly name: string;
  readonly imageId: string;
  spec: JsonObject;
  readonly networks: Map<string, unknown>;
  isRunning: boolean;
  /** RFC 3339. */
  finishedAt?: string;
}

/** Counts for all engines, so that two of them never choose the same ID. */
let created = 0;

export class MemoryEngine implements ProjectEngine {
  readonly containers = new Map<string, FakeContainer>();
  /** ID -> labels */
  readonly images = new Map<string, JsonObject>();
  /** reference -> ID */
  readonly tags = new Map<string, string>();
  /** By name. As before Docker 25, a name can have several networks: the further ones have their ID as the key. */
  readonly networks = new Map<string, JsonObject>();
  readonly volumes = new Map<string, JsonObject>();
  /** Such as `stop shop-db`, in their order. */
  readonly changes: string[] = [];
  /** The change that fails, as in `changes`. */
  failing = '';
  /** Returns what the driver says about a volume. */
  statusOf: (volume: string) => JsonObject = () => ({});
  /** True if the driver does not know a volume. The engine then forgets it, with its labels. */
  isGone: (volume: string) => boolean = () => false;
  /** ID -> more fields of the inspection of an image. */
  readonly imageFacts = new Map<string, JsonObject>();
  /** Name -> fields that replace those in the inspection of a container. */
  readonly troubles = new Map<string, JsonObject>();
  /** Called before each change. */
  onChange: (change: string) => void = () => undefined;

  labeledContainers(_ctx: unknown, project: string): Promise<string[]> {
    const found = [...this.containers.values()].filter(
      ({ spec }) => labelsOf(spec)[PROJECT_LABEL] === project,
    );
    return Promise.resolve(found.map(({ id }) => id));
  }

  labeledVolumes(_ctx: unknown, project: string): Promise<string[]> {
    const found = [...this.volumes].filter(([, volume]) => labelsOf(volume)[PROJECT_LABEL] === project);
    return Promise.resolve(found.map(([name]) => name));
  }

  tagsOf(_ctx: unknown, repository: string): Promise<string[]> {
    return Promise.resolve([...this.tags.keys()].filter((tag) => tag.startsWith(`${repository}:`)));
  }

  networksNamed(_ctx: unknown, name: string): Promise<NamedNetwork[]> {
    return Promise.resolve(this.#networksNamed(name));
  }

  /** Runs a call after the driver has denied a volume. */
  forgetting(volume: string, call: () => Promise<void>): Promise<void> {
    this.volumes.delete(volume);
    return call();
  }

  inspect(_ctx: unknown, kind: ObjectKind, key: string): Promise<JsonObject | null> {
    if (kind === 'volumes' && this.volumes.get(key)?.['Driver'] === 'openebs' && this.isGone(key))
      this.volumes.delete(key);
    const imageId = this.tags.get(key) ?? key;
    const [container, volume] = [this.#container(key), this.volumes.get(key)];
    const found = {
      containers: container && { ...inspectionOf(container), ...this.troubles.get(container.name) },
      images: this.images.has(imageId) ? this.#image(imageId) : null,
      networks: this.#network(key),
      volumes: volume && { ...volume, Status: this.statusOf(key) },
    };
    return Promise.resolve(found[kind] ?? null);
  }

  async remove(_ctx: unknown, kind: ObjectKind, key: string): Promise<void> {
    const container = kind === 'containers' ? this.#container(key) : undefined;
    const network = kind === 'networks' ? this.#network(key) : undefined;
    const name = container?.name ?? asText(network?.['Name'] ?? key);
    await this.#change(`remove ${name}`);
    if (container?.isRunning) throw new AppError('conflict', `container ${name} is running`);
    const mounts = [...this.containers.values()].flatMap(mountsOf);
    if (kind === 'volumes' && mounts.some(({ Name }) => Name === key))
      throw new AppError('conflict', `volume ${key} is in use`);
    if (kind === 'containers') this.containers.delete(name);
    for (const [place, one] of this.networks) if (one === network) this.networks.delete(place);
    if (kind === 'volumes') this.volumes.delete(key);
    if (kind === 'images') this.tags.delete(key);
  }

  async create(_ctx: unknown, kind: ObjectKind, name: string, spec: JsonObject): Promise<void> {
    await this.#change(`create ${name}`);
    created += 1;
    const id = createHash('sha256').update(String(created)).digest('hex');
    if (kind === 'volumes' && !this.volumes.has(name)) this.volumes.set(name, { ...spec, Name: name });
    if (kind === 'networks')
      this.networks.set(this.networks.has(name) ? id : name, { ...spec, Id: id, Name: name });
    if (kind !== 'containers') return;
    const imageId = this.tags.get(asText(spec['Image'])) ?? asText(spec['Image']);
    if (!this.images.has(imageId) || this.containers.has(name))
      throw new AppError('conflict', `cannot create ${name}`);
    const networks = new Map(Object.entries(asObject(asObject(spec['NetworkingConfig'])['EndpointsConfig'])));
    this.containers.set(name, { id, name, imageId, spec, networks, isRunning: false });
  }

  async tag(_ctx: unknown, imageId: string, reference: string): Promise<void> {
    await this.#change(`tag ${reference}`);
    if (!this.images.has(imageId)) throw new AppError('conflict', `no such image: ${imageId}`);
    this.tags.set(reference, imageId);
  }

  async connect(_ctx: unknown, network: string, name: string, endpoint: JsonObject): Promise<void> {
    await this.#change(`connect ${name}`);
    this.#existing(name).networks.set(network, endpoint);
  }

  readFile(): Promise<null> {
    return Promise.resolve(null);
  }

  writeFile(_ctx: unknown, name: string, path: string): Promise<void> {
    return this.#change(`write ${path} in ${name}`);
  }

  async setRestartPolicy(_ctx: unknown, id: string, RestartPolicy: JsonObject): Promise<void> {
    const container = this.#existing(id);
    await this.#change(`restart ${container.name} ${asText(RestartPolicy['Name'])}`);
    const HostConfig = { ...asObject(container.spec['HostConfig']), RestartPolicy };
    container.spec = { ...container.spec, HostConfig };
  }

  async start(_ctx: unknown, name: string): Promise<void> {
    await this.#change(`start ${name}`);
    const container = this.#existing(name);
    for (const network of container.networks.keys()) {
      const { length } = this.#networksNamed(network);
      if (length !== 1)
        throw new AppError('conflict', `network ${network} ${length === 0 ? 'not found' : 'is ambiguous'}`);
    }
    container.isRunning = true;
  }

  async stop(_ctx: unknown, name: string): Promise<void> {
    await this.#change(`stop ${name}`);
    const container = this.#container(name);
    if (container) container.isRunning = false;
  }

  /** Deletes the images that have no tag and no container, as `docker image prune` does. */
  prune(): void {
    const used = new Set([
      ...this.tags.values(),
      ...[...this.containers.values()].map(({ imageId }) => imageId),
    ]);
    for (const id of this.images.keys()) if (!used.has(id)) this.images.delete(id);
  }

  /** The names of the containers that mount a volume; by default only of those that run. */
  usersOf(volume: string, withStopped = false): string[] {
    const counted = [...this.containers.values()].filter(({ isRunning }) => isRunning || withStopped);
    return counted.filter((one) => mountsOf(one).some(({ Name }) => Name === volume)).map(({ name }) => name);
  }

  #image(id: string): JsonObject {
    return {
      Id: id,
      Config: { Labels: this.images.get(id) },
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

  #network(key: string): JsonObject | undefined {
    const id = this.#networksNamed(key)[0]?.id ?? key;
    return [...this.networks.values()].find(({ Id }) => Id === id);
  }

  #networksNamed(name: string): NamedNetwork[] {
    const endpoints = [...this.containers.values()].flatMap(({ networks }) => [...networks.values()]);
    return [...this.networks.values()]
      .filter(({ Name }) => Name === name)
      .map(({ Id }) => ({
        id: asText(Id),
        isUsed: endpoints.some((one) => asObject(one)['NetworkID'] === Id),
      }))
      .toSorted((one, other) => Number(other.isUsed) - Number(one.isUsed));
  }

  #change(change: string): Promise<void> {
    if (change === this.failing) return Promise.reject(new AppError('internal', `cannot ${change}`));
    this.onChange(change);
    this.changes.push(change);
    return Promise.resolve();
  }
}

function mountsOf({ spec }: FakeContainer): JsonObject[] {
  return asList(asObject(spec['HostConfig'])['Binds']).map((bind) => {
    const [source = '', Destination] = asText(bind).split(':');
    return source.startsWith('/')
      ? { Type: 'bind', Destination }
      : { Type: 'volume', Name: source, Destination };
  });
}

function inspectionOf(container: FakeContainer): JsonObject {
  const { id, name, imageId, spec, networks, isRunning } = container;
  const { HostConfig, NetworkingConfig, ...Config } = spec;
  return {
    Id: id,
    Name: `/${name}`,
    Created: '2026-01-01T00:00:00Z',
    Image: imageId,
    State: { Running: isRunning, FinishedAt: container.finishedAt ?? '0001-01-01T00:00:00Z' },
    Config,
    HostConfig,
    Mounts: mountsOf(container),
    NetworkSettings: { Networks: Object.fromEntries(networks) },
  };
}
