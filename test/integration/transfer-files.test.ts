/** What only transfers of files have to get right: each byte, holes, shared blocks, interruptions, and disks that lie. */
import { randomBytes } from 'node:crypto';
import * as fs from 'node:fs';
import { basename, dirname, join } from 'node:path';
import { Duplex, Transform } from 'node:stream';
import { afterEach, beforeAll, expect, it, onTestFinished } from 'vitest';
import type { Ctx } from '../../src/context.js';
import { reserveOf } from '../../src/dataplane/store/pool-space.js';
import type { Replica } from '../../src/dataplane/store/store.js';
import { type FailPoint, hookFailPoints } from '../../src/lib/fail-points.js';
import { pullReplica, requireRoomFor } from '../../src/volumes/storing/replica-transfers.js';
import { ignore, labelOf } from '../contract/snapshots-contract.js';
import { waitFor } from '../support/exec.js';
import { PoolHost, run } from '../support/real-pools.js';
import { OTHER_HOST, type ReplicaLinks, startReplicaLinks, THIS_HOST } from '../support/replica-links.js';

const [KIB, MIB] = [2 ** 10, 2 ** 20];
const CHUNK = 64 * KIB;
const host = new PoolHost();
const { ctx } = host;
const store = host.startStore();
const { transfers } = store;
let links: ReplicaLinks;

beforeAll(async () => {
  host.addPool('old', 'xfs');
  for (const type of ['ext4', 'xfs', 'btrfs'] as const) host.addPool(type, type);
  links = await startReplicaLinks(host, store);
});
afterEach(() => {
  hookFailPoints(null);
});

/** A volume in the pool `old`, and what it will be in another pool. */
interface Move {
  readonly source: Replica;
  readonly moved: Replica;
}

async function prepare(pool: string, more: Partial<Replica> = {}): Promise<Move> {
  const volumeId = 'v111111111';
  const source = { pool: 'old', volumeId, sizeBytes: 16 * MIB, generation: 1, isThick: false, ...more };
  const moved = { ...source, pool, generation: 2 };
  onTestFinished(async () => {
    for (const replica of [source, moved]) await store.delete(replica);
  });
  await store.create(ctx, source, () => Promise.resolve(false));
  return { source, moved };
}

function writeAt(name: string, data: Buffer, position: number): void {
  const file = fs.openSync(name, 'r+');
  fs.writeSync(file, data, 0, data.length, position);
  fs.closeSync(file);
}

const write = ({ source }: Move, bytes: number, position = 0) => {
  writeAt(host.fileOf(source), randomBytes(bytes), position);
};

async function take({ source }: Move, name: string): Promise<void> {
  await store.snapshots.capture(ctx, source, name, ignore);
  await store.snapshots.commit(ctx, source, labelOf(name));
}

const transferOf = ({ source, moved }: Move, from = OTHER_HOST) => ({
  volume: 'db',
  from,
  source,
  pool: moved.pool,
});
const pull = (move: Move, isLast: boolean, from?: string) =>
  pullReplica(ctx, links, { ...transferOf(move, from), isLast, progress: ignore });

/** Runs a last pass in which `meddle` gets each piece that the sender sends, with the number of bytes before it. */
async function pullThrough(move: Move, meddle: (piece: Buffer, before: number) => void, caller: Ctx = ctx) {
  const { source, moved } = move;
  let bytes = 0;
  return transfers.receive(caller, moved, {
    offer: await transfers.offer(ctx, source),
    isLast: true,
    progress: ignore,
    async connect(_ctx, part) {
      const sender = await transfers.send(ctx, source, part);
      const readable = new Transform({
        transform(piece: Buffer, _encoding, done) {
          try {
            meddle(piece, bytes);
            bytes += piece.length;
            done(null, piece);
          } catch (reason) {
            done(reason as Error);
          }
        },
      });
      return Duplex.from({ writable: sender, readable: sender.pipe(readable) });
    },
  });
}

const snapshotOf = ({ pool, volumeId }: Replica, name: string) =>
  join(host.directoryOf(pool), `snapshots-${volumeId}`, name, 'disk.img');
const namesIn = (directory: string) => fs.readdirSync(directory).filter((name) => !/^\.|^lost/.test(name));
const allocatedBytes = (replica: Replica) => fs.statSync(host.fileOf(replica)).blocks * 512;

