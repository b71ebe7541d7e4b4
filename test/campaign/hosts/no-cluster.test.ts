/** CLUSTER=none: a single host that keeps its records in a file, without etcd. */
import { existsSync, readdirSync, readFileSync, renameSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, expect, test } from 'vitest';
import type { ClusterMessage } from '../../../src/admin/messages/cluster.js';
import { LONG_WAIT_MS, waitFor } from '../../support/exec.js';
import type { LabHost } from '../../support/lab.js';
import { repository } from '../../support/lab-seed.js';
import {
  askAdmin,
  createVolume,
  disablePlugin,
  inside,
  listeningPorts,
  recordsOf,
  runOn,
  startIdle,
  startProductHost,
  statusOf,
  tryOn,
} from '../../support/product.js';

let host: LabHost;

beforeAll(async () => {
  host = await startProductHost({ name: 'alone' }, { CLUSTER: 'none' });
  await createVolume(host, 'db');
  await runOn(host, 'db', 'echo kept > /data/note; sync /data/note');
});

afterAll(async () => {
  await host.close();
});

const state = () => join(host.lib, 'openebs/local/state');
const etcds = () => host.ok('ps', '-aq', '--filter', 'label=openebs.role=etcd');
const volumes = () => host.ok('volume', 'ls', '-q');
const status = () => host.shell(`node ${repository}/build/docker-openebs openebs status --verbose`);
const cluster = async () => JSON.parse(await askAdmin(host, '/v1/cluster')) as ClusterMessage;
const problems = async () =>
  Object.values(
    (JSON.parse(await askAdmin(host, '/v1/health')) as { problems: Record<string, string> }).problems,
  );

/** Reads the records that do not change when the plugin, the engine or the host restarts. */
/** Each attachment changes `lastUse`. */
async function permanentRecords() {
  const all = await recordsOf(host);
  return all
    .filter(({ key }) => /^\/openebs\/(cluster$|volumes\/|targets\/)/.test(key))
    .map(({ key, value }) => ({ key, value: { ...(value as object), nonce: '', lastUse: null } }));
}

async function registered(name: string): Promise<unknown[]> {
  const found = await recordsOf(host, '/openebs/services/');
  return found.filter(({ key }) => key.startsWith(`/openebs/services/${name}/`));
}

async function changeSettings(...settings: string[]): Promise<void> {
  await disablePlugin(host);
  await host.ok('plugin', 'set', 'openebs', ...settings);
  await host.ok('plugin', 'enable', 'openebs');
}

const checkVolumes = async () => {
  await waitFor('the plugin reports no problem', async () => (await problems()).length === 0, {
    ignoreErrors: true,
  });
  await createVolume(host, 'more', { size: '200M' });
  // An engine can drop the mounts of a plugin that has just started. The plugin notices this within seconds
  // and restarts.
  await waitFor(
    'a container has written',
    async () => {
      const { stdout, stderr } = await tryOn(host, 'more', 'echo well > /data/x; cat /data/x');
      if (stdout.trim() !== 'well') expect.fail(stderr + stdout);
      return true;
    },
    { everyMs: 1000 },
  );
  await host.ok('volume', 'rm', 'more');
};

test('volumes and the registrator work without etcd', async () => {
  expect(await statusOf(host, 'db')).toMatchObject({ state: 'ready', error: '' });
  await host.ok(
    'run',
    '-d',
    '--name',
    'web',
    '--restart',
    'always',
    '-p',
    '18080:80',
    '-v',
    'db:/data',
    'lab',
  );
  await waitFor('the container is registered', async () => (await registered('lab')).length === 1);
  const kept = (await recordsOf(host)).map(({ key }) => key.split('/').slice(0, 3).join('/'));
  for (const kind of [
    'cluster',
    'nodes',
    'alive',
    'volumes',
    'targets',
    'events',
    'inventory',
    'objects',
    'services',
    'vsms',
  ]) {
    expect(kept).toContain(`/openebs/${kind}`);
  }
  expect(await etcds()).toBe('');
  expect(await listeningPorts(host)).not.toContain('23790');
  expect(readdirSync(join(host.lib, 'openebs/etcd'))).toEqual([]);
  expect(existsSync(join(host.lib, 'openebs/certificates'))).toBe(false);
  expect((await cluster()).etcd).toMatchObject({ none: true, own: false, endpoints: [], usable: true });
  const shown = await status();
  expect(shown.stdout).toMatch(
    /^All is well[^]*none: this host has no cluster and keeps its records in a file\n/,
  );
  expect(await host.shellOk('find /var/lib/openebs/local -type f ! -perm 600')).toBe('');
});

test('volumes, records and registrations survive restarts and crashes of the plugin, the engine and the host', async () => {
  const before = await permanentRecords();
  expect(before.map(({ key }) => key)).toContain('/openebs/volumes/db');
  const again: [string, () => Promise<unknown>][] = [
    ['plugin killed', () => host.killPlugin()],
    ['plugin disabled', () => changeSettings('LOG_LEVEL=debug')],
    ['reboot', () => host.reboot()],
    [
      'orderly reboot',
      async () => {
        await host.stopEngine();
        await host.reboot();
      },
    ],
  ];
  for (const [what, start] of again) {
    await start();
    await waitFor(
      `${what}: the container is registered`,
      async () => (await registered('lab')).length === 1,
      { timeoutMs: LONG_WAIT_MS, ignoreErrors: true },
    );
    expect(await inside(host, 'web', 'cat /data/note'), what).toBe('kept');
    expect(await permanentRecords(), what).toEqual(before);
    await checkVolumes();
    const alive = (await recordsOf(host, '/openebs/alive/')).length;
    expect(alive, what).toBe(1);
  }
  expect(await etcds()).toBe('');
});

