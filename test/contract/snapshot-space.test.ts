/**
 * The space that shared blocks need, on real pools. test/campaign/undo/space.test.ts shows it with
 * containers.
 */
import { closeSync, fsyncSync, openSync, statfsSync, writeSync } from 'node:fs';
import { describe, expect, it } from 'vitest';
import type { VolumeRecord } from '../../src/cluster/state/records.js';
import { replicaOf } from '../../src/volumes/records/volume.js';
import { SnapshotSpace, type SnapshotSpaceDeps } from '../../src/volumes/space/snapshot-space.js';
import { readyVolumeWith } from '../fakes/volume.js';
import { type PoolFileSystem, PoolHost, run } from '../support/real-pools.js';
import { stub } from '../support/stub.js';

const MIB = 2 ** 20;
const host = new PoolHost();
const { ctx } = host;
let count = 0;

/** A new pool, and what reserves space in it. */
class World {
  readonly name = `pool${String((count += 1))}`;
  readonly pools = host.startPools();
  readonly pool = this.pools.of(this.name);
  readonly space: SnapshotSpace;

  constructor(fs: PoolFileSystem, hint: SnapshotSpaceDeps['trash']['hint'] = () => Promise.resolve('')) {
    host.addPool(this.name, fs, '512M');
    const balloons = { adjust: () => Promise.resolve(), claimsFell: () => undefined };
    this.space = new SnapshotSpace({ pools: this.pools, trash: stub({ hint }), balloons: stub(balloons) });
  }

  record(provision: VolumeRecord['provision'] = 'thin'): VolumeRecord {
    const id = `v${String((count += 1)).padStart(9, '0')}`;
    return { ...readyVolumeWith({ pool: this.name, sizeBytes: 64 * MIB }), id, provision };
  }

  async addVolume(writtenMib: number, provision?: VolumeRecord['provision']): Promise<VolumeRecord> {
    const volume = this.record(provision);
    await this.pool.create(ctx, replicaOf(volume), () => Promise.resolve(false));
    write(volume, { bytes: MIB, every: MIB, times: writtenMib });
    return volume;
  }

  /**
   * Lets another program take all but so much of what snapshots may take: what exceeds 1.5 times the reserve.
   */
  async leave(mib: number): Promise<void> {
    const { freeBytes } = await this.pool.disk();
    const file = `${host.directoryOf(this.name)}/filler${String((count += 1))}`;
    run('fallocate', '--length', String(freeBytes - (192 + mib) * MIB), file);
    run('sync', '--file-system', file);
  }

  async snapshot(volume: VolumeRecord, name: string, whileReserved?: () => void): Promise<void> {
    const replica = replicaOf(volume);
    using room = await this.space.reserve(ctx, { action: 'snapshot', volume });
    whileReserved?.();
    await this.pool.snapshots.capture(ctx, replica, name, room.progress);
    await room.confirm(ctx);
    const label = { name, kind: 'manual', createdAt: '2026-01-01T00:00:00Z', operation: name } as const;
    await this.pool.snapshots.commit(ctx, replica, label);
  }

  async claimedMib(): Promise<number> {
    await this.pool.recountClaims();
    return ((await this.pool.disk()).claimedBytes ?? 0) / MIB;
  }

  diskFreeMib(): number {
    const { bavail, bsize } = statfsSync(host.directoryOf(this.name));
    return (bavail * bsize) / MIB;
  }
}

interface Writes {
  readonly bytes: number;
  readonly every: number;
  readonly times: number;
}

function write(volume: VolumeRecord, { bytes, every, times }: Writes): void {
  const file = openSync(host.fileOf(replicaOf(volume)), 'r+');
  const data = Buffer.alloc(bytes, 1);
  for (let index = 0; index < times; index++) writeSync(file, data, 0, bytes, index * every);
  fsyncSync(file);
  closeSync(file);
}

describe.each(['xfs', 'btrfs'] as const)('on %s', (fs) => {
  it('shared blocks are claimed once, until they are overwritten or their volume goes', async () => {
    const world = new World(fs);
    const volume = await world.addVolume(16);
    expect(await world.claimedMib()).toBe(0);
    await world.snapshot(volume, 'one');
    await world.snapshot(volume, 'two');
    expect(await world.claimedMib()).toBe(16);
    write(volume, { bytes: MIB, every: MIB, times: 4 });
    expect(await world.claimedMib()).toBe(12);
    await world.pool.trash(replicaOf(volume), '');
    expect((await world.pool.disk()).claimedBytes).toBeUndefined();
    await world.pool.restore(replicaOf(volume));
    expect((await world.pool.disk()).claimedBytes).toBe(12 * MIB);
  });
});

