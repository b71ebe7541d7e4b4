import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import { createLog } from '../../../../../src/log.js';
import { createBudget } from '../../../../../src/cluster/state/budget.js';
import { EtcdClient } from '../../../../../src/cluster/state/etcd/client.js';
import { RetryQueue } from '../../../../../src/cluster/state/etcd/retry-queue.js';

const log = createLog('fatal');
let queue: RetryQueue;
let passed: string[];

beforeEach(() => {
  vi.useFakeTimers();
  queue = new RetryQueue();
  passed = [];
});

afterEach(() => {
  vi.useRealTimers();
});

function wait(name: string, { ms = 60_000, signal = new AbortController().signal } = {}): void {
  void queue.wait(createBudget({ log, signal, requestId: name }, ms)).then(() => passed.push(name));
}

async function passedAfter(ms: number): Promise<string> {
  await vi.advanceTimersByTimeAsync(ms);
  return passed.join('');
}

it('lets the first retry pass at once, the others in turn, and all when etcd is back', async () => {
  for (const name of 'abcde') wait(name);
  expect(await passedAfter(0)).toBe('a');
  expect(await passedAfter(150)).toBe('ab');
  expect(await passedAfter(150)).toBe('abc');
  queue.passAll();
  expect(await passedAfter(0)).toBe('abcde');
  wait('f');
  expect(await passedAfter(0)).toBe('abcdef');
});

it('ends a wait with its budget, and lets the next one pass instead', async () => {
  const caller = new AbortController();
  wait('a');
  wait('b', { signal: caller.signal });
  wait('c', { ms: 50 });
  wait('d');
  expect(await passedAfter(50)).toBe('ac');
  caller.abort();
  expect(await passedAfter(0)).toBe('acb');
  expect(await passedAfter(100)).toBe('acbd');
});

it('paces the readers of a client together, and frees all of them with the first answer', async () => {
  const client = new EtcdClient({ endpoints: ['http://127.0.0.1:1'] }, 60_000);
  const ctx = { log, signal: new AbortController().signal, requestId: 'reader' };
  // The pause of a real budget ignores the fake timers.
  const pause = (ms: number) => new Promise<void>((resolve) => setTimeout(resolve, ms));
  const send = vi.fn<() => Promise<string>>().mockRejectedValue(new Error('etcdserver: no leader'));
  for (let reader = 0; reader < 30; reader += 1)
    void client
      .retry({ ...client.budget(ctx), pause }, 'reading', send)
      .then((answer) => passed.push(answer));
  await passedAfter(3000);
  expect(send.mock.calls.length).toBeLessThanOrEqual(30 + 3000 / 150 + 1);
  send.mockResolvedValue('x');
  expect(await passedAfter(1000)).toHaveLength(30);
  client.close();
});
