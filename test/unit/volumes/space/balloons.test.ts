/**
 * Balloons of volumes on one disk: the host that stores them has mounted some, other hosts have mounted
 * others.
 */
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest';
import type { Pool } from '../../../../src/dataplane/pools/pool.js';
import type { Pools } from '../../../../src/dataplane/pools/pools.js';
import type { PoolDisk } from '../../../../src/dataplane/pools/pool-space.js';
import { AppError } from '../../../../src/errors.js';
import { UP_TO_DISK } from '../../../../src/lib/size.js';
import { Balloons } from '../../../../src/volumes/space/balloons.js';
import type { TargetRecord, VolumeRecord } from '../../../../src/cluster/state/records.js';
import { ctx } from '../../../fakes/volume-host.js';
import { readyVolumeWith } from '../../../fakes/volume.js';
import { stub } from '../../../support/stub.js';
import { sampleOf } from '../../../support/exhaustive.js';

const MIB = 2 ** 20;
const GIB = 2 ** 30;

/** A volume with a file system. */
interface Volume {
  sizeBytes: number;
  hasNoLimit?: boolean;
  /** The part of `used` that has no blocks on the disk. */
  unwritten?: number;
  /** How long its balloon needs for a change of more than 100 GiB. */
  slowMs?: number;
  /** How long each change of its balloon waits for a busy disk. */
  busyMs?: number;
  used: number;
  balloon: number;
  /** The node that has the volume mounted. */
  node: string | null;
  isStuck: boolean;
  /** Its writers have a tenth of their speed. */
  isSlowed?: boolean;
  /** Space of deleted files that is still allocated on the disk. */
  deleted: number;
  /** Space of deleted files that the balloon has taken, so that it is never discarded. */
  lost: number;
}

const volumes = new Map<string, Volume>();
/** Volume id -> balloon size in its target record. */
const requested = new Map<string, number>();
const order: string[] = [];
/** The pools whose disks the trash was told to check. */
const relieved = new Set<string>();
let otherData: number;
/** The bytes of each deleted volume, the oldest first. */
let trash: number[];
/** Why each of them was purged. */
let reasons: string[];
/** How long a purge waits for a busy disk. */
let purgeMs: number;
let keptForRoot: number;
/** Number of volumes that were measured. */
let measured: number;
/** What the volumes share with their snapshots, and what the pool has counted of that. */
let shared: number;
let claimed: number;
const recounts: unknown[] = [];
/** What the pool was last asked to make room for. */
let announced: number;
let isEtcdAvailable: boolean;
/** How long `host` has been unavailable; null while that is unknown. */
let unavailableMs: number | null;
/** Aborts when the plugin stops. */
let stopping: AbortController;

beforeEach(() => {
  vi.useFakeTimers({ toFake: ['performance', 'setTimeout', 'clearTimeout', 'setInterval', 'clearInterval'] });
  volumes.clear();
  requested.clear();
  order.length = 0;
  relieved.clear();
  otherData = 0;
  trash = [];
  reasons = [];
  purgeMs = 0;
  keptForRoot = 0;
  measured = announced = 0;
  shared = claimed = recounts.length = 0;
  isEtcdAvailable = true;
  unavailableMs = 0;
  stopping = new AbortController();
});

afterEach(() => {
  stopping.abort();
  vi.useRealTimers();
});

function put(id: string, node: string | null, used = 0): Volume {
  const volume = { sizeBytes: 10 * GIB, used, balloon: 0, node, isStuck: false, deleted: 0, lost: 0 };
  volumes.set(id, volume);
  return volume;
}

const allocatedBy = ({ used, deleted, lost, unwritten = 0 }: Volume) => used + deleted + lost - unwritten;
const freeIn = ({ sizeBytes, used, balloon }: Volume) => sizeBytes - used - balloon;
const recordOf = (id: string): VolumeRecord => ({
  ...readyVolumeWith({ node: 'host', sizeBytes: volumes.get(id)?.sizeBytes ?? 0 }),
  ...(volumes.get(id)?.hasNoLimit && { autogrowBytes: UP_TO_DISK }),
  id,
  name: id,
});
const targetOf = (id: string) =>
  // The cast: balloons read only these fields.
  ({ volumeId: id, node: 'host', balloonBytes: requested.get(id) }) as TargetRecord;

const trashBytes = () => trash.reduce((sum, bytes) => sum + bytes, 0);

function disk(): PoolDisk {
  const used = [...volumes.values()].reduce((sum, volume) => sum + allocatedBy(volume), otherData);
  const free = 20 * GIB - used - trashBytes();
  const freeBytes = Math.max(0, free - keptForRoot - claimed);
  // Its other half is full, so it runs low below 8 GiB.
  return { id: 'disk', sizeBytes: 40 * GIB, freeBytes, rootFreeBytes: free };
}

