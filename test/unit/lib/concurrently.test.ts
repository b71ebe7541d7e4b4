import { expect, it } from 'vitest';
import { forEachConcurrently } from '../../../src/lib/concurrently.js';
import { sleep } from '../../../src/lib/sleep.js';

it('takes each item once, and at most the allowed number at the same time', async () => {
  const seen: number[] = [];
  let [running, most] = [0, 0];
  await forEachConcurrently([1, 2, 3, 4, 5, 6, 7], 3, async (item) => {
    most = Math.max(most, ++running);
    await sleep(1);
    running -= 1;
    seen.push(item);
  });
  expect(seen.sort()).toEqual([1, 2, 3, 4, 5, 6, 7]);
  expect(most).toBe(3);
});

it('continues with the other items while one item takes long', async () => {
  const { promise: never, resolve: end } = Promise.withResolvers<undefined>();
  const seen: number[] = [];
  const all = forEachConcurrently([0, 1, 2, 3], 2, async (item) => {
    if (item === 0) await never;
    seen.push(item);
    if (seen.length === 3) end(undefined);
  });
  await all;
  expect(seen).toEqual([1, 2, 3, 0]);
});

it('waits for the operations in progress after a failure, and starts no more', async () => {
  const ended: number[] = [];
  const all = forEachConcurrently([0, 1, 2, 3], 2, async (item) => {
    if (item === 0) throw new Error('no');
    await sleep(5);
    ended.push(item);
  });
  await expect(all).rejects.toThrow('no');
  expect(ended).toEqual([1]);
});

it('rejects with the first failure', async () => {
  await expect(forEachConcurrently([1], 2, () => Promise.reject(new Error('no')))).rejects.toThrow('no');
});
