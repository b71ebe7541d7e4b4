/** An RBD image that exists becomes a volume with all its files, and is never formatted. */
import { chmodSync, chownSync, mkdirSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, expect, it } from 'vitest';
import { installCephClient } from '../../support/ceph-client.js';
import { addCephPool, type LabCeph, startCeph } from '../../support/ceph.js';
import { openebs, openebsOk, untilStatus, withCli } from '../../support/cli.js';
import { killAt, startCrashHost } from '../../support/crash.js';
import { execOk, waitFor } from '../../support/exec.js';
import { closeAll } from '../../support/forming.js';
import type { LabHost } from '../../support/lab.js';
import { createVolume, runOn, startProductHost, statusOf, untilUsable } from '../../support/product.js';

let ceph: LabCeph;
let host: LabHost;
const others: LabHost[] = [];

beforeAll(async () => {
  ceph = await startCeph();
  const files = join(ceph.dir, 'files');
  // A directory named like the one that containers get must move too.
  mkdirSync(join(files, 'data'), { recursive: true });
  for (const name of ['orders', '.hidden', 'data/inner']) writeFileSync(join(files, name), `${name}\n`);
  chownSync(join(files, 'orders'), 70, 71);
  chmodSync(join(files, 'orders'), 0o640);
  host = await startCrashHost({ name: 'one', bootScript: withCli() });
  await installCephClient(host);
  await addCephPool(ceph, [host]);
});

afterAll(async () => {
  await closeAll([host, ...others]);
  await ceph.close();
});

const EXT4 = 'mkfs.ext4 -q -E root_owner=70:71 -d files image';
const SHOW = 'cd /data; cat orders .hidden data/inner; stat -c %u:%g:%a orders';
const SHOWN = 'orders\n.hidden\ndata/inner\n70:71:640';

/** @param script fills the file `image` */
async function makeImage(name: string, script: string, size = '64M', ...more: string[]): Promise<void> {
  await execOk('sh', ['-ec', `cd ${ceph.dir}; truncate -s ${size} image; ${script}`]);
  await ceph.rbd('import', '--no-progress', ...more, '/var/lib/ceph/image', name);
  rmSync(join(ceph.dir, 'image'));
}

const importImage = (name: string, more = '') =>
  openebs(host, `volume import ${name} --rbd-image ${name} ${more}`);
const imported = (name: string) => openebsOk(host, `volume import ${name} --rbd-image ${name}`);
const checksumOf = async (image: string) =>
  (await ceph.run('sh', '-c', `rbd export --no-progress ${image} - | sha256sum`)).stdout;

it.each([
  ['ext4', 'ext4', EXT4, '64M'],
  ['ext3', 'ext4', 'mkfs.ext3 -q -b 1024 -d files image', '64M'],
])('keeps the files of an image with %s', async (name, fs, script, size) => {
  expect((await importImage(name, '--dry-run')).stderr).toContain('does not exist');
  await makeImage(name, script, size);
  expect((await importImage(name, '--dry-run')).stdout).toContain('gets a new name');
  expect(await openebsOk(host, 'volume ls -q')).not.toContain(name);
  await imported(name);
  expect(await statusOf(host, name)).toMatchObject({ fs, pool: 'ceph', state: 'ready', error: '' });
  expect(await runOn(host, name, SHOW)).toBe(SHOWN);
});

it('takes an xfs without the feature exclusive-lock, as the driver in the kernel has used it', async () => {
  writeFileSync(join(ceph.dir, 'prototype'), 'x\n0 0\nd--750 70 71\norders ---640 70 71 files/orders\n$\n');
  await makeImage('old', 'mkfs.xfs -q -i nrext64=0 -p prototype image', '320M', '--image-feature=layering');
  await imported('old');
  expect(await runOn(host, 'old', 'cat /data/orders; stat -c %u:%g:%a /data')).toBe('orders\n70:71:750');
  await openebsOk(host, 'volume resize old 512M');
  expect(Number(await runOn(host, 'old', 'df -m --output=size /data | tail -n 1'))).toBeGreaterThan(400);
});

it('is a volume like any other afterwards, and the same command changes nothing', async () => {
  await makeImage('shop', EXT4);
  await ceph.rbd('snap', 'create', 'shop@theirs');
  await imported('shop');
  await openebsOk(host, 'snapshot create shop first');
  await runOn(host, 'shop', 'rm /data/orders');
  await host.ok('volume', 'create', '-d', 'openebs', '-o', 'from=shop@first', 'copy');
  expect(await runOn(host, 'copy', SHOW)).toBe(SHOWN);
  await openebsOk(host, 'snapshot rollback shop@first --yes');
  await imported('shop');
  await host.ok('volume', 'rm', 'shop');
  await openebsOk(host, 'volume restore shop');
  expect(await runOn(host, 'shop', SHOW)).toBe(SHOWN);
  expect(await ceph.rbd('snap', 'ls', `openebs-${(await statusOf(host, 'shop')).id}`)).toContain('theirs');
});

