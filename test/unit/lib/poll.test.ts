import { expect, it } from 'vitest';
import { pollUntil } from '../../../src/lib/poll.js';

const { signal } = new AbortController();

it('asks until the answer is yes', async () => {
  let calls = 0;
  expect(await pollUntil({ signal }, { everyMs: 1 }, () => Promise.resolve(++calls === 3))).toBe(true);
  expect(calls).toBe(3);
});

it('gives up after its time', async () => {
  expect(await pollUntil({ signal }, { everyMs: 1, forMs: 5 }, () => false)).toBe(false);
});

it.each([true, false])('asks once after the signal has aborted: %s', async (answer) => {
  expect(await pollUntil({ signal: AbortSignal.abort() }, { everyMs: 60_000 }, () => answer)).toBe(answer);
});