test('the registration of a container is removed even if the container ended while the plugin was disabled', async () => {
  await disablePlugin(host);
  await host.ok('rm', '-f', 'web');
  await host.ok('plugin', 'enable', 'openebs');
  await waitFor('the registration is removed', async () => (await registered('lab')).length === 0, {
    ignoreErrors: true,
  });
  const events = await recordsOf(host, '/openebs/events/');
  expect(JSON.stringify(events)).toContain('"web"');
});

test('CLUSTER=etcd is rejected while volumes are recorded in the state file, and the error names the command to restore CLUSTER=none', async () => {
  await startIdle(host, 'user', 'db');
  await changeSettings('CLUSTER=etcd');
  const why =
    /CLUSTER=etcd, but 1 volume\(s\) are recorded in \/var\/lib\/openebs\/local, .*openebs CLUSTER=none/;
  await waitFor(
    'the plugin reports the problem',
    async () => (await problems()).some((problem) => why.test(problem)),
    { ignoreErrors: true },
  );
  expect((await host.docker('volume', 'create', '-d', 'openebs', 'new')).stderr).toMatch(why);
  expect(await volumes()).toBe('db');
  expect(await inside(host, 'user', 'cat /data/note')).toBe('kept');
  expect((await status()).stdout).toMatch(why);
  expect(await etcds()).toBe('');
  await changeSettings('CLUSTER=none');
  await host.ok('rm', '-f', 'user');
  await checkVolumes();
  expect(await runOn(host, 'db', 'cat /data/note')).toBe('kept');
});

test('a damaged state file is reported, known volumes are still listed, and the restored file is used again', async () => {
  await disablePlugin(host);
  const whole = readFileSync(state());
  const garbled = Buffer.from(whole);
  garbled[100]! ^= 1;
  writeFileSync(state(), garbled);
  await host.ok('plugin', 'enable', 'openebs');
  await waitFor(
    'the plugin reports the problem',
    async () =>
      (await problems()).some((problem) => problem.includes('/var/lib/openebs/local/state: it is damaged')),
    { ignoreErrors: true },
  );
  expect((await host.docker('volume', 'create', '-d', 'openebs', 'new')).stderr).toContain('is damaged');
  expect(await volumes()).toBe('db');
  expect(await statusOf(host, 'db')).toMatchObject({ state: 'ready' });
  const shown = await status();
  expect(shown.code).toBe(1);
  expect(shown.stdout).toMatch(/state of this host: .*is damaged[\s\S]*NOT USABLE/);
  writeFileSync(`${state()}.whole`, whole);
  renameSync(`${state()}.whole`, state());
  await checkVolumes();
  expect(await runOn(host, 'db', 'cat /data/note')).toBe('kept');
});

test('a missing state file is not replaced by an empty one while there are volumes', async () => {
  await disablePlugin(host);
  await host.shellOk('mv /var/lib/openebs/local /var/lib/saved');
  await host.ok('plugin', 'enable', 'openebs');
  const why = 'the file in /var/lib/openebs/local has no record of the cluster, but this host knows 1 volume';
  await waitFor(
    'the plugin reports the problem',
    async () => (await problems()).some((problem) => problem.includes(why)),
    { ignoreErrors: true },
  );
  expect((await host.docker('volume', 'create', '-d', 'openebs', 'new')).stderr).toContain(why);
  expect(await volumes()).toBe('db');
  await disablePlugin(host);
  await host.shellOk('rm -r /var/lib/openebs/local; mv /var/lib/saved /var/lib/openebs/local');
  await host.ok('plugin', 'enable', 'openebs');
  await checkVolumes();
});

test('CLUSTER can be changed in both directions, but not while volumes are recorded in etcd', async () => {
  await host.ok('volume', 'rm', 'db');
  await changeSettings('CLUSTER=etcd');
  await checkVolumes();
  expect(await etcds()).not.toBe('');
  await createVolume(host, 'db', { size: '200M' });
  await runOn(host, 'db', 'echo etcd > /data/note; sync /data/note');
  await changeSettings('CLUSTER=none');
  const why = /CLUSTER=none, but 1 volume\(s\) are recorded in etcd, .*openebs CLUSTER=etcd/;
  await waitFor(
    'the plugin reports the problem',
    async () => (await problems()).some((problem) => why.test(problem)),
    { ignoreErrors: true },
  );
  expect((await host.docker('volume', 'create', '-d', 'openebs', 'new')).stderr).toMatch(why);
  expect(await volumes()).toBe('db');
  expect(await etcds()).not.toBe('');
  await changeSettings('CLUSTER=etcd');
  await checkVolumes();
  expect(await runOn(host, 'db', 'cat /data/note')).toBe('etcd');
  await host.ok('volume', 'rm', 'db');
  await changeSettings('CLUSTER=none');
  await checkVolumes();
  expect(await etcds()).toBe('');
});

test('CLUSTER=none together with settings for etcd is rejected, and the error names both settings', async () => {
  await disablePlugin(host);
  await host.ok('plugin', 'set', 'openebs', 'ETCD_ENDPOINTS=http://127.0.0.1:2379');
  expect((await host.docker('plugin', 'enable', 'openebs')).code).not.toBe(0);
  expect(host.log()).toMatch(/CLUSTER=none uses no etcd.*\\n.*ETCD_ENDPOINTS/);
});
