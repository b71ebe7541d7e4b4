/**
 * What only snapshots in files have to get right: the bytes of a copy, full pools, attributes, and files that
 * others have changed.
 */
import { randomBytes } from 'node:crypto';
import * as fs from 'node:fs';
import { dirname, join } from 'node:path';
import { afterEach, beforeAll, expect, it, onTestFinished } from 'vitest';
import { reserveOf } from '../../src/dataplane/pools/pool-space.js';
import type { Progress } from '../../src/dataplane/pools/snapshots.js';
import { LostDataError, type Replica } from '../../src/dataplane/pools/pool.js';
import { type FailPoint, hookFailPoints } from '../../src/lib/fail-points.js';
import { ignore, labelOf } from '../contract/snapshots-contract.js';
import { waitFor } from '../support/exec.js';
import { sampleOf } from '../support/exhaustive.js';
import { PoolHost, readText, run } from '../support/real-pools.js';

const MIB = 2 ** 20;
const host = new PoolHost();
const { ctx } = host;
const pools = host.startPools();
const snapshotsOf = ({ pool }: Replica) => pools.of(pool).snapshots;

beforeAll(() => {
  for (const type of ['ext4', 'xfs', 'btrfs'] as const) host.addPool(type, type);
  host.addPool('small', 'ext4', '200M');
});
afterEach(() => {
  hookFailPoints(null);
});

function replicaIn(pool: string, more: Partial<Replica> = {}): Replica {
  const replica = {
    pool,
    volumeId: 'v111111111',
    sizeBytes: 32 * MIB,
    generation: 1,
    isThick: false,
    ...more,
  };
  onTestFinished(() => pools.of(replica.pool).delete(replica));
  return replica;
}

async function create(pool: string, more?: Partial<Replica>): Promise<Replica> {
  const replica = replicaIn(pool, more);
  await pools.of(replica.pool).create(ctx, replica, () => Promise.resolve(false));
  return replica;
}

async function take(replica: Replica, name: string, progress: Progress = ignore) {
  await snapshotsOf(replica).capture(ctx, replica, name, progress);
  return snapshotsOf(replica).commit(ctx, replica, labelOf(name));
}

const rollBack = (replica: Replica, name: string, kept = 'kept') =>
  snapshotsOf(replica).rollBack(ctx, replica, { name, kept: labelOf(kept), progress: ignore });
const exchange = (replica: Replica, name: string, by = snapshotsOf(replica)) => {
  const kept = labelOf('kept', { exchangedWith: { name, fileSystemBytes: 0 } });
  return by.rollBack(ctx, replica, { name, kept, progress: ignore });
};
const fileOf = ({ pool, volumeId }: Replica, name: string, file = 'disk.img') =>
  join(host.directoryOf(pool), `snapshots-${volumeId}`, name, file);
const unfinishedIn = (pool: string) =>
  fs.readdirSync(host.directoryOf(pool)).filter((name) => name.startsWith('unfinished-'));
const names = async (replica: Replica) => (await snapshotsOf(replica).list(replica)).map(({ name }) => name);

function writeAt(replica: Replica, data: Buffer, position: number): void {
  const file = fs.openSync(host.fileOf(replica), 'r+');
  fs.writeSync(file, data, 0, data.length, position);
  fs.closeSync(file);
}

/** Leaves the reserve of the pool, and `spareBytes`. */
function fill(pool: string, spareBytes: number): void {
  const filler = join(host.directoryOf(pool), 'filler');
  const { bavail, blocks, bsize } = fs.statfsSync(host.directoryOf(pool));
  const bytes = bavail * bsize - reserveOf({ sizeBytes: blocks * bsize }) - spareBytes;
  run('fallocate', '--length', String(bytes), filler);
  onTestFinished(() => {
    fs.rmSync(filler);
  });
}

