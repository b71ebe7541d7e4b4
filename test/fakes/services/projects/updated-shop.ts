/**
 * The protected project `shop`, and the programs that update it. The plugin gets Docker's events. The clock
 * advances only with these, so their order alone decides what is late.
 */
import { createHash } from 'node:crypto';
import { onTestFinished, vi } from 'vitest';
import { DEPENDS_ON_LABEL, PROJECT_LABEL } from '../../../../src/docker/container-labels.js';
import { mountsOf, serviceOf } from '../../../../src/docker/container-spec.js';
import { HASH_LABEL } from '../../../../src/docker/saved-container.js';
import type { ContainerSpec } from '../../../../src/docker/shapes.js';
import { repositoryOf } from '../../../../src/services/projects/observation.js';
import type { Manifest } from '../../../../src/services/projects/model/manifest.js';
import type { FakeContainer } from '../../memory-engine.js';
import { ctx } from '../../volume-host.js';
import { ProjectHost } from './project-host.js';
import type { Report } from './reporting-engine.js';

/** A service in the Compose file. */
export interface Service {
  readonly image: string;
  readonly volumes?: readonly string[];
  readonly environment?: readonly string[];
  readonly profiles?: readonly string[];
  readonly scale?: number;
  /** The value of the label `depends_on`. */
  readonly dependsOn?: string;
  /** The service whose network it shares. */
  readonly networkOf?: string;
  readonly hasAnonymousVolume?: boolean;
  /** Compose copies it into the container just before the first start. */
  readonly secret?: string;
  readonly stop?: Pick<ContainerSpec, 'StopTimeout'> & { readonly StopSignal?: string };
}
export type Services = Readonly<Record<string, Service>>;

export const db = { image: 'db:1', volumes: ['data:/data'] };
export const web = { image: 'web:latest', volumes: ['files:/files'] };
export const COMPOSE_FILE = '/srv/shop/compose.yaml';
export const HOUR_MS = 3_600_000;

const COMPOSE = 'com.docker.compose';
const hashOf = (value: unknown) => createHash('sha256').update(JSON.stringify(value)).digest('hex');

export class UpdatedShop extends ProjectHost {
  /** False: the events are lost. */
  reports = true;
  /** False: a container starts although the snapshot holds no writer yet, as one without volumes does. */
  awaitsHolds = true;
  /** True: the plugin finishes its work after each step of an updater. False: only after the last one. */
  isSlow = false;
  /** False: an updater returns while the plugin still works. */
  awaitsJudge = true;
  /** Returns how Compose names an image in the labels of a container. */
  labelOfImage = (id: string) => id;
  #services: Services = {};

  /**
   * Starts the project, and protects it, until the end of the test.
   * @param idle services that get no container
   */
  static async open(
    services: Services = { db, web },
    options: Record<string, string> = {},
    idle: readonly string[] = [],
  ): Promise<UpdatedShop> {
    const shop = new UpdatedShop();
    vi.setSystemTime(Date.now());
    onTestFinished(async () => {
      vi.useRealTimers();
      vi.restoreAllMocks();
      shop.process.die();
      await shop.host.close();
    });
    shop.engine.onReport = (report) => {
      shop.#report(report);
    };
    await shop.start();
    for (const { image } of Object.values(services)) shop.pull(image, 'first');
    for (const name of ['data', 'files']) await shop.createVolume(name, '');
    await shop.engine.create(ctx, 'networks', 'shop_default', { Labels: { [PROJECT_LABEL]: 'shop' } });
    shop.edit(services);
    await shop.composeUp({ only: Object.keys(services).filter((name) => !idle.includes(name)) });
    shop.contents.set('data', 'first').set('files', 'first');
    await shop.protect(options);
    return shop;
  }

  /** Null ends the protection. */
  async protect(options: Record<string, string> | null): Promise<void> {
    const protection = options ? { since: '', options, kept: [], excluded: [], converted: [] } : undefined;
    await this.tracking.tracker.change(ctx, 'shop', (now) => ({ ...now, protection }));
    await this.judged();
  }