/** The node `host` stores all volumes, on a disk of 20 GiB. */
function start(node: string): Balloons {
  const balloons = new Balloons({
    node,
    liveness: stub({ unavailableMs: () => unavailableMs }),
    paths: stub({ mountpoint: (id) => id }),
    trash: stub({
      pools: () => new Set(trash.length > 0 ? ['default'] : []),
      bytesOnDiskOf: () => Promise.resolve(trashBytes()),
      async reclaim(_ctx, _pool, demand) {
        const before = trash.length;
        while (trash.length > 0 && demand.bytesOn(disk(), trashBytes()) > 0) {
          if (purgeMs > 0) await new Promise((resolve) => setTimeout(resolve, purgeMs));
          trash.shift();
          reasons.push(demand.why);
        }
        return trash.length < before;
      },
      relieve(_ctx, pool) {
        relieved.add(pool);
        return Promise.resolve(false);
      },
    }),
    pools: stub<Pools>({
      of: () =>
        stub<Pool>({
          recountClaims(scope) {
            if (scope === 'sharing') claimed = shared;
            return Promise.resolve(void recounts.push(scope));
          },
          disk: () => Promise.resolve(disk()),
          makeRoom: (_ctx, bytes) => Promise.resolve(void (announced = bytes)),
          usage: ({ volumeId: id }) => {
            const volume = volumes.get(id);
            return Promise.resolve(volume ? { allocatedBytes: allocatedBy(volume), idleBytes: 0 } : null);
          },
        }),
    }),
    records: stub({
      volumes: () => [...volumes.keys()].map(recordOf),
      readableTarget: targetOf,
      targetsOn: (on) => (on === 'host' ? [...volumes.keys()].map(targetOf) : []),
      isAttachedElsewhere: (id, from) => (volumes.get(id)?.node ?? from) !== from,
      holder: (id) => volumes.get(id)?.node ?? undefined,
      changeTarget(_ctx, id, { balloonBytes = 0 }) {
        if (!isEtcdAvailable) return new Promise(() => undefined);
        requested.set(id, balloonBytes);
        return Promise.resolve();
      },
      onChange: () => undefined,
    }),
    fileSystems: stub({
      measure: (mounts) =>
        Promise.resolve(
          mounts.map(({ mountpoint }) => {
            const volume = volumes.get(mountpoint);
            if (volume?.node !== node) return null;
            measured += 1;
            const { balloon, used } = volume;
            return {
              free: freeIn(volume),
              balloon,
              used,
              files: { used: 1, free: 1000 },
              device: '/dev/loop0',
            };
          }),
        ),
      slowWriters(_ctx, id) {
        const set = (isSlowed: boolean) =>
          Promise.resolve(void Object.assign(volumes.get(id) ?? {}, { isSlowed }));
        return set(true).then(() => () => set(false));
      },
      async resizeBalloon({ signal }, id, bytes) {
        const volume = volumes.get(id);
        if (!volume || volume.isStuck) throw new AppError('internal', 'read-only');
        if (volume.slowMs !== undefined && bytes - volume.balloon > 100 * GIB) {
          await new Promise((resolve) => setTimeout(resolve, volume.slowMs));
          signal.throwIfAborted();
        }
        if (volume.busyMs !== undefined) await new Promise((resolve) => setTimeout(resolve, volume.busyMs));
        order.push(`${bytes > volume.balloon ? 'take' : 'give'} ${id}`);
        const taken = Math.max(0, bytes - volume.balloon - (freeIn(volume) - volume.deleted));
        volume.deleted -= taken;
        volume.lost += taken;
        volume.balloon = bytes;
      },
    }),
  });
  return balloons;
}

const promised = () => [...volumes.values()].reduce((sum, volume) => sum + freeIn(volume), 0);

