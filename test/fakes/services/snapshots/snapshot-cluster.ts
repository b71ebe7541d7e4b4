/**
 * Two hosts in memory that take snapshots, with a link between them. Each can use the volumes that the other
 * stores.
 */
import { AsyncLocalStorage } from 'node:async_hooks';
import { onTestFinished } from 'vitest';
import type { Ctx } from '../../../../src/context.js';
import type { OwnEvent } from '../../../../src/docker/own-events.js';
import { AppError } from '../../../../src/errors.js';
import { unlessAborted } from '../../../../src/lib/sleep.js';
import type { Link, OnProgress, RequestRoute } from '../../../../src/cluster/link/link.js';
import { decodeValue, encodeValue } from '../../../../src/cluster/link/protocol.js';
import { Routes } from '../../../../src/cluster/link/routes.js';
import type { OperationKind } from '../../../../src/operations/operation.js';
import { type Schedule, ScheduleQueue } from '../../../../src/operations/schedules.js';
import { type BuiltSnapshots, buildSnapshots } from '../../../../src/services/snapshots/build.js';
import { keys } from '../../../../src/cluster/state/keys.js';
import { records } from '../../../../src/cluster/state/records.js';
import type { VolumeDeps } from '../../../../src/volumes/deps.js';
import { stub } from '../../../support/stub.js';
import { createMemoryState } from '../../memory-state.js';
import {
  createVolumeHost,
  ctx,
  type ProcessParts,
  type VolumeHost,
  type VolumeProcess,
  type Extensions,
} from '../../volume-host.js';
import { SnapshotChanges } from '../../../../src/volumes/snapshot-changes.js';
import { volumeExtension } from '../../../../src/services/snapshots/volume-extension.js';
import type { Core } from '../../../../src/services/core.js';
import { VolumeUsers } from '../../../../src/operations/volume-users.js';
import { FakeInstantPool } from '../../instant-pool.js';
import { RollbackReplicas } from '../../../../src/operations/rollback-replicas.js';

export const NODES = ['one', 'two'] as const;
export type Node = (typeof NODES)[number];

/** The running plugin of one host. */
export interface SnapshotPlugin extends VolumeProcess {
  readonly core: Core;
  readonly deps: VolumeDeps;
  readonly snapshots: BuiltSnapshots;
}

/** What a process has for its operations. */
export type PluginParts = Core & ProcessParts;

/** How a process takes calls. */
interface Listener {
  readonly routes: Routes;
  /** Aborts when the process dies. */
  readonly life: AbortController;
  readonly asThatProcess: <Result>(run: () => Result) => Result;
}