  /** Kills the plugin, does something meanwhile, and starts the next one. */
  async restart(meanwhile: () => Promise<unknown> = () => Promise.resolve()): Promise<void> {
    this.process.die();
    this.host.atPoint = null;
    await meanwhile();
    this.wait(5000);
    await this.start();
    await this.inspect();
  }

  /** Does what the tracker does at its start, and after a gap in the events. */
  async inspect(): Promise<void> {
    await this.process.call(() => this.tracking.tracker.inspect(ctx, 'shop'));
    await this.judged();
  }

  /** Resolves when the plugin has judged all that it knows of, or has died. */
  async judged(): Promise<void> {
    await Promise.race([this.service.updates.settled(ctx, 'shop'), this.process.died]);
  }

  wait(ms: number): void {
    vi.setSystemTime(Date.now() + ms);
  }

  override pull(reference: string, version: string): string {
    const id = super.pull(reference, version);
    const Repository = repositoryOf(reference);
    this.engine.imageFacts.set(id, {
      RepoDigests: [`${Repository}@${id}`],
      Identity: { Pull: [{ Repository }] },
    });
    this.#report({ type: 'image', action: 'pull', actorId: reference, attributes: { name: reference } });
    return id;
  }

  /** Changes or adds services in the Compose file. */
  edit(changed: Services): void {
    this.#services = { ...this.#services, ...changed };
    const services = Object.entries(this.#services).map(
      ([name, { secret, ...service }]) => [name, { ...service, secrets: secret && ['key'] }] as const,
    );
    const file = { services: Object.fromEntries(services), secrets: { key: { environment: 'KEY' } } };
    this.disk.files.set(COMPOSE_FILE, JSON.stringify(file));
  }

