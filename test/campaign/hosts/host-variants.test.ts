/** The plugin on hosts and engines with an unusual setup. */
import { dirname } from 'node:path';
import { afterEach, expect, test } from 'vitest';
import { LONG_WAIT_MS, waitFor } from '../../support/exec.js';
import { checksOf, withCli } from '../../support/cli.js';
import { type LabHost, startLabHost } from '../../support/lab.js';
import {
  createVolume,
  inside,
  installPlugin,
  runOn,
  startIdle,
  startProductHost,
  statusOf,
} from '../../support/product.js';

let host: LabHost;

afterEach(async () => {
  await host.close();
});

/** Disables all storage tools of a host. The plugin must bring its own. */
const noStorageTools = `
  for tool in iscsiadm iscsid iscsi-ls tgtd tgtadm etcd qemu-storage-daemon qemu-img losetup fusermount fusermount3 \\
      blkid mkfs.ext4 mke2fs e2fsck fsck mkfs.xfs xfs_repair multipath perl; do
    for folder in /usr/local/sbin /usr/local/bin /usr/sbin /usr/bin; do
      [ ! -e $folder/$tool ] || mount --bind /dev/null $folder/$tool
    done
  done`;

test("volumes work, also after a reboot, on a host without storage tools and with the engine's data on another disk", async () => {
  host = await startProductHost({ name: 'bare', dataRoot: 'disk', bootScript: noStorageTools });
  expect((await host.shell('losetup --version')).code).not.toBe(0);
  expect(await host.ok('info', '--format', '{{.DockerRootDir}}')).toBe(host.dataRoot);
  for (const fs of ['ext4', 'xfs']) {
    await createVolume(host, fs, { fs });
    await runOn(host, fs, `echo ${fs} > /data/note`);
  }
  await startIdle(host, 'user', 'ext4', '--restart', 'always');
  await host.reboot();
  await waitFor(
    'the container has restarted with its volume',
    async () => (await inside(host, 'user', 'cat /data/note')) === 'ext4',
    { ignoreErrors: true },
  );
  expect(await runOn(host, 'xfs', 'cat /data/note')).toBe('xfs');
  await host.ok('rm', '-f', 'user');
  await host.ok('volume', 'rm', 'ext4', 'xfs');
});

test("the data plane does not depend on the engine's defaults for containers", async () => {
  host = await startProductHost({
    name: 'defaults',
    engineArgs: [
      ...['--icc=false', '--userland-proxy=false', '--init', '--no-new-privileges'],
      ...['--log-driver', 'none', '--default-ulimit', 'nofile=256:256', '--default-shm-size', '1m'],
      ...['--default-address-pool', 'base=10.200.0.0/16,size=24', '--default-cgroupns-mode', 'private'],
    ],
  });
  await createVolume(host, 'db');
  await runOn(host, 'db', 'echo kept > /data/note');
  const { id } = await statusOf(host, 'db');
  expect((await host.docker('logs', `openebs-target-${id}`)).stdout).toContain('ready');
  await host.stopEngine();
  await host.startEngine();
  expect(await runOn(host, 'db', 'cat /data/note')).toBe('kept');
  await host.ok('volume', 'rm', 'db');
});

test('volumes work on an engine with user namespaces', async () => {
  const maps = `
    echo daemon:100000:65536 >/run/subid
    for file in /etc/subuid /etc/subgid; do [ -e $file ] || touch $file; mount --bind /run/subid $file; done`;
  // Such an engine uses another data directory, so the prepared images and the prepared plugin cannot be
  // used.
  host = await startLabHost({
    name: 'userns',
    images: false,
    bootScript: maps + withCli(),
    engineArgs: ['--userns-remap', 'daemon'],
  });
  await installPlugin(host, { from: 'registry' });
  await createVolume(host, 'db');
  await createVolume(host, 'owned', { uid: '1000', gid: '1000' });
  const reference = await host.ok('image', 'ls', '--format', '{{.Repository}}:{{.Tag}}', 'openebs/dataplane');
  const run = (user: string, mount: string, script: string) =>
    host.ok(
      ...['run', '--rm', '--network', 'none', '-u', user, '-v', mount],
      ...['--entrypoint', '/bin/sh', reference, '-ec', script],
    );
  expect(await run('0', 'db:/data', 'echo mapped >/data/note; cat /proc/self/uid_map')).toMatch(
    /^0\s+100000\s/,
  );
  // The image has /mnt, so Docker copies its owner into the empty volume first.
  expect(await run('1000', 'owned:/mnt', 'echo mapped >/mnt/note; stat -c %u:%g /mnt')).toBe('1000:1000');
  // As docs/install.md says for volumes from before userns-remap.
  await host.ok(
    'run',
    '--rm',
    '--network',
    'none',
    '--userns=host',
    '-v',
    'owned:/data',
    '--entrypoint',
    'chown',
    reference,
    '-R',
    '100000:100000',
    '/data',
  );
  expect(await run('0', 'owned:/data', 'stat -c %u:%g /data/note')).toBe('0:0');
  expect((await checksOf(host)).get('userns-remap')).toMatch(/^ok root in containers is 100000:100000/);
  await host.ok('volume', 'rm', 'db');
});

test('a bind mount below the Mountpoint of a volume that is not mounted fails, also after a reboot', async () => {
  host = await startProductHost({ name: 'below' });
  await createVolume(host, 'db', { size: '100M' });
  await startIdle(host, 'user', 'db');
  const mountpoint = await host.ok('volume', 'inspect', '--format', '{{.Mountpoint}}', 'db');
  const write = (source: string) =>
    host.docker('run', '--rm', '--network', 'none', '-v', `${source}:/bound`, 'lab', 'touch', '/bound/file');
  const expectRefused = async () => {
    for (const source of [mountpoint, `${mountpoint}/below`])
      expect((await write(source)).stderr).toMatch(/file exists/);
  };
  expect(await write(`${mountpoint}/below`)).toMatchObject({ code: 0 });
  await host.ok('rm', '-f', 'user');
  await expectRefused();
  await host.reboot();
  await expectRefused();
  expect(await runOn(host, 'db', 'ls /data/below')).toBe('file');
  await host.ok('volume', 'rm', 'db');
  await waitFor(
    'the mountpoint is gone',
    async () => (await host.shell(`test -e ${dirname(mountpoint)}`)).code === 1,
    { timeoutMs: LONG_WAIT_MS },
  );
});
