import { afterEach, expect, test } from 'vitest';
import type { DockerEvent, EventListener, Dropout, StreamItem } from '../../../src/docker/docker-event.js';
import { Journal, type JournalLimits } from '../../../src/registrator/journal.js';
import { journalKey, recordOf } from '../../../src/registrator/journal-records.js';
import { keys } from '../../../src/cluster/state/keys.js';
import { type EventRecord, records } from '../../../src/cluster/state/records.js';
import { uniqueNano } from '../../fakes/engine-server.js';
import { createFaultyState, type FaultyState } from '../../fakes/faulty-state.js';
import { waitFor } from '../../support/exec.js';
import { createLogLines } from '../../support/log-lines.js';

const node = 'ABCD:EF';
const quick: Partial<JournalLimits> = { flushMs: 10, retryMinMs: 5, retryMaxMs: 20, closeTimeoutMs: 200 };
const open: Journal[] = [];

afterEach(async () => {
  await Promise.all(open.splice(0).map((journal) => journal.close()));
});

function start(limits: Partial<JournalLimits> = {}, state: FaultyState = createFaultyState()) {
  let listener: EventListener = () => undefined;
  let subscribed = true;
  const stream = {
    subscribe(given: EventListener) {
      listener = given;
      return { close: () => (subscribed = false) };
    },
  };
  const { log, lines } = createLogLines();
  const journal = new Journal({ state, stream, node, log, limits: { ...quick, ...limits } });
  open.push(journal);
  const send = (...items: (DockerEvent | Dropout)[]) => {
    for (const item of items) if (subscribed) listener(toItem(item));
  };
  return { state, journal, send, lines };
}

function toItem(item: DockerEvent | Dropout): StreamItem {
  return 'reason' in item ? { kind: 'dropout', dropout: item } : { kind: 'event', event: item };
}

function event(action = 'start', more: Partial<DockerEvent> = {}): DockerEvent {
  return {
    type: 'container',
    action,
    actorId: 'c1',
    attributes: { name: 'web' },
    scope: 'local',
    timeNano: uniqueNano(),
    ...more,
  };
}

function events(count: number): DockerEvent[] {
  return Array.from({ length: count }, () => event());
}

async function stored(state: FaultyState): Promise<EventRecord[]> {
  const ctx = { log: createLogLines().log, signal: AbortSignal.timeout(5000), requestId: 'test' };
  const failing = state.failing;
  state.failing = null;
  const { entries } = await state.range(ctx, keys.eventsOf(node));
  state.failing = failing;
  return entries.map(({ key, value }) => records.event.decode(key, value));
}

test('saves an event under a key that sorts by time', async () => {
  const { state, journal, send } = start();
  const [first, second] = [event('create'), event('start')];
  send(second, first);
  await waitFor('both are written', () => journal.stats().written === 2);
  const found = await stored(state);
  expect(found.map(({ action }) => action)).toEqual(['create', 'start']);
  expect(found[0]).toMatchObject({
    schema: 1,
    node,
    type: 'container',
    actor: 'c1',
    attributes: { name: 'web' },
    scope: 'local',
    timeNano: first.timeNano,
  });
  const put = state.transactions[0]!.then[0] as { put: string };
  expect(put.put).toMatch(/^\/openebs\/events\/ABCD:EF\/0\d{19}-[0-9a-f]{16}$/);
});

test('saves events of all six types, but no routine events', async () => {
  const { state, journal, send } = start();
  const types = ['container', 'image', 'plugin', 'volume', 'network', 'daemon'];
  send(...types.map((type) => event('create', { type })), event('exec_die'), event('top'));
  await waitFor('they are written', () => journal.stats().written === 6);
  expect((await stored(state)).map(({ type }) => type)).toEqual(types);
  expect(journal.stats().filtered).toBe(2);
});

test('saves routine events on request', async () => {
  const { journal, send } = start({ includeRoutine: true });
  send(event('exec_die'), event('health_status: healthy'));
  await waitFor('they are written', () => journal.stats().written === 2);
});