it('a copy has each byte of its source, also one that is only in the cache, and takes no space for zeros', async () => {
  const replica = await create('ext4', { sizeBytes: 32 * MIB + 700 });
  writeAt(replica, Buffer.alloc(8 * MIB), 8 * MIB);
  for (const position of [0, 4095, MIB - 1, 9 * MIB + 17, 32 * MIB + 698])
    writeAt(replica, randomBytes(2).fill(1, 0, 1), position);
  writeAt(replica, randomBytes(3 * MIB), 20 * MIB + 5);
  expect((await snapshotsOf(replica).estimate(ctx, replica)).copyBytes).toBeGreaterThan(11 * MIB);
  expect((await take(replica, 'a')).allocatedBytes).toBeLessThan(3.1 * MIB);
  run('cmp', host.fileOf(replica), fileOf(replica, 'a'));
});

it('a snapshot with a draft has each change that was made during and after its first pass', async () => {
  const replica = await create('xfs', { sizeBytes: 48 * MIB });
  const file = host.fileOf(replica);
  const blocks = Array.from({ length: 5000 }, (_, index) => index * 8192);
  for (const position of blocks) writeAt(replica, Buffer.from('old'), position);
  run('sync', file);
  const scatter = (text: string) => {
    for (const position of blocks.filter(() => Math.random() < 0.05))
      writeAt(replica, Buffer.from(text), position + (Math.random() < 0.5 ? 0 : 4096));
  };
  const writer = setInterval(scatter, 20, 'during');
  await snapshotsOf(replica)
    .prepareCapture?.(ctx, replica, 'a')
    .finally(() => {
      clearInterval(writer);
    });
  const drafts = unfinishedIn('xfs');
  expect(drafts).toHaveLength(1);
  const { ino } = fs.statSync(join(host.directoryOf('xfs'), drafts[0]!, 'disk.img'));
  run('fallocate', '--punch-hole', '--offset=1M', '--length=1M', file);
  run('fallocate', '--zero-range', '--offset=4M', '--length=1M', file);
  run('fallocate', '--offset=44M', '--length=1M', file);
  scatter('after');
  for (const position of [44 * MIB + 5, 50 * MIB - 4]) writeAt(replica, Buffer.from('last'), position);
  await take({ ...replica, sizeBytes: 50 * MIB }, 'a');
  run('cmp', file, fileOf(replica, 'a'));
  expect(fs.statSync(fileOf(replica, 'a')).ino).toBe(ino);

  await snapshotsOf(replica).prepareCapture?.(ctx, replica, 'b');
  await snapshotsOf(replica).discard(replica, 'b');
  await waitFor('the draft is gone', () => Promise.resolve(unfinishedIn('xfs').length === 0));
});

it('a copy reads the disk, and not an older page in the cache', async () => {
  const replica = await create('ext4');
  writeAt(replica, Buffer.from('old'), 0);
  run('sync', host.fileOf(replica));
  // A write to the disk below the file system leaves the cache as it is, as a direct write can in a race with
  // a read.
  const [, block] = /^ +0: +0\.\. +0: +(\d+)/m.exec(run('filefrag', '-v', host.fileOf(replica)))!;
  const disk = fs.openSync(host.imageOf('ext4'), 'r+');
  fs.writeSync(disk, 'new', Number(block) * 4096);
  fs.closeSync(disk);
  expect(run('head', '-c3', host.fileOf(replica))).toBe('old');
  await take(replica, 'a');
  expect(run('head', '-c3', fileOf(replica, 'a'))).toBe('new');
});

it('a copy stops before the reserve of its pool, and leaves nothing', async () => {
  const replica = await create('ext4');
  writeAt(replica, randomBytes(24 * MIB), 0);
  await take(replica, 'a');
  host.write(replica, 'live');
  fill('ext4', 16 * MIB);
  const clone = replicaIn('ext4', { volumeId: 'v222222222' });
  const copies = [
    () => take(replica, 'b'),
    () => rollBack(replica, 'a'),
    () => snapshotsOf(clone).clone(ctx, clone, { origin: replica, name: 'a', progress: ignore }),
  ];
  for (const copy of copies) {
    await expect(copy()).rejects.toMatchObject({ code: 'no_space', message: /keeps 128/ });
    await waitFor('the copy is gone', () => unfinishedIn('ext4').length === 0);
  }
  expect(await names(replica)).toEqual(['a']);
  expect(host.read(replica)).toBe('live');
  expect(await pools.of(clone.pool).sizeOf(clone)).toBeNull();
});