describe.each([true, false])('a volume as large as its disk (no size limit: %s)', (hasNoLimit) => {
  const putUnlimited = (id: string, node: string) =>
    Object.assign(put(id, node), { sizeBytes: 20 * GIB, hasNoLimit });
  /** Returns its free space as a part of what the disk can give. */
  const shownPart = (volume: Volume) => freeIn(volume) / (disk().freeBytes - GIB);
  const expectTrue = (volume: Volume) => {
    expect(shownPart(volume)).toBeLessThanOrEqual(1);
    expect(shownPart(volume)).toBeGreaterThan(0.6);
  };

  it('shows the free space of its disk from its mount on, and follows other programs', async () => {
    otherData = 4 * GIB;
    const balloons = start('host');
    balloons.start({ ...ctx, signal: stopping.signal });
    const [one, other, small] = [
      putUnlimited('one', 'host'),
      putUnlimited('other', 'host'),
      Object.assign(put('small', 'host'), { sizeBytes: 5 * GIB }),
    ];
    for (const id of volumes.keys()) await balloons.mounted(ctx, recordOf(id));
    [one, other].forEach(expectTrue);
    for (const gib of [6, 8, 11, 2, 0]) {
      otherData = gib * GIB;
      await vi.advanceTimersByTimeAsync(2000);
      [one, other].forEach(expectTrue);
      expect(small.balloon).toBe(0);
    }
  });

  it('shares a disk that runs low, and gets all of it back', async () => {
    const [one, other] = [putUnlimited('one', 'host'), putUnlimited('other', 'host')];
    start('host').start({ ...ctx, signal: stopping.signal });
    await vi.advanceTimersByTimeAsync(2000);
    otherData = 15 * GIB;
    await vi.advanceTimersByTimeAsync(2000);
    expect(promised()).toBeLessThanOrEqual(4 * GIB);
    otherData = 5 * GIB;
    await vi.advanceTimersByTimeAsync(2000);
    [one, other].forEach(expectTrue);
  });

  it('shows it on another host too', async () => {
    otherData = 8 * GIB;
    const volume = putUnlimited('one', 'other');
    start('host').start({ ...ctx, signal: stopping.signal });
    await vi.advanceTimersByTimeAsync(2000);
    await start('other').mounted(ctx, recordOf('one'));
    expectTrue(volume);
  });

  it('keeps its balloon through small changes of the disk, and through mounts', async () => {
    otherData = 8 * GIB;
    putUnlimited('one', 'host');
    const balloons = start('host');
    balloons.start({ ...ctx, signal: stopping.signal });
    await balloons.mounted(ctx, recordOf('one'));
    for (const gib of [8.6, 7.4, 8.7, 7, 8]) {
      otherData = gib * GIB;
      await vi.advanceTimersByTimeAsync(2000);
      await balloons.mounted(ctx, recordOf('one'));
    }
    expect(order).toEqual(['take one']);
  });

  it('causes no measurement while nothing changes', async () => {
    putUnlimited('one', 'host');
    start('host').start({ ...ctx, signal: stopping.signal });
    await vi.advanceTimersByTimeAsync(60_000);
    measured = 0;
    await vi.advanceTimersByTimeAsync(600_000);
    expect(measured).toBe(0);
  });
});

it('a mount waits for no huge balloon while the disk has plenty of space', async () => {
  const balloons = start('host');
  balloons.start({ ...ctx, signal: stopping.signal });
  await vi.advanceTimersByTimeAsync(2000);
  const huge = Object.assign(put('huge', 'host'), { sizeBytes: 2048 * GIB, slowMs: 4000 });
  await balloons.mounted(ctx, recordOf('huge'));
  expect(huge.balloon).toBe(0);
  await vi.advanceTimersByTimeAsync(6000);
  expect(freeIn(huge)).toBeLessThan(19 * GIB);
});

it('a volume gets a balloon when other programs leave less than its size, and only so long', async () => {
  const one = Object.assign(put('one', 'host'), { sizeBytes: 12 * GIB });
  start('host').start({ ...ctx, signal: stopping.signal });
  await vi.advanceTimersByTimeAsync(2000);
  expect(one.balloon).toBe(0);
  otherData = 10 * GIB;
  await vi.advanceTimersByTimeAsync(2000);
  expect(freeIn(one)).toBeLessThan(9 * GIB);
  otherData = 0;
  await vi.advanceTimersByTimeAsync(2000);
  expect(one.balloon).toBe(0);
});