/** Adopts the data, and checks each byte of it, and that nothing else remains. */
async function expectArrival({ source, moved }: Move, snapshots: string[] = []): Promise<void> {
  await transfers.adopt(ctx, moved);
  await store.verify(moved);
  run('cmp', host.fileOf(source), host.fileOf(moved));
  for (const name of snapshots) {
    run('cmp', snapshotOf(source, name), snapshotOf(moved, name));
    expect(namesIn(dirname(snapshotOf(moved, name)))).toEqual(['disk.img', 'snapshot.json']);
  }
  expect(namesIn(dirname(host.fileOf(moved)))).toEqual(['disk.img', 'generation']);
  const wanted = [...(snapshots.length > 0 ? ['snapshots-v111111111'] : []), 'v111111111'];
  await waitFor('the remains are erased', () => {
    expect(namesIn(host.directoryOf(moved.pool))).toEqual(wanted);
    return true;
  });
}

const expectNoJobs = () =>
  waitFor('the jobs of the keeper end', () => {
    expect([host.hasJob('send'), host.hasJob('receive')]).toEqual([false, false]);
    return true;
  });

it.each([OTHER_HOST, THIS_HOST])('from %s, only changes travel, and holes stay holes', async (from) => {
  // More windows with data than the receiver tells ahead, in a file that ends within a block.
  const sizeBytes = 160 * MIB + 1000;
  const move = await prepare('ext4', { sizeBytes });
  const file = host.fileOf(move.source);
  for (let window = 0; window < 70; window++) write(move, 4 * KIB, window * 2 * MIB + CHUNK);
  write(move, 100, sizeBytes - 100);
  writeAt(file, Buffer.alloc(MIB), 150 * MIB);
  expect((await pull(move, false, from)).sentBytes).toBe(71 * CHUNK);

  write(move, 2, 4 * MIB - 1);
  writeAt(file, Buffer.alloc(4 * KIB), 138 * MIB + CHUNK);
  run('fallocate', '--punch-hole', '--offset', String(10 * MIB), '--length', String(100 * MIB), file);
  expect((await pull(move, true, from)).sentBytes).toBe(2 * CHUNK);
  await expectArrival(move);
  expect(allocatedBytes(move.moved)).toBeLessThan(30 * 4 * KIB);
  await expectNoJobs();
});

it.each(['ext4', 'xfs', 'btrfs'])('on %s, what snapshots have in common travels once', async (pool) => {
  const move = await prepare(pool);
  write(move, 4 * MIB);
  await take(move, 'a');
  write(move, 4 * KIB, MIB);
  await take(move, 'b');
  write(move, 4 * KIB, 2 * MIB);
  expect((await pull(move, true)).sentBytes).toBe(4 * MIB + 2 * CHUNK);
  await expectArrival(move, ['a', 'b']);
  const { sharedBytes } = await store.claims.count(move.moved);
  expect(sharedBytes).toBe(pool === 'ext4' ? 0 : 4 * MIB - 4 * KIB);
  if (pool === 'btrfs') expect(run('lsattr', host.fileOf(move.moved))).toMatch(/^\S*C/);
});

it('a thick volume gets all of its blocks for itself, and keeps those that become zeros', async () => {
  const move = await prepare('xfs', { isThick: true });
  write(move, 2 * MIB);
  await take(move, 'a');
  await pull(move, false);
  writeAt(host.fileOf(move.source), Buffer.alloc(MIB), 0);
  await pull(move, true);
  await expectArrival(move, ['a']);
  expect(allocatedBytes(move.moved)).toBeGreaterThanOrEqual(move.source.sizeBytes);
  expect((await store.claims.count(move.moved)).sharedBytes).toBe(0);
});

it('a pass goes on where a broken connection or a cancel has ended the one before', async () => {
  const move = await prepare('ext4');
  write(move, 12 * MIB);
  const cut = pullThrough(move, (_piece, before) => {
    if (before > 5 * MIB) throw new Error('the cable is out');
  });
  await expect(cut).rejects.toMatchObject({ code: 'unavailable' });
  await expectNoJobs();
  const cancel = new AbortController();
  const abort = () => {
    cancel.abort();
  };
  await expect(pullThrough(move, abort, { ...ctx, signal: cancel.signal })).rejects.toMatchObject({
    code: 'canceled',
  });
  await expectNoJobs();
  expect((await pull(move, true)).sentBytes).toBeLessThanOrEqual(8 * MIB);
  await expectArrival(move);
});

it('data that changes on its way is found when it is read back, and travels again', async () => {
  const move = await prepare('ext4');
  write(move, 2 * MIB);
  const damaged = pullThrough(move, (piece, before) => {
    if (before <= MIB && MIB < before + piece.length) piece[MIB - before]! ^= 1;
  });
  await expect(damaged).rejects.toThrow('the disk of pool ext4 has returned other data than was sent');
  await expect(transfers.adopt(ctx, move.moved)).rejects.toMatchObject({ code: 'not_found' });
  expect((await pull(move, true)).sentBytes).toBe(CHUNK);
  await expectArrival(move);
});