it('a list notices what another program has changed since the last one', async () => {
  const replica = await create('xfs');
  for (const name of ['a', 'b', 'c']) await take(replica, name);
  expect(await names(replica)).toEqual(['a', 'b', 'c']);
  const description = fileOf(replica, 'a', 'snapshot.json');
  fs.writeFileSync(
    description,
    fs.readFileSync(description, 'utf8').replace('"sequence": 1', '"sequence": 9'),
  );
  fs.rmSync(dirname(fileOf(replica, 'b')), { recursive: true });
  expect(await names(replica)).toEqual(['c', 'a']);
});

it.each([
  ['unused', false],
  ['in use', true],
])('a list leaves out a snapshot whose file is the live one, which is %s', async (_, isUsed) => {
  const replica = await create('xfs');
  for (const name of ['a', 'b']) await take(replica, name);
  const live = host.fileOf(replica);
  if (isUsed) fs.linkSync(live, join(dirname(live), `used-${String(fs.statSync(live).ino)}.img`));
  expect(await names(replica)).toEqual(['a', 'b']);
  fs.rmSync(fileOf(replica, 'a'));
  fs.linkSync(live, fileOf(replica, 'a'));
  expect(await names(replica)).toEqual(['b']);
});

it('a canceled capture leaves nothing', async () => {
  const replica = await create('ext4');
  writeAt(replica, randomBytes(24 * MIB), 0);
  const cancel = new AbortController();
  const capture = snapshotsOf(replica).capture({ ...ctx, signal: cancel.signal }, replica, 'a', () => {
    cancel.abort();
  });
  await expect(capture).rejects.toMatchObject({ code: 'canceled' });
  await waitFor('the copy is gone', () => unfinishedIn('ext4').length === 0);
});

it('a rollback in a pool that shares no blocks copies only the snapshot', async () => {
  const replica = await create('ext4');
  await take(replica, 'a');
  const { ino } = fs.statSync(host.fileOf(replica));
  // As a crash leaves it.
  fs.linkSync(host.fileOf(replica), join(dirname(host.fileOf(replica)), `used-${String(ino)}.img`));
  const generation = await rollBack(replica, 'a');
  expect(fs.statSync(fileOf(replica, 'kept'))).toMatchObject({ ino, nlink: 1 });
  await pools.of(replica.pool).verify({ ...replica, generation });
});

it('a target cannot change the kept data through a name that it has given the file', async () => {
  const replica = await create('ext4');
  await take(replica, 'a');
  host.write(replica, 'live');
  const hidden = join(dirname(host.fileOf(replica)), 'hidden');
  fs.linkSync(host.fileOf(replica), hidden);
  await rollBack(replica, 'a');
  fs.truncateSync(hidden);
  expect(readText(fileOf(replica, 'kept'))).toBe('live');
});

it('a link or a pipe in the place of the backing file is never copied, even if it appears after the check', async () => {
  const replica = await create('ext4');
  const secret = join(host.root, 'secret');
  fs.writeFileSync(secret, 'secret');
  const file = host.fileOf(replica);
  for (const replace of [() => run('ln', '-s', secret, file), () => run('mkfifo', file)]) {
    fs.rmSync(file);
    replace();
    const reports = await host.mounter.letKeeperWork('duplicate copy 0 0', dirname(file), file);
    expect(String(await reports.toArray())).toMatch(/^failed 40 /);
    await expect(host.mounter.lockFile(ctx, file)).rejects.toThrow('cannot open');
    await expect(take(replica, 'a')).rejects.toMatchObject({ code: 'conflict' });
  }
});

it('a rollback is refused while any program has the file open for writing', async () => {
  const replica = await create('ext4');
  await take(replica, 'a');
  await using _ = await fs.promises.open(host.fileOf(replica), 'r+');
  await expect(rollBack(replica, 'a')).rejects.toMatchObject({ code: 'in_use' });
});

it('a rollback repairs a volume that another program has overwritten', async () => {
  const replica = await create('xfs');
  await take(replica, 'a');
  fs.writeFileSync(join(dirname(host.fileOf(replica)), 'overwritten'), '1\n');
  await expect(pools.of(replica.pool).verify(replica)).rejects.toMatchObject({ code: 'conflict' });
  await pools.of(replica.pool).verify({ ...replica, generation: await rollBack(replica, 'a') });
});

