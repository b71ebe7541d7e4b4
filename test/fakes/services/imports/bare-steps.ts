/**
 * Runs the steps of an import or an export one by one, without the runner, so that nothing runs by itself.
 * A test can change the host between two steps, after a job, or before a change of the engine.
 */
import type { Ctx } from '../../../../src/context.js';
import type { DockerClient } from '../../../../src/docker/client.js';
import type { SavedContainer } from '../../../../src/docker/saved-container.js';
import { mountsOf } from '../../../../src/docker/container-spec.js';
import { AppError } from '../../../../src/errors.js';
import { OwnEvents } from '../../../../src/docker/own-events.js';
import type { VolumeRecord } from '../../../../src/cluster/state/records.js';
import {
  checkpointOf,
  hasReached,
  type OperationKind,
  type RunningOperation,
} from '../../../../src/operations/operation.js';
import type { Populator } from '../../../../src/operations/populating/populator.js';
import type { OperationContainers } from '../../../../src/operations/suspension/operation-containers.js';
import type { Core } from '../../../../src/services/core.js';
import type { Directories } from '../../../../src/services/imports/directories.js';
import type { ExportPlan } from '../../../../src/services/imports/export.js';
import { Imports } from '../../../../src/services/imports/imports.js';
import type { ProjectDeps } from '../../../../src/services/projects/deps.js';
import type { Manifest } from '../../../../src/services/projects/model/manifest.js';
import type { ProjectState } from '../../../../src/services/projects/model/state.js';
import { unprotectKind } from '../../../../src/services/projects/protection/unprotect-kind.js';
import { isInMount, type PathMount } from '../../../../src/volumes/paths/list.js';
import { stub } from '../../../support/stub.js';
import { asEngine } from '../../memory-engine.js';
import { createFakePathMounter } from '../../path-mounter.js';
import { ctx } from '../../volume-host.js';
import { readyVolume } from '../../volume.js';
import { FakeDisk } from '../../user-disk.js';
import { createFakeDirectories } from './directories.js';
import { directoryOf, LocalVolumesEngine } from './import-host.js';

/** One operation, whose ID is `op`. */
export interface Steps {
  /** Runs the steps that have not succeeded yet, up to the one with this name; by default all. */
  run(last?: string): Promise<void>;
  /** Runs a step again, as the runner does after a crash. */
  repeat(name: string): Promise<void>;
  undo(): Promise<void>;
}

export class BareSteps {
  readonly engine = new LocalVolumesEngine();
  readonly disk = new FakeDisk();
  /** The volumes of the plugin, by their names. */
  readonly volumes = new Map<string, VolumeRecord>();
  /** Volume ID -> what the volume holds. */
  readonly contents = new Map<string, string>();
  /** The volumes that belong at paths, by their names. */
  readonly paths = new Map<string, PathMount>();
  /** The names of the jobs, `unmount` and `release`, in their order. */
  readonly calls: string[] = [];
  /** The snapshots of the project. */
  manifests: Manifest[] = [];
  state = stub<ProjectState>({});
  remarks: readonly string[] = [];
  /** Called after each job. It can throw, as a job that fails. */
  afterJob: (job: keyof Directories) => void = () => undefined;
  readonly core: Core;
  readonly imports: Imports;
  readonly unprotectKind: OperationKind<ExportPlan>;
  /** The containers that the operation starts at its end. */
  suspended: readonly SavedContainer[] = [];
  /** Why those containers must not start if the operation is lost. */
  danger: string | undefined;
  #created = 0;

