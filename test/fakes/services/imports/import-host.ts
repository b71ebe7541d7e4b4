/** A host in memory with local volumes of Docker, their containers, and the operation that imports them. */
import { z } from 'zod';
import type { Ctx } from '../../../../src/context.js';
import type { DockerClient, VolumeMetadata } from '../../../../src/docker/client.js';
import { mountsOf } from '../../../../src/docker/container-spec.js';
import {
  type Collection,
  type Inspection,
  parseInspection,
  volumeSpecShape,
} from '../../../../src/docker/shapes.js';
import type { Core } from '../../../../src/services/core.js';
import { ProjectService } from '../../../../src/services/projects/snapshots/project-service.js';
import { Protections } from '../../../../src/services/projects/protection/protections.js';
import { clusterExtension } from '../../../../src/services/projects/hosts/records.js';
import type { Scan } from '../../../../src/services/projects/places/scan.js';
import { stub } from '../../../support/stub.js';
import type { Extensions } from '../../volume-host.js';
import { FakeDisk } from '../../user-disk.js';
import { parser } from '../projects/parser.js';
import { createTracking, type Tracking } from '../projects/tracking.js';
import { AppError } from '../../../../src/errors.js';
import type { CopyPair, Directories } from '../../../../src/services/imports/directories.js';
import { Imports } from '../../../../src/services/imports/imports.js';
import { asText, type JsonObject } from '../../../../src/lib/json.js';
import type { OperationKind, RunningOperation } from '../../../../src/operations/operation.js';
import type { Moves } from '../../../../src/services/moves/moves.js';
import type { BuiltSnapshots } from '../../../../src/services/snapshots/build.js';
import type { VolumeDeps } from '../../../../src/volumes/deps.js';
import { createFakeDirectories, type DirectoryWorld } from './directories.js';
import { type FakeContainer, MemoryEngine } from '../../memory-engine.js';
import type { BoundVolume, PathWorld } from '../../path-mounter.js';
import type { PluginParts } from '../snapshots/snapshot-cluster.js';
import { UndoCluster } from '../snapshots/undo-cluster.js';

export const directoryOf = (volume: string): string => `/docker/volumes/${volume}/_data`;

/**
 * Follows Docker's rules: a container keeps the driver of its volume, and a volume that a container has
 * cannot be removed.
 */
export class LocalVolumesEngine extends MemoryEngine implements DirectoryWorld, PathWorld {
  readonly directories = new Map<string, string>();
  readonly identities = new Map<string, string>();
  readonly mounts = new Map<string, string[]>();
  readonly guards = new Set<string>();
  readonly bound = new Map<string, BoundVolume>();
  #made = 0;
  /** Container ID -> the local volumes that it has. */
  readonly #locals = new Map<string, readonly string[]>();
  /** Where the engine says that it keeps a local volume. */
  mountpointOf = directoryOf;
  /** Returns the names of the plugin's volumes. */
  pluginVolumes: () => string[] = () => [];
  removePluginVolume: (name: string) => Promise<void> = (name) =>
    Promise.reject(new Error(`this would remove the plugin's volume ${name}`));
  /** What Docker has learned about the plugin's volumes. */
  readonly registered = new Map<string, VolumeMetadata>();

  protected override mountsOf(container: FakeContainer): JsonObject[] {
    const locals = this.#locals.get(container.id) ?? [];
    return super.mountsOf(container).map((mount) => {
      const name = asText(mount['Name']);
      if (name === '') return mount;
      return { ...mount, Source: directoryOf(name), Driver: locals.includes(name) ? 'local' : 'openebs' };
    });
  }

  override async inspect<Of extends Collection>(
    ctx: unknown,
    kind: Of,
    key: string,
  ): Promise<Inspection<Of> | null> {
    if (kind !== 'volumes') return super.inspect(ctx, kind, key);
    const listed = this.listedVolumes().find(({ Name }) => Name === key);
    return listed ? parseInspection(kind, { ...listed, Status: this.statusOf(key) }) : null;
  }

