import { setTimeout as delay } from 'node:timers/promises';
import { afterEach, expect, test } from 'vitest';
import type { DockerEvent, Dropout } from '../../../src/docker/docker-event.js';
import { EventStream, type EventStreamLimits } from '../../../src/docker/event-stream.js';
import {
  containerEvent,
  eventLine,
  startFakeEngine,
  uniqueNano,
  type FakeEngine,
} from '../../fakes/engine-server.js';
import { waitFor } from '../../support/exec.js';
import { createLogLines } from '../../support/log-lines.js';

const testLimits: Partial<EventStreamLimits> = {
  backoffMinMs: 5,
  backoffMaxMs: 50,
};
const cleanups: (() => Promise<void> | void)[] = [];

afterEach(async () => {
  for (const cleanup of cleanups.splice(0).reverse()) await cleanup();
});

async function engine(): Promise<FakeEngine> {
  const fake = await startFakeEngine();
  cleanups.push(() => fake.close());
  return fake;
}

function follow(fake: { socketPath: string }, limits: Partial<EventStreamLimits> = {}) {
  const { log, lines } = createLogLines();
  const stream = new EventStream({
    socketPath: fake.socketPath,
    log,
    limits: { ...testLimits, ...limits },
  });
  cleanups.push(() => {
    stream.close();
  });
  return { stream, lines, ...collect(stream) };
}

function collect(stream: EventStream) {
  const events: DockerEvent[] = [];
  const dropouts: Dropout[] = [];
  const order: string[] = [];
  const subscription = stream.subscribe((item) => {
    if (item.kind === 'event') events.push(item.event);
    else dropouts.push(item.dropout);
    order.push(item.kind === 'event' ? item.event.action : item.dropout.reason);
  });
  const ids = () => events.map(({ actorId }) => actorId);
  const reasons = () => dropouts.map(({ reason }) => reason);
  return { events, dropouts, order, ids, reasons, subscription };
}

async function connected(fake: FakeEngine): Promise<void> {
  await waitFor('the stream is open', () => fake.streams === 1, { everyMs: 5 });
}

const soon = { everyMs: 5 };

test('a listener first gets a dropout with the reason connected, then the events in order', async () => {
  const fake = await engine();
  const { order, lines } = follow(fake);
  await connected(fake);
  fake.emit(containerEvent('create'), containerEvent('start'), containerEvent('die'));
  await waitFor('all events have arrived', () => order.length === 4, soon);
  expect(order).toEqual(['connected', 'create', 'start', 'die']);
  expect(lines.filter(({ level }) => level === 'warn')).toEqual([]);
});

test('the stream requests the events since two seconds before its start', async () => {
  const fake = await engine();
  const before = Date.now();
  follow(fake);
  await connected(fake);
  const since = fake.eventCalls[0]!.since!;
  expect(since).toMatch(/^\d{10}(\.\d{1,3})?$/);
  expect(Number(since)).toBeGreaterThanOrEqual((before - 2_001) / 1000);
  expect(Number(since)).toBeLessThanOrEqual((Date.now() - 1_999) / 1000);
});

test('the stream reads messages that arrive byte by byte', async () => {
  const fake = await engine();
  const { events } = follow(fake);
  await connected(fake);
  const sent = containerEvent('start', 'c1', { name: 'kübel 🐳', 'a\nb': '{"}' });
  for (const byte of Buffer.from(eventLine(sent))) {
    fake.raw(Buffer.from([byte]));
    await delay(0);
  }
  await waitFor('the event has arrived', () => events.length === 1, soon);
  expect(events[0]).toMatchObject({ attributes: sent.Actor.Attributes, timeNano: sent.timeNano });
});

test('the stream skips invalid lines and loses no event', async () => {
  const fake = await engine();
  const { ids, stream, reasons } = follow(fake, { maxLineChars: 1_000 });
  await connected(fake);
  fake.raw('not json\n[]\n{"Type":\n');
  fake.raw(`{"Type":"${'x'.repeat(200_000)}"}\n`);
  fake.emit({ ...containerEvent('prune', ''), Type: 'volume' }, containerEvent('start', 'after'));
  await waitFor('the valid events have arrived', () => ids().length === 2, soon);
  expect(ids()).toEqual(['', 'after']);
  expect(stream.stats().malformed).toBe(4);
  expect(reasons()).toEqual(['connected', 'overflow']);
});

test('after a lost connection, a listener gets a dropout and each missed event once', async () => {
  const fake = await engine();
  const { ids, order, stream, lines, dropouts } = follow(fake);
  await connected(fake);
  fake.emit(containerEvent('start', 'a'), containerEvent('start', 'b'));
  await waitFor('two events have arrived', () => ids().length === 2, soon);
  fake.raw('{"Type":"container","Acti'); // cut in the middle of a message
  fake.cut();
  fake.emit(containerEvent('start', 'c'));
  await waitFor('the third event has arrived', () => ids().length === 3, soon);
  expect(ids()).toEqual(['a', 'b', 'c']);
  expect(order).toEqual(['connected', 'start', 'start', 'reconnected', 'start']);
  expect(stream.stats()).toMatchObject({ connects: 2, duplicates: 2, malformed: 0 });
  expect(BigInt(dropouts[1]!.sinceNano)).toBeLessThanOrEqual(BigInt(dropouts[1]!.untilNano));
  expect(lines.filter(({ level }) => level === 'warn')).toHaveLength(1);
});

test('a new connection also requests the events of the two seconds before the last event', async () => {
  const fake = await engine();
  const { ids } = follow(fake);
  await connected(fake);
  fake.emit(containerEvent('start', 'a'));
  await waitFor('the event has arrived', () => ids().length === 1, soon);
  const late = { ...containerEvent('die', 'late'), timeNano: String(BigInt(uniqueNano()) - 1_500_000_000n) };
  fake.cut();
  fake.emit(late);
  await waitFor('the event with an earlier time has arrived', () => ids().includes('late'), soon);
});

