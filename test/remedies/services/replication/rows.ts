import { keys } from '../../../../src/cluster/state/keys.js';
import type { CephState } from '../../../../src/services/replication/ceph/state.js';
import { GIB } from '../../../fakes/services/replication/ceph.js';
import { ReplicationPlugins } from '../../../fakes/services/replication/replication-plugins.js';
import { ctx } from '../../../fakes/volume-host.js';
import type { Choices } from '../../follow.js';
import type { MemoryRow, Row } from '../../table.js';

function withPool(arrange: (hosts: ReplicationPlugins) => unknown, choices: Choices = {}): MemoryRow['make'] {
  return async () => {
    const hosts = await ReplicationPlugins.start();
    await arrange(hosts);
    return { hosts, ...choices };
  };
}

/** Changes what Ceph reports from now on. */
function report(
  { ceph: { admin } }: ReplicationPlugins,
  change: (state: CephState) => Partial<CephState>,
): void {
  const observe = admin.observe.bind(admin);
  admin.observe = async (caller) => {
    const state = await observe(caller);
    return { ...state, ...change(state) };
  };
}

async function powerOff(hosts: ReplicationPlugins, node: string): Promise<void> {
  hosts.ceph.host(node).isUp = false;
  await hosts.memory.transact(ctx, { if: [], then: [{ delete: keys.alive(node) }] });
}

export const rows: Row[] = [
  {
    code: 'replicated-degraded',
    when: 'after a host has lost its disk',
    remedies: ['pool add safe three'],
    make: withPool(({ ceph }) => (ceph.host('three').copy = null)),
  },
  {
    code: 'replicated-degraded',
    when: 'after a host got a new address',
    remedies: ['pool repair safe'],
    make: withPool(({ ceph }) => (ceph.host('three').address = '10.0.0.33')),
  },
  {
    code: 'replicated-degraded',
    when: 'after a lost host was removed',
    remedies: ['pool add safe HOST'],
    make: withPool(
      async (hosts) => {
        await powerOff(hosts, 'three');
        await hosts.openebs('host rm three');
      },
      { blanks: { HOST: 'four' } },
    ),
  },
  {
    code: 'replicated-down',
    when: 'after two hosts were lost',
    remedies: ['pool repair safe'],
    async make() {
      const hosts = await ReplicationPlugins.start();
      for (const node of ['two', 'three']) await powerOff(hosts, node);
      const first = async () => {
        for (const node of ['two', 'three']) await hosts.openebs(`host rm --force ${node}`);
      };
      return { hosts, first };
    },
  },
  {
    code: 'replicated-needs-repair',
    when: 'after an interrupted creation',
    remedies: ['pool repair safe', 'pool rm safe'],
    make: withPool((hosts) => (hosts.registered = null)),
  },
  {
    code: 'replicated-full',
    when: 'at 90 %',
    remedies: ['pool resize safe SIZE'],
    make: withPool(
      (hosts) => {
        report(hosts, ({ osds }) => ({ osds: osds.map((osd) => ({ ...osd, usedBytes: 3.6 * GIB })) }));
      },
      { blanks: { SIZE: '8G' } },
    ),
  },
  {
    code: 'replicated-old-version',
    when: 'after an upgrade of the plugin',
    remedies: ['pool upgrade safe'],
    make: withPool(({ ceph }) => {
      for (const host of ceph.hosts.values()) {
        host.version = { number: '20.2.9', release: 'tentacle' };
        for (const daemon of Object.values(host.copy?.daemons ?? {})) daemon.isCurrent = false;
      }
    }),
  },
  {
    code: 'replicated-old-copy',
    when: 'after the pool has replaced this host',
    remedies: ['pool rm --old-copy safe'],
    make: withPool(async (hosts) => {
      await hosts.openebs('pool add safe four');
      const { ceph } = hosts;
      const { name, osdUuid } = ceph.host('one').copy!;
      ceph.monitors = ceph.monitors.filter((one) => one.name !== name);
      ceph.osds = ceph.osds.filter(({ uuid }) => uuid !== osdUuid);
    }),
  },
];