it('on btrfs, each copy has the attribute NOCOW if its source has, so that they can share their blocks', async () => {
  const replica = await create('btrfs');
  host.write(replica, 'data');
  const clone = replicaIn('btrfs', { volumeId: 'v222222222' });
  const hasNoCow = (file: string) => run('lsattr', file).split(' ')[0]!.includes('C');
  const pool = host.directoryOf('btrfs');
  run('chattr', '+c', pool);
  expect(await take(replica, 'a')).toMatchObject({ isCopy: false });
  await rollBack(replica, 'a');
  await snapshotsOf(clone).clone(ctx, clone, { origin: replica, name: 'a', progress: ignore });
  expect([replica, clone].map((one) => hasNoCow(host.fileOf(one)))).toEqual([true, true]);
  // A file that was restored from a backup may lack the attribute, in a pool that gives it to new files.
  run('chattr', '-c', pool);
  run('cp', '--reflink=never', host.fileOf(clone), join(pool, 'restored'));
  fs.renameSync(join(pool, 'restored'), host.fileOf(clone));
  run('chattr', '+C', pool);
  expect(hasNoCow(host.fileOf(clone))).toBe(false);
  expect((await take(clone, 'b')).isCopy).toBe(false);
});

it.each(['xfs', 'btrfs'])('on %s, a thick volume has all of its blocks for itself', async (pool) => {
  const replica = await create(pool, { isThick: true });
  const clone = replicaIn(pool, { volumeId: 'v222222222', isThick: true });
  host.write(replica, 'data');
  const expectThick = async (one: Replica) => {
    await waitFor('no block is shared', () => {
      run('sync', '--file-system', host.directoryOf(pool));
      return !run('filefrag', '-v', host.fileOf(one)).includes('shared');
    });
    expect(await pools.of(one.pool).allocatedBytes(one)).toBeGreaterThanOrEqual(one.sizeBytes);
    expect(host.read(one)).toBe('data');
  };
  expect(await snapshotsOf(replica).estimate(ctx, replica)).toMatchObject({ isInstant: false });
  expect(await take(replica, 'a')).toMatchObject({ isCopy: true });
  await expectThick(replica);
  await rollBack(replica, 'a');
  await expectThick(replica);
  await snapshotsOf(clone).clone(ctx, clone, { origin: replica, name: 'a', progress: ignore });
  await expectThick(clone);
});

it('a clone does not replace data that has come back from the trash during its copy', async () => {
  const replica = await create('xfs');
  await take(replica, 'a');
  const clone = await create('xfs', { volumeId: 'v222222222' });
  host.write(clone, 'of the user');
  await pools.of(clone.pool).trash(clone, '');
  const check = () => pools.of(clone.pool).restore(clone);
  await snapshotsOf(clone).clone(ctx, clone, { origin: replica, name: 'a', progress: ignore, check });
  expect(host.read(clone)).toBe('of the user');
});

it('after a rollback the pool claims the blocks that the volume shares, even if it shared none before', async () => {
  const replica = await create('xfs');
  writeAt(replica, randomBytes(MIB), 0);
  await take(replica, 'a');
  fs.truncateSync(host.fileOf(replica));
  fs.truncateSync(host.fileOf(replica), replica.sizeBytes);
  expect(await pools.of(replica.pool).claims.count(replica)).toMatchObject({ sharedBytes: 0 });
  await rollBack(replica, 'a');
  expect(await pools.of('xfs').disk()).toMatchObject({ claimedBytes: MIB });
});

it('a snapshot with a damaged description stays usable, and one with damaged data is refused', async () => {
  const replica = await create('xfs');
  host.write(replica, 'old');
  for (const name of ['a', 'b']) await take(replica, name);
  host.write(replica, 'live');
  fs.writeFileSync(fileOf(replica, 'b', 'snapshot.json'), '{');
  fs.truncateSync(fileOf(replica, 'a'), MIB);
  expect(await names(replica)).toEqual(['b', 'a']);
  await expect(rollBack(replica, 'a')).rejects.toThrow('snapshot a is damaged');
  await rollBack(replica, 'b');
  expect(host.read(replica)).toBe('old');
  await expect(snapshotsOf(replica).delete(ctx, replica, '../v111111111')).rejects.toMatchObject({
    code: 'invalid_argument',
  });
});