test('an event with a time in the future does not hide later events', async () => {
  const fake = await engine();
  const { ids } = follow(fake);
  await connected(fake);
  const future = String(BigInt(Date.now() + 3_600_000) * 1_000_000n);
  fake.emit({ ...containerEvent('start', 'future'), timeNano: future });
  await waitFor('the event has arrived', () => ids().length === 1, soon);
  fake.cut();
  await waitFor('the stream connects again', () => fake.eventCalls.length === 2, soon);
  expect(Number(fake.eventCalls[1]!.since)).toBeLessThan(Date.now() / 1000);
});

test('the stream continues after a restart of an engine that has lost its old events', async () => {
  const fake = await engine();
  const { ids, reasons, lines } = follow(fake);
  await connected(fake);
  fake.emit(containerEvent('start', 'a'));
  await waitFor('the event has arrived', () => ids().length === 1, soon);
  await fake.stop();
  fake.forget();
  await delay(200);
  await fake.listen();
  await connected(fake);
  fake.emit(containerEvent('start', 'b'));
  await waitFor('the next event has arrived', () => ids().length === 2, soon);
  expect(reasons()).toEqual(['connected', 'reconnected']);
  expect(lines.filter(({ level }) => level === 'warn')).toHaveLength(1);
});

test('the stream waits for an engine that starts late or does not answer', async () => {
  const fake = await engine();
  await fake.stop();
  const { ids, reasons } = follow(fake, { headerTimeoutMs: 200 });
  await delay(100);
  fake.events = 'hang';
  await fake.listen();
  await waitFor('the stream has tried to connect twice', () => fake.eventCalls.length >= 2, soon);
  fake.events = 'refuse';
  await waitFor('the engine has refused three connections', () => fake.eventCalls.length >= 5, soon);
  expect(reasons()).toEqual([]);
  fake.events = 'ok';
  await connected(fake);
  fake.emit(containerEvent('start', 'a'));
  await waitFor('the event has arrived', () => ids().length === 1, soon);
  expect(reasons()).toEqual(['connected']);
});

test('the pauses between failed connections grow', async () => {
  const fake = await engine();
  fake.events = 'refuse';
  follow(fake, { backoffMinMs: 20, backoffMaxMs: 10_000 });
  await delay(600);
  expect(fake.eventCalls.length).toBeGreaterThan(2);
  expect(fake.eventCalls.length).toBeLessThan(9);
});

test('a connection without events is renewed, and no event is lost', async () => {
  const fake = await engine();
  const { ids, reasons, lines } = follow(fake, { silentMs: 100 });
  await connected(fake);
  fake.emit(containerEvent('start', 'a'));
  await waitFor('the connection was renewed twice', () => fake.eventCalls.length === 3, soon);
  await connected(fake);
  fake.emit(containerEvent('start', 'b'));
  await waitFor('the next event has arrived', () => ids().length === 2, soon);
  expect(reasons().slice(0, 3)).toEqual(['connected', 'renewed', 'renewed']);
  expect(lines.filter(({ level }) => level === 'warn')).toEqual([]);
});

test('a later listener also first gets a dropout with the reason connected', async () => {
  const fake = await engine();
  const { stream, ids } = follow(fake);
  await connected(fake);
  fake.emit(containerEvent('create', 'a'));
  await waitFor('the event has arrived', () => ids().length === 1, soon);
  const later = collect(stream);
  fake.emit(containerEvent('start', 'b'));
  await waitFor(
    'both listeners have got the event',
    () => later.ids().length === 1 && ids().length === 2,
    soon,
  );
  expect(later.order).toEqual(['connected', 'start']);
});

test('a listener that throws or unsubscribes does not affect the others', async () => {
  const fake = await engine();
  const { stream, ids, lines } = follow(fake);
  stream.subscribe(() => {
    throw new Error('broken listener');
  });
  const leaving = collect(stream);
  await connected(fake);
  fake.emit(containerEvent('start', 'a'));
  await waitFor('the event has arrived', () => leaving.ids().length === 1, soon);
  leaving.subscription.close();
  fake.emit(containerEvent('start', 'b'));
  await waitFor('the second event has arrived', () => ids().length === 2, soon);
  expect(leaving.ids()).toEqual(['a']);
  expect(lines.some(({ level }) => level === 'error')).toBe(true);
});

test('a listener gets a dropout if this process was stalled, unless no event was waiting', async () => {
  const fake = await engine();
  const { reasons } = follow(fake, { stallSettleMs: 50 });
  await connected(fake);
  await delay(100);
  const stall = () => {
    const until = performance.now() + 1600;
    while (performance.now() < until); // this process reads nothing meanwhile
  };
  stall();
  await delay(300);
  expect(reasons()).toEqual(['connected']);
  fake.emit(containerEvent('start', 'a'));
  stall();
  await waitFor('the listener has got the dropout', () => reasons().includes('stalled'), soon);
  await delay(200);
  expect(reasons()).toEqual(['connected', 'stalled']);
});

test('a closed stream delivers no events and closes its connection', async () => {
  const fake = await engine();
  const { stream, ids } = follow(fake);
  await connected(fake);
  fake.emit(containerEvent('start', 'a'));
  await waitFor('the event has arrived', () => ids().length === 1, soon);
  stream.close();
  await waitFor('the connection is gone', () => fake.streams === 0, soon);
  await delay(100);
  expect(fake.eventCalls).toHaveLength(1);
  expect(ids()).toEqual(['a']);
});
