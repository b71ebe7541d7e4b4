/** Which directory DATA_DIR may name. campaign/hosts/data-directory.test.ts mounts one. */
import { chmodSync, mkdirSync, mkdtempSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { afterEach, beforeEach, expect, it } from 'vitest';
import { planDataMount } from '../../../src/config/data-directory.js';

const STATE = '/var/lib/openebs';
const DATA = '/mnt/disk/openebs';
let root: string;
const view = (hostPath: string) => join(root, hostPath);

/** A name that ends with a slash is a directory. */
function have(files: Readonly<Record<string, string>>): void {
  for (const [name, content] of Object.entries(files)) {
    mkdirSync(name.endsWith('/') ? view(name) : dirname(view(name)), { recursive: true, mode: 0o700 });
    if (!name.endsWith('/')) writeFileSync(view(name), content);
  }
}

beforeEach(() => {
  root = mkdtempSync(join(tmpdir(), 'openebs-data-'));
  have({ '/mnt/disk/': '' });
});
afterEach(() => {
  rmSync(root, { recursive: true });
});

const noted = { [`${STATE}/data-dir`]: `${DATA}\n` };
const used = { [`${DATA}/node.json`]: '{}' };

it.for<[string, Record<string, string>, string | undefined, boolean]>([
  ['a new directory', {}, DATA, true],
  ['an empty disk', { [`${DATA}/lost+found/`]: '' }, DATA, true],
  ['over empty directories', { [`${STATE}/pools/default/`]: '' }, DATA, true],
  ["over the installer's Ceph client", { [`${STATE}/ceph-client/a/image.json`]: '' }, DATA, true],
  ['the data of this host, after a boot', { ...noted, ...used }, DATA, false],
  ['the data of this host, after a boot that has emptied /var/lib', used, DATA, false],
  ['the noted directory, after an installation without the setting', { ...noted, ...used }, undefined, false],
  ['data that the user has moved', { [`${STATE}/data-dir`]: '/mnt/old', ...used }, DATA, false],
])('mounts %s', async ([, files, setting, isNew]) => {
  have(files);
  expect(await planDataMount(view, setting)).toMatchObject({ wanted: DATA, isNew });
});

it.for<[string, Record<string, string>, string | undefined]>([
  ['without the setting', { [`${STATE}/node.json`]: '{}' }, undefined],
  ['for the state directory itself', { [`${STATE}/node.json`]: '{}' }, STATE],
])('mounts nothing %s', async ([, files, setting]) => {
  have(files);
  expect(await planDataMount(view, setting)).toBeNull();
});

it.for<[string, Record<string, string>, string | undefined, string]>([
  ['to hide a volume', { [`${STATE}/pools/default/v1/disk.img`]: '', ...used }, DATA, 'would hide'],
  [
    'to run without its data because of a stray file',
    { ...noted, ...used, [`${STATE}/x`]: '' },
    DATA,
    `${STATE}/x`,
  ],
  ['to start anew while the disk is missing', noted, DATA, 'mount its disk'],
  ['to start anew without the setting', noted, undefined, 'mount its disk'],
  ['to start anew in another directory', { ...noted, ...used }, '/mnt/disk/other', `was in ${DATA}`],
  ['files of others', { '/mnt/disk/photos/': '' }, '/mnt/disk', 'such as /mnt/disk/openebs'],
  ['a missing parent', {}, '/mnt/dsik/openebs', 'no directory /mnt/dsik'],
  ['a file', { [DATA]: '' }, DATA, 'not a directory'],
  ['a directory above the state', { [`${STATE}/`]: '' }, '/var/lib', 'neither above nor below'],
  ['a directory in the state', { [`${STATE}/`]: '' }, `${STATE}/data`, 'neither above nor below'],
])('refuses %s', async ([, files, setting, message]) => {
  have(files);
  await expect(planDataMount(view, setting)).rejects.toThrow(message);
});

/** Gives the host a table of mounts, and a process that has it. */
function haveMounts(...mountpoints: string[]): void {
  const lines = mountpoints.map((at, id) => `${String(id + 2)} 1 8:1 / ${at} rw - ext4 /dev/sda rw\n`);
  have({ '/proc/self/status': 'PPid: 1', '/proc/1/mountinfo': lines.join('') });
  symlinkSync(root, view('/proc/1/root'));
}

it('mounts nothing if its mount has outlived that of its disk', async () => {
  have({ ...noted, [`${STATE}/node.json`]: '{}' });
  haveMounts(STATE);
  expect(await planDataMount(view, DATA)).toBeNull();
});

it('carries the disk of a pool that the system has mounted first', async () => {
  have({ ...noted, ...used, [`${STATE}/pools/fast/v1/disk.img`]: '' });
  haveMounts(`${STATE}/pools/fast`, `${STATE}/pools/fast/v1`, '/mnt/disk');
  expect(await planDataMount(view, DATA)).toMatchObject({ carried: ['pools/fast'] });
});

it('refuses data that other users can change', async () => {
  have(used);
  chmodSync(view(DATA), 0o775);
  await expect(planDataMount(view, DATA)).rejects.toThrow(`chmod 700 ${DATA}`);
});

it('follows an absolute link as the host would', async () => {
  symlinkSync('/mnt/disk', view('/srv'));
  expect((await planDataMount(view, '/srv/openebs'))?.data.onHost).toBe(DATA);
});