test('writes up to a hundred events per transaction', async () => {
  const { state, journal, send } = start();
  send(...events(250));
  await waitFor('all are written', () => journal.stats().written === 250);
  expect(state.transactions.map(({ then }) => then.length)).toEqual([100, 100, 50]);
});

test('keeps transactions far below the size limit of etcd', async () => {
  const { state, journal, send } = start({ batchBytes: 12_000 });
  const attributes = { name: 'x'.repeat(4000) };
  send(...events(20).map((one) => ({ ...one, attributes })));
  await waitFor('all are written', () => journal.stats().written === 20);
  for (const { then } of state.transactions) expect(then.length).toBeLessThanOrEqual(6);
});

test('limits the write rate in a flood of events, and counts the events that are lost', async () => {
  const bounds = { bytesPerSecond: 25_000, burstBytes: 10_000, queueRecords: 20, batchRecords: 10 };
  const { journal, send } = start(bounds);
  const attributes = { name: 'x'.repeat(1000) };
  const began = performance.now();
  for (let round = 0; round < 30; round++) {
    send(...events(10).map((one) => ({ ...one, attributes })));
    await new Promise((resolve) => setTimeout(resolve, 10));
  }
  await waitFor('nothing is left', () => journal.stats().queued === 0);
  const seconds = (performance.now() - began) / 1000;
  const { written, lost } = journal.stats();
  expect(lost).toBeGreaterThan(0);
  // The burst, the bytes that the rate allows in this time, and one batch.
  expect(written * 1000).toBeLessThan(10_000 + seconds * 25_000 + 10 * 1500);
});

test('saves a repeated event once: within a batch, later, and after a restart', async () => {
  const first = start();
  const same = event();
  first.send(same, same);
  await waitFor('it is written', () => first.journal.stats().written === 1);
  first.send(same);
  await waitFor('the repeat is noticed', () => first.journal.stats().duplicates === 2);
  await first.journal.close();
  const second = start({}, first.state);
  second.send(same, event('die'));
  await waitFor('only the new one is written', () => second.journal.stats().written === 1);
  expect(await stored(first.state)).toHaveLength(2);
  expect(second.journal.stats().duplicates).toBe(1);
});

test('saves the other events of a batch if another process has saved some of them', async () => {
  const state = createFaultyState();
  const [one, other] = [start({}, state), start({}, state)];
  await waitFor('both have read the keys', () => state.ranges.length === 2);
  const all = events(5);
  one.send(all[1]!, all[3]!);
  await waitFor('two are written', () => one.journal.stats().written === 2);
  other.send(...all);
  await waitFor('the other three follow', () => other.journal.stats().written === 3);
  expect(other.journal.stats().duplicates).toBe(2);
  expect(await stored(state)).toHaveLength(5);
});

test('does not repeat a transaction whose answer was lost', async () => {
  const { state, journal, send } = start();
  state.loseAnswer = true;
  send(...events(3));
  await waitFor('it is settled', () => journal.stats().duplicates === 3);
  expect(await stored(state)).toHaveLength(3);
  expect(journal.stats().lost).toBe(0);
});

test('keeps the newest records up to the limit, and reads the keys only once', async () => {
  const { state, journal, send } = start({ maxRecords: 50 });
  const all = events(230);
  for (let at = 0; at < all.length; at += 23) send(...all.slice(at, at + 23));
  await waitFor('all are written and trimmed', () => journal.stats().trimmed === 180);
  expect((await stored(state)).map(({ timeNano }) => timeNano)).toEqual(
    all.slice(-50).map(({ timeNano }) => timeNano),
  );
  // One of them by this test.
  expect(state.ranges.filter((prefix) => prefix === keys.eventsOf(node))).toHaveLength(2);
  expect(journal.stats().records).toBe(50);
});

test('deletes surplus records of an earlier process at the start', async () => {
  const first = start();
  first.send(...events(120));
  await waitFor('all are written', () => first.journal.stats().written === 120);
  await first.journal.close();
  const second = start({ maxRecords: 10, batchRecords: 30 }, first.state);
  await waitFor('it is trimmed', () => second.journal.stats().trimmed === 110);
  expect(await stored(first.state)).toHaveLength(10);
  for (const { then } of first.state.transactions.slice(-4)) expect(then.length).toBeLessThanOrEqual(30);
});