it('the last pass keeps writers away while it reads, and reads back past the page cache', async () => {
  const move = await prepare('ext4');
  const file = host.fileOf(move.source);
  write(move, 12 * MIB);
  const tryLock = () => run('sh', '-c', 'flock -n "$0" true || echo locked', file);
  let during = '';
  await pullThrough(move, (_piece, before) => {
    if (before === 0) during = tryLock();
  });
  expect([during, tryLock()]).toEqual(['locked', '']);
  // A read through the page cache would have left the file there.
  const received = join(host.directoryOf('ext4'), 'incoming-v111111111/data/disk.img');
  expect(run('fincore', '--noheadings', '--raw', '--output', 'PAGES', received)).toBe('0');
});

it('a source that another program shortens fails the pass', async () => {
  const move = await prepare('ext4', { sizeBytes: 32 * MIB });
  write(move, 16 * MIB);
  const shortened = pullThrough(move, (_piece, before) => {
    if (before === 0) fs.truncateSync(host.fileOf(move.source), 24 * MIB);
  });
  await expect(shortened).rejects.toThrow('the host that stores the volume cannot read its data');
});

it('a pool without room refuses before the pass, and a pass stops before the reserve', async () => {
  const move = await prepare('ext4');
  write(move, 12 * MIB);
  const filler = join(host.directoryOf('ext4'), 'filler');
  const disk = await store.diskOf('ext4');
  run('fallocate', '--length', String(disk.freeBytes - reserveOf(disk) - 5 * MIB), filler);
  onTestFinished(() => {
    fs.rmSync(filler, { force: true });
  });
  await expect(requireRoomFor(ctx, links, transferOf(move))).rejects.toThrow(
    /^cannot move volume db: pool ext4 needs .* more free space, to have room for a copy of 12/,
  );
  expect(await transfers.list()).toEqual([]);
  await expect(pullThrough(move, ignore)).rejects.toMatchObject({ code: 'no_space' });
  expect((await store.diskOf('ext4')).freeBytes).toBeGreaterThanOrEqual(reserveOf(disk) - CHUNK);
  fs.rmSync(filler);
  await pull(move, true);
  await expectArrival(move);
});

it('a failure at any step loses nothing, and the next call completes the move', async () => {
  const move = await prepare('xfs', { sizeBytes: 4 * MIB });
  write(move, MIB);
  await take(move, 'a');
  write(move, 4 * KIB);
  const failed = new Set<FailPoint>();
  hookFailPoints((point) => {
    if (failed.has(point)) return undefined;
    failed.add(point);
    throw new Error(`failed ${point}`);
  });
  /** Repeats a step only after a failure that the hook has caused. */
  async function complete(step: () => Promise<unknown>): Promise<void> {
    const before = failed.size;
    await step().catch((reason: unknown) => {
      if (failed.size === before) throw reason;
      return complete(step);
    });
  }
  await complete(() => pull(move, true));
  await complete(() => host.startStore().transfers.adopt(ctx, move.moved));
  expect([...failed]).toEqual(
    expect.arrayContaining(['before description of received snapshot', 'after adoption of data']),
  );
  await host.startStore().maintain(ctx, move.moved);
  await expectArrival(move, ['a']);
});

it('a discard after an interrupted adoption keeps the snapshots', async () => {
  const move = await prepare('xfs');
  write(move, MIB);
  await take(move, 'a');
  await pull(move, true);
  hookFailPoints((point) =>
    point === 'after adoption of data' ? Promise.reject(new Error(point)) : undefined,
  );
  await expect(transfers.adopt(ctx, move.moved)).rejects.toThrow('after adoption of data');
  await transfers.discard(move.moved);
  await expectArrival(move, ['a']);
});

it('refuses to offer a replica with copies that would not travel', async () => {
  const move = await prepare('xfs');
  await take(move, 'first');
  const snapshot = join(host.directoryOf('old'), `snapshots-${move.source.volumeId}`, 'first');
  run('cp', '-a', snapshot, `${snapshot}~`);
  run('cp', host.fileOf(move.source), `${host.fileOf(move.source)}.bak`);
  await expect(transfers.offer(ctx, move.source)).rejects.toThrow(/disk\.img\.bak.*first~/);
});

it('leaves the private copy of a backup alone when the volume moves away and back', async () => {
  const move = await prepare('xfs');
  const { source, moved } = move;
  await store.snapshots.capture(ctx, source, 'backup', ignore);
  await using copy = await store.snapshots.keepPrivate(ctx, source, 'backup', undefined);
  for (const way of [move, { source: moved, moved: { ...source, generation: 3 } }]) {
    await pull(way, true);
    await store.moveMarks.mark(way.source, { ...way.moved, node: 'two' });
    await transfers.adopt(ctx, way.moved);
    await store.moveMarks.delete(way.source);
    expect(fs.readdirSync(host.directoryOf('old'))).toContain(basename(dirname(copy.file)));
  }
});
