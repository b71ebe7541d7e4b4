/**
 * Three hosts of the volume service in memory, with one shared state. They follow the records, and can
 * resize.
 */
import { onTestFinished } from 'vitest';
import { resizeKind } from '../../src/operations/resize.js';
import { keys } from '../../src/cluster/state/keys.js';
import { records, type VolumeRecord } from '../../src/cluster/state/records.js';
import type { VolumeDeps } from '../../src/volumes/deps.js';
import { createMemoryState } from './memory-state.js';
import { createVolumeHost, ctx, type VolumeHost, type VolumeProcess } from './volume-host.js';
import { stub } from '../support/stub.js';

const NODES = ['one', 'two', 'three'] as const;
export type Node = (typeof NODES)[number];

/** The running plugin of one host. */
export interface ClusterPlugin extends VolumeProcess {
  readonly deps: VolumeDeps;
}

export class VolumeCluster {
  readonly memory = createMemoryState();
  /** The hosts that have been unavailable for long. */
  readonly away = new Set<string>();
  readonly hosts = {
    one: this.#createHost('one'),
    two: this.#createHost('two'),
    three: this.#createHost('three'),
  };
  readonly #plugins = new Map<Node, ClusterPlugin>();

  /** Starts all hosts, until the end of the test. `prepare` can change each before that. */
  static async start(prepare?: (host: VolumeHost, node: Node) => void): Promise<VolumeCluster> {
    const cluster = new VolumeCluster();
    onTestFinished(() => cluster.#close());
    for (const id of NODES) {
      const facts = { hostname: id, address: '127.0.0.1', engineVersion: '', pluginVersion: '' };
      const value = records.node.encode({ schema: 1, id, ...facts, pools: {}, labels: {} });
      await cluster.memory.transact(ctx, { if: [], then: [{ put: keys.node(id), value }] });
      prepare?.(cluster.hosts[id], id);
    }
    for (const node of NODES) await cluster.startPlugin(node);
    return cluster;
  }

  plugin(node: Node): ClusterPlugin {
    return this.#plugins.get(node)!;
  }

  /**
   * Runs a call in the plugin of a host, after that has read the newest records of the volume `db` if it can.
   */
  on<T>(node: Node, call: (plugin: ClusterPlugin) => Promise<T>): Promise<T> {
    const plugin = this.plugin(node);
    return plugin.call(async () => {
      if (!this.hosts[node].stateAway) await plugin.deps.records.fetch(ctx, 'db');
      return call(plugin);
    });
  }

  /** Reads the record of the volume `db` from shared state. */
  async read(): Promise<VolumeRecord | null> {
    const entry = await this.memory.get(ctx, keys.volume('db'));
    return entry && records.volume.decode(entry.key, entry.value);
  }

  /** Returns all keys but those of the hosts. */
  async keys(): Promise<string[]> {
    return (await this.hosts.one.storedKeys()).filter((key) => !key.startsWith(keys.nodes));
  }

  /** Ends the plugin of a host, which stays unavailable until `startPlugin`. Its devices stay. */
  lose(node: Node): void {
    this.plugin(node).die();
    this.away.add(node);
  }

  async startPlugin(node: Node): Promise<void> {
    const host = this.hosts[node];
    const given = Promise.withResolvers<VolumeDeps>();
    const followGrowth = (name: string) => {
      this.plugin(node).upkeep.followGrowth(name);
    };
    host.kinds = (deps) => {
      given.resolve(deps);
      return [resizeKind({ ...deps, upkeep: stub({ followGrowth }) })];
    };
    const plugin = { ...(await host.start()), deps: await given.promise };
    this.#plugins.set(node, plugin);
    this.away.delete(node);
    await plugin.call(() => {
      plugin.upkeep.follow(ctx);
      return Promise.resolve();
    });
  }

  #createHost(node: Node): VolumeHost {
    const unavailableMs = (other: string) => (this.away.has(other) ? 3_600_000 : 0);
    return createVolumeHost('auto', { node, memory: this.memory, unavailableMs });
  }

  async #close(): Promise<void> {
    for (const plugin of this.#plugins.values()) plugin.die();
    for (const host of Object.values(this.hosts)) await host.close();
    await this.memory.close();
  }
}
