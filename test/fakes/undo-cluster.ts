/** Two hosts in memory that take snapshots, roll back and clone. Each has an engine with containers that mount volumes. */
import { mkdirSync } from 'node:fs';
import { vi } from 'vitest';
import type { Ctx } from '../../src/context.js';
import type { ContainerState, RunningContainer } from '../../src/docker/container-state.js';
import { AppError } from '../../src/errors.js';
import type { OperationKind } from '../../src/operations/operation.js';
import { resizeKind } from '../../src/operations/resize.js';
import type { StoppedContainersDeps } from '../../src/operations/stopped-containers.js';
import type { BuiltSnapshots } from '../../src/services/snapshots/build.js';
import { startUndo, type Undo } from '../../src/services/snapshots/undo.js';
import { keys } from '../../src/cluster/state/keys.js';
import { type OperationRecord, records, type VolumeRecord } from '../../src/cluster/state/records.js';
import type { VolumeDeps } from '../../src/volumes/deps.js';
import { stub } from '../support/stub.js';
import { type Node, NODES, type PluginParts, SnapshotCluster } from './snapshot-cluster.js';
import { ctx } from './volume-host.js';
import { RollbackReplicas } from '../../src/operations/rollback-replicas.js';
import { HostPopulator } from '../../src/operations/populating/host-populator.js';
import type { Populator } from '../../src/operations/populating/populator.js';

/** What the plugin of a host has beyond a `SnapshotPlugin`. */
export interface UndoPlugin extends Undo, Pick<PluginParts, 'link'> {
  readonly populator: Populator;
}

/** A container. Its name is also its ID. */
export interface FakeContainer {
  readonly node: Node;
  readonly volume: string;
  obstacle: RunningContainer['obstacle'];
  isRunning: boolean;
  startedAtMs: number;
  /** Why its starts fail. */
  failure: 'mount' | 'other' | null;
}

const POLLING = { timeout: 20_000, interval: 5 };

export class UndoCluster extends SnapshotCluster {
  /** The data of both hosts. */
  readonly world = this.hosts.one.plane.world;
  readonly containers = new Map<string, FakeContainer>();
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
    const { link, node, paths } = parts;
    const { kind, service: snapshots } = built;
    const replicas = new RollbackReplicas(parts);
    mkdirSync(paths.view(paths.cache), { recursive: true });
    const undo = startUndo(life, {
      ...parts,
      engine: this.engineOf(node),
      retryMs: 10,
      snapshots,
      replicas,
    });
    this.#undos.set(node, { ...undo, link, populator: new HostPopulator({ ...parts, replicas }) });
    return [resizeKind(parts), kind, ...undo.kinds];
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
    const find = async () =>
      (await this.operations()).find((one) => one.id === id && one.state !== 'running');
    return vi.waitUntil(find, POLLING);
  }

  /** Creates a container, and starts it as a user would. */
  async run(node: Node, name: string, volume: string): Promise<FakeContainer> {
    const container = { node, volume, obstacle: null, isRunning: false, startedAtMs: 0, failure: null };
    this.containers.set(name, container);
    await this.#start(name);
    return container;
  }

  /** Stops a container as a user would. */
  async stop(name: string): Promise<void> {
    const container = this.containers.get(name);
    if (container?.isRunning !== true) return;
    container.isRunning = false;
    await this.on(container.node, ({ service }) => service.unmount(ctx, container.volume, name));
  }

  running(): string[] {
    return [...this.containers].filter(([, { isRunning }]) => isRunning).map(([name]) => name);
  }

  /** An awake target has the lock of the file, unless it has released it. */
  #hasWriter(volumeId: string): boolean {
    const { asleep, targets } = this.world;
    const isServed = targets.get(volumeId)?.isDirect === false && !asleep.has(volumeId);
    return isServed || NODES.some((node) => this.hosts[node].plane.world.devices.has(volumeId));
  }

  async #start(name: string): Promise<void> {
    const container = this.containers.get(name);
    if (container?.failure !== null) throw new AppError('internal', 'cannot start the container');
    if (container.isRunning) return;
    await this.on(container.node, ({ service }) => service.mount(ctx, container.volume, name));
    Object.assign(container, { isRunning: true, startedAtMs: performance.now() });
  }

  #usersOf(node: string, volumes: readonly string[]): RunningContainer[] {
    return [...this.containers]
      .filter(([, one]) => one.node === node && one.isRunning && volumes.includes(one.volume))
      .map(([name, { obstacle, startedAtMs }]) => ({ id: name, name, obstacle, startedAtMs }));
  }

  protected engineOf(node: string): StoppedContainersDeps['engine'] {
    return {
      runningUsers: (_ctx, volumes) => Promise.resolve(this.#usersOf(node, volumes)),
      followersOf: () => Promise.resolve([]),
      stopContainer: async (_ctx, name) => {
        this.actions.push(`stop ${name}`);
        await this.whileStopping(name);
        await this.stop(name);
      },
      startContainer: (_ctx, name) => {
        this.actions.push(`start ${name}`);
        return this.#start(name);
      },
      containerState: (_ctx, name) => {
        const container = this.containers.get(name);
        const state = container?.isRunning === true ? 'running' : 'stopped';
        const failure = container?.failure === 'mount' ? 'mount' : null;
        return Promise.resolve(container ? stub<ContainerState>({ state, failure }) : null);
      },
    };
  }

  #prepare(node: Node, settings: Partial<VolumeDeps>): void {
    const host = this.hosts[node];
    const { access, world } = host.plane;
    const { contents, generations, snapshots } = this.world;
    Object.assign(world, { contents, generations, snapshots });
    world.hasWriter = (volumeId) => this.#hasWriter(volumeId);
    host.changed = { ...host.changed, ...settings };
    host.users = (volume) => this.#usersOf(node, [volume]).map(({ name }) => name);
    // A real initiator waits until the target admits it.
    const attach = access.attach.bind(access);
    access.attach = (caller, spec) => vi.waitFor(() => attach(caller, spec), POLLING);
  }
}
