import { mkdir, rename } from 'node:fs/promises';
import { join } from 'node:path';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { waitFor } from '../../support/exec.js';
import type { LabHost } from '../../support/lab.js';
import {
  createVolume,
  disablePlugin,
  inside,
  runOn,
  startIdle,
  startProductHost,
  statusOf,
} from '../../support/product.js';

let host: LabHost;

beforeAll(async () => {
  host = await startProductHost({ name: 'identity' }, { NODE_ID: 'rack-1' });
  await createVolume(host, 'db');
  await runOn(host, 'db', 'echo kept > /data/note');
});

afterAll(async () => {
  await host.close();
});

async function changeSettings(...settings: string[]): Promise<void> {
  await disablePlugin(host);
  await host.ok('plugin', 'set', 'openebs', ...settings);
  await host.ok('plugin', 'enable', 'openebs');
}

test('a new NODE_ID is rejected while volumes use the old one, and the error names the command to restore it', async () => {
  await startIdle(host, 'user', 'db');
  await changeSettings('NODE_ID=rack-2');
  const refused = await host.docker('run', '--rm', '-v', 'db:/data', 'lab', 'true');
  expect(refused.stderr).toContain('"rack-2"');
  expect(refused.stderr).toContain('volumes (db) use its former ID "rack-1"');
  expect(refused.stderr).toContain('docker plugin set openebs NODE_ID=rack-1');
  const create = await host.docker('volume', 'create', '-d', 'openebs', 'more');
  expect(create.stderr).toContain('"rack-1"');
  expect(await host.ok('volume', 'ls', '-q')).toBe('db');
  expect(await statusOf(host, 'db')).toMatchObject({
    node: 'rack-1',
    error: expect.stringContaining('rack-2') as string,
  });
  expect(await inside(host, 'user', 'cat /data/note')).toBe('kept');
  await changeSettings('NODE_ID=rack-1');
  expect(await runOn(host, 'db', 'cat /data/note')).toBe('kept');
  await host.ok('rm', '-f', 'user');
});

test('a host keeps its node ID if NODE_ID is cleared and the engine gets a new ID', async () => {
  const id = await host.ok('info', '--format', '{{.ID}}');
  await changeSettings('NODE_ID=');
  await host.stopEngine();
  await host.shellOk('rm -f /var/lib/docker/engine-id /etc/docker/key.json');
  await host.startEngine();
  expect(await host.ok('info', '--format', '{{.ID}}')).not.toBe(id);
  expect(await runOn(host, 'db', 'cat /data/note')).toBe('kept');
  expect(await statusOf(host, 'db')).toMatchObject({ node: 'rack-1', error: '' });
});

test('the plugin waits for the disk of its state directory at boot and does not create a second cluster', async () => {
  await host.shellOk('cp -a /var/lib/openebs/node.json /var/lib/node.json; sync /var/lib/node.json');
  await host.reboot(async () => {
    await rename(join(host.lib, 'openebs'), join(host.lib, 'away'));
    // A new disk contains this directory.
    await mkdir(join(host.lib, 'openebs', 'lost+found'), { recursive: true });
  });
  await waitFor('the plugin reports that its state is missing', () =>
    host.log().includes('/var/lib/openebs contains no data of the plugin, but this host has containers'),
  );
  expect(await host.shellOk('cd /var/lib/openebs; find . -type f')).toBe('');
  // The plugin creates its directories again at each try. The loop prevents `mv` from moving the state into
  // one of them.
  await host.shellOk(
    'until rm -rf /var/lib/openebs && mv -T /var/lib/away /var/lib/openebs; do test -d /var/lib/away; done',
  );
  expect(await runOn(host, 'db', 'cat /data/note')).toBe('kept');
  await host.shellOk('cmp /var/lib/node.json /var/lib/openebs/node.json');
});

test('a state directory that is a symbolic link is rejected with its path', async () => {
  await disablePlugin(host);
  await host.shellOk('mv /var/lib/openebs /var/lib/big; ln -s /var/lib/big /var/lib/openebs');
  await host.ok('plugin', 'enable', 'openebs');
  const refused = await host.docker('volume', 'create', '-d', 'openebs', 'more');
  expect(refused.stderr).toContain('/var/lib/openebs is a symbolic link');
  await host.shellOk('rm /var/lib/openebs; mv -T /var/lib/big /var/lib/openebs');
  expect(await runOn(host, 'db', 'cat /data/note')).toBe('kept');
});

test('after ETCD_PORT changes, etcd uses the new port with all its records, and the old port is free', async () => {
  const ports = async () =>
    (await host.shellOk('ss -Hltn | grep -oE "127.0.0.1:2[0-9]+" | sort')).split('\n');
  expect(await ports()).toEqual(['127.0.0.1:23790', '127.0.0.1:23791']);
  await changeSettings('ETCD_PORT=24790');
  await createVolume(host, 'more');
  expect(await ports()).toEqual(['127.0.0.1:24790', '127.0.0.1:24791']);
  expect(await runOn(host, 'db', 'cat /data/note')).toBe('kept');
  await host.ok('volume', 'rm', 'more');
});

test('the node ID can be changed when there are no volumes', async () => {
  await host.ok('volume', 'rm', 'db');
  await changeSettings('NODE_ID=rack-3');
  await createVolume(host, 'db');
  expect(await statusOf(host, 'db')).toMatchObject({ node: 'rack-3', error: '' });
  await host.ok('volume', 'rm', 'db');
});