  /** Creates all containers, and then starts them. A new one writes the ID of its image to its volumes. */
  async composeUp({ only = this.#defaultServices(), recreates = false } = {}): Promise<void> {
    const created: string[] = [];
    for (const service of only)
      for (let number = 1; number <= (this.#services[service]?.scale ?? 1); number += 1) {
        const name = `shop-${service}-${String(number)}`;
        const spec = this.#specOf(service, { [`${COMPOSE}.container-number`]: String(number) });
        if (await this.#converge(name, spec, recreates)) created.push(name);
      }
    for (const container of [...this.engine.containers.values()])
      if (only.includes(serviceOf(container.spec)))
        await this.#start(container, created.includes(container.name));
    await this.#finish();
  }

  async composeDown(): Promise<void> {
    for (const { name } of [...this.engine.containers.values()]) await this.#remove(name);
    await this.#finish();
  }

  /** Does what `compose run --rm` does, with a command that writes to the database. */
  async composeRun(service: string, variables: readonly string[] = []): Promise<void> {
    const name = `shop-${service}-run`;
    const Env = [...(this.#services[service]?.environment ?? []), ...variables];
    const labels = { [`${COMPOSE}.oneoff`]: 'True', [HASH_LABEL]: hashOf([this.#services[service], Env]) };
    await this.#create(name, { ...this.#specOf(service, labels), Env, Cmd: ['migrate'] });
    await this.#start(this.engine.containers.get(name)!, false);
    this.contents.set('data', 'migrated');
    await this.#remove(name);
    await this.#finish();
  }

  /** Replaces a container as Watchtower does: the new one has the labels of the old one. */
  async replace(name: string, changes: ContainerSpec = {}): Promise<void> {
    const { spec } = this.engine.containers.get(name)!;
    await this.#remove(name);
    await this.#create(name, { ...spec, ...changes });
    await this.#start(this.engine.containers.get(name)!, true);
    await this.#finish();
  }

  /** Returns the manifests of updates, in any state. */
  async updates(): Promise<Manifest[]> {
    return (await this.tracking.store.list('shop')).manifests.filter(({ kind }) => kind === 'update');
  }

  /** Returns what the volumes `data` and `files` have in a snapshot. */
  dataOf({ name }: Pick<Manifest, 'name'>): (string | undefined)[] {
    return ['data', 'files'].map(
      (volume) => this.snapshots.get(volume)?.find(({ snapshot }) => snapshot.name === name)?.content,
    );
  }

  /** Takes a snapshot by hand. */
  async takeSnapshot(name: string): Promise<void> {
    await this.service.snapshot(ctx, { project: 'shop', name });
    await this.settled();
  }

  /** Returns the error of the operation. */
  async rollBack(snapshot: string, keepData = false): Promise<string | undefined> {
    const { definitions, store } = this.tracking;
    const { deployment } = await definitions.withPresentFiles(ctx, (await store.findDefinition('shop'))!);
    await this.service.rollbacks.begin(ctx, {
      project: 'shop',
      snapshot,
      keepData,
      onDisk: deployment,
    });
    const ended = await this.settled();
    await this.inspect();
    return ended?.error;
  }

  #defaultServices(): string[] {
    return Object.entries(this.#services).flatMap(([name, { profiles }]) => (profiles ? [] : name));
  }

  #specOf(name: string, labels: Record<string, string>): ContainerSpec {
    const service = this.#services[name]!;
    const { dependsOn = '', environment = [], image, networkOf, volumes = [] } = service;
    const shared = networkOf && `container:${this.engine.containers.get(`shop-${networkOf}-1`)!.id}`;
    const anonymous = service.hasAnonymousVolume ? [`${hashOf(Date.now())}:/cache`] : [];
    return {
      Image: image,
      Env: [...environment],
      ...service.stop,
      Labels: {
        [PROJECT_LABEL]: 'shop',
        [HASH_LABEL]: hashOf([{ ...service, scale: 0 }, shared]),
        [DEPENDS_ON_LABEL]: dependsOn,
        [`${COMPOSE}.image`]: this.labelOfImage(this.engine.tags.get(image)!),
        [`${COMPOSE}.service`]: name,
        [`${COMPOSE}.project.working_dir`]: '/srv/shop',
        [`${COMPOSE}.project.config_files`]: COMPOSE_FILE,
        ...labels,
      },
      HostConfig: { Binds: [...volumes, ...anonymous], NetworkMode: shared ?? 'shop_default' },
      NetworkingConfig: { EndpointsConfig: shared ? {} : { shop_default: {} } },
    };
  }

  /** Returns true if it has created the container. */
  async #converge(name: string, spec: ContainerSpec, recreates: boolean): Promise<boolean> {
    const { containers, tags } = this.engine;
    const old = containers.get(name);
    if (old === undefined) return this.#create(name, spec).then(() => true);
    const isCurrent = old.spec.Labels?.[HASH_LABEL] === spec.Labels?.[HASH_LABEL];
    if (isCurrent && old.imageId === tags.get(spec.Image ?? '') && !recreates) return false;
    const temporary = `${old.id.slice(0, 12)}_${name}`;
    await this.#create(temporary, spec);
    await this.#remove(name);
    containers.set(name, { ...containers.get(temporary)!, name }).delete(temporary);
    return true;
  }

  async #create(name: string, spec: ContainerSpec): Promise<void> {
    await this.engine.createAsUser(ctx, 'containers', name, spec);
    if (this.isSlow) await this.judged();
  }

  async #remove(name: string): Promise<void> {
    await this.engine.stopContainer(ctx, name);
    await this.engine.remove(ctx, 'containers', name);
  }

  async #start({ id, imageId, spec }: FakeContainer, writes: boolean): Promise<void> {
    const { secret } = this.#services[serviceOf(spec)] ?? {};
    if (secret !== undefined) this.engine.secrets.set(id, secret);
    if (this.awaitsHolds) await Promise.all(Array.from(this.urgent, ({ released }) => released));
    await this.engine.startContainer(ctx, id);
    if (writes) for (const { source } of mountsOf(spec)) this.contents.set(source, imageId);
    if (this.isSlow) await this.judged();
  }

  async #finish(): Promise<void> {
    if (this.awaitsJudge) await this.judged();
  }

  #report(report: Report): void {
    this.wait(10);
    if (this.reports) this.report(report);
  }
}
