import { join } from 'node:path';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { waitFor } from '../../support/exec.js';
import type { LabHost } from '../../support/lab.js';
import {
  createVolume,
  disablePlugin,
  exchange,
  inside,
  runOn,
  startIdle,
  startProductHost,
} from '../../support/product.js';

let host: LabHost;

beforeAll(async () => {
  host = await startProductHost({ name: 'lost' });
  await createVolume(host, 'db');
  await runOn(host, 'db', 'echo kept > /data/kept; sync /data/kept');
  await createVolume(host, 'second');
  await startIdle(host, 'user', 'db');
});

afterAll(async () => {
  await host.close();
});

async function health(): Promise<{ problems: Readonly<Record<string, string>> }> {
  const [, text] = await exchange(join(host.run, 'openebs/admin.sock'), 'GET', '/v1/health');
  return JSON.parse(text) as { problems: Readonly<Record<string, string>> };
}

const volumes = () => host.ok('volume', 'ls', '--format', '{{.Driver}} {{.Name}}');
const both = 'openebs:latest db\nopenebs:latest second';

const losses: readonly (readonly [string, RegExp, string])[] = [
  ['only its log', /lost its data/, 'rm etcd/member/wal/*'],
  ['its log and its snapshots', /lost its data/, 'rm -f etcd/member/wal/* etcd/member/snap/*'],
  ['all files', /lost its data/, 'rm -r etcd/member'],
  // The plugin now has no sign of an earlier etcd. Only the volumes that it knows show that there was one.
  [
    "all files and the plugin's note that they existed",
    /knows 2 volume/,
    'rm -r etcd/member etcd-incarnation.json',
  ],
];

test.each(losses)(
  'while there are volumes, the plugin does not start an empty etcd in place of one that has lost %s',
  async (_, reason, loss) => {
    // Suspend the plugin, so that it cannot change files while they are copied, or restart etcd before its
    // files are deleted.
    const plugin = String(await host.pluginPid());
    await host.shellOk(`kill -STOP ${plugin}`);
    await host.shellOk('cd /var/lib/openebs; rm -rf /var/lib/saved; cp -a . /var/lib/saved');
    await host.ok('kill', 'openebs-etcd');
    await host.shellOk(
      `cd /var/lib/openebs; cp -a etcd/. /var/lib/saved/etcd; ${loss}; kill -CONT ${plugin}`,
    );
    await waitFor('the plugin reports the loss', async () =>
      Object.values((await health()).problems).some((problem) => reason.test(problem)),
    );
    expect((await host.docker('volume', 'create', '-d', 'openebs', 'new')).code).not.toBe(0);
    expect(await volumes()).toBe(both);
    // The mount can succeed or fail. But the engine must not create a local volume with this name.
    await host.docker('run', '--rm', '--network', 'none', '-v', 'second:/data', 'lab', 'true');
    expect(await volumes()).toBe(both);
    expect(await inside(host, 'user', 'cat /data/kept')).toBe('kept');
    await disablePlugin(host);
    await host.ok('kill', 'openebs-etcd').catch(() => undefined);
    await host.shellOk(
      'cd /var/lib/openebs; rm -rf etcd; cp -a /var/lib/saved/etcd /var/lib/saved/etcd-incarnation.json .',
    );
    await host.ok('plugin', 'enable', 'openebs');
    await waitFor(
      'the plugin reports no problem',
      async () => Object.keys((await health()).problems).length === 0,
      { ignoreErrors: true },
    );
    // Right after its start, the plugin may not have noticed yet that etcd starts as well.
    await waitFor('etcd accepts writes', () => createVolume(host, 'new').then(() => true), {
      ignoreErrors: true,
    });
    await host.ok('volume', 'rm', 'new');
    expect(await runOn(host, 'second', 'echo well > /data/well; cat /data/well')).toBe('well');
    expect(await inside(host, 'user', 'cat /data/kept')).toBe('kept');
  },
);