  protected override listedVolumes(): JsonObject[] {
    const locals = Array.from(this.volumes, ([Name, volume]) => ({
      ...volume,
      Name,
      Driver: 'local',
      Mountpoint: this.mountpointOf(Name),
    }));
    const others = this.pluginVolumes()
      .filter((name) => !this.volumes.has(name))
      .map((Name) => {
        const { labels, options } = this.registered.get(Name) ?? {};
        return { Name, Driver: 'openebs', Labels: labels, Options: options };
      });
    return [...locals, ...others];
  }

  override registerVolume(_ctx: unknown, name: string, metadata: VolumeMetadata): Promise<void> {
    this.registered.set(name, metadata);
    return Promise.resolve();
  }

  override async create(ctx: unknown, kind: Collection, name: string, spec: JsonObject): Promise<void> {
    if (kind === 'volumes' && this.volumes.has(name)) return;
    if (kind === 'volumes' && spec['Driver'] === 'openebs') {
      const { DriverOpts: options = {}, Labels: labels = {} } = volumeSpecShape.parse(spec);
      return this.registerVolume(ctx, name, { labels, options });
    }
    await super.create(ctx, kind, name, spec);
    if (kind === 'volumes') this.putAnother(directoryOf(name), '');
    if (kind !== 'containers') return;
    const names = mountsOf(spec).map(({ source }) => source);
    const locals = names.filter((one) => this.volumes.has(one));
    this.#locals.set(this.containers.get(name)!.id, locals);
  }

  override async remove(ctx: unknown, kind: Collection, key: string): Promise<void> {
    if (kind !== 'volumes') return super.remove(ctx, kind, key);
    if (this.isPinned(key) || [...this.containers.keys()].some((name) => this.localsOf(name).includes(key)))
      throw new AppError('conflict', `volume ${key} is in use`);
    if (!this.volumes.delete(key)) return this.removePluginVolume(key);
    this.directories.delete(directoryOf(key));
  }

  protected override deleteVolume(name: string): void {
    super.deleteVolume(name);
    this.directories.delete(directoryOf(name));
  }

  override async startContainer(ctx: unknown, name: string): Promise<void> {
    if (this.localsOf(this.nameOf(name)).some((volume) => !this.directories.has(directoryOf(volume))))
      throw new AppError('conflict', 'no such file or directory');
    await super.startContainer(ctx, name);
  }

