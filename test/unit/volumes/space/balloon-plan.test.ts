import fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { reserveOf } from '../../../../src/dataplane/pools/pool-space.js';
import {
  planAround,
  planBalloons,
  enoughFreeBytes,
  unclaimedBytes,
  volumeSpace,
  type VolumeSpace,
} from '../../../../src/volumes/space/balloon-plan.js';

const MIB = 2 ** 20;
const GIB = 2 ** 30;
const bytes = (most: number) => fc.integer({ min: 0, max: most / MIB }).map((mib) => mib * MIB);
const space = fc.record({
  free: bytes(100 * GIB),
  balloon: bytes(100 * GIB),
  pending: bytes(GIB),
  growth: bytes(200 * GIB),
  urgent: fc.oneof(fc.constant(0), bytes(4 * GIB)),
});
const disk = fc.record({ sizeBytes: bytes(500 * GIB), freeBytes: bytes(80 * GIB) });

/** The volumes once their balloons have these sizes. */
function resized(volumes: readonly VolumeSpace[], sizes: readonly number[]): VolumeSpace[] {
  return volumes.map((volume, index) => {
    const balloon = sizes[index] ?? 0;
    return { ...volume, balloon, free: volume.free + volume.balloon - balloon };
  });
}

describe('the balloon files that limit the free space of the volumes on a disk', () => {
  it('leave the volumes at most the space of the disk minus its reserve', () => {
    fc.assert(
      fc.property(disk, fc.array(space, { minLength: 1, maxLength: 20 }), (on, volumes) => {
        const after = resized(volumes, planBalloons(on, volumes));
        for (const { free, balloon } of after) expect(Math.min(free, balloon)).toBeGreaterThanOrEqual(0);
        const isPlenty = on.freeBytes >= enoughFreeBytes(on);
        // If the volumes already have more data than the disk can store, balloons take their free space,
        // except for less than 1 MiB in each.
        const isHopeless = after.every(({ free, growth }) => Math.min(free, growth) < MIB);
        expect(isPlenty || isHopeless || unclaimedBytes(on, after) >= -after.length * MIB).toBe(true);
        expect(planBalloons(on, after)).toEqual(after.map(({ balloon }) => balloon));
      }),
    );
  });

  it('are empty while the disk has plenty of space, or enough for all volumes', () => {
    const volume = { free: 10 * GIB, balloon: 5 * GIB, pending: 0, growth: 15 * GIB };
    const large = { sizeBytes: 1000 * GIB, freeBytes: 100 * GIB };
    expect(
      planBalloons(
        large,
        Array.from({ length: 50 }, () => volume),
      ).some((size) => size > 0),
    ).toBe(false);
    expect(planBalloons({ ...large, freeBytes: 40 * GIB }, [volume, volume])).toEqual([0, 0]);
    expect(planBalloons({ ...large, freeBytes: 20 * GIB }, [volume, volume])).not.toEqual([0, 0]);
  });

  it.each([
    [12, 4],
    [20, 7],
    [40, 9],
  ])('let ten volumes look about as full as their disk of %i GiB with %i GiB free', (size, free) => {
    const volume = { free: Math.max(16, size) * GIB, balloon: 0, pending: 0, growth: Infinity };
    const volumes = Array.from({ length: 10 }, () => volume);
    for (const balloon of planBalloons({ sizeBytes: size * GIB, freeBytes: free * GIB }, volumes))
      expect(balloon / volume.free).toBeLessThan(0.85);
  });

  it('leave a large volume the space that small ones cannot use', () => {
    const small = { free: GIB, balloon: 0, pending: 0, growth: GIB };
    const on = { sizeBytes: 100 * GIB, freeBytes: 7 * GIB };
    const [first, second, large = 0] = planBalloons(on, [
      small,
      small,
      { ...small, free: 50 * GIB, growth: 50 * GIB },
    ]);
    expect(first).toBe(0);
    expect(second).toBe(0);
    expect(50 * GIB - large).toBeGreaterThan(0.85 * (on.freeBytes - reserveOf(on) - 2 * GIB));
  });

  const on = { sizeBytes: 100 * GIB, freeBytes: 7 * GIB };
  const measured = { free: 7 * GIB, balloon: 0, used: 3 * GIB };

  it('leave room for data that a file system has accepted but not written to the disk yet', () => {
    const volume = volumeSpace(measured, { allocatedBytes: GIB, idleBytes: 0 }, 10 * GIB);
    const [balloon = 0] = planBalloons(on, [volume]);
    expect(7 * GIB - balloon).toBeLessThanOrEqual(4 * GIB);
  });

  it('do not count what the file system keeps for itself and never writes', () => {
    const volume = volumeSpace(
      { ...measured, free: 5 * GIB },
      { allocatedBytes: GIB, idleBytes: 2 * GIB },
      10 * GIB,
    );
    expect(volume).toMatchObject({ pending: 0, growth: 9 * GIB });
    expect(planBalloons(on, [volume])).toEqual([0]);
  });

  it('leave a volume that cannot be limited now what it can take, but not everything', () => {
    const volume = { free: 4 * GIB, balloon: 0, pending: 0, growth: 10 * GIB };
    const [, around = 0] = planAround(on, [volume, volume], [true, false]);
    expect(4 * GIB - around).toBeLessThanOrEqual(on.freeBytes - reserveOf(on) - 4 * GIB);
    const huge = { ...volume, free: 2000 * GIB, growth: 2000 * GIB };
    const [, share = 0] = planAround(on, [huge, volume], [true, false]);
    expect(4 * GIB - share).toBeGreaterThan(2 * GIB);
  });

  it('take nothing from a volume whose disk space is allocated in advance, and nothing for it from others', () => {
    const thick = volumeSpace(
      { ...measured, balloon: GIB },
      { allocatedBytes: 10 * GIB, idleBytes: 0 },
      10 * GIB,
    );
    const thin = volumeSpace(
      { ...measured, free: 5 * GIB },
      { allocatedBytes: 3 * GIB, idleBytes: 0 },
      10 * GIB,
    );
    expect(planBalloons(on, [thick, thin])).toEqual([0, 0]);
    const [, other] = planBalloons({ ...on, freeBytes: reserveOf(on) }, [thick, thin]);
    expect(other).toBe(5 * GIB);
  });
});