describe('a disk with a trash', () => {
  const RESERVE = GIB;
  const TICK_MS = 20;

  /** Leaves the volumes `usableBytes`, and starts the host that stores them. */
  async function startWith(usableBytes: number): Promise<void> {
    otherData = 0;
    otherData = disk().freeBytes - RESERVE - usableBytes;
    start('host').start({ ...ctx, signal: stopping.signal });
    await vi.advanceTimersByTimeAsync(1000);
    await applyRemoteSizes();
  }

  async function applyRemoteSizes(): Promise<void> {
    const other = start('other');
    for (const [id, { node }] of volumes) if (node === 'other') await other.mounted(ctx, recordOf(id));
  }

  /** Returns the bytes that fitted. Another host applies the sizes of its balloons twice a second. */
  async function write(volume: Volume, bytes: number, bytesPerSecond: number): Promise<number> {
    for (let [tick, written] = [0, 0]; written < bytes; tick++) {
      const step = (bytesPerSecond * TICK_MS) / (volume.isSlowed === true ? 10_000 : 1000);
      if (freeIn(volume) < step) return written;
      written += step;
      volume.used += step;
      await vi.advanceTimersByTimeAsync(TICK_MS);
      if (tick % 25 === 0) await applyRemoteSizes();
      expect(disk().freeBytes).toBeGreaterThanOrEqual(RESERVE);
    }
    return bytes;
  }

  it.each([
    [1, 6 * GIB, 'host'],
    [1, 100 * MIB, 'host'],
    [1, 200 * MIB, 'other'],
    [20, 300 * MIB, 'host'],
  ])('keeps it beside %i idle volumes with %i bytes for them, mounted on %s', async (count, usable, node) => {
    trash = [5 * GIB];
    for (let index = 0; index < count; index++) put(`idle-${String(index)}`, node);
    await startWith(usable);
    await vi.advanceTimersByTimeAsync(2000);
    expect(trash).toHaveLength(1);
    expect(promised()).toBeLessThanOrEqual(usable);
  });

  it.each(['host', 'other'])(
    'keeps it while the writes of %s fit into the space of idle volumes',
    async (node) => {
      trash = [5 * GIB];
      const writer = put('writer', node);
      for (let index = 0; index < 9; index++) put(`idle-${String(index)}`, 'host');
      await startWith(6 * GIB);
      expect(await write(writer, 2 * GIB, 300 * MIB)).toBe(2 * GIB);
      expect(trash).toHaveLength(1);
      await vi.advanceTimersByTimeAsync(6000);
      await applyRemoteSizes();
      // The writer has stopped, so it has no more than the others.
      expect(freeIn(writer)).toBeLessThanOrEqual((4 * GIB) / 10);
      expect(promised()).toBeLessThanOrEqual(4 * GIB);
    },
  );

  it.each(['host', 'other'])('keeps it after a burst of %s that leaves gigabytes free', async (node) => {
    trash = [5 * GIB];
    const writer = put('writer', node);
    await startWith(6 * GIB);
    expect(await write(writer, 4000 * MIB, 1000 * MIB)).toBe(4000 * MIB);
    expect(trash).toHaveLength(1);
  });

  it('gives it to a volume whose single allocation has run into its balloon', async () => {
    trash = [4 * GIB];
    const volume = put('db', 'host');
    await startWith(2 * GIB);
    volume.used += freeIn(volume);
    await vi.advanceTimersByTimeAsync(500);
    expect(reasons).toEqual(['pool default was running out of space during writes to db']);
    expect(freeIn(volume)).toBeGreaterThan(3 * GIB);
  });

  it('keeps it after a single large allocation, and after slow growth that nobody has watched', async () => {
    trash = [2 * GIB];
    const volume = put('db', 'host');
    const balloons = start('host');
    for (const used of [GIB, 4 * GIB, 7 * GIB]) {
      await vi.advanceTimersByTimeAsync(3_600_000);
      [volume.used, otherData] = [used, 8 * GIB];
      await balloons.mounted(ctx, recordOf('db'));
    }
    balloons.start({ ...ctx, signal: stopping.signal });
    await vi.advanceTimersByTimeAsync(2000);
    volume.used += 1.4 * GIB;
    await vi.advanceTimersByTimeAsync(2000);
    expect(trash).toHaveLength(1);
  });

  it.each([
    ['a slow writer', 'host', 100 * MIB, 20 * MIB, 200 * MIB],
    ['a fast writer', 'host', 400 * MIB, 1000 * MIB, 1200 * MIB],
    ['a writer on another host', 'other', 1000 * MIB, 300 * MIB, 1500 * MIB],
  ])('gives %s as much of it as that needs, in time', async (_, node, usable, bytesPerSecond, bytes) => {
    trash = [4 * GIB, 4 * GIB];
    const writer = put('db', node);
    put('idle', 'host');
    await startWith(usable);
    expect(trash).toHaveLength(2);
    expect(await write(writer, bytes, bytesPerSecond)).toBe(bytes);
    expect(reasons).toEqual(['pool default was running out of space during writes to db']);
  });

  it('slows a writer down until a slow purge and a slow resize have ended', async () => {
    trash = [4 * GIB];
    const writer = put('db', 'host');
    await startWith(300 * MIB);
    [purgeMs, writer.busyMs] = [2000, 2000];
    expect(await write(writer, GIB, 250 * MIB)).toBe(GIB);
    expect(writer.isSlowed).toBe(false);
  });

  it('keeps it if the volumes share less than at the last count', async () => {
    trash = [2 * GIB];
    claimed = shared = 4 * GIB;
    const writer = put('writer', 'host');
    await startWith(500 * MIB);
    shared = 0;
    // The writes are still in memory, so the free space of the disk is the same.
    for (let step = 0; step < 40; step++) {
      writer.used += 10 * MIB;
      writer.deleted -= 10 * MIB;
      await vi.advanceTimersByTimeAsync(TICK_MS);
    }
    expect([trash, claimed]).toEqual([[2 * GIB], 0]);
  });

  it('notices writes that are still in memory', async () => {
    trash = [4 * GIB];
    const writer = put('db', 'host');
    await startWith(500 * MIB);
    for (let step = 0; step < 40 && trash.length > 0; step++) {
      writer.used += 10 * MIB;
      writer.deleted -= 10 * MIB;
      await vi.advanceTimersByTimeAsync(TICK_MS);
    }
    expect(trash).toEqual([]);
  });

  it.each([
    [1, 20 * MIB, 'host'],
    [1, 0, 'host'],
    [1, -500 * MIB, 'host'],
    [1, 100 * MIB, 'other'],
    [20, 100 * MIB, 'host'],
  ])(
    'keeps it, and lends from the reserve, if %i idle volumes have %i bytes on %s',
    async (count, usable, node) => {
      trash = [5 * GIB];
      const idle = Array.from({ length: count }, (_, index) => put(`idle-${String(index)}`, node));
      await startWith(usable);
      await vi.advanceTimersByTimeAsync(60_000);
      expect(trash).toHaveLength(1);
      expect(Math.min(...idle.map(freeIn))).toBeGreaterThanOrEqual(8 * MIB);
      expect(promised()).toBeLessThanOrEqual(count === 1 && node === 'host' ? 32 * MIB : 160 * MIB);
    },
  );

  it.each(sampleOf(['host', 'other']))(
    'purges when a rare writer on %s takes borrowed space, not before',
    async (node) => {
      trash = [GIB, GIB];
      const volume = put('db', node);
      put('idle', 'host');
      await startWith(10 * MIB);
      const writeRarely = async (mib: number) => {
        for (let count = 0; count < 2 * mib; count++) {
          expect(freeIn(volume)).toBeGreaterThan(MIB);
          volume.used += MIB / 2;
          await vi.advanceTimersByTimeAsync(20_000);
          await applyRemoteSizes();
        }
      };
      await writeRarely(9);
      expect(reasons).toEqual([]);
      await writeRarely(5);
      expect(reasons).toEqual(['pool default was running out of space during writes to db']);
      expect(freeIn(volume)).toBeGreaterThan(GIB / 4);
    },
  );

  it('does not take the space that a balloon has just freed for a write', async () => {
    trash = [GIB];
    const volume = put('db', 'host');
    await startWith(-100 * MIB);
    volume.balloon -= 8 * MIB;
    volume.used += 8 * MIB;
    await vi.advanceTimersByTimeAsync(60_000);
    expect(trash).toHaveLength(1);
  });

  it.each([
    ['more than the trash has', 110 * MIB, -100 * MIB, 10 * MIB],
    ['the last 32 MiB of the disk', 5 * GIB, 42 * MIB - RESERVE, 10 * MIB],
  ])('does not lend %s', async (_, trashed, usable, most) => {
    trash = [trashed];
    put('db', 'host');
    await startWith(usable);
    expect(promised()).toBeGreaterThan(0);
    expect(promised()).toBeLessThanOrEqual(most);
  });

  it('takes the loan back when the trash is gone', async () => {
    trash = [100 * MIB];
    put('db', 'host');
    await startWith(-50 * MIB);
    expect(promised()).toBeGreaterThan(0);
    [trash, otherData] = [[], otherData + 90 * MIB];
    await vi.advanceTimersByTimeAsync(1000);
    expect(promised()).toBe(0);
  });

  it('purges nothing if that would give the volumes no space', async () => {
    trash = [100 * MIB];
    put('db', 'host');
    await startWith(-500 * MIB);
    expect(trash).toHaveLength(1);
  });

  it('purges nothing for a volume that has all its blocks', async () => {
    trash = [GIB];
    put('thick', 'host').lost = 10 * GIB;
    await startWith(-100 * MIB);
    expect(trash).toHaveLength(1);
  });

  it('is checked for other programs, even if it has no volumes', async () => {
    trash = [5 * GIB];
    await startWith(-500 * MIB);
    expect([...relieved]).toEqual(['default']);
    expect(trash.length).toBe(1);
  });
});