it('a copy of a snapshot belongs to no schedule, and is ignored if no command could name it', async () => {
  const replica = await create('ext4');
  await snapshotsOf(replica).capture(ctx, replica, 'a', ignore);
  await snapshotsOf(replica).commit(ctx, replica, { ...labelOf('a'), kind: 'schedule', periods: ['hourly'] });
  const directory = dirname(fileOf(replica, 'a'));
  for (const suffix of ['.keep', '~', ' copy']) fs.cpSync(directory, directory + suffix, { recursive: true });
  const listed = (await snapshotsOf(replica).list(replica)).map(({ name, kind, periods }) => [
    name,
    kind,
    periods,
  ]);
  expect(listed.sort()).toEqual([
    ['a', 'schedule', ['hourly']],
    ['a.keep', 'manual', undefined],
  ]);
});

it('the snapshots of a volume whose data is lost are reported, and give a clone', async () => {
  const replica = await create('xfs');
  host.write(replica, 'old');
  await take(replica, 'a');
  fs.rmSync(dirname(host.fileOf(replica)), { recursive: true });
  expect(await pools.collect('all', (pool) => pool.list())).toMatchObject([
    { location: '/var/lib/openebs/pools/xfs/snapshots-v111111111' },
  ]);
  const clone = replicaIn('xfs', { volumeId: 'v222222222' });
  await snapshotsOf(clone).clone(ctx, clone, { origin: replica, name: 'a', progress: ignore });
  expect(host.read(clone)).toBe('old');
});

it('the trash counts snapshots, and its purge leaves those of data that was restored by hand', async () => {
  const replica = await create('ext4');
  writeAt(replica, randomBytes(MIB), 0);
  for (const name of ['a', 'b']) await take(replica, name);
  await pools.of(replica.pool).trash(replica, '');
  expect(await pools.of(replica.pool).findInTrash(replica)).toMatchObject({ allocatedBytes: 3 * MIB });
  const description = fileOf(replica, 'a', 'snapshot.json');
  fs.renameSync(description, `${description}.aside`);
  fs.mkdirSync(description);
  expect(await pools.of(replica.pool).findInTrash(replica), 'with an unreadable snapshot').toMatchObject({
    allocatedBytes: MIB,
  });
  fs.rmdirSync(description);
  fs.renameSync(`${description}.aside`, description);
  await pools.of(replica.pool).create(ctx, replica, () => Promise.resolve(false));
  await pools.of(replica.pool).purge(replica);
  expect(await names(replica)).toEqual(['a', 'b']);
});

it('after a restart, the regular check erases the captures of the earlier process, and only those', async () => {
  const replica = await create('ext4');
  await snapshotsOf(replica).capture(ctx, replica, 'earlier', ignore);
  const [earlier] = unfinishedIn('ext4');
  const restarted = host.startPools();
  await restarted.of(replica.pool).snapshots.capture(ctx, replica, 'a', ignore);
  await restarted.of(replica.pool).maintain(ctx, replica);
  await waitFor('the capture is gone', () => !unfinishedIn('ext4').includes(earlier!));
  await restarted.of(replica.pool).snapshots.commit(ctx, replica, labelOf('a'));
  expect(await names(replica)).toEqual(['a']);
});

it('a rollback that fails before its switch leaves nothing, and one that fails after it keeps both', async () => {
  const replica = await create('ext4');
  host.write(replica, 'old');
  await take(replica, 'a');
  host.write(replica, 'live');
  const failAt = async (wanted: string) => {
    hookFailPoints((point) => (point === wanted ? Promise.reject(new Error('on purpose')) : undefined));
    await expect(rollBack(replica, 'a')).rejects.toThrow('on purpose');
    hookFailPoints(null);
  };
  await failAt('before rollback switch');
  expect(host.read(replica)).toBe('live');
  expect(fs.existsSync(dirname(fileOf(replica, 'kept')))).toBe(false);
  await failAt('after rollback switch');
  expect(host.read(replica)).toBe('old');
  expect(readText(fileOf(replica, 'kept'))).toBe('live');
  expect(await rollBack(replica, 'a')).toBe(2);
});

