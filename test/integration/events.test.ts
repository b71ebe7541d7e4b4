import { afterEach, expect, test } from 'vitest';
import { EventStream } from '../../src/docker/event-stream.js';
import { Journal } from '../../src/registrator/journal.js';
import type { EventRecord } from '../../src/cluster/state/records.js';
import { containerEvent, startFakeEngine } from '../fakes/engine-server.js';
import { createFaultyState } from '../fakes/faulty-state.js';
import { waitFor } from '../support/exec.js';
import { createLogLines } from '../support/log-lines.js';

const cleanups: (() => Promise<void> | void)[] = [];

afterEach(async () => {
  for (const cleanup of cleanups.splice(0).reverse()) await cleanup();
});

test('20,000 events with a slow store need limited memory, and the journal records how many it has lost', async () => {
  const fake = await startFakeEngine();
  cleanups.push(() => fake.close());
  const { log } = createLogLines();
  const stream = new EventStream({ socketPath: fake.socketPath, log, limits: { stallMs: 1e9 } });
  cleanups.push(() => {
    stream.close();
  });
  const state = createFaultyState();
  state.slowMs = 40;
  const limits = { queueRecords: 2_000, flushMs: 10, closeTimeoutMs: 5_000 };
  const journal = new Journal({ state, stream, node: 'n1', log, limits });
  await waitFor('the stream is open', () => fake.streams === 1, { everyMs: 5 });
  const heapBefore = process.memoryUsage().heapUsed;
  let mostQueued = 0;
  for (let sent = 0; sent < 20_000; sent += 200) {
    fake.emit(
      ...Array.from({ length: 200 }, (_, n) =>
        containerEvent('start', `c${String(sent + n)}`, { name: `name-${String(n)}`, image: 'alpine' }),
      ),
    );
    await fake.drained();
    mostQueued = Math.max(mostQueued, journal.stats().queued);
  }
  await waitFor('the listener has got all events', () => stream.stats().events === 20_000);
  expect(stream.stats()).toMatchObject({ events: 20_000, connects: 1 });
  expect(mostQueued).toBeLessThanOrEqual(2_000);
  expect(process.memoryUsage().heapUsed - heapBefore).toBeLessThan(100 * 1024 * 1024);
  state.slowMs = 0;
  await waitFor('the journal has caught up', () => journal.stats().queued === 0);
  await journal.close();
  const { written, lost } = journal.stats();
  expect(lost).toBeGreaterThan(0);
  const losses = state.transactions
    .flatMap(({ then }) => then)
    .map((operation) => ('put' in operation ? operation.value : '{}'))
    .map((value) => JSON.parse(value) as Partial<EventRecord>)
    .filter(({ type, action }) => type === 'journal' && action === 'lost');
  expect(losses.map(({ attributes }) => Number(attributes?.['count'])).reduce((a, b) => a + b)).toBe(lost);
  // Each event, and the dropout at the start, is either written or counted as lost.
  expect(written - losses.length + lost).toBe(20_001);
});