  constructor() {
    const { engine, volumes } = this;
    engine.images.set('sha256:1', {});
    engine.tags.set('app', 'sha256:1');
    engine.pathMounts = {
      at: (source) => [...this.paths.values()].find((one) => isInMount(source, one)),
      of: (volume) => this.paths.get(volume),
    };
    engine.pluginVolumes = () => [...volumes.keys()];
    engine.removePluginVolume = (name) => Promise.resolve(void volumes.delete(name));
    const fetch = (_ctx: Ctx, name: string) => Promise.resolve(volumes.get(name) ?? null);
    this.core = stub<Core>({
      engine: stub<Core['engine']>(stub<DockerClient>(engine)),
      userDisk: stub<Core['userDisk']>(this.disk),
      defaults: stub<Core['defaults']>({ sizeBytes: 2 ** 30 }),
      pools: stub<Core['pools']>({ of: () => stub({}) }),
      records: stub<Core['records']>({
        fetch,
        change: () => Promise.resolve(),
        reservations: stub<Core['records']['reservations']>({ release: () => Promise.resolve() }),
      }),
      populator: this.#populator(),
      pathMounts: this.#pathMounts(),
      volumes: stub<Core['volumes']>({
        rename: (_ctx, { name }, newName) =>
          Promise.resolve(void volumes.set(newName, volumes.get(name)!).delete(name)),
      }),
    });
    this.imports = new Imports(this.core, () => this.#directories());
    this.unprotectKind = unprotectKind(this.#projects(), this.imports);
  }

  /** Creates a volume of the plugin, in place of one with that name, and returns its ID. */
  addVolume(name: string, content: string, fields: Partial<VolumeRecord> = {}): string {
    this.#created += 1;
    const id = `v${String(this.#created)}`;
    // A thick volume needs no check of its pool.
    this.volumes.set(name, { ...readyVolume, provision: 'thick', name, id, ...fields });
    this.contents.set(id, content);
    return id;
  }

  async addLocalVolume(name: string, content: string, spec: object = {}): Promise<void> {
    await this.engine.create(ctx, 'volumes', name, { Driver: 'local', ...spec });
    this.engine.directories.set(directoryOf(name), content);
  }

  /** Creates a container of a project, and starts it. */
  async addContainer(name: string, Binds: readonly string[], project = 'shop'): Promise<void> {
    const Labels = { 'com.docker.compose.project': project };
    await this.engine.create(ctx, 'containers', name, { Image: 'app', Labels, HostConfig: { Binds } });
    await this.engine.startContainer(ctx, name);
  }

  contentOf(volume: string): string | undefined {
    return this.contents.get(this.volumes.get(volume)?.id ?? '');
  }

  write(volume: string, content: string): void {
    this.contents.set(this.volumes.get(volume)!.id, content);
  }

  /** Calls `act` whenever the engine is about to make a change such as `stop app`. */
  before(change: string, act: () => unknown): void {
    this.engine.onChange = (coming) => {
      if (coming === change) act();
    };
  }

  running(): string[] {
    return [...this.engine.containers.values()].filter(({ isRunning }) => isRunning).map(({ name }) => name);
  }

  /** Returns what a container finds at each of its targets. */
  seenBy(container: string): Record<string, string | undefined> {
    const { bound, containers, directories } = this.engine;
    const read = (source: string) => {
      if (bound.has(source)) return this.contents.get(bound.get(source)!.volumeId);
      if (source.startsWith('/')) return directories.get(source);
      const isLocal = this.engine.localsOf(container).includes(source);
      return isLocal ? directories.get(directoryOf(source)) : this.contentOf(source);
    };
    const mounts = mountsOf(containers.get(container)!.spec);
    return Object.fromEntries(mounts.map(({ source, target }) => [target, read(source)]));
  }

  begin<Parameters, Checkpoint>(kind: OperationKind<Parameters, Checkpoint>, parameters: Parameters): Steps {
    let checkpoint = checkpointOf(kind, stub({}));
    let current = '';
    const reserved: VolumeRecord[] = [];
    const operation = stub<RunningOperation<Parameters, Checkpoint>>({
      id: 'op',
      parameters,
      volumes: reserved,
      containers: this.#containers(),
      hasReached: (step) => hasReached(kind, current, step),
      checkpoint: () => checkpoint,
      saveCheckpoint: (_ctx, changes) => Promise.resolve(void (checkpoint = { ...checkpoint, ...changes })),
      reserve: () => Promise.resolve(),
      hold: () => Promise.resolve(),
      release: () => Promise.resolve(void this.calls.push('release')),
      remark: (_ctx, ...remarks) => Promise.resolve(void (this.remarks = remarks)),
      reportProgress: () => undefined,
    });
    const left = [...kind.steps];
    return {
      run: async (last) => {
        for (const step of [...left]) {
          current = step.name;
          await step.run(ctx, operation);
          left.shift();
          if (reserved.length === 0) reserved.push(...this.volumes.values());
          if (step.name === last) return;
        }
      },
      repeat: (name) => kind.steps.find((step) => step.name === name)!.run(ctx, operation),
      undo: () => kind.undo!(ctx, operation),
    };
  }

  #directories(): Directories {
    return createFakeDirectories(
      this.engine,
      this.contents,
      async (name, _ctx, work) => {
        const result = await Promise.resolve().then(work);
        this.calls.push(name);
        this.afterJob(name);
        return result;
      },
      (name) => this.volumes.get(name)?.id ?? '',
    );
  }

  /** Unlike the real one, it mounts only when it is asked to. */
  #pathMounts(): Core['pathMounts'] {
    const { engine, paths } = this;
    const mounter = createFakePathMounter(engine, (id) => id);
    const unmount = async (_ctx: Ctx, volume: string) => {
      if ((await engine.volumeUsers(ctx, volume)).length > 0 && paths.has(volume))
        throw new AppError('in_use', `${volume} is in use`);
      await mounter.unbind(ctx, paths.get(volume)?.path ?? '');
    };
    return stub<Core['pathMounts']>({
      rejectMountsBelow: () => Promise.resolve(),
      returnDisks: () => Promise.resolve(),
      all: () => [...paths.values()],
      guard: (_ctx, path) => mounter.guard(ctx, path),
      unguard: (_ctx, path) => mounter.unguard(ctx, path),
      add: (_ctx, mount) => mounter.guard(ctx, mount.path).then(() => void paths.set(mount.volume, mount)),
      async mount(_ctx, volumes) {
        for (const { id, path } of volumes.flatMap((one) => paths.get(one) ?? []))
          await mounter.bind(ctx, id, path);
      },
      unmount,
      remove: (_ctx, volume) => unmount(ctx, volume).then(() => void paths.delete(volume)),
    });
  }