it('a volume that has lost its backing file offers its snapshots, and keeps them in the trash', async () => {
  const replica = await create('ext4');
  await take(replica, 'good');
  fs.rmSync(host.fileOf(replica));
  await expect(pools.of(replica.pool).verify(replica)).rejects.toThrow('-o from=NAME@good NEW');
  await expect(rollBack(replica, 'good')).rejects.toBeInstanceOf(LostDataError);
  await pools.of(replica.pool).trash(replica, '{}');
  expect(await pools.of(replica.pool).findInTrash(replica)).toMatchObject({ hasData: true });
  await pools.of(replica.pool).restore(replica);
  await expect(pools.of(replica.pool).verify(replica)).rejects.toThrow('has 0 bytes');
  await rollBack(replica, 'good');
  await pools.of(replica.pool).verify(replica);
});

/**
 * Makes a pool with the files that another one has now, as a crash would leave them. Returns the pools of the
 * next process.
 */
function afterCrash(pool: string, copy: string) {
  host.addCopyOf(pool, copy);
  onTestFinished(() => {
    host.removePool(copy);
  });
  return host.startPools();
}

it.each([
  ['copy', rollBack],
  ['exchange', exchange],
] as const)('a rollback by %s has the kept data on the disk before it switches', async (_how, replace) => {
  const replica = await create('ext4');
  await take(replica, 'a');
  // Not synced, and in blocks that the file system has not allocated yet.
  writeAt(replica, Buffer.from('last write'), 20 * MIB);
  let extents = '';
  hookFailPoints((point) => {
    if (point === 'before rollback switch') extents = run('filefrag', '-v', fileOf(replica, 'kept'));
    return undefined;
  });
  await replace(replica, 'a');
  expect(extents).toMatch(/^ +\d+: +5120\.\./m);
  expect(extents).not.toMatch(/delalloc|unwritten/);
});

it.each(
  sampleOf<[FailPoint, hasSwitched: boolean]>([
    ['before snapshot rename', false],
    ['after snapshot rename', false],
    ['before rollback switch', false],
    ['after rollback switch', true],
    ['before snapshot withdrawal', true],
    ['after snapshot withdrawal', true],
    ['before growth of exchanged data', true],
    ['before file rename', true],
  ]),
)(
  'an exchange that is interrupted %s keeps both versions, and can be repeated',
  async (wanted, hasSwitched) => {
    const small = await create('small');
    host.write(small, 'old');
    await take(small, 'a');
    host.write(small, 'live');
    const grown = {
      ...small,
      sizeBytes: 40 * MIB,
      generation: await pools.of(small.pool).grow(ctx, small, 40 * MIB),
    };
    let restarted = pools;
    hookFailPoints((point) => {
      if (point !== wanted) return undefined;
      run('sync', '--file-system', host.directoryOf('small'));
      restarted = afterCrash('small', 'rebooted');
      return undefined;
    });
    await exchange(grown, 'a');
    hookFailPoints(null);

    const replica = { ...grown, pool: 'rebooted' };
    const state = async () => {
      const all = await restarted.of(replica.pool).snapshots.list(replica);
      return {
        live: host.read(replica),
        ...Object.fromEntries(all.map(({ name }) => [name, readText(fileOf(replica, name))])),
      };
    };
    expect(await state()).toEqual(hasSwitched ? { live: 'old', kept: 'live' } : { live: 'live', a: 'old' });
    if (!hasSwitched)
      expect(await restarted.of(replica.pool).snapshots.exchangeClaim(ctx, replica, 'a')).toBe(0);
    await restarted
      .of(replica.pool)
      .verify({ ...replica, generation: await exchange(replica, 'a', restarted.of(replica.pool).snapshots) });
    expect(await state()).toEqual({ live: 'old', kept: 'live' });
    expect(fs.readdirSync(dirname(dirname(fileOf(replica, 'kept'))))).toEqual(['kept']);
    expect(fs.statSync(fileOf(replica, 'kept')).ino, 'no copy').toBe(fs.statSync(fileOf(grown, 'kept')).ino);
  },
);