test('deletes old records even if no new event arrives', async () => {
  const { state, journal, send } = start({ maxAgeMs: 60_000, trimEveryMs: 20 });
  const old = String(BigInt(Date.now() - 59_800) * 1_000_000n);
  send(event('die', { timeNano: old }), event('start'));
  await waitFor('both are written', () => journal.stats().written === 2);
  await waitFor('the old one is gone', () => journal.stats().trimmed === 1);
  expect((await stored(state)).map(({ action }) => action)).toEqual(['start']);
});

test('deletes records with a time in the future first', async () => {
  const { state, journal, send } = start({ maxRecords: 5 });
  const future = BigInt(Date.now() + 10 * 86_400_000) * 1_000_000n;
  send(...[1n, 2n, 3n, 4n, 5n].map((n) => event('future', { timeNano: String(future + n) })));
  await waitFor('they are written', () => journal.stats().written === 5);
  send(...events(5));
  await waitFor('they are deleted', () => journal.stats().trimmed === 5);
  expect((await stored(state)).map(({ action }) => action)).toEqual(Array(5).fill('start'));
});

test('writes nothing without events', async () => {
  const { state, journal, send } = start({ trimEveryMs: 5 });
  send(event());
  await waitFor('it is written', () => journal.stats().written === 1);
  const before = state.transactions.length;
  await new Promise((resolve) => setTimeout(resolve, 100));
  expect(state.transactions).toHaveLength(before);
});

test.each(['unavailable', 'no_leader', 'no_space', 'deadline_exceeded'] as const)(
  'queues events while the store answers %s, and saves all of them afterwards',
  async (code) => {
    const { state, journal, send, lines } = start();
    await waitFor('the keys are read', () => state.ranges.length === 1);
    state.failing = code;
    send(...events(30));
    await waitFor('it has failed several times', () => journal.stats().failures > 4);
    state.failing = null;
    await waitFor('all are written', () => journal.stats().written === 30);
    expect(journal.stats().lost).toBe(0);
    expect(lines.filter(({ level }) => level === 'warn')).toHaveLength(1);
    expect(lines.at(-1)?.msg).toContain('saved in the journal again');
  },
);

test('waits for a store that is unavailable from the start', async () => {
  const state = createFaultyState();
  state.failing = 'unavailable';
  const { journal, send } = start({}, state);
  send(...events(3));
  await waitFor('it has failed', () => journal.stats().failures > 3);
  state.failing = null;
  await waitFor('all are written', () => journal.stats().written === 3);
});

test('drops the oldest events in a long outage, and saves their number in one record', async () => {
  const { state, journal, send, lines } = start({ queueRecords: 40, batchRecords: 10 });
  await waitFor('the keys are read', () => state.ranges.length === 1);
  state.failing = 'unavailable';
  const all = events(500);
  send(...all.slice(0, 10));
  await waitFor('a batch is under way', () => journal.stats().failures > 0);
  for (const one of all.slice(10)) send(one);
  expect(journal.stats()).toMatchObject({ queued: 40, lost: 450 });
  await waitFor('it has failed again', () => journal.stats().failures > 4);
  state.failing = null;
  await waitFor('the rest is written', () => journal.stats().written === 51);
  const found = await stored(state);
  const notes = found.filter(({ type }) => type === 'journal');
  expect(notes).toHaveLength(1);
  expect(notes[0]).toMatchObject({
    action: 'lost',
    actor: node,
    attributes: { count: '450', since: all[10]!.timeNano, until: all[459]!.timeNano },
  });
  expect(lines.filter(({ level }) => level === 'warn')).toHaveLength(1);
});

test('counts events that the store rejects permanently as lost, and saves the next ones', async () => {
  const { state, journal, send } = start();
  await waitFor('the keys are read', () => state.ranges.length === 1);
  state.failing = 'invalid_argument';
  send(event('bad'));
  await waitFor('it was given up', () => journal.stats().lost > 0);
  state.failing = null;
  send(event('good'));
  await waitFor('the next is written', async () =>
    (await stored(state)).some(({ action }) => action === 'good'),
  );
  const found = await stored(state);
  expect(found.map(({ action }) => action)).toContain('lost');
  expect(found.map(({ action }) => action)).not.toContain('bad');
});

