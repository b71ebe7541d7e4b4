/** Which containers the boot holds, on a host in a temporary directory. */
import fs from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { afterEach, beforeEach, expect, it } from 'vitest';
import { findHeldContainers } from '../../../../src/docker/boot-hold.js';
import { pathBootTask } from '../../../../src/volumes/paths/boot.js';
import { PATH_LIST_FILE, PathList } from '../../../../src/volumes/paths/list.js';

const dataRoot = '/var/lib/docker';
/** Container -> the source of its bind mount. */
const SOURCES = {
  db: '/disk/shop/db',
  inside: '/disk/shop/db/wal',
  linked: '/srv/shop/db',
  mail: '/disk/shop/mail',
  neighbour: '/disk/shop/db2',
  parent: '/disk',
};

let root: string;
const view = (path: string) => join(root, path);

function write(path: string, text: string): void {
  fs.mkdirSync(dirname(view(path)), { recursive: true });
  fs.writeFileSync(view(path), text);
}

beforeEach(async () => {
  root = fs.mkdtempSync(join(tmpdir(), 'boot-'));
  for (const [ID, Source] of Object.entries(SOURCES)) {
    const flags = { HasBeenStartedBefore: true, HasBeenManuallyStopped: false };
    const State = { StartedAt: '2026-01-01T00:00:00Z' };
    const config = { ID, ...flags, State, MountPoints: { '/data': { Source } } };
    write(`${dataRoot}/containers/${ID}/config.v2.json`, JSON.stringify(config));
  }
  fs.symlinkSync('/disk', view('/srv'));
  write(PATH_LIST_FILE, '');
  const list = new PathList(view(PATH_LIST_FILE), { dataRoot, mounts: [] });
  for (const volume of ['db', 'mail']) {
    const paths = { path: `/disk/shop/${volume}`, named: `/srv/shop/${volume}` };
    await list.put({ volume, id: volume, project: 'shop', ...paths });
  }
});
afterEach(() => {
  fs.rmSync(root, { recursive: true });
});

/** @param mounts the lines of the host's mountinfo */
async function heldWith(...mounts: string[]): Promise<string[]> {
  write('/proc/self/status', 'PPid:\t7\n');
  write('/proc/7/mountinfo', mounts.map((line) => `${line}\n`).join(''));
  fs.symlinkSync(root, view('/proc/7/root'));
  await pathBootTask.run(view);
  return (await findHeldContainers({ view, dataRoot, includes: () => true })).map(({ id }) => id).toSorted();
}

it('holds the containers that would get a guard, but none that only mounts a parent', async () => {
  expect(await heldWith()).toEqual(['db', 'inside', 'linked', 'mail']);
});

it('holds no container whose volume has stayed mounted', async () => {
  expect(await heldWith('40 1 7:0 /data /disk/shop/db rw - ext4 /dev/loop0 rw')).toEqual(['mail']);
});

it('holds no container whose path does not lead to the mount', async () => {
  fs.unlinkSync(view('/srv'));
  expect(await heldWith()).toEqual(['db', 'inside', 'mail']);
});

it('holds nothing without a list', async () => {
  fs.rmSync(view(PATH_LIST_FILE));
  expect(await heldWith()).toEqual([]);
});

it('names a damaged list', async () => {
  write(PATH_LIST_FILE, JSON.stringify({ dataRoot, mounts: [{ volume: 'db' }] }));
  await expect(heldWith()).rejects.toThrow(`${PATH_LIST_FILE} is damaged`);
});
