import { expect, test } from 'vitest';
import { EventStream } from '../../src/docker/event-stream.js';
import { Journal } from '../../src/registrator/journal.js';
import { createEtcdState } from '../../src/cluster/state/etcd/etcd-state.js';
import { keys } from '../../src/cluster/state/keys.js';
import { records } from '../../src/cluster/state/records.js';
import { containerEvent, startFakeEngine, type FakeEngine } from '../fakes/engine-server.js';
import { startEtcd } from '../support/etcd.js';
import { waitFor } from '../support/exec.js';
import { createLogLines } from '../support/log-lines.js';

async function emit(engine: FakeEngine, from: number, count: number): Promise<void> {
  for (let sent = from; sent < from + count; sent += 1) {
    engine.emit(containerEvent('start', `c${String(sent)}`, { name: 'web', image: 'alpine' }));
    if (sent % 100 === 0) await engine.drained();
  }
}

/**
 * Waits until the journal has saved this many records, and has trimmed them. A failure shows its counters.
 */
async function untilSaved(journal: Journal, count: number): Promise<void> {
  const hasSaved = () => {
    const stats = journal.stats();
    // If the answer to a write is lost, the next attempt finds the records, and counts them as duplicates.
    const found = [stats.written + stats.duplicates, stats.records];
    expect(found, JSON.stringify(stats)).toEqual([count, 300]);
    return true;
  };
  await waitFor(`${String(count)} records are saved`, hasSaved, { timeoutMs: 60_000 });
}

test('the journal keeps the newest events in etcd, and loses none in an outage of etcd', async () => {
  await using etcd = await startEtcd();
  const engine = await startFakeEngine();
  const { log, lines } = createLogLines();
  const state = createEtcdState({ endpoints: [etcd.endpoint], log });
  const stream = new EventStream({ socketPath: engine.socketPath, log });
  const limits = { maxRecords: 300, retryMaxMs: 500 };
  const journal = new Journal({ state, stream, node: 'n1', log, limits });
  try {
    await waitFor('the stream is open', () => engine.streams === 1);
    await emit(engine, 0, 500);
    await untilSaved(journal, 501); // with the dropout at the start
    await etcd.stop();
    await emit(engine, 500, 250);
    await waitFor('a write has failed', () => journal.stats().failures > 0);
    await etcd.start();
    // An empty queue does not prove this: the last events may still be on their way.
    await untilSaved(journal, 751);
    const ctx = { log, signal: AbortSignal.timeout(10_000), requestId: 'test' };
    const { entries } = await state.range(ctx, keys.eventsOf('n1'));
    const found = entries.map(({ key, value }) => records.event.decode(key, value));
    const ids = found.filter(({ type }) => type === 'container').map(({ actor }) => actor);
    expect(ids.slice(-250)).toEqual(Array.from({ length: 250 }, (_, n) => `c${String(n + 500)}`));
    expect(entries).toHaveLength(300);
    expect(journal.stats().lost).toBe(0);
    const warnings = lines.filter(({ msg, level }) => level === 'warn' && msg.includes('journal'));
    expect(warnings).toHaveLength(1);
  } finally {
    await journal.close();
    stream.close();
    await state.close();
    await engine.close();
  }
});
