/** Starts several hosts with the plugin that share one external etcd. */
import { waitFor } from './exec.js';
import { type LabHost, type LabOptions, type LabProcess, startLabHost } from './lab.js';
import { installPlugin, recordsOf } from './product.js';

export interface Cluster {
  /** The last host runs etcd: do not cut it off or power it off. */
  readonly hosts: readonly LabHost[];
  stopEtcd(): Promise<void>;
  startEtcd(): Promise<void>;
  close(): Promise<void>;
}

export async function startCluster(
  names: readonly string[],
  settingsOf: (host: LabHost) => Readonly<Record<string, string>> = () => ({}),
  options: LabOptions = {},
): Promise<Cluster> {
  const hosts: LabHost[] = [];
  let etcd: LabProcess | undefined;
  const startEtcd = async (on: LabHost): Promise<void> => {
    const url = `http://${on.address}:2379`;
    const urls = ['--listen-client-urls', url, '--advertise-client-urls', url];
    etcd = on.spawn('/usr/bin/etcd', ['--data-dir', '/var/lib/shared-etcd', ...urls]);
    await waitFor('etcd serves', () => /serving (insecure )?client requests/.test(etcd?.output() ?? ''));
  };
  const close = async (): Promise<void> => {
    await Promise.all(hosts.map((host) => host.close()));
  };
  try {
    for (const name of names) hosts.push(await startLabHost({ ...options, name, plugin: true }));
    const etcdHost = hosts.at(-1)!;
    await startEtcd(etcdHost);
    for (const host of hosts) {
      const settings = { ETCD_ENDPOINTS: `http://${etcdHost.address}:2379`, TARGET_ADDRESS: host.address };
      await installPlugin(host, { settings: { ...settings, ...settingsOf(host) } });
    }
    await untilAlive(etcdHost, hosts.length);
    return {
      hosts,
      stopEtcd: async () => etcd?.stop(),
      startEtcd: () => startEtcd(etcdHost),
      close,
    };
  } catch (reason) {
    const log = hosts.map((host) => host.log().split('\n').slice(-10).join('\n')).join('\n');
    await close();
    throw new Error(`${String(reason)}\nend of each engine's log:\n${log}`);
  }
}

/** Waits until exactly `count` nodes have a heartbeat. */
export async function untilAlive(host: LabHost, count: number): Promise<void> {
  await waitFor(
    `${String(count)} nodes are alive`,
    async () => {
      const entries = await recordsOf(host);
      return entries.filter(({ key }) => key.startsWith('/openebs/alive/')).length === count;
    },
    { ignoreErrors: true },
  );
}
