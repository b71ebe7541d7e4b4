/**
 * The order of syncs and renames in a file pool. Each change must be on the disk before the next step relies
 * on it, and before the call returns, because the records change next. Where the records rely on it, that
 * also holds for a call that repeats an interrupted one.
 */
import { existsSync, statSync, writeFileSync } from 'node:fs';
import { appendFile, rename, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { afterEach, beforeAll, beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest';
import * as keeperJobs from '../../src/dataplane/pools/file/keeper-jobs.js';
import * as transferJobs from '../../src/dataplane/pools/file/transfer-jobs.js';
import type { Replica } from '../../src/dataplane/pools/pool.js';
import type { Pools } from '../../src/dataplane/pools/pools.js';
import { type FailPoint, hookFailPoints } from '../../src/lib/fail-points.js';
import { removeDurably, writeFileAtomic } from '../../src/lib/files.js';
import { ignore, labelOf } from '../contract/snapshots-contract.js';
import { DiskModel } from '../support/disk-model.js';
import { PoolHost } from '../support/real-pools.js';

const MIB = 2 ** 20;
const TEMPORARY = /^unfinished-|\.tmp$|^digests/;

/** A replica without this file is of generation 1. */
const FIRST_GENERATION = /v111111111\/generation$/;

const host = new PoolHost();
const { ctx } = host;
let pools: Pools;

beforeAll(() => {
  for (const type of ['ext4', 'xfs'] as const) host.addPool(type, type);
});
beforeEach(() => {
  pools = host.startPools();
});
afterEach(() => {
  hookFailPoints(null);
  vi.restoreAllMocks();
});

/** The keeper syncs by itself. That counts once the plugin has waited for it. */
async function watchPool(pool: string): Promise<DiskModel> {
  const disk = await DiskModel.watch(host.directoryOf(pool), TEMPORARY);
  const [{ copyFile, eraseDirectory }, { receiveFile }] = [keeperJobs, transferJobs];
  vi.spyOn(keeperJobs, 'copyFile').mockImplementation(async (caller, paths, request) => {
    const copy = await copyFile(caller, paths, request);
    const synced: keeperJobs.Copy['synced'] = async (waiter) => {
      await copy.synced(waiter);
      disk.noteSync(join(request.directory, 'disk.img'));
    };
    return { ...copy, synced };
  });
  vi.spyOn(transferJobs, 'receiveFile').mockImplementation(async (caller, paths, request) => {
    disk.requireSafeRemovals('receive');
    const bytes = await receiveFile(caller, paths, request);
    disk.noteSync(join(request.directory, 'disk.img'));
    disk.noteSync(request.directory);
    return bytes;
  });
  vi.spyOn(keeperJobs, 'eraseDirectory').mockImplementation((paths, erasedPool, directory) => {
    if (existsSync(directory)) disk.requireSafeRemovals('erase');
    return eraseDirectory(paths, erasedPool, directory);
  });
  return disk;
}

const create = (replica: Replica) =>
  pools.of(replica.pool).create(ctx, replica, () => Promise.resolve(false));
const otherVolume = (replica: Replica) => ({ ...replica, volumeId: 'v222222222' });
const inOtherPool = (replica: Replica) => ({ ...replica, pool: replica.pool === 'xfs' ? 'ext4' : 'xfs' });
const successor = { node: 'two', pool: 'default', generation: 2 };

async function take(replica: Replica, name: string): Promise<void> {
  await pools.of(replica.pool).snapshots.capture(ctx, replica, name, ignore);
  await pools.of(replica.pool).snapshots.commit(ctx, replica, labelOf(name));
}

async function createWithSnapshot(replica: Replica): Promise<void> {
  await create(replica);
  await take(replica, 'first');
}

async function receive(replica: Replica, isLast: boolean): Promise<void> {
  const source = inOtherPool(replica);
  await pools.of(replica.pool).transfers.receive(ctx, replica, {
    offer: await pools.of(source.pool).transfers.offer(ctx, source),
    isLast,
    progress: ignore,
    connect: (caller, part) => pools.of(source.pool).transfers.send(caller, source, part),
  });
}

interface Change {
  readonly title: string;
  /** By default, `ext4`, where a snapshot is a copy. */
  readonly pool?: string;
  readonly isThick?: boolean;
  readonly before: (replica: Replica) => Promise<unknown>;
  readonly change: (replica: Replica) => Promise<unknown>;
  /** Where an interruption leaves a change that the repeated call has to sync. */
  readonly interruptions?: readonly FailPoint[];
  /** Matches the violations that do no harm. */
  readonly harmless?: RegExp;
}

const rollBack = (replica: Replica) =>
  pools
    .of(replica.pool)
    .snapshots.rollBack(ctx, replica, { name: 'first', kept: labelOf('kept'), progress: ignore });

const CHANGES: readonly Change[] = [
  {
    title: 'a snapshot',
    before: create,
    change: (replica) => take(replica, 'first'),
    interruptions: ['after snapshot rename'],
  },
  {
    title: 'a snapshot of a thick volume',
    pool: 'xfs',
    isThick: true,
    before: create,
    change: (replica) => take(replica, 'first'),
  },
  {
    title: 'the deletion of a snapshot',
    before: createWithSnapshot,
    change: (replica) => pools.of(replica.pool).snapshots.delete(ctx, replica, 'first'),
  },
  {
    title: 'a rollback',
    before: createWithSnapshot,
    change: rollBack,
    interruptions: ['after rollback switch', 'after file rename'],
  },
  { title: 'a rollback with shared blocks', pool: 'xfs', before: createWithSnapshot, change: rollBack },
  {
    title: 'a rollback of data that its last user has not synced',
    before: createWithSnapshot,
    change: (replica) => appendFile(host.fileOf(replica), 'last words').then(() => rollBack(replica)),
    // It must be safe before it becomes a snapshot.
    harmless: /: content of v111111111\/disk.img$/,
  },
  {
    title: 'a rollback by an exchange, of a volume that has grown',
    before: createWithSnapshot,
    change: (replica) =>
      pools.of(replica.pool).snapshots.rollBack(
        ctx,
        { ...replica, sizeBytes: 8 * MIB },
        {
          name: 'first',
          kept: labelOf('kept', { exchangedWith: { name: 'first', fileSystemBytes: 0 } }),
          progress: ignore,
        },
      ),
    interruptions: ['after rollback switch'],
  },
  {
    title: 'a wipe',
    before: create,
    change: (replica) => pools.of(replica.pool).snapshots.wipe!(ctx, replica),
  },
  {
    title: 'a clone',
    before: (replica) => createWithSnapshot(otherVolume(replica)),
    change: (replica) =>
      pools
        .of(replica.pool)
        .snapshots.clone(ctx, replica, { origin: otherVolume(replica), name: 'first', progress: ignore }),
    interruptions: ['after clone rename'],
    harmless: FIRST_GENERATION,
  },
  {
    title: 'a new volume',
    before: () => Promise.resolve(),
    change: create,
    // With a new file, ext4, xfs and btrfs also sync its name and its new directory.
    harmless: /: name |generation$/,
  },
  {
    title: 'a deletion',
    before: createWithSnapshot,
    change: (replica) => pools.of(replica.pool).delete(replica),
  },
  {
    title: 'a move to the trash',
    before: create,
    change: (replica) => pools.of(replica.pool).trash(replica, '{}'),
  },
  {
    title: 'a restore from the trash',
    before: (replica) => create(replica).then(() => pools.of(replica.pool).trash(replica, '{}')),
    change: (replica) => pools.of(replica.pool).restore(replica),
    interruptions: ['after trash rename'],
    // Only the trash reads the label.
    harmless: /removal of v111111111\/volume.json/,
  },
  {
    title: 'a purge',
    before: (replica) => createWithSnapshot(replica).then(() => pools.of(replica.pool).trash(replica, '{}')),
    change: (replica) => pools.of(replica.pool).purge(replica),
  },
  {
    title: 'the mark of a move',
    before: create,
    change: (replica) => pools.of(replica.pool).moveMarks.mark(replica, successor),
    interruptions: ['after move mark'],
  },
  {
    title: 'the removal of that mark',
    before: (replica) =>
      create(replica).then(() => pools.of(replica.pool).moveMarks.mark(replica, successor)),
    change: (replica) => pools.of(replica.pool).moveMarks.unmark({ ...replica, generation: 3 }),
  },
  {
    title: 'the note of a cutover',
    before: create,
    change: (replica) =>
      pools.of(replica.pool).moveMarks.noteCutover(replica, { node: 'two', generation: 2 }),
  },
  {
    title: 'the last pass of a move',
    pool: 'xfs',
    before: (replica) => createWithSnapshot(inOtherPool(replica)),
    change: (replica) => receive(replica, true),
  },
  {
    title: 'a pass that follows the last one',
    before: (replica) => create(inOtherPool(replica)).then(() => receive(replica, true)),
    change: (replica) => receive(replica, false),
  },
  {
    title: 'the adoption of moved data',
    before: (replica) => createWithSnapshot(inOtherPool(replica)).then(() => receive(replica, true)),
    change: (replica) => pools.of(replica.pool).transfers.adopt(ctx, replica),
    interruptions: ['after adoption of data'],
    // A rename is atomic, so the sync of its new directory is enough.
    harmless: /: removal of incoming-v111111111\//,
  },
];

async function violationsOf(change: Change, interruption?: FailPoint): Promise<string[]> {
  const { pool = 'ext4', isThick = false, harmless } = change;
  const replica = { pool, volumeId: 'v111111111', sizeBytes: 4 * MIB, generation: 1, isThick };
  onTestFinished(async () => {
    for (const one of [replica, otherVolume(replica), inOtherPool(replica)])
      await pools.of(one.pool).delete(one);
  });
  await change.before(replica);
  const disk = await watchPool(pool);
  if (interruption !== undefined) {
    hookFailPoints((point) => (point === interruption ? Promise.reject(new Error('killed')) : undefined));
    await expect(change.change(replica)).rejects.toThrow('killed');
    hookFailPoints(null);
    pools = host.startPools();
  }
  await change.change(replica);
  disk.requireSafe('return');
  return [...disk.violations].filter((violation) => harmless?.test(violation) !== true);
}

describe.each(CHANGES.map((change) => [change.title, change] as const))('%s', (_title, change) => {
  it('reaches the disk in order', async () => {
    expect(await violationsOf(change)).toEqual([]);
  });

  it.each(change.interruptions ?? [])('reaches the disk when it is repeated %s', async (interruption) => {
    expect(await violationsOf(change, interruption)).toEqual([]);
  });
});

describe('the keeper', () => {
  const replica = { pool: 'ext4', volumeId: 'v111111111', sizeBytes: 4 * MIB, generation: 1, isThick: false };
  const STEPS = Object.entries({
    'write data': /pwrite64\(\d+<[^>]*\/disk\.img>/,
    'sync data': /sync\(\d+<[^>]*\/disk\.img>/,
    'sync digests': /sync\(\d+<[^>]*\/digests[^/>]*>/,
    rename: /renameat2?\(/,
    'sync directory': /sync\(\d+<[^>]*\/data>/,
    report: /write\(.*"(synced|received)/,
  });

  /** Returns what the keeper does during `work`, from its last write of data on. */
  async function lastSteps(source: Replica, work: () => Promise<void>): Promise<string[]> {
    onTestFinished(async () => {
      for (const one of [replica, inOtherPool(replica)]) await pools.of(one.pool).delete(one);
    });
    await create(source);
    host.write(source, 'rows');
    const lines = await host.traceKeeper('pwrite64,write,fsync,fdatasync,/^rename', work);
    const steps = lines.flatMap((line) => STEPS.find(([, call]) => call.test(line))?.[0] ?? []);
    return steps.slice(steps.lastIndexOf('write data'));
  }

  it('syncs a copy before it reports that', async () => {
    expect(await lastSteps(replica, () => take(replica, 'first'))).toEqual([
      'write data',
      'sync data',
      'report',
    ]);
  });

  it('syncs received data, then its digests, then their name', async () => {
    expect(await lastSteps(inOtherPool(replica), () => receive(replica, true))).toEqual([
      'write data',
      'sync data',
      'sync digests',
      'rename',
      'sync directory',
      'report',
    ]);
  });
});

it('a backup gets no private copy whose sync has failed', async () => {
  const replica = { pool: 'ext4', volumeId: 'v111111111', sizeBytes: 4 * MIB, generation: 1, isThick: false };
  onTestFinished(() => pools.of(replica.pool).delete(replica));
  await create(replica);
  const failing = { isShared: false, synced: () => Promise.reject(new Error('the sync has failed')) };
  vi.spyOn(keeperJobs, 'copyFile').mockResolvedValue(failing);
  await pools.of(replica.pool).snapshots.capture(ctx, replica, 'private', ignore);
  await expect(pools.of(replica.pool).snapshots.keepPrivate(ctx, replica, 'private')).rejects.toThrow(
    'the sync has failed',
  );
});

it('the mounter syncs the new size of a file', async () => {
  const file = join(host.directoryOf('ext4'), 'file');
  onTestFinished(() => rm(file));
  await writeFileAtomic(file, 'rows');
  await host.mounter.growFile(ctx, file, MIB);
  host.addCopyOf('ext4', 'after-power-failure');
  expect(statSync(join(host.directoryOf('after-power-failure'), 'file')).size).toBe(MIB);
});

it('writeFileAtomic and removeDurably reach the disk in order', async () => {
  const file = join(host.directoryOf('ext4'), 'file');
  const disk = await watchPool('ext4');
  for (const content of ['new', 'replaced']) {
    await writeFileAtomic(file, content);
    disk.requireSafe(content);
  }
  await removeDurably(file);
  disk.requireSafe('removed');
  expect([...disk.violations]).toEqual([]);
});

it('the model notices a file that is published before its sync', async () => {
  const file = join(host.directoryOf('ext4'), 'file');
  onTestFinished(() => rm(file));
  const disk = await watchPool('ext4');
  writeFileSync(`${file}.tmp`, 'text');
  await rename(`${file}.tmp`, file);
  disk.requireSafe('return');
  expect([...disk.violations]).toEqual([
    'rename to file: content of file',
    'return: name file',
    'return: content of file',
  ]);
});
