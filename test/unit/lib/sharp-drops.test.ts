import { describe, expect, it } from 'vitest';
import { copiesKeptForDrops, sharpDrops } from '../../../src/lib/sharp-drops.js';

interface Copy {
  readonly run: number;
  readonly bytes: number;
}

const MIB = 2 ** 20;
const sizeOf = ({ bytes }: Copy) => bytes;

/** Takes one copy for each size, and after each applies a schedule that keeps the newest `count`. */
function follow(sizes: readonly number[], count: number, unitBytes = MIB): Copy[] {
  let copies: Copy[] = [];
  for (const [run, size] of sizes.entries()) {
    const all = [...copies, { run, bytes: size * unitBytes }];
    const kept = copiesKeptForDrops(all, sizeOf);
    copies = all.filter((copy, index) => kept.has(copy) || index >= all.length - count);
  }
  return copies;
}

const runsOf = (copies: readonly Copy[]) => copies.map(({ run }) => run);
const dropsOf = (copies: readonly Copy[]) =>
  sharpDrops(copies, sizeOf).map(({ before, after }) => [before.run, after.run]);

describe('a schedule that keeps one copy', () => {
  it.each([
    ['a volume that grows', [1, 10, 100], [2], []],
    ['a volume that stays empty', [0, 0, 0], [2], []],
    ['small changes', [100, 91, 95, 87], [3], []],
    ['an emptied volume', [100, 100, 0, 0, 0], [1, 2, 4], [[1, 2]]],
    ['exactly half', [100, 50, 50, 50], [0, 1, 3], [[0, 1]]],
    ['a decline that may go on', [100, 51], [0, 1], []],
    ['a decline that has ended above half', [100, 51, 51], [2], []],
    ['a drop over several runs', [100, 100, 90, 60, 40, 40, 40], [1, 2, 3, 4, 6], [[1, 4]]],
    ['a volume that is filled with other data', [100, 0, 120, 130], [0, 1, 3], [[0, 1]]],
    [
      'smaller drops after a large one',
      [100, 0, 5, 0, 5, 0, 5],
      [0, 1, 4, 5, 6],
      [
        [0, 1],
        [4, 5],
      ],
    ],
    ['a large drop after smaller ones', [5, 0, 5, 0, 100, 0, 0], [4, 5, 6], [[4, 5]]],
  ])('%s', (_title, sizes, kept, drops) => {
    const copies = follow(sizes, 1);
    expect(runsOf(copies)).toEqual(kept);
    expect(dropsOf(copies)).toEqual(drops);
  });

  it.each([
    ['ignores the loss of a few bytes', [4195, 100, 100], [2]],
    ['notices the loss of one block', [4196, 100, 100], [0, 1, 2]],
    ['notices that nothing is left', [32, 0, 0], [0, 1, 2]],
  ])('of a tiny volume %s', (_title, sizes, kept) => {
    expect(runsOf(follow(sizes, 1, 1))).toEqual(kept);
  });
});

it('keeps the first and the last drop of a volume that is emptied every day', () => {
  const sizes = Array.from({ length: 200 }, (_, run) => (run % 2 === 0 ? 100 : 0));
  expect(runsOf(follow(sizes, 1))).toEqual([0, 1, 198, 199]);
});

it('keeps the last copy before a drop also if an older one is larger', () => {
  const copies = [150, 100, 100, 0].map((size, run) => ({ run, bytes: size * MIB }));
  expect(runsOf([...copiesKeptForDrops(copies, sizeOf)])).toEqual([2, 3]);
});

it('releases a drop once its large copy is gone', () => {
  const copies = follow([100, 0, 0], 1).slice(1);
  expect(copiesKeptForDrops(copies, sizeOf).size).toBe(0);
});
