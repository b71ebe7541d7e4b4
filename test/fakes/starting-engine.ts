/**
 * An engine that starts containers as Docker does: it needs their dependencies, mounts their volumes, and
 * keeps the last error.
 */
import type { DockerClient } from '../../src/docker/client.js';
import { type HostConfig, parseInspection, parseList } from '../../src/docker/shapes.js';
import { AppError } from '../../src/errors.js';
import { unlessAborted } from '../../src/lib/sleep.js';
import type { VolumeDeps } from '../../src/volumes/deps.js';
import { MemoryEngine } from './memory-engine.js';
import { ctx, type VolumeProcess } from './volume-host.js';
import { stub } from '../support/stub.js';

export interface FakeContainer {
  readonly name: string;
  volumes: readonly string[];
  /** The sources of its bind mounts. */
  binds?: readonly string[];
  policy: string;
  hostConfig: HostConfig;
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

  /** What the plugin gets: the queries of the real client, on top of this engine. */
  client(): VolumeDeps['engine'] {
    const requests: Pick<DockerClient, 'list' | 'inspect' | 'startContainer' | 'restartContainer'> = {
      list: (_ctx, collection, filters) => {
        this.calls.push('list');
        const found = [...this.containers.values()]
          .filter(({ status }) => filters?.['status']?.includes(status))
          .map((one) => ({ Id: one.name, Names: [`/${one.name}`], Mounts: mountsOf(one) }));
        return Promise.resolve(parseList(collection, found));
      },
      inspect: (_ctx, collection, name) => {
        this.calls.push(`inspect ${name}`);
        return Promise.resolve(
          this.containers.has(name) ? parseInspection(collection, this.#inspect(name)) : null,
        );
      },
      startContainer: async ({ signal }, name) => {
        this.calls.push(`start ${name}`);
        if (this.hanging.has(name)) await unlessAborted(new Promise(() => undefined), signal);
        if (!(await this.start(name))) throw new AppError('internal', `cannot start container ${name}`);
      },
      restartContainer: async (_ctx, name) => {
        this.calls.push(`restart ${name}`);
        await this.stop(name);
        if (!(await this.start(name))) throw new AppError('internal', `cannot restart container ${name}`);
      },
    };
    const ofHost = { answers: () => Promise.resolve(true), mountsOf: () => Promise.resolve(1) };
    return stub(Object.assign(new MemoryEngine(), requests, ofHost));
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
    if (!found) throw new Error(`no such container: ${name}`);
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
    this.plugin?.waiting.onEvent({ kind: 'event', event });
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

function mountsOf({ binds = [], volumes }: FakeContainer): object[] {
  return [
    ...volumes.map((Name) => ({ Name, Driver: 'openebs:latest' })),
    ...binds.map((Source) => ({ Type: 'bind', Source })),
  ];
}