it('a snapshot is not exchanged if it is damaged, or if its file has another name', async () => {
  const replica = await create('ext4');
  for (const name of ['a', 'b']) await take(replica, name);
  fs.truncateSync(fileOf(replica, 'a'), MIB);
  await expect(snapshotsOf(replica).exchangeClaim(ctx, replica, 'a')).rejects.toThrow(
    'snapshot a is damaged',
  );
  run('cp', '-al', dirname(fileOf(replica, 'b')), dirname(fileOf(replica, 'b.keep')));
  expect(await snapshotsOf(replica).exchangeClaim(ctx, replica, 'b')).toBeNull();
});

// btrfs reports an extent as shared while any part of it is.
it.each([
  ['xfs', 4 * MIB],
  ['btrfs', 8 * MIB],
])(
  'in a pool on %s, an exchange needs a claim only if the volume then shares more blocks than now',
  async (pool, overwrittenBytes) => {
    const replica = await create(pool);
    writeAt(replica, randomBytes(8 * MIB), 8 * MIB);
    host.write(replica, 'old');
    for (const name of ['a', 'b']) await take(replica, name);
    writeAt(replica, randomBytes(overwrittenBytes), 8 * MIB);
    host.write(replica, 'live');
    const { sharedBytes } = await pools.of(replica.pool).claims.count(replica);
    expect(await snapshotsOf(replica).exchangeClaim(ctx, replica, 'a')).toBeGreaterThanOrEqual(
      sharedBytes + overwrittenBytes,
    );
    await snapshotsOf(replica).delete(ctx, replica, 'b');
    // xfs frees the blocks of a deleted file in the background, and a freeze waits for that.
    for (const flag of ['--freeze', '--unfreeze']) run('fsfreeze', flag, host.directoryOf(pool));
    expect(await snapshotsOf(replica).exchangeClaim(ctx, replica, 'a')).toBe(0);
    await exchange(replica, 'a');
    expect(host.read(replica)).toBe('old');
    expect(readText(fileOf(replica, 'kept'))).toBe('live');
    expect((await pools.of(replica.pool).claims.count(replica)).sharedBytes).toBe(sharedBytes);
  },
);

it('an exchange on a disk without a free block keeps both versions, and needs only a few', async () => {
  const replica = await create('small');
  host.write(replica, 'old');
  await take(replica, 'a');
  host.write(replica, 'live');
  const filler = join(host.directoryOf('small'), 'filler');
  onTestFinished(() => {
    fs.rmSync(filler);
  });
  run('sh', '-c', `fallocate -l 1G ${filler} 2>&1; cat /dev/zero 2>&1 >> ${filler}; sync -f ${filler}`);
  await expect(exchange(replica, 'a')).rejects.toMatchObject({ code: 'no_space' });
  expect(host.read(replica)).toBe('live');
  expect(readText(fileOf(replica, 'a'))).toBe('old');
  run('sh', '-c', `truncate -s -64K ${filler}; sync -f ${filler}`);
  await exchange(replica, 'a');
  expect(host.read(replica)).toBe('old');
  expect(readText(fileOf(replica, 'kept'))).toBe('live');
});

it('an exchange waits for a clone that copies its snapshot', async () => {
  const replica = await create('ext4');
  await take(replica, 'a');
  const clone = replicaIn('ext4', { volumeId: 'v222222222' });
  const [copying, mayEnd] = [Promise.withResolvers<undefined>(), Promise.withResolvers<undefined>()];
  const check = () => {
    copying.resolve(undefined);
    return mayEnd.promise;
  };
  const cloning = snapshotsOf(clone).clone(ctx, clone, {
    origin: replica,
    name: 'a',
    progress: ignore,
    check,
  });
  await copying.promise;
  const exchanging = exchange(replica, 'a');
  // This would get the lock after the exchange, if that did not wait.
  await take(replica, 'b');
  expect(await names(replica)).toEqual(['a', 'b']);
  mayEnd.resolve(undefined);
  await Promise.all([cloning, exchanging]);
  expect(await names(replica)).toEqual(['b', 'kept']);
});