export class SnapshotCluster {
  readonly memory = createMemoryState();
  /** The hosts whose heartbeat is gone. */
  readonly away = new Set<string>();
  readonly hosts = { one: this.#createHost('one'), two: this.#createHost('two') };
  readonly instantPool = new FakeInstantPool();
  /** What all hosts have reported for the journal. */
  readonly events: OwnEvent[] = [];
  /** Awaited before each call on the link. It can reject, as a network that fails. */
  beforeCall: ((route: string, node: string) => Promise<void> | void) | null = null;
  readonly #plugins = new Map<string, SnapshotPlugin>();
  readonly #scheduleQueues = new Map<Schedule, ScheduleQueue>();
  readonly #listeners = new Map<string, Listener>();

  /** Starts both hosts, until the end of the test. */
  static start(): Promise<SnapshotCluster> {
    return new SnapshotCluster().open();
  }

  protected async open(): Promise<this> {
    onTestFinished(() => this.#close());
    const { backing, targets, asleep, formatted, fileSystemBytes } = this.hosts.one.plane.world;
    Object.assign(this.hosts.two.plane.world, { backing, targets, asleep, formatted, fileSystemBytes });
    for (const id of NODES) {
      const facts = { hostname: id, address: '127.0.0.1', engineVersion: '', pluginVersion: '' };
      const value = records.node.encode({ schema: 1, id, ...facts, pools: {}, labels: {} });
      await this.memory.transact(ctx, { if: [], then: [{ put: keys.node(id), value }] });
    }
    for (const node of NODES) await this.startPlugin(node);
    return this;
  }

  protected extensions(): Extensions[] {
    return [{ volumes: volumeExtension }];
  }

  /** Returns the kinds of operations that a new process runs. The signal of `life` aborts when it dies. */
  protected kindsOf(_life: Ctx, _parts: PluginParts, snapshots: BuiltSnapshots): OperationKind[] {
    return [snapshots.kind];
  }

  plugin(node: Node): SnapshotPlugin {
    return this.#plugins.get(node)!;
  }

  /** Runs a call in the plugin of a host. */
  on<T>(node: Node, call: (plugin: SnapshotPlugin) => Promise<T>): Promise<T> {
    const plugin = this.plugin(node);
    return plugin.call(() => call(plugin));
  }

  /** Lets a host check one of its schedules, as it does each minute. Resolves when the runs have ended. */
  checkSchedule(node: Node, schedule: Schedule): Promise<void> {
    return this.on(node, ({ deps }) => {
      const queue = this.#scheduleQueues.get(schedule) ?? new ScheduleQueue(ctx, deps, schedule);
      this.#scheduleQueues.set(schedule, queue);
      return queue.check();
    });
  }

  async startPlugin(node: Node): Promise<void> {
    const host = this.hosts[node];
    const life = new AbortController();
    const built = Promise.withResolvers<Pick<SnapshotPlugin, 'core' | 'deps' | 'snapshots'>>();
    host.extensions = this.extensions();
    host.kinds = (deps, process) => {
      const routes = new Routes();
      this.#listeners.set(node, { routes, life, asThatProcess: AsyncLocalStorage.snapshot() });
      const link = stub<Link>({
        serveRequest: routes.serveRequest.bind(routes),
        request: (caller, to, route, input, onProgress) =>
          this.#request({ caller, from: node, life }, to, route, input, onProgress),
      });
      host.link = link;
      const events = stub<Core['events']>({ note: (event) => this.events.push(event) });
      const snapshotChanges = new SnapshotChanges();
      const parts = stub<PluginParts>({
        ...process.deps,
        ...process,
        duplicate: stub(deps.duplicate),
        state: this.memory,
        events,
        instantPool: this.instantPool,
        link,
        snapshotChanges,
        users: new VolumeUsers({ ...process, deps: { ...process.deps, link } }),
        rollbackReplicas: new RollbackReplicas(process.deps, snapshotChanges, events),
      });
      const snapshots = buildSnapshots(ctx, parts);
      built.resolve({ core: parts, deps, snapshots });
      return this.kindsOf({ ...ctx, signal: life.signal }, parts, snapshots);
    };
    const plugin = { ...(await host.start()), ...(await built.promise) };
    this.#plugins.set(node, plugin);
    void plugin.died.then(() => {
      life.abort();
      // The processes that hold freezes thaw when their connections end, and the next start removes captures.
      host.plane.world.frozen.clear();
      host.plane.world.captures.clear();
    });
    await plugin.call(() => {
      plugin.upkeep.follow(ctx);
      return Promise.resolve();
    });
  }

  async #request<Input, Output>(
    { caller, from, life }: { caller: Ctx; from: string; life: AbortController },
    node: string,
    route: RequestRoute<Input, Output>,
    input: Input,
    onProgress?: OnProgress,
  ): Promise<Output> {
    const never = new Promise<never>(() => undefined);
    if (life.signal.aborted) return never;
    await this.beforeCall?.(route.name, node);
    const listener = this.#listeners.get(node)!;
    const signal = AbortSignal.any([caller.signal, life.signal]);
    const call = { name: route.name, from, input: decodeValue(encodeValue(input)), signal };
    try {
      listener.life.signal.throwIfAborted();
      const answer = listener.asThatProcess(() => listener.routes.runRequest(call, onProgress));
      return route.output.parse(decodeValue(encodeValue(await unlessAborted(answer, listener.life.signal))));
    } catch (reason) {
      if (!listener.life.signal.aborted) throw AppError.from(reason);
      if (listener.life === life) return never;
      throw new AppError('unavailable', `cannot reach host ${node}`);
    }
  }

  #createHost(node: Node): VolumeHost {
    const unavailableMs = (other: string) => (this.away.has(other) ? 3_600_000 : 0);
    const host = createVolumeHost('auto', { node, memory: this.memory, unavailableMs });
    host.changed = { targetAddress: '0.0.0.0' };
    return host;
  }

  async #close(): Promise<void> {
    for (const plugin of this.#plugins.values()) plugin.die();
    for (const host of Object.values(this.hosts)) await host.close();
    await this.memory.close();
  }
}
