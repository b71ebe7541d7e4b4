/** Both ways of installing, on a host without FUSE whose /usr is read-only. */
import { afterAll, beforeAll, expect, test } from 'vitest';
import { cliFolder, untilStatus } from '../../support/cli.js';
import type { LabHost } from '../../support/lab.js';
import { registryName, repository } from '../../support/lab-seed.js';
import { INSTALL, startHostWithRegistry, type, typeOk } from '../../support/new-user.js';
import { blockOf } from '../../support/pages.js';
import { createVolume, inside, runOn, startIdle } from '../../support/product.js';
import { followRemedy } from '../../support/remedies.js';

const INSTALL_SH = `${repository}/build/release/*/install.sh`;
/** The host shares the home directory of this machine. */
const AT_HOME = 'export HOME=/run/home DOCKER_CONFIG=/run/home/.docker';

let host: LabHost;

beforeAll(async () => {
  host = await startHostWithRegistry({
    name: 'wrong',
    missingDevices: ['fuse'],
    bootScript: 'mount -o remount,bind,ro /usr/local/lib',
  });
});

afterAll(() => host.close());

test('install.sh names each failed check, and installs nothing', async () => {
  await host.shellOk('mkdir /var/lib/openebs; mount -t tmpfs memory /var/lib/openebs');
  const { code, stderr } = await type(host, INSTALL_SH);
  await host.shellOk('umount /var/lib/openebs');
  expect(code).toBe(1);
  expect(stderr).toEqual(expect.stringMatching(/FAIL FUSE[^]*modprobe fuse[^]*in memory/));
  expect(await host.ok('plugin', 'ls', '-q')).toBe('');
});

test('after an installation with a wrong value, the command names it, and corrects it', async () => {
  const command = '/var/lib/openebs-cli/docker-openebs';
  expect((await type(host, `${INSTALL} DEFAULT_SIZE=50GBs`)).stderr).toContain('dial unix');
  expect((await type(host, `${command} status`)).stderr).toMatch(/does not start[^]*DEFAULT_SIZE/);
  expect((await type(host, `${command} doctor`)).stdout).toMatch(/FAIL plugin[^]*DEFAULT_SIZE/);
  await typeOk(host, `${command} set DEFAULT_SIZE=50G`);
});

test('after docker plugin install, the first volume and status say what the host lacks', async () => {
  const created = await host.docker('volume', 'create', '-d', 'openebs', 'db');
  expect(created.code).toBe(1);
  expect(created.stderr).toEqual(expect.stringContaining('modprobe fuse'));
  const status = await type(host, '/var/lib/openebs-cli/docker-openebs status');
  expect(status.code).toBe(1);
  expect(status.stdout).toEqual(expect.stringContaining('/dev/fuse is missing'));
});

test("the line in the plugin's log is that of install.md, and gives the command", async () => {
  const line = blockOf('install', 'ln -sf').trim();
  expect(host.log()).toContain(line);
  expect(await typeOk(host, `${AT_HOME}; ${line}; docker openebs version`)).toContain('on host wrong');
});

test('the remedy works without a restart', async () => {
  await host.shellOk(`
    mknod -m 666 /dev/fuse c 10 229
    mkdir -p /run/docker-config/cli-plugins; ln -s /var/lib/openebs-cli/docker-openebs /run/docker-config/cli-plugins/`);
  await createVolume(host, 'db', { size: '200M' });
  await untilStatus(host, 'all is well', ({ healthy }) => healthy);
});

test('docker plugin rm -f under a running container loses no data', async () => {
  await startIdle(host, 'app', 'db');
  await inside(host, 'app', 'echo kept >/data/note');
  await host.ok('plugin', 'rm', '-f', 'openebs');
  expect(await inside(host, 'app', 'cat /data/note')).toBe('kept');
  await host.ok('rm', '-f', 'app');
  expect(await typeOk(host, INSTALL_SH)).toContain('ln -sf /var/lib/openebs-cli/docker-openebs');
  expect(await runOn(host, 'db', 'cat /data/note')).toBe('kept');
});

test('set restores a setting with which the plugin does not start', async () => {
  const { code, stderr } = await type(host, 'docker openebs set REGISTER_COMMAND=maybe');
  expect(code).toBe(1);
  expect(stderr).toEqual(expect.stringMatching(/The previous settings are restored[^]*"yes"/));
});

test('a second installation, without the alias, waits and is reported until it is removed', async () => {
  await typeOk(host, INSTALL.replace('--alias openebs ', ''));
  const { code, stdout } = await type(host, 'docker openebs status');
  expect(code).toBe(1);
  expect(stdout).toEqual(expect.stringContaining('is a second installation'));
  const created = await host.docker('volume', 'create', '-d', registryName, 'twice');
  expect(created.code).toBe(1);
  expect(created.stderr).toEqual(expect.stringContaining('is installed twice'));
  await followRemedy([host], 'plugin-misnamed');
  expect(await runOn(host, 'db', 'cat /data/note')).toBe('kept');
});

test('REGISTER_COMMAND=no removes the command', async () => {
  await host.shellOk('mount -o remount,bind,rw /usr/local/lib');
  await typeOk(host, 'docker openebs set REGISTER_COMMAND=yes');
  expect(await host.shellOk(`ls ${cliFolder}`)).toBe('docker-openebs');
  await typeOk(host, 'docker openebs set REGISTER_COMMAND=no');
  expect(await host.shellOk(`ls ${cliFolder}; ls /var/lib | grep openebs`)).toBe('openebs');
});
