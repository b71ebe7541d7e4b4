/** The setting DATA_DIR, through boots, a missing disk, a new installation and a move. */
import { afterAll, beforeAll, expect, test } from 'vitest';
import { LONG_WAIT_MS, waitFor } from '../../support/exec.js';
import type { LabHost } from '../../support/lab.js';
import { registryStorage, repository, startRegistry } from '../../support/lab-seed.js';
import { INSTALL, startHostWithRegistry, type, typeOk } from '../../support/new-user.js';
import { blockOf } from '../../support/pages.js';
import { createVolume, inside, runOn, startIdle, untilUsable } from '../../support/product.js';

const DATA = '/mnt/disk/openebs';
const MOUNT_DISK = 'mount --bind /var/lib/disk /mnt/disk';
/** As systemd does for a line in /etc/fstab. */
const MOUNT_POOL =
  'mkdir -p /var/lib/openebs/pools/second; mount --bind /var/lib/second /var/lib/openebs/pools/second';
const UNINSTALL = '/var/lib/openebs-cli/uninstall.sh';

let host: LabHost;

beforeAll(async () => {
  host = await startHostWithRegistry({
    name: 'data',
    // Files in /var/lib decide what the next boot does.
    bootScript: `
      mount -t tmpfs mnt /mnt
      mkdir -p /mnt/disk /var/lib/disk
      [ -e /var/lib/no-disk ] || ${MOUNT_DISK}
      [ ! -e /var/lib/reset ] || rm -rf /var/lib/openebs /var/lib/openebs-cli /usr/local/lib/docker /var/lib/reset
      [ ! -e /var/lib/second ] || { ${MOUNT_POOL}; }`,
  });
});

afterAll(() => host.close());

const volumesIn = (directory: string) => host.shellOk(`find ${directory} -name disk.img | wc -l`);

async function reboot(before = 'true'): Promise<void> {
  await host.shellOk(`${before}; sync -f /var/lib`);
  await host.reboot();
}

/** Docker or the plugin starts it again, because of its restart policy. */
async function expectAppHasItsData(): Promise<void> {
  const read = () => inside(host, 'app', 'cat /data/note');
  const options = { timeoutMs: LONG_WAIT_MS, everyMs: 1000, ignoreErrors: true };
  expect(await waitFor('the container runs', read, options)).toBe('kept');
}

test('install.sh refuses a directory with other files, and installs nothing', async () => {
  await host.shellOk('touch /mnt/disk/photo');
  const { code, stderr } = await type(host, `${repository}/build/release/*/install.sh DATA_DIR=/mnt/disk/`);
  expect(code).toBe(2);
  expect(stderr).toEqual(expect.stringContaining(`such as ${DATA}. Nothing was changed`));
  expect(await host.ok('plugin', 'ls', '-q')).toBe('');
});

test('after docker plugin install with that directory, status says so, and set corrects it', async () => {
  await typeOk(host, `${INSTALL} DATA_DIR=/mnt/disk`);
  expect((await type(host, 'docker openebs status')).stderr).toContain('has other files (photo)');
  await typeOk(host, `docker openebs set DATA_DIR=${DATA}`);
  await createVolume(host, 'db', { size: '200M' });
  await startIdle(host, 'app', 'db', '--restart', 'always');
  await inside(host, 'app', 'echo kept >/data/note; sync /data/note /data');
  expect(await volumesIn(DATA)).toBe('1');
});

test('a pool that the plugin mounts does not appear in the data directory', async () => {
  await typeOk(host, 'docker openebs pool create fast --size 512M');
  await createVolume(host, 'quick', { size: '100M', pool: 'fast' });
  await runOn(host, 'quick', 'true');
  expect(await volumesIn('/var/lib/openebs')).toBe('2');
  expect(await volumesIn(DATA)).toBe('1');
  await typeOk(host, 'docker openebs volume rm --now quick; docker openebs pool rm fast');
});

test('another directory is refused, because it would hide the data', async () => {
  const { code, stderr } = await type(host, 'docker openebs set DATA_DIR=/mnt/disk/other');
  expect(code).toBe(2);
  expect(stderr).toEqual(expect.stringContaining('would hide'));
});

test('the data and the command are back after a boot that empties /var/lib, as on a NAS', async () => {
  await reboot('touch /var/lib/reset');
  await expectAppHasItsData();
  expect(await typeOk(host, 'docker openebs volume ls -q')).toBe('db\n');
});

test('the disk of a pool that the system mounts before the plugin starts stays visible', async () => {
  await host.shellOk(`mkdir /var/lib/second; ${MOUNT_POOL}`);
  await createVolume(host, 'cache', { size: '100M', pool: 'second' });
  await runOn(host, 'cache', 'echo cached >/data/note');
  await reboot();
  await expectAppHasItsData();
  expect(await runOn(host, 'cache', 'cat /data/note')).toBe('cached');
  await typeOk(
    host,
    'docker openebs volume rm --now cache; umount /var/lib/openebs/pools/second; rm -r /var/lib/second',
  );
  expect(await host.shellOk('grep pools/second /proc/self/mountinfo || true')).toBe('');
});

test('the plugin waits for a missing disk, says so, and continues when it is mounted', async () => {
  await reboot('touch /var/lib/no-disk');
  expect((await type(host, 'docker openebs status')).stderr).toContain(`was in ${DATA}`);
  expect(await host.shellOk('find /mnt/disk /var/lib/openebs -type f')).toBe('/var/lib/openebs/data-dir');
  await host.shellOk(`${MOUNT_DISK}; rm /var/lib/no-disk`);
  await expectAppHasItsData();
});

test('a new installation without the setting finds the data', async () => {
  await host.ok('rm', '-f', 'app');
  expect(await typeOk(host, UNINSTALL)).toContain(`stay in ${DATA}`);
  await reboot();
  await startRegistry(host, await registryStorage(() => Promise.reject(new Error('it is cached'))));
  await typeOk(host, INSTALL);
  await untilUsable(host);
  expect(await runOn(host, 'db', 'cat /data/note')).toBe('kept');
});

test('uninstall.sh --purge empties the directory, and leaves the rest of its disk', async () => {
  await typeOk(host, `${UNINSTALL} --purge`);
  expect(await host.shellOk('find /mnt/disk -mindepth 1 | sort')).toBe(`${DATA}\n/mnt/disk/photo`);
  expect(await host.shellOk('ls /var/lib | grep openebs || true')).toBe('');
});

test('the commands in recovery.md move the data of a host that has volumes', async () => {
  await typeOk(host, `${INSTALL}; docker openebs status`);
  await createVolume(host, 'db', { size: '200M' });
  await startIdle(host, 'app', 'db', '--restart', 'always');
  await inside(host, 'app', 'echo kept >/data/note');
  const move = blockOf('recovery', 'openebs-former');
  expect((await host.shell(move)).code, 'while containers of the plugin run').toBe(1);
  await host.stopEngine();
  await host.shellOk(move);
  await host.shellOk('rm -r /var/lib/openebs-former');
  await host.startEngine();
  await expectAppHasItsData();
  await untilUsable(host);
  expect(await typeOk(host, 'docker openebs status')).toContain('All is well.');
  expect(await volumesIn(DATA)).toBe('1');
});
