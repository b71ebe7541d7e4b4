/** An engine that starts containers as Docker does: it needs their dependencies, mounts their volumes, and keeps the last error. */
import type Docker from 'dockerode';
import { DockerEngine } from '../../src/docker/engine.js';
import { AppError } from '../../src/errors.js';
import type { VolumeDeps } from '../../src/volumes/deps.js';
import { packedImage } from './engine-server.js';
import { ctx, type VolumeProcess } from './volume-host.js';

export interface FakeContainer {
  readonly name: string;
  volumes: readonly string[];
  policy: string;
  hostConfig: Docker.HostConfig;
  /** The container that `hostConfig` names. */
  needs: string | null;
  status: 'created' | 'running' | 'restarting' | 'exited';
  error: string;
  readonly created: string;
  startedAt: string;
}

export class StartingEngine {
  /** Null: the plugin is disabled. */
  plugin: VolumeProcess | null = null;
  readonly containers = new Map<string, FakeContainer>();
  /** The calls of the plugin, for example `start app`. */
  readonly calls: string[] = [];
  /** Names of the containers whose start never ends. */
  readonly hanging = new Set<string>();

  /** What the plugin gets: the real client on top of this engine. */
  client(): VolumeDeps['engine'] {
    const docker = {
      listContainers: ({ filters }: { readonly filters: { readonly status: readonly string[] } }) => {
        this.calls.push('list');
        const found = [...this.containers.values()].filter(({ status }) => filters.status.includes(status));
        return Promise.resolve(
          found.map((one) => ({ Id: one.name, Names: [`/${one.name}`], Mounts: mountsOf(one) })),
        );
      },
      getContainer: (name: string) => ({
        inspect: () => Promise.resolve(this.#inspect(name)),
        start: async () => {
          this.calls.push(`start ${name}`);
          if (this.hanging.has(name)) await new Promise(() => undefined);
          if (!(await this.start(name))) throw Object.assign(new Error('failed'), { statusCode: 500 });
        },
      }),
    };
    // The cast: the plugin calls nothing else here.
    const engine = new DockerEngine(docker as unknown as Docker, packedImage);
    return Object.assign(engine, { answers: () => Promise.resolve(true) });
  }

  create(name: string, given: Partial<FakeContainer> = {}): void {
    this.containers.set(name, {
      name,
      volumes: [],
      policy: 'always',
      hostConfig: {},
      needs: null,
      status: 'created',
      error: '',
      created: new Date().toISOString(),
      startedAt: '0001-01-01T00:00:00Z',
      ...given,
    });
  }

  get(name: string): FakeContainer {
    const found = this.containers.get(name);
    if (!found) throw Object.assign(new Error('no such container'), { statusCode: 404 });
    return found;
  }

  /** Returns false if the start has failed. */
  async start(name: string): Promise<boolean> {
    const container = this.get(name);
    const error = await this.#prepare(container);
    container.error = error;
    if (error === '') Object.assign(container, { status: 'running', startedAt: new Date().toISOString() });
    else for (const volume of container.volumes) this.#announceUnmount(volume, name);
    return error === '';
  }

  /** The engine cleans up after a failed start, and reports that also for volumes that it has not mounted. */
  #announceUnmount(actorId: string, container: string): void {
    const timeNano = `${String(Date.now())}000000`;
    const attributes = { container };
    const event = { type: 'volume', action: 'unmount', actorId, attributes, scope: 'local', timeNano };
    this.plugin?.waiting.hear({ kind: 'event', event });
  }

  async stop(name: string): Promise<void> {
    this.get(name).status = 'exited';
    for (const volume of this.get(name).volumes) await this.plugin?.service.unmount(ctx, volume, name);
  }

  async #prepare({ name, needs, volumes }: FakeContainer): Promise<string> {
    if (needs !== null && this.get(needs).status !== 'running')
      return `cannot join network of a non running container: ${needs}`;
    for (const volume of volumes) {
      if (!this.plugin) return 'error looking up volume plugin openebs: plugin openebs found but disabled';
      try {
        await this.plugin.service.mount(ctx, volume, name);
      } catch (reason) {
        for (const earlier of volumes.slice(0, volumes.indexOf(volume)))
          await this.plugin.service.unmount(ctx, earlier, name);
        return `error while mounting volume '': ${AppError.from(reason).message}`;
      }
    }
    return '';
  }

  #inspect(name: string): object {
    this.calls.push(`inspect ${name}`);
    const container = this.get(name);
    const { status, error, startedAt, policy, hostConfig, created } = container;
    const Restarting = status === 'restarting';
    return {
      Id: name,
      Name: `/${name}`,
      Created: created,
      State: { Running: status === 'running' || Restarting, Restarting, Error: error, StartedAt: startedAt },
      HostConfig: { ...hostConfig, RestartPolicy: { Name: policy } },
      Mounts: mountsOf(container),
    };
  }
}

function mountsOf({ volumes }: FakeContainer): object[] {
  return volumes.map((Name) => ({ Name, Driver: 'openebs:latest' }));
}
