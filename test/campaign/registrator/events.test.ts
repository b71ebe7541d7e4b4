import { afterAll, beforeAll, expect, test } from 'vitest';
import type { DockerEvent, Dropout } from '../../../src/docker/docker-event.js';
import { EventStream } from '../../../src/docker/event-stream.js';
import { Journal } from '../../../src/registrator/journal.js';
import { keys } from '../../../src/cluster/state/keys.js';
import { createMemoryState } from '../../fakes/memory-state.js';
import { records } from '../../../src/cluster/state/records.js';
import { waitFor } from '../../support/exec.js';
import { type LabHost, startLabHost } from '../../support/lab.js';
import { createLogLines } from '../../support/log-lines.js';

let host: LabHost;
let stream: EventStream;
let journal: Journal;
const state = createMemoryState();
const { log } = createLogLines();
const events: DockerEvent[] = [];
const dropouts: Dropout[] = [];

beforeAll(async () => {
  host = await startLabHost({ name: 'events' });
  stream = new EventStream({ socketPath: host.socket, log });
  stream.subscribe((item) => {
    if (item.kind === 'event') events.push(item.event);
    else dropouts.push(item.dropout);
  });
  journal = new Journal({ state, stream, node: 'lab', log });
  await waitFor('the stream is open', () => stream.stats().connected);
});

afterAll(async () => {
  await journal.close();
  stream.close();
  await host.close();
});

async function waitForEvents(type: string, ...actions: string[]): Promise<void> {
  const missing = () =>
    actions.filter(
      (action) => !events.some((event) => event.type === type && event.action.trim() === action),
    );
  await waitFor(`the events ${type} ${actions.join(', ')} have arrived`, () => missing().length === 0).catch(
    (reason: unknown) => {
      throw new Error(`missing events: ${type} ${missing().join(', ')}`, { cause: reason });
    },
  );
}

test('the event stream delivers events of containers, volumes, networks and images', async () => {
  await host.ok('volume', 'create', 'v1');
  await host.ok('network', 'create', 'net1');
  await host.ok('run', '-d', '--name', 'c1', '-v', 'v1:/v', '--network', 'net1', '--label', 'a=b', 'lab');
  await host.ok('exec', 'c1', 'true');
  await host.ok('rm', '-f', 'c1');
  await host.ok('network', 'rm', 'net1');
  await host.ok('volume', 'rm', 'v1');
  await host.ok('tag', 'lab', 'other:1');
  await host.ok('rmi', 'other:1');
  await host.ok('volume', 'prune', '-f');
  await waitForEvents('container', 'create', 'start', 'exec_create: true', 'kill', 'die', 'destroy');
  await waitForEvents('volume', 'create', 'mount', 'unmount', 'destroy', 'prune');
  await waitForEvents('network', 'create', 'connect', 'disconnect', 'destroy');
  await waitForEvents('image', 'tag', 'untag');
  const start = events.find(({ type, action }) => type === 'container' && action === 'start');
  expect(start?.actorId).toMatch(/^[0-9a-f]{64}$/);
  expect(start?.attributes).toMatchObject({ a: 'b', name: 'c1' });
  expect(start?.timeNano).toMatch(/^\d{19}$/);
  expect(events.find(({ type }) => type === 'volume')?.actorId).toBe('v1');
});

test('the event stream delivers events of plugins', async () => {
  const config = {
    description: 'does nothing',
    entrypoint: ['/nothing'],
    interface: { types: ['docker.volumedriver/1.0'], socket: 'x.sock' },
  };
  await host.shellOk('mkdir -p /var/lib/tiny/rootfs && printf %s "$CONFIG" >/var/lib/tiny/config.json', {
    env: { CONFIG: JSON.stringify(config) },
  });
  await host.shellOk('docker plugin create tiny /var/lib/tiny');
  await host.ok('plugin', 'rm', 'tiny');
  await waitForEvents('plugin', 'create', 'remove');
});

test('the event stream delivers the reload event of the Docker daemon and stays open', async () => {
  const { connects } = stream.stats();
  await host.shellOk(
    'echo \'{"labels":["zone=eu"]}\' >/etc/docker/daemon.json; kill -HUP "$(cat /run/docker.pid)"',
  );
  await waitForEvents('daemon', 'reload');
  expect(stream.stats().connects).toBe(connects);
  expect(events.find(({ type }) => type === 'daemon')?.attributes['labels']).toContain('zone=eu');
});

test('after a restart of the engine, the event stream reconnects, reports a dropout and repeats no event', async () => {
  await host.stopEngine();
  await host.startEngine();
  await waitFor('the dropout is reported', () => dropouts.some(({ reason }) => reason === 'reconnected'));
  await host.ok('volume', 'create', 'after-restart');
  await waitFor('the next event has arrived', () =>
    events.some(({ actorId }) => actorId === 'after-restart'),
  );
  const identities = events.map(({ type, action, actorId, timeNano }) =>
    [type, action, actorId, timeNano].join(),
  );
  expect(new Set(identities).size).toBe(identities.length);
});

test('the event stream reconnects after the engine was killed', async () => {
  const { connects } = stream.stats();
  await host.stopEngine({ signal: 'SIGKILL' });
  await host.startEngine();
  await waitFor('the stream is connected again', () => stream.stats().connects > connects);
  await host.ok('volume', 'create', 'after-kill');
  await waitFor('the next event has arrived', () => events.some(({ actorId }) => actorId === 'after-kill'));
});

test('the journal contains events of all six types and each dropout, but no exec events', async () => {
  await waitFor('the journal has written all events', () => journal.stats().queued === 0);
  const ctx = { log, signal: AbortSignal.timeout(10_000), requestId: 'test' };
  await waitFor('the journal contains the last event', async () => {
    const { entries } = await state.range(ctx, keys.eventsOf('lab'));
    return entries.some(({ value }) => value.includes('after-kill'));
  });
  const { entries } = await state.range(ctx, keys.eventsOf('lab'));
  const journaled = entries.map(({ key, value }) => records.event.decode(key, value));
  expect([...new Set(journaled.map(({ type }) => type))].sort()).toEqual([
    ...['container', 'daemon', 'image', 'journal', 'network', 'plugin', 'volume'],
  ]);
  expect(journaled.filter(({ action }) => action.startsWith('exec_'))).toEqual([]);
  expect(journaled.filter(({ type }) => type === 'journal')).toHaveLength(dropouts.length);
});