it('blocks that only another program shares are not claimed, but those of a clone without a snapshot are', async () => {
  const world = new World('xfs');
  const [volume, clone] = [await world.addVolume(16), world.record()];
  run('cp', '--reflink=always', host.fileOf(replicaOf(volume)), `${host.directoryOf(world.name)}/backup`);
  expect(await world.claimedMib()).toBe(0);
  await world.snapshot(volume, 'one');
  const source = { allocatedBytes: 16 * MIB };
  const room = await world.space.reserve(ctx, { action: 'clone', volume: clone, source });
  const origin = replicaOf(volume);
  await world.pool.snapshots.clone(ctx, replicaOf(clone), { origin, name: 'one', progress: room.progress });
  room.release();
  write(clone, { bytes: MIB, every: MIB, times: 4 });
  await world.pool.trash(replicaOf(clone), '');
  const trashed = (await world.pool.listTrash()).find(({ volumeId }) => volumeId === clone.id);
  // A purge would free only what the clone has written itself.
  expect(Math.round((trashed?.allocatedBytes ?? 0) / MIB)).toBe(4);
  await world.pool.restore(replicaOf(clone));
  await world.pool.delete(origin);
  expect(await world.claimedMib()).toBe(12);
});

it('scattered writes to shared blocks take no more than they have claimed', async () => {
  const world = new World('xfs');
  const volume = await world.addVolume(32);
  await world.snapshot(volume, 'one');
  const before = world.diskFreeMib();
  // More extents than the kernel lists in one call.
  write(volume, { bytes: 4096, every: 32 * 1024, times: 1024 });
  expect(await world.claimedMib()).toBe(28);
  expect(before - world.diskFreeMib()).toBeLessThan(5);
});

it.each([
  ['xfs', 'the volume to overwrite 16 MiB of shared data'],
  ['ext4', 'a copy of 16 MiB'],
] as const)('%s refuses a snapshot that it cannot bear, and promises no space twice', async (fs, purpose) => {
  const world = new World(fs);
  const [first, second] = [await world.addVolume(16), await world.addVolume(16)];
  await world.leave(24);
  const reserve = (volume: VolumeRecord) => world.space.reserve(ctx, { action: 'snapshot', volume });
  const results = await Promise.allSettled([reserve(first), reserve(second)]);
  const refusals = results.flatMap((result) => (result.status === 'rejected' ? [String(result.reason)] : []));
  expect(refusals).toEqual([expect.stringContaining(purpose)]);
});

it('a copy claims only what it has not written yet, and nothing after its end', async () => {
  const world = new World('ext4');
  const room = await world.space.reserve(ctx, { action: 'snapshot', volume: await world.addVolume(16) });
  room.progress(10 * MIB, 16 * MIB);
  expect(await world.claimedMib()).toBe(6);
  room.release();
  expect(await world.claimedMib()).toBe(0);
});

it('a snapshot is refused after its capture if the volume has written too much since the reservation', async () => {
  const world = new World('xfs');
  const volume = await world.addVolume(1);
  const writeMore = () => {
    write(volume, { bytes: MIB, every: MIB, times: 90 });
  };
  await world.leave(30);
  await expect(world.snapshot(volume, 'one', writeMore)).rejects.toThrow('overwrite 90 MiB');
});

it('neither a clone nor a thick volume gets claimed space, but a rollback needs no more', async () => {
  const world = new World('xfs');
  const volume = await world.addVolume(60);
  await world.snapshot(volume, 'one');
  await world.leave(-30);
  const source = { allocatedBytes: 60 * MIB };
  const clone = world.space.reserve(ctx, { action: 'clone', volume: world.record(), source });
  await expect(clone).rejects.toThrow('cannot create the clone');
  await expect(world.addVolume(0, 'thick')).rejects.toThrow('provision=thick needs');
  (await world.space.reserve(ctx, { action: 'rollback', volume, source })).release();
});

it('a schedule takes at most half of the free space, and a refusal names the trash', async () => {
  const world = new World('xfs', (_pool, missingBytes) =>
    Promise.resolve(`. Free ${String(Math.round(missingBytes / MIB))} MiB in the trash`),
  );
  const [small, large] = [await world.addVolume(16), await world.addVolume(32)];
  await world.leave(24);
  const routine = world.space.reserve(ctx, { action: 'snapshot', volume: small, isRoutine: true });
  await expect(routine).rejects.toThrow('at most half');
  const refused = world.snapshot(large, 'one');
  await expect(refused).rejects.toMatchObject({
    code: 'no_space',
    missingBytes: expect.closeTo(8 * MIB, -6) as unknown,
  });
  await expect(refused).rejects.toThrow('Free 8 MiB in the trash');
  await world.snapshot(small, 'one');
});
