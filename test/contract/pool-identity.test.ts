/** File pools that somebody has moved, unmounted or mixed up. The disks are file systems in memory. */
import { execFileSync } from 'node:child_process';
import { mkdirSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, expect, it } from 'vitest';
import type { Ctx } from '../../src/context.js';
import { createHostPaths, type HostPaths } from '../../src/dataplane/host-paths.js';
import { createFilePools } from '../../src/dataplane/pools/file/file-pool.js';
import {
  identifyBacking,
  inodeOf,
  markIfOlder,
  markOutdated,
  rejectReplaced,
  releaseFile,
} from '../../src/dataplane/pools/file/identity.js';
import { backingDirectory } from '../../src/dataplane/pools/file/layout.js';
import { LostDataError, type Replica } from '../../src/dataplane/pools/pool.js';
import type { PoolKind } from '../../src/dataplane/pools/pools.js';
import { AppError } from '../../src/errors.js';
import { createLog } from '../../src/log.js';
import { poolMounter } from '../fakes/mounter.js';

const ctx: Ctx = { log: createLog('silent'), signal: new AbortController().signal, requestId: 'test' };
const db: Replica = {
  pool: 'one',
  volumeId: 'v111111111',
  sizeBytes: 2 ** 20,
  generation: 1,
  isThick: false,
};
const next: Replica = { ...db, volumeId: 'v222222222' };

let root: string;
let poolsDirectory: string;
let pools: PoolKind;

const sh = (script: string) =>
  execFileSync('sh', ['-ec', script], { cwd: poolsDirectory, encoding: 'utf8' }).trim();
const create = (replica: Replica) =>
  pools.of(replica.pool).create(ctx, replica, () => Promise.resolve(false));

beforeEach(() => {
  root = mkdtempSync(join(tmpdir(), 'pools-'));
  const paths = createHostPaths(root, '/mnt');
  poolsDirectory = paths.view(paths.pools);
  mkdirSync(poolsDirectory, { recursive: true });
  sh('mkdir one two ../disk; mount -t tmpfs -o size=512M disk ../disk');
  pools = createFilePools({ paths, mounter: poolMounter });
});

afterEach(() => {
  sh('for directory in one ../disk ../pools; do ! mountpoint -q $directory || umount -l $directory; done');
  rmSync(root, { recursive: true });
});

it.each([
  { move: 'cp -a one/. ../disk/', keepsId: true },
  { move: 'cp -a one/* ../disk/', keepsId: false },
  { move: 'mv one/* ../disk/', keepsId: false },
])(
  'after "$move" the pool works on its new disk, and takes no data without it',
  async ({ move, keepsId }) => {
    await create(db);
    const id = sh('cat one/.openebs-pool');
    sh(`${move}; mount --bind ../disk one`);
    await pools.of(db.pool).verify(db);
    expect(sh('cat one/.openebs-pool') === id).toBe(keepsId);
    const below = sh('umount -l one; find one');
    await expect(pools.of(db.pool).verify(db)).rejects.toThrow(/mount it/);
    await expect(pools.of('one').requireData()).rejects.toThrow(/mount it/);
    await expect(create(next)).rejects.toThrow('is not mounted');
    expect(sh('find one')).toBe(below);
    sh('mount --bind ../disk one');
    await pools.of(db.pool).verify(db);
    await create(next);
  },
);

it.each([
  { when: 'stays', isUnmounted: false },
  { when: 'is unmounted again', isUnmounted: true },
])(
  'a disk that covers a pool in use right after the check for that, and $when, does not become its disk',
  async ({ isUnmounted }) => {
    await create(db);
    sh('cp -a one/. ../disk/');
    const covered = new AppError('conflict', 'a disk hides files in use');
    const checks: (() => void)[] = [
      () => sh('mount --bind ../disk one'),
      () => {
        if (!isUnmounted) throw covered;
        sh('umount -l one');
      },
    ];
    const rejectCovered = () =>
      Promise.resolve()
        .then(checks.shift())
        .then(() => 'clear' as const);
    const paths = { ...createHostPaths(root, '/mnt'), rejectCovered };
    const check = createFilePools({ paths, mounter: poolMounter }).of('one').requireDisk();
    expect(await check.catch((reason: unknown) => reason)).toBe(isUnmounted ? undefined : covered);
    sh('! mountpoint -q one || umount -l one');
    await pools.of(db.pool).verify(db);
  },
);