  /** Puts a new directory at a path. */
  putAnother(directory: string, content: string): void {
    this.#made += 1;
    this.directories.set(directory, content);
    this.identities.set(directory, String(this.#made));
  }

  localsOf(container: string): readonly string[] {
    return this.#locals.get(this.containers.get(container)?.id ?? '') ?? [];
  }
}

/** Host one imports. */
export class ImportHost extends UndoCluster {
  readonly engine = new LocalVolumesEngine();
  readonly registered = this.engine.registered;
  /** Called before each job. It can throw, as a job that cannot start. */
  beforeJob: (job: keyof Directories, pair?: CopyPair) => void = () => undefined;
  /** Awaited after each job, with the name of its method. It can reject, as a job that fails. */
  afterJob: (job: keyof Directories, ctx: Ctx) => Promise<unknown> | undefined = () => undefined;
  readonly disk = new FakeDisk();
  /** What a scan finds in a place, if that is no small directory. */
  readonly scans = new Map<string, Partial<Scan>>();
  removeVolume: (name: string) => Promise<void> = () => Promise.resolve();
  tracking = stub<Tracking>({});
  /** All that the move of a volume does here. Its parameter is the pool. */
  duringMove: (move: RunningOperation<string>) => Promise<void> = () => Promise.resolve();
  projects = stub<ProjectService>({});
  protections = stub<Protections>({});
  beforeSeries: () => Promise<unknown> = () => Promise.resolve();
  readonly #imports = new Map<string, Imports>();

  static override start(settings: Partial<VolumeDeps> = {}): Promise<ImportHost> {
    const cluster = new ImportHost();
    const { bound, directories, guards } = cluster.engine;
    cluster.hosts.one.engine = cluster.engine;
    Object.assign(cluster.world, { bound, directories, guards });
    return cluster.openWith(settings);
  }

  call<T>(call: (imports: Imports) => Promise<T>): Promise<T> {
    return this.on('one', () => call(this.#imports.get('one')!));
  }

  protected override extensions(): Extensions[] {
    return [...super.extensions(), { cluster: clusterExtension }];
  }

  protected override kindsOf(life: Ctx, parts: PluginParts, built: BuiltSnapshots): OperationKind[] {
    const kinds = super.kindsOf(life, parts, built);
    if (parts.node !== 'one') return kinds;
    this.engine.pluginVolumes = () => parts.records.volumes().map(({ name }) => name);
    const { disk, engine } = this;
    const { node, pathMounts, records } = parts;
    const idOf = (name: string) => records.volume(name)?.id ?? '';
    engine.statusOf = (name) => (engine.volumes.has(name) ? {} : { id: idOf(name) });
    const scanOf = (source: string) =>
      engine.directories.has(source) || engine.volumes.has(source)
        ? { ...this.scans.get(source) }
        : (this.scans.get(source) ?? null);
    this.tracking = createTracking(life, {
      node,
      records,
      engine,
      disk,
      scanOf,
      pathMounts,
      state: this.memory,
      directory: this.hosts.one.directory,
    });
    const core = stub<Core>({
      node,
      records,
      defaults: parts.defaults,
      extensions: parts.extensions,
      operations: parts.operations,
      pools: parts.pools,
      trash: parts.trash,
      volumes: parts.service,
      pathMounts,
      engine: stub<Core['engine']>(stub<DockerClient>(engine)),
      userDisk: stub<Core['userDisk']>(disk),
      populator: this.undo('one').populator,
      liveness: parts.liveness,
      restoreVolume: (id, name) => this.plugin('one').trashService.restore(life, id, name),
    });
    const imports = new Imports(core, () => this.#directories(idOf));
    const moveKind: OperationKind<string> = {
      name: 'move',
      parameters: z.string(),
      steps: [{ name: 'copying', run: (_ctx, move) => this.duringMove(move) }],
    };
    const moves: Moves = {
      begin: (ctx, { parent, pool = '', volume }) =>
        parts.operations.begin(ctx, moveKind, {
          subject: volume,
          volumes: [volume],
          node,
          parameters: pool,
          parent,
        }),
    };
    this.projects = new ProjectService(
      parts.life,
      stub({
        ...parts,
        ...core,
        ...this.tracking,
        parser,
        snapshots: built.service,
        rollbacks: this.undo('one').rollbacks,
        moves,
        localNames: imports.localNames,
      }),
    );
    this.protections = new Protections(this.projects, imports);
    this.#imports.set(node, imports);
    this.removeVolume = (name) => parts.service.remove(life, name);
    return [
      ...kinds,
      imports.kind,
      imports.replacements.kind,
      moveKind,
      ...this.projects.kinds,
      ...this.protections.kinds,
    ];
  }

  /** Lets the engine remove the volumes of the plugin. An import must never do that. */
  allowRemovals(): void {
    this.engine.removePluginVolume = (name) => this.removeVolume(name);
  }

  #directories(idOf: (volume: string) => string): Directories {
    const directories = createFakeDirectories(
      this.engine,
      this.world.contents,
      async (name, ctx, work, pair) => {
        this.beforeJob(name, pair);
        const result = work();
        await this.afterJob(name, ctx);
        return result;
      },
      idOf,
    );
    return { ...directories, inSeries: (_ctx, _series, work) => this.beforeSeries().then(work) };
  }
}
