import { keys } from '../../src/cluster/state/keys.js';
import { records } from '../../src/cluster/state/records.js';
import type { Use } from '../../src/volumes/space/volume-use.js';
import { composeUp } from '../fakes/compose-project.js';
import { startPingServer } from '../fakes/ping-server.js';
import { PluginCluster } from '../fakes/plugin-cluster.js';
import { ctx } from '../fakes/volume-host.js';
import { stub } from '../support/stub.js';
import type { Row } from './table.js';

const MIB = 2 ** 20;
/** As in ext4. */
const BYTES_PER_FILE = 16_384;

/** A container has written this much to a volume of 1 GiB. */
async function startWithData(used: number, files = 1): Promise<PluginCluster> {
  const of = (id: string) => {
    const sizeBytes = hosts.world.backing.get(id) ?? 0;
    const space = { sizeBytes, used, free: sizeBytes - used, balloon: 0, stalledMs: 0, isPoolFull: false };
    return stub<Use>({
      ...space,
      pool: 'default',
      files: { used: files, free: sizeBytes / BYTES_PER_FILE - files },
    });
  };
  const hosts: PluginCluster = await PluginCluster.start({
    use: stub({ of, measureOne: () => Promise.resolve(null), howLong: () => Promise.resolve(null) }),
  });
  await hosts.create('one', 'db', 'data', { size: '1G' });
  await composeUp(hosts, { mounts: ['db:/data'] });
  return hosts;
}

export const rows: Row[] = [
  {
    code: 'volume-nearly-full',
    when: 'at 95 %',
    remedies: ['volume update db -o autogrow=disk'],
    make: async () => ({ hosts: await startWithData(973 * MIB) }),
  },
  {
    code: 'volume-full',
    when: 'at 100 %',
    remedies: ['volume resize db SIZE'],
    make: async () => ({ hosts: await startWithData(1024 * MIB), blanks: { SIZE: '2G' } }),
  },
  {
    code: 'volume-out-of-files',
    when: 'at 95 %',
    remedies: ['volume resize db SIZE'],
    make: async () => ({ hosts: await startWithData(MIB, 62_000), blanks: { SIZE: '2G' } }),
  },
  {
    code: 'orphaned-item',
    when: 'after older records have undone the restore of a volume',
    remedies: ['volume restore'],
    async make() {
      const hosts = await PluginCluster.start({ trashKeepMs: 3_600_000 });
      const read = async () => (await hosts.memory.range(ctx, keys.root)).entries;
      await hosts.create('one', 'db', 'data');
      await hosts.on('one', ({ service }) => service.remove(ctx, 'db'));
      const older = await read();
      await hosts.openebs('volume restore db');
      const newer = (await read()).filter(({ key }) => older.every((one) => one.key !== key));
      const then = [
        ...newer.map(({ key }) => ({ delete: key })),
        ...older.map(({ key, value }) => ({ put: key, value })),
      ];
      await hosts.memory.transact(ctx, { if: [], then });
      hosts.searchesOrphans = true;
      return { hosts };
    },
  },
  {
    code: 'host-drained',
    when: 'after a drain',
    remedies: ['host drain --undo two'],
    async make() {
      const hosts = await PluginCluster.start();
      await hosts.openebs('host drain two');
      return { hosts };
    },
  },
  {
    code: 'host-unavailable',
    when: 'without volumes',
    remedies: ['host rm two'],
    async make() {
      const hosts = await PluginCluster.start();
      await hosts.lose('two');
      return { hosts };
    },
  },
  {
    code: 'host-unavailable',
    when: 'with a volume',
    remedies: ['host rm --force two'],
    async make() {
      const hosts = await PluginCluster.start();
      await hosts.create('two', 'db', 'data');
      await hosts.lose('two');
      return { hosts };
    },
  },
  {
    code: 'operation-unreadable',
    when: 'with half a record',
    remedies: ['operation cancel 0123456789ab'],
    async make() {
      const hosts = await PluginCluster.start();
      await hosts.put(keys.operation('0123456789ab'), '{"schema":1,"id":');
      return { hosts };
    },
  },
  {
    code: 'notification-failed',
    when: 'after its server was down',
    remedies: ['notify test ntfy', 'notify add ntfy'],
    async make() {
      const [hosts, server] = [await PluginCluster.start(), await startPingServer()];
      await hosts.follow(['docker', 'openebs', 'notify', 'add', 'ntfy'], 'one', `${server.url}/first`);
      const { key, value } = (await hosts.memory.get(ctx, keys.notification('ntfy')))!;
      const failure = { at: new Date().toISOString(), reason: 'it has answered with status 503' };
      await hosts.put(
        key,
        records.notification.encode({ ...records.notification.decode(key, value), failure }),
      );
      return { hosts, input: `${server.url}/second` };
    },
  },
  {
    code: 'notification-lost',
    when: 'after a restore',
    remedies: ['notify add ntfy', 'notify rm ntfy'],
    async make() {
      const [hosts, server] = [await PluginCluster.start(), await startPingServer()];
      const withoutUrl = records.notification.encode({ schema: 1, kind: 'ntfy', isForFailuresOnly: true });
      await hosts.put(keys.notification('ntfy'), withoutUrl);
      return { hosts, input: `${server.url}/topic` };
    },
  },
  { code: 'plugin-misnamed', test: 'hosts/wrong-host.test.ts' },
  { code: 'plugin-stopped', test: 'cluster/volume-states.test.ts' },
  { code: 'volume-lost', test: 'cluster/volume-states.test.ts' },
  { code: 'path-renamed', test: 'undo/mistakes.test.ts' },
  { code: 'container-waiting', test: 'waiting/containers.test.ts' },
  { code: 'container-held-back', test: 'waiting/containers.test.ts' },
  { code: 'container-io-errors', test: 'waiting/containers.test.ts' },
  { code: 'pool-image-full', test: 'monitoring/remedies.test.ts' },
  { code: 'ca-expiring', test: 'monitoring/remedies.test.ts' },
  { code: 'etcd-majority-lost', test: 'monitoring/remedies.test.ts' },
  { code: 'etcd-data-lost', test: 'members/lost-host.test.ts' },
];
