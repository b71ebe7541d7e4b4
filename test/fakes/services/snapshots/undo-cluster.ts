/**
 * Two hosts in memory that take snapshots, roll back and clone. Each has an engine with containers that mount
 * volumes.
 */
import { mkdirSync } from 'node:fs';
import { vi } from 'vitest';
import type { Ctx } from '../../../../src/context.js';
import type { ContainerSpec } from '../../../../src/docker/shapes.js';
import type { OperationKind } from '../../../../src/operations/operation.js';
import { remountKind } from '../../../../src/operations/remount.js';
import { resizeKind } from '../../../../src/operations/resize.js';
import { serveSuspensions } from '../../../../src/operations/suspension/operation-containers.js';
import { serveVolumeUsers, type VolumeUsers } from '../../../../src/operations/volume-users.js';
import type { BuiltSnapshots } from '../../../../src/services/snapshots/build.js';
import { startUndo, type Undo } from '../../../../src/services/snapshots/undo.js';
import { keys } from '../../../../src/cluster/state/keys.js';
import { type OperationRecord, records, type VolumeRecord } from '../../../../src/cluster/state/records.js';
import type { VolumeDeps } from '../../../../src/volumes/deps.js';
import type { FakeContainer } from '../../memory-engine.js';
import { MountingEngine } from '../../mounting-engine.js';
import { type Node, NODES, type PluginParts, SnapshotCluster } from './snapshot-cluster.js';
import { ctx } from '../../volume-host.js';
import { HostPopulator } from '../../../../src/operations/populating/host-populator.js';
import type { Populator } from '../../../../src/operations/populating/populator.js';
import { changesOf, type Entry } from '../../../../src/cluster/state/state.js';

/** What the plugin of a host has beyond a `SnapshotPlugin`. */
export interface UndoPlugin extends Undo, Pick<PluginParts, 'link'> {
  readonly populator: Populator;
  readonly users: VolumeUsers;
}

const POLLING = { timeout: 20_000, interval: 5 };

