/** Host one runs the commands for the replicated pool `safe`. Its hosts are those of the model. */
import { expect } from 'vitest';
import type { CephPoolRecord } from '../../../../src/cluster/state/ceph-pool-record.js';
import type { NodeRecord, OperationRecord } from '../../../../src/cluster/state/records.js';
import type { Ctx } from '../../../../src/context.js';
import type { OperationKind } from '../../../../src/operations/operation.js';
import { clusterExtension } from '../../../../src/services/replication/cluster-extension.js';
import { type PoolView, viewOf } from '../../../../src/services/replication/health.js';
import { ReplicatedPool } from '../../../../src/services/replication/pool.js';
import { PoolRequests } from '../../../../src/services/replication/requests.js';
import type { BuiltSnapshots } from '../../../../src/services/snapshots/build.js';
import { stub } from '../../../support/stub.js';
import { ctx, type Extensions } from '../../volume-host.js';
import type { PluginParts } from '../snapshots/snapshot-cluster.js';
import { UndoCluster } from '../snapshots/undo-cluster.js';
import { ModelCeph, SECRET } from './ceph.js';
import type { ChangeDeps } from '../../../../src/services/replication/changes/change.js';

export type Command = (requests: PoolRequests) => Promise<string | null>;

export const createPool: Command = (requests) =>
  requests.create(ctx, {
    name: 'safe',
    size: '4G',
    replicas: 3,
    nodes: ['one', 'two', 'three'],
    port: 23_794,
    isEncrypted: true,
    isDefault: false,
  });

export function addHost(node: string, force = false): Command {
  return (requests) => requests.add(ctx, { name: 'safe', node, force });
}

/** Agrees to the warning of the plan. */
export const repairPool: Command = async (requests) =>
  requests.repair(ctx, 'safe', (await requests.planRepair(ctx, 'safe')).warning);

export class PoolCluster extends UndoCluster {
  /** The hosts that are in the cluster. */
  readonly nodes = new Set(['one', 'two', 'three', 'four']);
  readonly ceph = new ModelCeph([...this.nodes]);
  /** The record with which hosts use the volumes. */
  registered: CephPoolRecord | null = null;
  #ofOne: { readonly requests: PoolRequests; readonly pool: ReplicatedPool } | null = null;

  static override start(): Promise<PoolCluster> {
    return new PoolCluster().openWith();
  }

  /** Also creates the pool on the hosts one, two and three. */
  static async startWithPool(): Promise<PoolCluster> {
    const cluster = await PoolCluster.start();
    await cluster.succeeds(createPool);
    return cluster;
  }

  begin<Result>(command: (requests: PoolRequests) => Promise<Result>): Promise<Result> {
    return this.on('one', () => command(this.#ofOne!.requests));
  }

  async command(command: Command): Promise<OperationRecord> {
    return this.ended({ id: (await this.begin(command)) ?? '' });
  }

  async succeeds(command: Command): Promise<void> {
    expect(await this.command(command)).toMatchObject({ state: 'succeeded', error: '' });
  }

  /** Returns null if the cluster has no record of a pool. */
  view(): Promise<PoolView | null> {
    return this.on('one', async () => {
      const { pool } = this.#ofOne!;
      const record = await pool.fetch(ctx);
      const facts = { isRegistered: this.registered !== null, change: null, promisedBytes: 0 };
      return record && viewOf(await pool.observe(ctx, record), facts);
    });
  }

  protected override extensions(): Extensions[] {
    return [...super.extensions(), { cluster: clusterExtension }];
  }

  protected override kindsOf(life: Ctx, parts: PluginParts, built: BuiltSnapshots): OperationKind[] {
    const kinds = super.kindsOf(life, parts, built);
    if (parts.node !== 'one') return kinds;
    const records = this.#records(parts);
    const { admin, call } = this.ceph;
    const ownFile = () => Promise.resolve(null);
    const pool = new ReplicatedPool({
      cache: parts.cache,
      ownState: this.memory,
      records,
      call,
      ownFile,
      connect: () => admin,
    });
    const requests = new PoolRequests(
      stub({
        node: parts.node,
        operations: parts.operations,
        events: parts.events,
        pool,
        call,
        ownFile,
        records,
        cephPools: this.#cephPools(),
        tools: stub({ newKey: () => Promise.resolve(SECRET) }),
        readClock: (_ctx, node) => Promise.resolve(Date.now() + (this.ceph.host(node).clockAheadMs ?? 0)),
        measureDisk: () => Promise.resolve(6000),
        pollMs: 1,
      }),
    );
    this.#ofOne = { requests, pool };
    return [...kinds, ...requests.kinds];
  }

  #records({ records }: PluginParts): ChangeDeps['records'] {
    return stub({
      nodeName: (node) => node,
      nodeRecords: () => [...this.nodes].map((id) => stub<NodeRecord>({ id })),
      volumes: () => records.volumes(),
      trash: records.trash,
      cephPools: stub<ChangeDeps['records']['cephPools']>({
        fetch: () => Promise.resolve(this.registered),
        write: () => Promise.resolve(true),
      }),
    });
  }

  #cephPools(): ChangeDeps['cephPools'] {
    return stub({
      has: () => this.registered !== null,
      rejectIfNameIsTaken: () => undefined,
      checkAllHere: () => Promise.resolve({}),
      create: (_ctx, { fsid, name }) => {
        this.registered = { name, fsid } as CephPoolRecord;
        return Promise.resolve([]);
      },
      remove: () => {
        this.registered = null;
        return Promise.resolve('');
      },
    });
  }
}