it('refuses what it cannot mount, and leaves name and bytes of the image', async () => {
  await makeImage('blank', 'true');
  await makeImage('noise', 'dd if=/dev/urandom of=image bs=1M count=1 conv=notrunc status=none');
  await makeImage('disk', 'mkfs.ext4 -q -E offset=1048576 -d files image 32M');
  await makeImage('btrfs', 'mkfs.btrfs -q --rootdir files image', '256M');
  await makeImage('tiny', 'true', '4K');
  await makeImage('odd', EXT4, String(2 ** 26 + 512));
  await makeImage('good', EXT4);
  await makeImage('template', EXT4);
  await ceph.rbd('snap', 'create', 'template@base');
  await ceph.rbd('snap', 'protect', 'template@base');
  await createVolume(host, 'taken', { pool: 'ceph' });
  const images = ['blank', 'noise', 'disk', 'btrfs', 'odd', 'good'];
  const look = () =>
    Promise.all([ceph.rbd('ls'), host.ok('volume', 'ls', '-q'), ...images.map((name) => checksumOf(name))]);
  const before = await look();
  const refusals = [
    ...['blank', 'noise', 'disk', 'btrfs', 'tiny'].map((name) => [
      `new --rbd-image ${name}`,
      'never formats',
    ]),
    ['new --rbd-image odd', 'rbd resize'],
    ['new --rbd-image template', 'protected snapshot'],
    ['new --rbd-image absent', 'does not exist'],
    ['new --rbd-image docker/good', 'only the name'],
    ['new --rbd-image good -o fs=xfs', 'stays as it is'],
    ['new --rbd-image good -o colour=red', 'colour'],
    ['new --rbd-image good -o pool=default', 'no Ceph pool'],
    ['taken --rbd-image good', 'taken'],
    [`new --rbd-image openebs-${(await statusOf(host, 'taken')).id}`, 'belongs to volume taken'],
  ];
  for (const [words = '', text = ''] of refusals) {
    const { code, stderr } = await openebs(host, `volume import ${words}`);
    expect.soft(stderr, words).toContain(text);
    expect.soft(code, words).not.toBe(0);
  }
  expect(await look()).toEqual(before);
});

it('names an immutable file that cannot move, and mounts the others', async () => {
  await makeImage('locked', `${EXT4}; debugfs -w -R 'set_inode_field .hidden flags 0x80010' image`);
  expect(await imported('locked')).toContain('cannot move: ".hidden"');
  expect(await runOn(host, 'locked', 'ls -A /data')).toBe('data\norders');
});

it('refuses an image that another client has open', async () => {
  await makeImage('busy', EXT4);
  const stop = join(ceph.dir, 'stop');
  const watch = ceph.run('sh', '-c', 'until [ -e /var/lib/ceph/stop ]; do sleep 0.2; done | rbd watch busy');
  try {
    await waitFor('it is open', async () => (await ceph.rbd('status', 'busy')).includes('watcher='));
    expect((await importImage('busy')).stderr).toContain('is in use by');
  } finally {
    writeFileSync(stop, '');
    await watch;
  }
  await imported('busy');
});

it('does not format an image whose file system is damaged', async () => {
  const damage = 'dd if=/dev/zero of=image bs=1 seek=1024 count=48 conv=notrunc status=none';
  await makeImage('damaged', `${EXT4}; ${damage}`);
  const before = await checksumOf('damaged');
  expect((await importImage('damaged')).stderr).toContain('its first mount has failed');
  await expect(runOn(host, 'damaged', 'true')).rejects.toThrow();
  expect(await checksumOf(`openebs-${(await statusOf(host, 'damaged')).id}`)).toBe(before);
});

it.each([
  ['renamed', 'before imported image is renamed'],
  ['moved', 'after imported file was moved'],
] as const)('is finished by the same command after a crash (%s)', async (name, point) => {
  await makeImage(name, EXT4);
  await killAt(host, point, () => importImage(name));
  await untilUsable(host);
  await imported(name);
  expect(await runOn(host, name, SHOW)).toBe(SHOWN);
  await host.ok('volume', 'rm', name);
});

it('a new cluster takes the pool of a lost one only by force, and imports its volumes', async () => {
  await createVolume(host, 'db', { pool: 'ceph', size: '320M', fs: 'xfs' });
  await runOn(host, 'db', 'echo order >/data/file');
  await openebsOk(host, 'volume resize db 400M');
  await openebsOk(host, 'snapshot create db first');
  const image = `openebs-${(await statusOf(host, 'db')).id}`;
  await host.powerOff();
  const next = await startProductHost({ name: 'next', bootScript: withCli() });
  others.push(next);
  await installCephClient(next);
  await expect(addCephPool(ceph, [next])).rejects.toThrow('belongs to another cluster');
  await addCephPool(ceph, [next], { force: true });
  await untilStatus(next, 'it reports the images', (status) =>
    JSON.stringify(status).includes(`volume import NAME --rbd-image ${image}`),
  );
  await openebsOk(next, `volume import db --rbd-image ${image}`);
  await runOn(next, 'db', 'grep order /data/file; rm /data/file');
  await openebsOk(next, 'snapshot rollback db@first --yes');
  expect(await runOn(next, 'db', 'cat /data/file')).toBe('order');
});