export class UndoCluster extends SnapshotCluster {
  /** The data of both hosts. */
  readonly world = this.hosts.one.plane.world;
  readonly engines = { one: this.#createEngine('one'), two: this.#createEngine('two') };
  /** What the plugins have done with containers, for example `stop app`. */
  readonly actions: string[] = [];
  /** Awaited between the stop signal of a container and its end. */
  whileStopping: (container: string) => Promise<void> = () => Promise.resolve();
  readonly #undos = new Map<string, UndoPlugin>();

  /** Starts both hosts with these settings, until the end of the test. */
  static override start(settings: Partial<VolumeDeps> = {}): Promise<UndoCluster> {
    return new UndoCluster().openWith(settings);
  }

  protected openWith(settings: Partial<VolumeDeps> = {}): Promise<this> {
    for (const node of NODES) this.#prepare(node, settings);
    return this.open();
  }

  undo(node: Node): UndoPlugin {
    return this.#undos.get(node)!;
  }

  /** Starts the plugin of a host again, which must have died. */
  async restart(node: Node): Promise<void> {
    await this.plugin(node).died;
    this.hosts[node].atPoint = null;
    await this.startPlugin(node);
    await this.on(node, ({ upkeep }) => upkeep.reconcile(ctx));
  }

  protected override kindsOf(life: Ctx, parts: PluginParts, built: BuiltSnapshots): OperationKind[] {
    const { link, node, paths, rollbackReplicas: replicas, users } = parts;
    const { kind, service: snapshots } = built;
    mkdirSync(paths.view(paths.cache), { recursive: true });
    serveVolumeUsers(life, link, this.hosts[node as Node].engine);
    serveSuspensions(life, link, parts.suspensions);
    const undo = startUndo(life, parts, snapshots);
    this.#undos.set(node, { ...undo, link, users, populator: new HostPopulator({ ...parts, replicas }) });
    return [resizeKind(parts), remountKind(parts), kind, ...undo.kinds];
  }

  /** Reads the record of a volume from shared state. */
  async read(name: string): Promise<VolumeRecord | null> {
    const entry = await this.memory.get(ctx, keys.volume(name));
    return entry && records.volume.decode(entry.key, entry.value);
  }

  /** Creates a volume with a file system and this content. */
  async create(
    node: Node,
    name: string,
    content: string,
    options: Record<string, string> = {},
  ): Promise<void> {
    await this.on(node, async ({ service }) => {
      await service.create(ctx, name, options);
      await service.mount(ctx, name, 'first');
      await service.unmount(ctx, name, 'first');
    });
    await this.write(name, content);
  }

  async write(name: string, content: string): Promise<void> {
    this.world.contents.set((await this.read(name))!.id, content);
  }

  async contentOf(name: string): Promise<string | undefined> {
    return this.world.contents.get((await this.read(name))!.id);
  }

  /** Takes a snapshot by hand. */
  async snapshot(name: string, ...volumes: string[]): Promise<void> {
    const request = { volumes, subject: 'test', name, kind: 'manual' } as const;
    const { state, error } = await this.ended(
      await this.on('two', ({ snapshots }) => snapshots.service.begin(ctx, request)),
    );
    if (state !== 'succeeded') throw new Error(error);
  }

  /** Returns the names of the snapshots of a volume, the oldest first. */
  async snapshotsOf(name: string): Promise<string[]> {
    return (this.world.snapshots.get((await this.read(name))!.id) ?? []).map(({ snapshot }) => snapshot.name);
  }

  async operations(): Promise<OperationRecord[]> {
    const { entries } = await this.memory.range(ctx, keys.operations);
    return records.operation.decodeAll(
      entries.toSorted((one, other) => one.createRevision - other.createRevision),
    );
  }

  ended({ id }: Pick<OperationRecord, 'id'>): Promise<OperationRecord> {
    const { promise, resolve } = Promise.withResolvers<OperationRecord>();
    const entries = new Map<string, Entry | null>();
    const watch = this.memory.watch(keys.operations, (event) => {
      for (const { name, entry } of changesOf(event)) entries.set(name, entry);
      // Restored records can have an operation running that has a result already.
      const entry = entries.get(keys.operation(id)) ?? entries.get(keys.operationResult(id));
      const operation = entry && records.operation.decode(entry.key, entry.value);
      if (operation && operation.state !== 'running') resolve(operation);
    });
    return promise.finally(() => {
      watch.close();
    });
  }

  /** Creates a container with the volume, and starts it as a user would. */
  async run(node: Node, name: string, volume: string, spec: ContainerSpec = {}): Promise<FakeContainer> {
    const engine = this.engines[node];
    engine.images.set('sha256:2', {});
    engine.tags.set('app', 'sha256:2');
    const HostConfig = { ...spec.HostConfig, Binds: [`${volume}:/data`, ...(spec.HostConfig?.Binds ?? [])] };
    engine.containers.delete(name);
    await engine.create(ctx, 'containers', name, { Image: 'app', ...spec, HostConfig });
    await engine.startAsUser(ctx, name);
    return engine.containers.get(name)!;
  }

  /** Stops a container as a user would. */
  async stop(name: string): Promise<void> {
    for (const node of NODES) await this.engines[node].stopAsUser(ctx, name);
  }

  running(): string[] {
    const all = NODES.flatMap((node) => [...this.engines[node].containers.values()]);
    return all.filter(({ isRunning }) => isRunning).map(({ name }) => name);
  }

  /** An awake target has the lock of the file, unless it has released it. */
  #hasWriter(volumeId: string): boolean {
    const { asleep, targets } = this.world;
    const isServed = targets.get(volumeId)?.isDirect === false && !asleep.has(volumeId);
    return isServed || NODES.some((node) => this.hosts[node].plane.world.devices.has(volumeId));
  }

  #createEngine(node: Node): MountingEngine {
    const engine = new MountingEngine({
      mount: (volume, id) => this.on(node, ({ service }) => service.mount(ctx, volume, id)),
      unmount: (volume, id) => this.on(node, ({ service }) => service.unmount(ctx, volume, id)),
      beforeAction: async (action) => {
        this.actions.push(action);
        if (action.startsWith('stop ')) await this.whileStopping(action.slice('stop '.length));
      },
    });
    this.hosts[node].engine = engine;
    return engine;
  }

  #prepare(node: Node, settings: Partial<VolumeDeps>): void {
    const host = this.hosts[node];
    const { access, world } = host.plane;
    const { contents, generations, snapshots } = this.world;
    Object.assign(world, { contents, generations, snapshots });
    world.hasWriter = (volumeId) => this.#hasWriter(volumeId);
    host.changed = { ...host.changed, ...settings };
    host.users = (volume) => this.engines[node].usersOf(volume);
    // A real initiator waits until the target admits it.
    const attach = access.attach.bind(access);
    access.attach = (caller, spec) => vi.waitFor(() => attach(caller, spec), POLLING);
  }
}