it.each([
  { search: 'unknown', isOwn: false },
  { search: 'clear', isOwn: true },
] as const)(
  'a new disk becomes that of the pool: $isOwn, if the search for hidden files says $search',
  async ({ search, isOwn }) => {
    await create(db);
    sh('cp -a one/. ../disk/; mount --bind ../disk one');
    const paths = { ...createHostPaths(root, '/mnt'), rejectCovered: () => Promise.resolve(search) };
    await createFilePools({ paths, mounter: poolMounter }).of('one').requireDisk();
    sh('umount -l one');
    if (isOwn) await expect(pools.of(db.pool).verify(db)).rejects.toThrow('is not mounted');
    else await pools.of(db.pool).verify(db);
  },
);

it.each([
  { name: 'markOutdated', mark: markOutdated },
  { name: 'releaseFile', mark: releaseFile },
  {
    name: 'markIfOlder',
    mark: (paths: HostPaths, replica: Replica, inUse: string) =>
      markIfOlder(paths, replica, { inode: inodeOf(inUse) }),
  },
])(
  '$name marks a copy that covers the file in use, but not that file if the copy is unmounted meanwhile',
  async ({ mark }) => {
    const paths = createHostPaths(root, '/mnt');
    await create(db);
    const inUse = (await identifyBacking(paths, db))!;
    sh('cp -a one/. ../disk/; mount --bind ../disk one');
    await mark(paths, db, inUse);
    await expect(rejectReplaced(paths, db)).rejects.toThrow('lacks the last writes');
    // Only the marker needs the directory, so this comes after the comparison of the files.
    const view = (file: string) => {
      if (file === backingDirectory(paths, db)) sh('! mountpoint -q one || umount -l one');
      return paths.view(file);
    };
    await mark({ ...paths, view }, db, inUse);
    expect(await identifyBacking(paths, db)).toBe(inUse);
    await rejectReplaced(paths, db);
  },
);

it('a missing disk is noticed if the directory of all pools is a disk too', async () => {
  sh('mount -t tmpfs -o size=512M pools ../pools');
  sh('mkdir one');
  await create(db);
  sh('cp -a one/. ../disk/; mount --bind ../disk one');
  await pools.of(db.pool).verify(db);
  sh('umount -l one');
  await expect(pools.of(db.pool).verify(db)).rejects.toThrow(
    'is not mounted: mount it at /var/lib/openebs/pools/one.',
  );
  sh('rm ../pool-disks/one');
  await pools.of(db.pool).verify(db);
  sh('umount -l ../pools');
  await expect(create(next)).rejects.toThrow('is not mounted: mount it at /var/lib/openebs/pools.');
});

it('a marker that mv has left on the system disk is no pool, even if the new disk was never mounted', async () => {
  await create(db);
  sh('mv one/* ../disk/');
  await expect(pools.of('one').requireData()).rejects.toBeInstanceOf(LostDataError);
});

it('the marker proves the disk of a pool that has lost all its data, unless the pool has moved on', async () => {
  sh('mount --bind ../disk one');
  await create(db);
  sh('mv one/* two/');
  await pools.of('one').requireData();
  sh('umount -l one; mount -t tmpfs disk one; mv two/* one/');
  await pools.of(db.pool).verify(db);
  sh('umount -l one; mount --bind ../disk one');
  await expect(pools.of('one').requireData()).rejects.toBeInstanceOf(LostDataError);
});

it('two pools that are mixed up are refused, until the marker is deleted', async () => {
  await create(db);
  await create({ ...next, pool: 'two' });
  sh('mv one three; mv two one; mv three two');
  const refusal = 'pool one has the disk or directory of pool two';
  await expect(pools.of('one').requireData()).rejects.toThrow(refusal);
  await expect(create(db)).rejects.toThrow(refusal);
  sh('rm one/.openebs-pool');
  await pools.of(next.pool).verify(next);
});

it.each(['rm -r ../pool-ids', 'echo damaged >one/.openebs-pool', 'echo damaged >../pool-ids/one'])(
  'a pool works after "%s"',
  async (damage) => {
    await create(db);
    sh(damage);
    await pools.of(db.pool).verify(db);
    expect(sh('cat ../pool-ids/one')).toBe(sh('cat one/.openebs-pool'));
  },
);
