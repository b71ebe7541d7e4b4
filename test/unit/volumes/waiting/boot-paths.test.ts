/** Which containers the boot holds, on a host in a temporary directory. */
import fs from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { afterEach, beforeEach, expect, it } from 'vitest';
import { readHold } from '../../../../src/docker/boot-hold.js';
import { PATH_LIST_FILE, PathList, readPathList } from '../../../../src/volumes/paths/list.js';
import { BOOT_LIST_FILE, readBootList } from '../../../../src/volumes/waiting/boot-list.js';
import { holdAtBoot } from '../../../../src/volumes/waiting/boot.js';
import { BootHolds } from '../../../../src/volumes/waiting/holds.js';
import { asEngine, MemoryEngine } from '../../../fakes/memory-engine.js';
import { ctx } from '../../../fakes/volume-host.js';
import { stub } from '../../../support/stub.js';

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
let pathList: PathList;
let holds: BootHolds;
const view = (path: string) => join(root, path);

function write(path: string, text: string): void {
  fs.mkdirSync(dirname(view(path)), { recursive: true });
  fs.writeFileSync(view(path), text);
}

async function startPlugin(run: string): Promise<void> {
  pathList = new PathList(view(PATH_LIST_FILE), await readPathList(view(PATH_LIST_FILE)));
  const engine = asEngine(new MemoryEngine());
  holds = new BootHolds(
    stub({ background: ctx, engine, engineRun: () => run, pathList, paths: stub({ view }) }),
  );
  await holds.save();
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
  const mounts = ['db', 'mail'].map((volume) => {
    return {
      volume,
      id: volume,
      project: 'shop',
      path: `/disk/shop/${volume}`,
      named: `/srv/shop/${volume}`,
    };
  });
  write(PATH_LIST_FILE, JSON.stringify({ dataRoot, mounts, schema: 1 }));
  await startPlugin('first');
});
afterEach(() => {
  fs.rmSync(root, { recursive: true });
});

/** @param mounts the lines of the host's mountinfo */
async function heldWith(...mounts: string[]): Promise<string[]> {
  write('/proc/self/status', 'PPid:\t7\n');
  write('/proc/7/mountinfo', mounts.map((line) => `${line}\n`).join(''));
  fs.symlinkSync(root, view('/proc/7/root'));
  await holdAtBoot(view, 'next');
  const held: string[] = [];
  for (const id of Object.keys(SOURCES)) if (await readHold({ view, dataRoot }, id)) held.push(id);
  return held;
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

it('holds nothing, and has no list, after the last path is gone', async () => {
  for (const volume of ['db', 'mail']) await pathList.delete(volume);
  await holds.save();
  expect(fs.existsSync(view(BOOT_LIST_FILE))).toBe(false);
  expect(await heldWith()).toEqual([]);
});

it('holds nothing for a path that a user has deleted from the list of paths', async () => {
  await pathList.delete('db');
  expect(await heldWith()).toEqual(['mail']);
});

it('holds the containers although the list of paths is damaged', async () => {
  write(PATH_LIST_FILE, '{');
  expect(await heldWith()).toEqual(['db', 'inside', 'linked', 'mail']);
});

it('names a damaged list, which the plugin replaces', async () => {
  write(BOOT_LIST_FILE, '{');
  await expect(holdAtBoot(view, 'next')).rejects.toThrow(`${BOOT_LIST_FILE} is damaged`);
  await startPlugin('first');
  expect(await heldWith()).toEqual(['db', 'inside', 'linked', 'mail']);
});

it.each([
  ['the same run of the engine', 'first', []],
  ['a boot', 'second', ['blog']],
])(
  'adds the paths to a list of an earlier version, and keeps its projects, after %s',
  async (_, run, held) => {
    const earlier = { projects: ['blog'], engineRun: 'first', dataRoot };
    write(BOOT_LIST_FILE, JSON.stringify({ ...earlier, schema: 1 }));
    await startPlugin(run);
    expect([...holds.projects.keys()]).toEqual(held);
    expect(await readBootList(view(BOOT_LIST_FILE))).toMatchObject(earlier);
    expect(await heldWith()).toEqual(['db', 'inside', 'linked', 'mail']);
  },
);
