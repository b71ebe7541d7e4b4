/** An engine in memory with local volumes and events. Its containers mount the volumes of the plugin. */
import type { DockerEvent } from '../../src/docker/docker-event.js';
import type { PinSpec } from '../../src/docker/own-container-options.js';
import type { Collection } from '../../src/docker/shapes.js';
import { asText, type JsonObject } from '../../src/lib/json.js';
import type { FakeContainer } from './memory-engine.js';
import { LocalVolumesEngine } from './services/imports/import-host.js';

export interface Driver {
  mount(volume: string, container: string): Promise<unknown>;
  unmount(volume: string, container: string): Promise<unknown>;
}

export class ComposeEngine extends LocalVolumesEngine {
  onEvent: (event: DockerEvent) => void = () => undefined;
  readonly #driver: Driver;
  readonly #creating = new Set<string>();

  constructor(driver: Driver) {
    super();
    this.#driver = driver;
  }

  hasCreated({ name }: { readonly name: string }): boolean {
    return this.#creating.has(name);
  }

  override async create(ctx: unknown, kind: Collection, name: string, spec: JsonObject): Promise<void> {
    this.#creating.add(name);
    await this.createAsUser(ctx, kind, name, spec).finally(() => this.#creating.delete(name));
  }

  async createAsUser(ctx: unknown, kind: Collection, name: string, spec: JsonObject): Promise<void> {
    await super.create(ctx, kind, name, spec);
    if (kind === 'containers') this.#report('create', this.containers.get(name)!);
  }

  override async startContainer(ctx: unknown, key: string): Promise<void> {
    const container = this.containers.get(this.nameOf(key));
    if (container?.isRunning !== false) return super.startContainer(ctx, key);
    for (const volume of this.#pluginVolumesOf(container)) {
      await this.#driver.mount(volume, container.id);
      // Without this event, the plugin takes the mount for Docker's copy of an image's files.
      this.#emit({
        type: 'volume',
        action: 'mount',
        actorId: volume,
        attributes: { container: container.id },
      });
    }
    await super.startContainer(ctx, key);
    this.troubles.delete(container.name);
    container.startedAt = new Date().toISOString();
    this.#report('start', container);
  }

  override async stopContainer(ctx: unknown, key: string): Promise<void> {
    const container = this.containers.get(this.nameOf(key));
    if (container?.isRunning !== true) return;
    await super.stopContainer(ctx, key);
    this.troubles.delete(container.name);
    for (const volume of this.#pluginVolumesOf(container)) await this.#driver.unmount(volume, container.id);
    this.#report('die', container);
  }

  override async remove(ctx: unknown, kind: Collection, key: string): Promise<void> {
    const container = kind === 'containers' ? this.containers.get(this.nameOf(key)) : undefined;
    await super.remove(ctx, kind, key);
    if (kind === 'volumes') this.#emit({ type: 'volume', action: 'destroy', actorId: key, attributes: {} });
    if (container === undefined) return;
    this.troubles.delete(container.name);
    this.#report('destroy', container);
  }

  /** The program of the container has ended with an error an hour ago. */
  async crash(name: string): Promise<void> {
    await this.stopContainer(null, name);
    const FinishedAt = new Date(Date.now() - 3_600_000).toISOString();
    this.troubles.set(name, { State: { Running: false, ExitCode: 1, FinishedAt } });
    this.#report('die', this.containers.get(name)!);
  }

  /** The check of the container fails. */
  fallIll(name: string): void {
    const container = this.containers.get(name)!;
    const Health = { Status: 'unhealthy', FailingStreak: 3 };
    this.troubles.set(name, { State: { Running: true, StartedAt: container.startedAt, Health } });
    this.#report('health_status: unhealthy', container);
  }

  startPin(_ctx: unknown, { name, pinned }: PinSpec): Promise<void> {
    this.pins.set(name, new Set('image' in pinned ? [pinned.image] : []));
    return Promise.resolve();
  }

  /** Removes a pin. */
  removeContainer(_ctx: unknown, name: string): Promise<void> {
    this.pins.delete(name);
    return Promise.resolve();
  }

  #pluginVolumesOf(container: FakeContainer): string[] {
    return this.mountsOf(container).flatMap(({ Driver, Name }) => (Driver === 'openebs' ? asText(Name) : []));
  }

  #report(action: string, { id: actorId, name, spec }: FakeContainer): void {
    const attributes = { ...spec.Labels, name, image: spec.Image ?? '' };
    this.#emit({ type: 'container', action, actorId, attributes });
  }

  #emit(event: Omit<DockerEvent, 'scope' | 'timeNano'>): void {
    this.onEvent({ ...event, scope: 'local', timeNano: String(BigInt(Date.now()) * 1_000_000n) });
  }
}
