/** The state that a host keeps in a file, on real disks that are full, read-only or broken. */
import { copyFileSync, mkdirSync, mkdtempSync, rmSync, statfsSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, expect, test } from 'vitest';
import type { Ctx } from '../../../src/context.js';
import { createLog } from '../../../src/log.js';
import { openLocalState } from '../../../src/cluster/state/local/local-state.js';
import type { State } from '../../../src/cluster/state/state.js';
import { execOk } from '../../support/exec.js';

const ctx: Ctx = { log: createLog('silent'), signal: new AbortController().signal, requestId: 'test' };
let home: string;
let disk: string;
let mounted: string[];
let opened: State[];

beforeEach(() => {
  home = mkdtempSync(join(tmpdir(), 'openebs-disk-'));
  disk = join(home, 'disk');
  mkdirSync(disk);
  [mounted, opened] = [[], []];
});

afterEach(async () => {
  for (const state of opened) await state.close();
  // A lab host that started meanwhile has copies of the mounts, and keeps the loop device busy until it
  // stops.
  for (const place of mounted.reverse()) await execOk('umount', ['--lazy', place]);
  rmSync(home, { recursive: true });
});

async function mount(place: string, ...args: string[]): Promise<void> {
  await execOk('mount', [...args, place]);
  mounted.push(place);
}

async function start(): Promise<State> {
  const directory = join(disk, 'local');
  const state = await openLocalState({ directory, shown: directory });
  opened.push(state);
  return state;
}

const put = (state: State, key: string, value: string) =>
  state.transact(ctx, { if: [], then: [{ put: key, value }] });

async function contentOf(state: State): Promise<Map<string, string>> {
  const { entries } = await state.range(ctx, '');
  return new Map(entries.map(({ key, value }) => [key, value]));
}

/** Writes until a write fails. Returns all acknowledged entries, and the error. */
async function fill(state: State, bytes: number) {
  const kept = await contentOf(state);
  for (let number = 0; ; number += 1) {
    const [key, value] = [`/fill${String(number)}`, `${String(number)}${'.'.repeat(bytes)}`];
    try {
      await put(state, key, value);
      kept.set(key, value);
    } catch (reason: unknown) {
      return { kept, reason };
    }
  }
}

test('an acknowledged write survives a power failure', async () => {
  const image = join(home, 'image');
  await execOk('truncate', ['-s', '32M', image]);
  await execOk('mkfs.ext4', ['-q', image]);
  await mount(disk, '-o', 'loop', image);
  const state = await start();
  for (let number = 0; number < 20; number += 1) await put(state, `/key${String(number)}`, '.'.repeat(2000));
  // The copy lacks what the kernel has not written yet.
  copyFileSync(image, `${image}.copy`);
  const kept = await contentOf(state);
  await state.close();
  await execOk('umount', [disk]);
  mounted.pop();
  await mount(disk, '-o', 'loop', `${image}.copy`);
  expect(await contentOf(await start())).toEqual(kept);
});

test.each([
  ['one page', 4000],
  ['a few bytes', 50],
])('on a full disk, writes of %s fail as a whole, and succeed when there is space', async (_, bytes) => {
  await mount(disk, '-t', 'tmpfs', '-o', 'size=512k', 'none');
  writeFileSync(join(disk, 'ballast'), Buffer.alloc(100 * 1024));
  const state = await start();
  const { kept, reason } = await fill(state, bytes);
  expect(reason).toMatchObject({
    code: 'no_space',
    message: expect.stringContaining('disk is full') as string,
  });
  expect(await contentOf(state)).toEqual(kept);
  for (let round = 0; round < 3; round += 1) {
    const both = { if: [], then: [{ delete: '/fill0' }, { put: '/both', value: 'x'.repeat(9000) }] };
    await expect(state.transact(ctx, both)).rejects.toMatchObject({ code: 'no_space' });
    await expect(state.lease(ctx, 5000, 'x'.repeat(9000))).rejects.toMatchObject({ code: 'no_space' });
  }
  expect(await contentOf(state)).toEqual(kept);
  await state.close();
  // A restart on the full disk reads all entries too.
  const again = await start();
  expect(await contentOf(again)).toEqual(kept);
  rmSync(join(disk, 'ballast'));
  await put(again, '/room', 'x'.repeat(9000));
  await again.close();
  expect(await contentOf(await start())).toEqual(new Map([...kept, ['/room', 'x'.repeat(9000)]]));
});

test('a read-only disk is reported, and writes succeed when it is writable again', async () => {
  await mount(disk, '-t', 'tmpfs', '-o', 'size=1m', 'none');
  const state = await start();
  await put(state, '/a', '1');
  await state.close();
  await execOk('mount', ['-o', 'remount,ro', disk]);
  const again = await start();
  const why = { code: 'unavailable', message: expect.stringContaining('mounted read-only') as string };
  await expect(again.get(ctx, '/a')).rejects.toMatchObject(why);
  await expect(put(again, '/a', '2')).rejects.toMatchObject(why);
  await execOk('mount', ['-o', 'remount,rw', disk]);
  await expect
    .poll(
      () =>
        put(again, '/a', '3').then(
          ({ ok }) => ok,
          () => false,
        ),
      { timeout: 5000 },
    )
    .toBe(true);
  expect(await contentOf(again)).toEqual(new Map([['/a', '3']]));
});

test('writes fail if the disk cannot flush them, and no acknowledged write is lost', async () => {
  // A file system on a sparse file, on a disk that becomes full: the file system accepts writes, but flushing
  // them fails.
  const below = join(home, 'below');
  mkdirSync(below);
  await mount(below, '-t', 'tmpfs', '-o', 'size=8m', 'none');
  const image = join(below, 'image');
  await execOk('truncate', ['-s', '32M', image]);
  await execOk('mkfs.ext4', ['-q', '-O', '^has_journal', '-E', 'lazy_itable_init=1', '-m', '0', image]);
  await mount(disk, '-o', 'loop,errors=continue', image);
  const state = await start();
  for (let number = 0; number < 20; number += 1)
    await put(state, `/early${String(number)}`, '.'.repeat(2000));
  await execOk('sync', ['-f', disk]);
  const room = statfsSync(below);
  writeFileSync(join(below, 'ballast'), Buffer.alloc((room.bavail - 40) * room.bsize));
  const { kept, reason } = await fill(state, 20_000);
  expect(reason).toMatchObject({
    code: 'unavailable',
    message: expect.stringContaining('disk fails') as string,
  });
  expect(await contentOf(state)).toEqual(kept);
  await expect(put(state, '/late', 'x'.repeat(200_000))).rejects.toThrow('cannot use');
  rmSync(join(below, 'ballast'));
  await expect
    .poll(
      () =>
        put(state, '/back', 'x'.repeat(20_000)).then(
          ({ ok }) => ok,
          () => false,
        ),
      { timeout: 10_000 },
    )
    .toBe(true);
  await state.close();
  const expected = new Map([...kept, ['/back', 'x'.repeat(20_000)]]);
  // Read from the disk, not from the kernel's cache.
  await execOk('umount', [disk]);
  mounted.pop();
  await mount(disk, '-o', 'loop,errors=continue', image);
  expect(await contentOf(await start())).toEqual(expected);
});
