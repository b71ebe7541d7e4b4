import { setImmediate } from 'node:timers/promises';
import { expect, test } from 'vitest';
import { Slots } from '../../../src/lib/slots.js';

const { signal } = new AbortController();

test('runs a limited number at once, in order, and skips a caller that has given up', async () => {
  const slots = new Slots(2);
  const started: string[] = [];
  const ends = new Map<string, () => void>();
  const run = (name: string, until = signal) =>
    slots.run(until, () => {
      started.push(name);
      return new Promise<void>((resolve) => ends.set(name, resolve));
    });
  const caller = new AbortController();
  void run('a');
  void run('b');
  const given = run('c', caller.signal);
  void run('d');
  void run('e');
  caller.abort();
  await expect(given).rejects.toThrow();
  expect(started).toEqual(['a', 'b']);
  ends.get('b')!();
  await setImmediate();
  expect(started).toEqual(['a', 'b', 'd']);
});

test('a failure frees its slot', async () => {
  const slots = new Slots(1);
  await expect(slots.run(signal, () => Promise.reject(new Error('failed')))).rejects.toThrow('failed');
  expect(await slots.run(signal, () => Promise.resolve(1))).toBe(1);
});
