/** How far the image of a growing pool stays ahead. */
import { expect, it } from 'vitest';
import { type PoolDisk, withoutGrowth } from '../../../../src/dataplane/pools/pool-space.js';
import { firstSizeOf, nextGrowth, nextShrink } from '../../../../src/volumes/pools/growth-plan.js';
import { enoughFreeBytes } from '../../../../src/volumes/space/balloon-plan.js';

const GIB = 2 ** 30;

/** A pool with 30 GiB of data. `ready` is free in its image, and `growth` on the disk below. */
function diskOf(ready: number, growth: number): PoolDisk {
  const freeBytes = (ready + growth) * GIB;
  return {
    id: '1',
    sizeBytes: 30 * GIB + freeBytes,
    freeBytes,
    rootFreeBytes: freeBytes,
    growthBytes: growth * GIB,
  };
}

it.each([
  [0, 1],
  [2, 1.0625],
  [40, 4],
  [200, 11],
  [4000, 33],
])('a disk with %d GiB to give gets an image of %d GiB', (available, size) => {
  expect(firstSizeOf(available * GIB) / GIB).toBe(size);
});

it.each([
  ['stays while most of its lead is left', diskOf(3.5, 20), {}, 0],
  ['gets its whole lead back', diskOf(3, 20), {}, 1],
  ['gets more for a writer', diskOf(3.5, 20), { recentBytes: 2 * GIB }, 2.5],
  ['has its lead after a claim', diskOf(4, 20), { neededBytes: 10 * GIB }, 10],
  ['leaves half of a small disk to others', diskOf(1, 4), {}, 2],
  ['gives a writer all of it, but no more', diskOf(1, 4), { recentBytes: 9 * GIB }, 4],
  ['takes the last piece', diskOf(1, 1 / 16), {}, 1 / 16],
  ['covers claims that exceed the image', diskOf(-2, 20), {}, 6],
])('the image %s', (_title, disk, expected, growth) => {
  expect(nextGrowth(disk, expected) / GIB).toBe(growth);
});

it.each([
  ['keeps its lead', diskOf(4.2, 20), {}, 4.2],
  ['gives back the rest of a peak', diskOf(14, 10), {}, 4],
  ['keeps more for a writer', diskOf(14, 10), { recentBytes: 2 * GIB }, 6],
  ['keeps what a caller has announced', diskOf(14, 10), { neededBytes: 5 * GIB }, 9],
  ['shares its space with a full disk', diskOf(5, 0), {}, 3],
  ['keeps some for its volumes, however full the disk is', diskOf(1.6, 0), {}, 1.6],
  ['gives nothing while claims exceed it', diskOf(-2, 20), {}, -2],
])('a shrinking image %s, and does not grow again', (_title, first, expected, ready) => {
  let disk = first;
  const readyGib = () => (disk.freeBytes - disk.growthBytes!) / GIB;
  for (let bytes; (bytes = nextShrink(disk, expected)) > 0;) {
    expect(bytes / GIB).toBeLessThanOrEqual(Math.min(4, (readyGib() - 1) / 2));
    disk = { ...disk, growthBytes: disk.growthBytes! + bytes };
    expect(nextGrowth(disk, expected)).toBe(0);
  }
  expect(readyGib()).toBeCloseTo(ready);
});

it.each([
  ['none while the image is ahead, and its disk has plenty', diskOf(3, 20), false],
  ['some if the image has fallen behind', diskOf(1.5, 20), true],
  ['none on a small disk of which a fifth is free', diskOf(3, 4), false],
  ['some if both together have less than a tenth', diskOf(2.5, 0.5), true],
  ['some if the image can get no more', diskOf(7, 0), true],
])('the volumes need balloons: %s', (_title, disk, needsBalloons) => {
  const ready = withoutGrowth(disk);
  expect(ready.freeBytes < enoughFreeBytes(ready)).toBe(needsBalloons);
});