it('a disk is still checked after the call that has mounted a volume is over', async () => {
  const balloons = start('host');
  balloons.start({ ...ctx, signal: stopping.signal });
  for (const id of ['one', 'two']) put(id, 'host');
  // The next regular check is later than the one that the mount wants.
  await vi.advanceTimersByTimeAsync(100);
  otherData = 13 * GIB;
  const call = new AbortController();
  await balloons.mounted({ ...ctx, signal: call.signal }, recordOf('one'));
  call.abort();
  await vi.advanceTimersByTimeAsync(2000);
  otherData = 0;
  await vi.advanceTimersByTimeAsync(2000);
  expect(promised()).toBe(20 * GIB);
});

it('balloons stay empty while the disk has plenty of space, and grow before a mount returns if the disk has too little space', async () => {
  const balloons = start('host');
  put('one', 'host');
  put('two', 'host');
  await balloons.mounted(ctx, recordOf('two'));
  expect(promised()).toBe(20 * GIB);
  otherData = 13 * GIB;
  put('three', 'host');
  await balloons.mounted(ctx, recordOf('three'));
  expect(promised()).toBeLessThan(6 * GIB);
  otherData = 0;
  await balloons.mounted(ctx, recordOf('three'));
  expect(promised()).toBe(30 * GIB);
});