test('records a dropout in the stream, but not a renewed stream', async () => {
  const { state, journal, send } = start();
  const times = { sinceNano: '1763697600000000000', untilNano: uniqueNano() };
  send({ reason: 'reconnected', detail: 'the stream was opened', ...times });
  send({ reason: 'renewed', detail: 'the stream was opened', ...times, untilNano: uniqueNano() }, event());
  await waitFor('all are written', () => journal.stats().written >= 2 && journal.stats().queued === 0);
  const notes = (await stored(state)).filter(({ type }) => type === 'journal');
  expect(notes).toHaveLength(1);
  expect(notes[0]).toMatchObject({
    action: 'dropout',
    attributes: { reason: 'reconnected', since: times.sinceNano, until: times.untilNano },
  });
  expect(await stored(state)).toHaveLength(2);
});

test('cuts a huge label and marks the record as truncated', async () => {
  const { state, journal, send } = start();
  const attributes = Object.fromEntries(
    Array.from({ length: 40 }, (_, n) => [n === 0 ? 'name' : String(n).padEnd(900, 'x'), 'é'.repeat(9000)]),
  );
  send(event('start', { attributes }));
  await waitFor('it is written', () => journal.stats().written === 1);
  const [record] = await stored(state);
  expect(record).toMatchObject({ truncated: true });
  expect(JSON.stringify(record).length).toBeLessThan(20_000);
  expect(record!.attributes['name']).toHaveLength(1022);
});

test('saves the queued events when it closes', async () => {
  const { state, journal, send } = start({ flushMs: 60_000 });
  await waitFor('the keys are read', () => state.ranges.length === 1);
  send(...events(7));
  await journal.close();
  expect(await stored(state)).toHaveLength(7);
});

test('closes in time while the store is unavailable, and logs that events are lost', async () => {
  const { state, journal, send, lines } = start();
  await waitFor('the keys are read', () => state.ranges.length === 1);
  state.failing = 'unavailable';
  send(...events(150));
  await waitFor('it has failed', () => journal.stats().failures > 0);
  await journal.close();
  expect(lines.at(-1)).toMatchObject({
    level: 'warn',
    msg: expect.stringContaining('events lost at shutdown') as string,
  });
});

test('saves no value of a label, but all that the plugin says in its own events', async () => {
  const { state, journal, send } = start();
  send(event('start', { attributes: { name: 'web', DB_PASS: 'hunter2' } }));
  journal.accept(toItem(event('purge', { type: 'volume', attributes: { why: 'the pool is full' } })));
  await waitFor('both are written', () => journal.stats().written === 2);
  expect((await stored(state)).map(({ attributes }) => attributes)).toEqual([
    { name: 'web', DB_PASS: '[redacted]' },
    { why: 'the pool is full' },
  ]);
});

test('removes the values of labels from the events that were saved with them', async () => {
  const state = createFaultyState();
  const ctx = { log: createLogLines().log, signal: AbortSignal.timeout(5000), requestId: 'test' };
  const own = event('purge', { type: 'volume', attributes: { why: 'the pool is full' } });
  const labeled = Array.from({ length: 60 }, () =>
    event('exec_start: /notify/hunter2', { attributes: { name: 'web', DB_PASS: 'hunter2' } }),
  );
  const then = [own, ...labeled].map((one) => ({
    put: journalKey(node, one),
    value: records.event.encode(recordOf(node, one)),
  }));
  await state.transact(ctx, { if: [], then });

  const { journal, send } = start({}, state);
  send(event());
  await waitFor('a new event is written', () => journal.stats().written === 1);
  const found = await stored(state);
  expect(found).toHaveLength(62);
  expect(JSON.stringify(found)).not.toContain('hunter2');
  expect(found.slice(0, 2)).toMatchObject([
    { attributes: own.attributes },
    { action: 'exec_start', attributes: { name: 'web', DB_PASS: '[redacted]' } },
  ]);
});
