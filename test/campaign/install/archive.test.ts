/**
 * Installs and removes the release archive on a host that has Docker, but neither Node nor this source code.
 * registry.test.ts upgrades a plugin, and removes it without its data. upgrades.test.ts has the upgrades
 * from an archive.
 */
import { afterAll, beforeAll, expect } from 'vitest';
import type { LabHost } from '../../support/lab.js';
import { startHostWithRelease, type } from '../../support/new-user.js';
import { createVolume, runOn, startIdle, statusOf } from '../../support/product.js';
import { createSequence } from '../../support/sequence.js';

let host: LabHost;

beforeAll(async () => {
  host = await startHostWithRelease();
});

afterAll(async () => {
  await host.close();
});

const sh = (script: string) => type(host, script);
const step = createSequence();

step('install.sh installs the plugin with the given settings, and volumes work', async () => {
  const { code, stdout, stderr } = await sh('/var/lib/release/install.sh NODE_ID=rack-1 CLUSTER_API=on');
  expect(code, stdout + stderr).toBe(0);
  expect(stdout).toContain('docker volume create -d openebs');
  await createVolume(host, 'db');
  expect((await sh('docker --context openebs volume ls -q')).stdout).toMatch(/^db$/m);
  await runOn(host, 'db', 'echo kept > /data/note');
  expect(await statusOf(host, 'db')).toMatchObject({ node: 'rack-1', error: '' });
  expect((await sh('docker openebs status')).stdout).toContain('All is well.');
});

step('install.sh restores the previous settings if the plugin does not start with the new ones', async () => {
  const { code, stderr } = await sh('/var/lib/release/install.sh DEFAULT_SIZE=3X');
  expect(code).toBe(1);
  expect(stderr).toEqual(expect.stringMatching(/DEFAULT_SIZE=3X.*The previous settings are restored/));
  expect(await runOn(host, 'db', 'cat /data/note')).toBe('kept');
});

step('uninstall.sh refuses while a volume is in use', async () => {
  await startIdle(host, 'database', 'db');
  const refused = await sh('/var/lib/release/uninstall.sh');
  expect(refused).toMatchObject({
    code: 1,
    stderr: expect.stringContaining('docker stop database') as string,
  });
  await host.ok('rm', '-f', 'database');
});

step(
  'uninstall.sh --purge deletes the volumes, but keeps files that a user has mounted in the pools directory',
  async () => {
    await host.ok('create', '--name', 'stopped', '-v', 'db:/data', 'lab');
    // In the place of a pool, the user has mounted a folder of the same disk.
    await host.shellOk(`
    mkdir -p '/var/lib/my files' '/var/lib/openebs/pools/my files'
    echo kept >'/var/lib/my files/note'
    mount --bind '/var/lib/my files' '/var/lib/openebs/pools/my files'`);
    const elsewhere = await sh('DOCKER_HOST=tcp://127.0.0.1:1 /var/lib/release/uninstall.sh --purge');
    expect(elsewhere.code).toBe(1);
    expect(elsewhere.stderr).toEqual(expect.stringContaining('not the one on this host'));
    expect(await runOn(host, 'db', 'cat /data/note')).toBe('kept');
    // The engine does not list the volumes of a disabled plugin.
    await host.ok('plugin', 'disable', '--force', 'openebs');
    const { code, stdout, stderr } = await sh('/var/lib/release/uninstall.sh --purge');
    expect(code, stdout + stderr).toBe(0);
    expect(await host.ok('ps', '-aq')).toBe('');
    expect(await host.shellOk('find /var/lib/openebs -type f')).toBe('/var/lib/openebs/pools/my files/note');
  },
);
