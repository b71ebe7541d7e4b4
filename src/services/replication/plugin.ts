import path from 'node:path';
import { clockRoute } from '../../cluster/link/clock.js';
import type { CephPool } from '../../dataplane/pools/ceph/client/ceph.js';
import type { ServicePlugin } from '../service.js';
import { projectsPlugin } from '../projects/front.js';
import { replicationRoutes } from './admin-routes.js';
import { HostCephAdmin, HostCephTools } from './ceph/admin.js';
import { clusterExtension } from './cluster-extension.js';
import { measureDisk } from './measure-disk.js';
import { LocalMember } from './member/local-member.js';
import { MEMBER_DIRECTORY } from './member/member-file.js';
import { callHosts, serveMember } from './member/routes.js';
import { replicationMetrics } from './metrics.js';
import { ReplicatedPool } from './pool.js';
import { PoolRequests } from './requests.js';
import { PoolWatch } from './watch.js';
import { witnessLosses } from './witness.js';
import { status } from './status.js';
import { isOfNode } from './record.js';
import type { ChangeDeps } from './changes/change.js';

const POLL_MS = 1000;

export const plugin: ServicePlugin<Pick<PoolWatch, 'lastView'>> = {
  status,
  files: [MEMBER_DIRECTORY],
  cluster: clusterExtension,
  metrics: [replicationMetrics],
  start(ctx, core, apiOf) {
    const { cache, ceph, link, node, ownState, paths, records } = core;
    const tools = new HostCephTools(ceph);
    const member = new LocalMember(core, tools);
    serveMember(ctx, link, member);
    const call = callHosts(link, { node, name: () => records.nodeName(node) });
    const ownFile = () => member.file();
    const connect = (login: CephPool) => new HostCephAdmin(ceph, login);
    const pool = new ReplicatedPool({ cache, ownState, records, call, connect, ownFile });
    const deps: ChangeDeps = {
      ...core,
      pool,
      call,
      tools,
      ownFile,
      readClock: (caller, other) => link.request(caller, other, clockRoute, undefined),
      measureDisk: () => measureDisk(paths.view(path.join(paths.cache, 'commit-test'))),
      pollMs: POLL_MS,
    };
    const requests = new PoolRequests(deps);
    const watch = new PoolWatch(ctx, deps);
    witnessLosses(ctx, deps);
    apiOf(projectsPlugin).extend({
      retirement: {
        name: 'the copy of the replicated pool',
        async begin(caller, parent) {
          const record = await pool.fetch(caller);
          return record?.members.some((one) => isOfNode(one, node))
            ? requests.leave(caller, record.name, parent)
            : null;
        },
      },
    });
    return {
      api: watch,
      kinds: requests.kinds,
      routes: replicationRoutes({ ctx, requests, watch, poolName: () => pool.known()?.name ?? null }),
      tasks: [
        {
          name: 'replicatedPool',
          pace: 'repairs',
          run(caller) {
            watch.wake();
            return member.maintain(caller, pool.known());
          },
        },
      ],
    };
  },
};