it('a pool that runs low is told what its volumes have allocated but not written', async () => {
  put('one', 'host', 3 * GIB).unwritten = 2 * GIB;
  const balloons = start('host');
  balloons.start({ ...ctx, signal: stopping.signal });
  await vi.advanceTimersByTimeAsync(10_000);
  expect(announced).toBe(0);
  otherData = 14 * GIB;
  await vi.advanceTimersByTimeAsync(10_000);
  expect([announced, balloons.pendingBytesOn('disk')]).toEqual([2 * GIB, 2 * GIB]);
});

it('balloons do not grow on a disk without any free space, because that needs space', async () => {
  const balloons = start('host');
  put('one', 'host');
  otherData = 20 * GIB;
  await balloons.mounted(ctx, recordOf('one'));
  expect(order).toEqual([]);
  otherData = 19 * GIB;
  await balloons.mounted(ctx, recordOf('one'));
  expect(order).toEqual(['take one']);
});

it('balloons grow if only the space that ext4 keeps for root is left, because volumes could use it up', async () => {
  keptForRoot = GIB;
  otherData = 19 * GIB;
  const one = put('one', 'host');
  await start('host').mounted(ctx, recordOf('one'));
  expect(freeIn(one)).toBeLessThan(GIB);
});

it('as many balloons grow as the free space allows', async () => {
  for (const id of ['one', 'two', 'three']) put(id, 'host');
  otherData = 20 * GIB - 9 * 2 ** 20;
  await start('host').mounted(ctx, recordOf('one'));
  expect(order).toHaveLength(2);
});

it('balloons take space from one volume before they give it to another', async () => {
  const balloons = start('host');
  const full = put('full', 'host');
  put('idle', 'host');
  otherData = 13 * GIB;
  await balloons.mounted(ctx, recordOf('full'));
  order.length = 0;
  full.used = freeIn(full);
  await balloons.mounted(ctx, recordOf('full'));
  expect(order).toEqual(['take idle', 'give full']);
});

it('balloons wait until the space of deleted files has returned to the disk', async () => {
  const balloons = start('host');
  const full = put('full', 'host');
  const idle = put('idle', 'host');
  otherData = 13 * GIB;
  const check = () => balloons.mounted(ctx, recordOf('full'));
  await check();
  const atFirst = freeIn(idle);
  full.used = freeIn(full);
  await check();
  expect(freeIn(idle)).toBeLessThan(0.7 * atFirst);
  full.deleted = full.used;
  full.used = 0;
  await check();
  full.deleted = 0;
  await check();
  expect(full.lost).toBe(0);
  expect(freeIn(idle)).toBeGreaterThan(0.95 * atFirst);
});

it('balloons give other volumes less space if one balloon cannot be resized', async () => {
  const balloons = start('host');
  put('stuck', 'host', 6 * GIB).isStuck = true;
  put('well', 'host');
  otherData = 8 * GIB;
  await balloons.mounted(ctx, recordOf('well'));
  expect(promised()).toBeLessThan(5.1 * GIB);
});

it('the host that stores a volume sets its balloon size while another host has it mounted', async () => {
  const [host, other] = [start('host'), start('other')];
  put('here', 'host');
  const there = put('there', 'other');
  otherData = 13 * GIB;
  await host.mounted(ctx, recordOf('here'));
  await other.mounted(ctx, recordOf('there'));
  expect(there.balloon).toBeGreaterThan(6 * GIB);
  expect(promised()).toBeLessThan(6 * GIB);
});

