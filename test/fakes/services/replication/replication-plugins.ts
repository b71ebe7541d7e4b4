/** Whole plugins in memory with the replicated pool `safe` on hosts one to three. Its Ceph is the model. */
import type { CephPoolRecord } from '../../../../src/cluster/state/ceph-pool-record.js';
import { replicationRoutes } from '../../../../src/services/replication/admin-routes.js';
import type { ChangeDeps } from '../../../../src/services/replication/changes/change.js';
import type { MemberFile } from '../../../../src/services/replication/member/member-file.js';
import { plugin as replication } from '../../../../src/services/replication/plugin.js';
import { ReplicatedPool } from '../../../../src/services/replication/pool.js';
import { settingsShape } from '../../../../src/services/replication/record.js';
import { PoolRequests } from '../../../../src/services/replication/requests.js';
import { PoolWatch } from '../../../../src/services/replication/watch.js';
import type { Ctx } from '../../../../src/context.js';
import type { Core } from '../../../../src/services/core.js';
import type { RunningService, ServicePlugin } from '../../../../src/services/service.js';
import { stub } from '../../../support/stub.js';
import { PluginCluster } from '../../plugin-cluster.js';
import { ModelCeph, SECRET } from './ceph.js';
import { get } from '../../../../src/admin/route.js';

export class ReplicationPlugins extends PluginCluster {
  readonly ceph = new ModelCeph(['one', 'two', 'three', 'four']);
  /** The record with which hosts use the volumes. */
  registered: CephPoolRecord | null = null;

  static override async start(): Promise<ReplicationPlugins> {
    const cluster = await new ReplicationPlugins().openPlugins();
    for (const node of ['three', 'four']) await cluster.announce(node);
    await cluster.openebs('pool create safe --replicas 3 --size 4G --host one --host two --host three');
    return cluster;
  }

  protected override plugins(): ServicePlugin[] {
    return [...super.plugins(), { ...replication, start: (life, core) => this.#start(life, core) }];
  }

  #start(ctx: Ctx, core: Core): RunningService {
    const { admin, call } = this.ceph;
    const ownFile = () => Promise.resolve(this.#fileOf(core.node, pool));
    const pool: ReplicatedPool = new ReplicatedPool({ ...core, call, ownFile, connect: () => admin });
    const deps = stub<ChangeDeps>({
      ...core,
      pool,
      call,
      ownFile,
      records: stub({
        nodeName: (node) => core.records.nodeName(node),
        nodeRecords: () => core.records.nodeRecords(),
        volumes: () => core.records.volumes(),
        trash: core.records.trash,
        cephPools: stub({
          fetch: () => Promise.resolve(this.registered),
          write: () => Promise.resolve(true),
        }),
      }),
      cephPools: stub({
        has: () => this.registered !== null,
        rejectIfNameIsTaken: () => undefined,
        checkAllHere: () => Promise.resolve({}),
        create: (_ctx, { fsid, name }) => {
          this.registered = stub({ name, fsid });
          return Promise.resolve([]);
        },
        remove: () => {
          this.registered = null;
          return Promise.resolve('');
        },
      }),
      tools: stub({ newKey: () => Promise.resolve(SECRET) }),
      readClock: () => Promise.resolve(Date.now()),
      measureDisk: () => Promise.resolve(6000),
      pollMs: 1,
    });
    const requests = new PoolRequests(deps);
    const watch = new PoolWatch(ctx, deps);
    const routes = replicationRoutes({ ctx, requests, watch, poolName: () => pool.known()?.name ?? null });
    const ceph = get('/v1/pools/ceph', { handle: () => ({ pools: [] }) });
    return { api: watch, kinds: requests.kinds, routes: [...routes, ceph] };
  }

  #fileOf(node: string, pool: ReplicatedPool): MemberFile | null {
    const [{ copy }, record] = [this.ceph.host(node), pool.known()];
    if (copy === null || record === null) return null;
    const { address, name, osdUuid } = copy;
    const daemons = { osd: stub<NonNullable<MemberFile['daemons']['osd']>>({}) };
    return stub({
      address,
      name,
      osdUuid,
      pool: settingsShape.parse(record),
      members: record.members,
      daemons,
    });
  }
}