  #populator(): Populator {
    const { volumes } = this;
    return stub<Populator>({
      create: (_ctx, { volume }) =>
        Promise.resolve(void this.addVolume(volume, '', { populating: stub({}) })),
      write: (_ctx, { volume }, work) =>
        work(`/mnt/${volumes.get(volume)!.id}/data`, () => Promise.resolve()),
      writeAll: (_ctx, populations, work) =>
        work(new Map(populations.map(({ volume }) => [volume, `/mnt/${volumes.get(volume)!.id}/data`]))),
      unmount: () => Promise.resolve(void this.calls.push('unmount')),
      complete: (_ctx, { volume }) =>
        Promise.resolve(void volumes.set(volume, { ...volumes.get(volume)!, populating: undefined })),
      abandon: (_ctx, { volume }) => Promise.resolve(void volumes.delete(volume)),
    });
  }

  /** Only what the end of a protection needs. */
  #projects(): ProjectDeps {
    return stub<ProjectDeps>({
      engine: asEngine(this.engine),
      events: new OwnEvents(),
      operations: stub<ProjectDeps['operations']>({ running: () => Promise.resolve([]) }),
      pathMounts: this.core.pathMounts,
      tracker: stub<ProjectDeps['tracker']>({
        noteRollback: () => Promise.resolve(),
        change: (_ctx, _project, change) => Promise.resolve(void (this.state = change(this.state))),
      }),
      records: stub<ProjectDeps['records']>({
        fetch: () => Promise.resolve(null),
        volumesById: () => new Map(),
      }),
      store: stub<ProjectDeps['store']>({
        findState: () => Promise.resolve(this.state),
        list: () => Promise.resolve({ manifests: this.manifests, damaged: [] }),
        save: () => Promise.resolve(),
        changeOriginals: () => Promise.resolve(),
        delete: (_project, name) =>
          Promise.resolve(void (this.manifests = this.manifests.filter((one) => one.name !== name))),
      }),
    });
  }

  #containers(): OperationContainers {
    const { engine } = this;
    const { pathMounts } = this.core;
    const pinned = new Set<string>();
    const unmounted: string[] = [];
    engine.pins.set('op', pinned);
    return stub<OperationContainers>({
      pin(_ctx, { volumes }) {
        for (const volume of volumes) pinned.add(volume);
        return Promise.resolve();
      },
      unpin(_ctx, volumes) {
        for (const volume of volumes) pinned.delete(volume);
        return Promise.resolve();
      },
      suspend: async (_ctx, containers, options) => {
        this.danger = options?.danger ?? this.danger;
        const added = containers.filter(({ id }) => !this.suspended.some((known) => known.id === id));
        this.suspended = [...this.suspended, ...added];
        for (const { id, wasRunning } of containers) if (wasRunning) await engine.stopContainer(ctx, id);
      },
      list: () => Promise.resolve([...this.suspended]),
      keepFiles: () => Promise.resolve(),
      replaceSome: (_ctx, successors) => {
        this.suspended = this.suspended.map((one) => successors.find(({ name }) => name === one.name) ?? one);
        return Promise.resolve();
      },
      async unmountPaths(_ctx, volumes) {
        unmounted.push(...volumes);
        for (const volume of volumes) await pathMounts.unmount(ctx, volume);
      },
      settle: () => Promise.resolve([]),
      resume: async () => {
        await pathMounts.mount(ctx, unmounted);
        for (const { name, spec, wasRunning } of this.suspended) {
          if (!engine.containers.has(name)) await engine.create(ctx, 'containers', name, spec);
          if (wasRunning) await engine.startContainer(ctx, name);
        }
        return [];
      },
    });
  }
}