it.each([
  ['is unavailable', 1],
  ['may be unavailable, because etcd has not answered since the start', null],
])('a balloon is not resized while the host that stores the volume %s', async (_, ms) => {
  const there = put('there', 'other');
  requested.set('there', 5 * GIB);
  unavailableMs = ms;
  const other = start('other');
  other.start({ ...ctx, signal: stopping.signal });
  await other.mounted(ctx, recordOf('there'));
  expect(there.balloon).toBe(0);
  unavailableMs = 0;
  await vi.advanceTimersByTimeAsync(15_000);
  expect(there.balloon).toBe(5 * GIB);
});

it('a size that is recorded during a resize is applied right after it', async () => {
  const there = put('there', 'other');
  there.busyMs = 1000;
  requested.set('there', 5 * GIB);
  start('other').start({ ...ctx, signal: stopping.signal });
  await vi.advanceTimersByTimeAsync(500);
  requested.set('there', 8 * GIB);
  await vi.advanceTimersByTimeAsync(2000);
  expect(there.balloon).toBe(8 * GIB);
  expect(order).toEqual(['take there', 'take there']);
});

it('a plugin that starts leaves a balloon alone that has the recorded size', async () => {
  put('there', 'other').balloon = 5 * GIB + 4096;
  requested.set('there', 5 * GIB);
  start('other').start({ ...ctx, signal: stopping.signal });
  await vi.advanceTimersByTimeAsync(15_000);
  expect(order).toEqual([]);
});

it('the size for another host is reset in the background after that host has unmounted the volume', async () => {
  put('there', null);
  requested.set('there', 5 * GIB);
  start('host').start({ ...ctx, signal: stopping.signal });
  await vi.advanceTimersByTimeAsync(0);
  expect(requested.get('there')).toBe(0);
});

it('a mount does not wait for etcd, and its volume gets space', async () => {
  isEtcdAvailable = false;
  put('there', 'other');
  const here = put('here', 'host');
  otherData = 13 * GIB;
  await start('host').mounted(ctx, recordOf('here'));
  expect(freeIn(here)).toBeGreaterThan(GIB);
  expect(freeIn(here)).toBeLessThan(6 * GIB);
});

it('volumes are only measured when the free space of the disk has changed', async () => {
  const one = put('one', 'host');
  put('two', 'host');
  otherData = 13 * GIB;
  start('host').start({ ...ctx, signal: stopping.signal });
  // After a change, it measures once more.
  await vi.advanceTimersByTimeAsync(60_000);
  expect(promised()).toBeLessThan(6 * GIB);
  measured = 0;
  await vi.advanceTimersByTimeAsync(60_000);
  expect(measured).toBe(0);
  one.used = freeIn(one);
  await vi.advanceTimersByTimeAsync(1000);
  expect(freeIn(one)).toBeGreaterThan(GIB);
});

it('mounts in a small pool measure few other volumes, and never promise too much', async () => {
  otherData = 13 * GIB;
  const balloons = start('host');
  const mount = async (number: number) => {
    const volume = put(String(number), 'host');
    await balloons.mounted(ctx, recordOf(String(number)));
    expect(promised()).toBeLessThanOrEqual(6 * GIB);
    expect(freeIn(volume)).toBeGreaterThan((3 * GIB) / number);
  };
  for (let number = 1; number <= 40; number += 1) await mount(number);
  measured = 0;
  for (let number = 41; number <= 80; number += 1) await mount(number);
  // All others at each mount would be 2,400 at least.
  expect(measured).toBeLessThan(1200);
});

describe('the blocks that volumes share with their snapshots', () => {
  let balloons: Balloons;

  beforeEach(async () => {
    [otherData, shared] = [8 * GIB, 4 * GIB];
    put('db', 'host', 4 * GIB);
    balloons = start('host');
    balloons.start({ ...ctx, signal: stopping.signal });
    await vi.advanceTimersByTimeAsync(80_000);
    balloons.unmounted();
    await vi.advanceTimersByTimeAsync(2000);
    recounts.length = 0;
  });

  it('are not counted for each mount, but once after the last one', async () => {
    const before = promised();
    shared = 2 * GIB;
    for (let round = 0; round < 5; round++) {
      balloons.unmounted();
      await vi.advanceTimersByTimeAsync(2000);
    }
    expect(recounts).toEqual(Array(5).fill('uncounted'));
    await vi.advanceTimersByTimeAsync(36_000);
    expect(promised()).toBeGreaterThan(before + GIB);
    await vi.advanceTimersByTimeAsync(40_000);
    recounts.length = 0;
    await vi.advanceTimersByTimeAsync(600_000);
    expect(recounts).toEqual([]);
  });

  it('are counted at once if a volume overwrites them', async () => {
    const before = promised();
    [otherData, shared] = [10 * GIB, 2 * GIB];
    await vi.advanceTimersByTimeAsync(1000);
    expect([claimed, promised()]).toEqual([2 * GIB, before]);
  });

  it('are counted at once after a snapshot was deleted', async () => {
    shared = 0;
    balloons.claimsFell('default');
    await vi.advanceTimersByTimeAsync(2000);
    expect(claimed).toBe(0);
  });
});

it('the space of an unmounted volume goes to the others', async () => {
  const one = put('one', 'host');
  put('two', 'host');
  otherData = 13 * GIB;
  const balloons = start('host');
  balloons.start({ ...ctx, signal: stopping.signal });
  await vi.advanceTimersByTimeAsync(5000);
  const shared = freeIn(one);
  volumes.delete('two');
  balloons.unmounted();
  await vi.advanceTimersByTimeAsync(1000);
  expect(freeIn(one)).toBeGreaterThan(1.5 * shared);
});

it('volumes keep their space when the plugin stops, and get what is free again at once when it starts', async () => {
  put('one', 'host');
  put('two', 'host');
  put('three', 'host');
  start('host').start({ ...ctx, signal: stopping.signal });
  await vi.advanceTimersByTimeAsync(5000);
  stopping.abort();
  await vi.advanceTimersByTimeAsync(5000);
  expect(promised()).toBe(30 * GIB);
  for (const volume of volumes.values()) volume.balloon = 5 * GIB;
  stopping = new AbortController();
  start('host').start({ ...ctx, signal: stopping.signal });
  await vi.advanceTimersByTimeAsync(0);
  expect(promised()).toBe(30 * GIB);
});

it('while the mount of a huge volume waits for its balloon, other volumes get space that becomes free', async () => {
  otherData = 18 * GIB;
  const neighbour = put('neighbour', 'host');
  const balloons = start('host');
  balloons.start({ ...ctx, signal: stopping.signal });
  await vi.advanceTimersByTimeAsync(1000);
  expect(freeIn(neighbour)).toBeLessThan(GIB);

  const huge = Object.assign(put('huge', 'host'), { sizeBytes: 2048 * GIB, slowMs: 4000 });
  const mounted = balloons.mounted(ctx, recordOf('huge'));
  await vi.advanceTimersByTimeAsync(100);
  otherData = 13 * GIB;
  await vi.advanceTimersByTimeAsync(1000);
  expect(freeIn(neighbour)).toBeGreaterThan(2 * GIB);
  await vi.advanceTimersByTimeAsync(4000);
  await mounted;
  expect(freeIn(huge) + freeIn(neighbour)).toBeLessThan(6 * GIB);
});

it('while one balloon waits for a busy disk, the others follow a program that fills it', async () => {
  otherData = 4 * GIB;
  const [slow, other] = [put('slow', 'host'), put('other', 'host')];
  start('host').start({ ...ctx, signal: stopping.signal });
  slow.used = 5 * GIB;
  slow.busyMs = 4000;
  otherData = 8 * GIB;
  await vi.advanceTimersByTimeAsync(500);
  otherData = 14 * GIB;
  await vi.advanceTimersByTimeAsync(1500);
  expect(slow.balloon).toBe(0);
  expect(freeIn(other)).toBe(0);
  await vi.advanceTimersByTimeAsync(10_000);
  expect(promised()).toBe(0);
});

it('a mount waits for a balloon that is slow', async () => {
  otherData = 15 * GIB;
  const slow = Object.assign(put('slow', 'host'), { busyMs: 2000 });
  const freeAtAnswer = start('host')
    .mounted(ctx, recordOf('slow'))
    .then(() => freeIn(slow));
  await vi.advanceTimersByTimeAsync(3000);
  expect(await freeAtAnswer).toBeLessThan(4 * GIB);
});

it('a balloon that is slow takes no space from the other volumes', async () => {
  otherData = 12 * GIB;
  const busy = put('busy', 'host');
  const balloons = start('host');
  balloons.start({ ...ctx, signal: stopping.signal });
  await vi.advanceTimersByTimeAsync(1000);
  Object.assign(put('slow', 'host'), { sizeBytes: 6.9 * GIB, busyMs: 3000 });
  void balloons.mounted(ctx, recordOf('slow'));
  await vi.advanceTimersByTimeAsync(2000);
  expect(freeIn(busy)).toBeGreaterThan(3 * GIB);
});
