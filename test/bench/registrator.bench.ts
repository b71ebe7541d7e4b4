/** Compares figures of the registrator with limits, as main.bench.ts does for volumes. */
import { spawn } from 'node:child_process';
import { mkdtempSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import { rm } from 'node:fs/promises';
import { Agent, request } from 'node:http';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, afterEach, beforeAll, test } from 'vitest';
import type { Ctx } from '../../src/context.js';
import { EventStream } from '../../src/docker/event-stream.js';
import { createLog } from '../../src/log.js';
import { EtcdBackend } from '../../src/registrator/backends/etcd/etcd-backend.js';
import { loadUserPolicy } from '../../src/registrator/policies/user-policies.js';
import { Sandbox } from '../../src/registrator/policies/sandbox.js';
import { createInstance, policySubjectOf } from '../../src/registrator/policies/policy.js';
import { createEtcdState } from '../../src/cluster/state/etcd/etcd-state.js';
import { keys } from '../../src/cluster/state/keys.js';
import type { State } from '../../src/cluster/state/state.js';
import { startEtcd, type TestEtcd } from '../support/etcd.js';
import { sleep, waitFor } from '../support/exec.js';
import { startLabHost } from '../support/lab.js';
import { inspectionOf, startFakeContainers, type FakeContainers } from './fake-containers.js';
import { startRegistrator, type RegistratorProcess } from './registrator-process.js';
import { atLeast, atMost, hasLongFigures, median, percentile, report, sized, timedMs } from './table.js';

const log = createLog('silent');
const ctx: Ctx = { log, signal: new AbortController().signal, requestId: 'bench' };
const DEBOUNCE_MS = 50;
/** Number of volumes that the latency test creates and removes, 50 per second. */
const VOLUMES = sized(500, 100);
const CONTAINERS = sized(1000, 50);
const EVENTS = sized(50_000, 100);
const LAG_ROUNDS = 5;
/** Time until the memory use is stable. */
const REST_MS = sized(5000, 100);
/** An idle registrator returns unused memory within this time. */
const IDLE_MS = sized(43_000, 100);
let etcd: TestEtcd;
let state: State;
let cleanups: (() => Promise<unknown>)[] = [];

beforeAll(async () => {
  etcd = await startEtcd();
  state = createEtcdState({ endpoints: [etcd.endpoint], log });
});

afterAll(async () => {
  await state.close();
  await etcd[Symbol.asyncDispose]();
  report('registrator');
});

afterEach(cleanUp);

/** Stops what a test has started, in reverse order. */
async function cleanUp(): Promise<void> {
  for (const cleanup of cleanups.reverse()) await cleanup();
  cleanups = [];
}

async function fakeContainers(count: number): Promise<FakeContainers> {
  const world = await startFakeContainers(count);
  cleanups.push(() => world.engine.close());
  return world;
}

async function registrator(socket: string, node: string): Promise<RegistratorProcess> {
  const started = await startRegistrator({ socket, etcd: etcd.endpoint, node });
  cleanups.push(() => started.kill());
  return started;
}

const revision = async () => (await state.range(ctx, '/nothing/')).revision;

test('measures registrations in bulk', async () => {
  const count = sized(10_000, 600);
  const puts = 60;
  const value = (index: number) => JSON.stringify({ address: '192.0.2.1', port: index, tags: ['a', 'b'] });
  const rawMs = await timedMs(async () => {
    for (let first = 0; first < count; first += puts) {
      const then = Array.from({ length: puts }, (_, index) => ({
        put: `/raw/${String(first + index)}`,
        value: value(index),
      }));
      await state.transact(ctx, { if: [], then });
    }
  });
  const own = createEtcdState({ endpoints: [etcd.endpoint], log });
  const backend = new EtcdBackend({ state: own, owner: 'bulk', log });
  const wanted = (index: number) =>
    ({ value: value(index), merge: 'min', overwrite: false, source: 'bench' }) as const;
  const tookMs = await timedMs(async () => {
    for (let index = 0; index < count; index += 1) backend.want(`/bulk/${String(index)}`, wanted(index));
    backend.complete();
    await backend.settled();
  });
  const { entries } = await state.range(ctx, '/bulk/');
  if (entries.length !== count)
    throw new Error(`etcd contains ${String(entries.length)} keys instead of ${String(count)}`);
  atLeast('registrations in bulk, 10,000 keys', count / (tookMs / 1000), {
    goal: (0.4 * count * 1000) / rawMs,
    unit: '/s',
    yardstick: `40 % of raw puts, 60 in a transaction: ${((count / rawMs) * 1000).toFixed(0)}/s, and a registration needs two`,
  });
  await backend.close('withdraw');
  await own.close();
});

/** The number of policy evaluations for each event. */
async function evaluationsPerEvent(world: FakeContainers, process: RegistratorProcess): Promise<number> {
  const name = 'openebs_policy_evaluation_seconds_count';
  const before = await process.metric(name);
  const events = sized(100, 20);
  for (let index = 0; index < events; index += 1) {
    const id = world.ids[index % world.ids.length] ?? '';
    world.change(id);
    world.engine.emit(world.event('update', id));
    // Waits longer than the debounce: else the registrator handles several events of one container as one.
    if (index % 10 === 9) await sleep(4 * DEBOUNCE_MS);
  }
  // On a busy machine, the process may not have read the events yet.
  await waitFor('the events are evaluated', async () => (await process.metric(name)) > before);
  await process.settled();
  return ((await process.metric(name)) - before) / events;
}

test('measures the time, memory and writes of a registrator for a thousand containers', async () => {
  const few = await fakeContainers(10);
  const withFew = await evaluationsPerEvent(few, await registrator(few.engine.socketPath, 'few'));
  await cleanUp();

  const world = await fakeContainers(CONTAINERS);
  const bytes = JSON.stringify(inspectionOf(world.ids[0] ?? '', { number: 1, version: 0 })).length;
  const process = await registrator(world.engine.socketPath, 'thousand');
  const { wanted = 0 } = (await process.stats()).backends['etcd'] ?? {};
  const { entries } = await state.range(ctx, `${keys.objects}thousand/container/`);
  if (entries.length !== CONTAINERS)
    throw new Error(`etcd contains ${String(entries.length)} containers instead of ${String(CONTAINERS)}`);
  atMost('1,000 containers: start to all registered', process.readyMs / 1000, {
    goal: 10,
    unit: 's',
    yardstick: `fixed; ${String(wanted)} keys, inspections of ${String(bytes)} bytes`,
  });
  await sleep(IDLE_MS);
  atMost('1,000 containers: memory', process.rssMb(), { goal: 150, unit: 'MB', yardstick: 'fixed' });

  const [before, revisionBefore] = [await process.settled(), await revision()];
  const resyncMs = await timedMs(async () => {
    world.engine.cut();
    await waitFor(
      'all containers are inspected again',
      async () => {
        const { objects } = await process.stats();
        return objects.inspections >= before.objects.inspections + CONTAINERS && objects.pending === 0;
      },
      { everyMs: 20 },
    );
    await process.settled();
  });
  atMost('1,000 containers: resync, writes', (await revision()) - revisionBefore, {
    of: CONTAINERS,
    goal: 0,
    unit: 'writes',
    yardstick: `fixed; took ${(resyncMs / 1000).toFixed(1)} s, including the new connection`,
  });

  const withMany = await evaluationsPerEvent(world, process);
  atMost('evaluations per event, 1,000 objects', withMany, {
    of: withFew,
    goal: withFew,
    unit: '',
    yardstick: 'the same with 10 objects',
  });
});

test('measures how fast the file for Traefik follows a thousand containers', async () => {
  const world = await fakeContainers(CONTAINERS);
  const directory = mkdtempSync(join(tmpdir(), 'traefik-bench-'));
  cleanups.push(() => rm(directory, { recursive: true }));
  writeFileSync(join(directory, 'traefik.json'), '{"exposedByDefault":true,"ip":"192.0.2.1"}');
  const file = join(directory, '.run/traefik/openebs.yml');
  const waitForServers = (count: number) =>
    waitFor(
      `the file has ${String(count)} servers`,
      () => readFileSync(file, 'utf8').split('"url"').length === count + 1,
      { everyMs: 5, ignoreErrors: true },
    );
  const startMs = performance.now();
  const process = await startRegistrator({
    socket: world.engine.socketPath,
    etcd: etcd.endpoint,
    node: 'traefik',
    directory,
  });
  cleanups.push(() => process.kill());
  await waitForServers(CONTAINERS);
  atMost('1,000 containers: start to all in the file for Traefik', (performance.now() - startMs) / 1000, {
    goal: 10,
    unit: 's',
    yardstick: `fixed; in etcd after ${(process.readyMs / 1000).toFixed(1)} s; ${String(statSync(file).size)} bytes, ${process.rssMb().toFixed(0)} MB of memory`,
  });
  const tookMs: number[] = [];
  for (let round = 0; round < sized(40, 2); round += 1) {
    const id = world.ids[round >> 1] ?? '';
    world.change(id);
    world.engine.emit(world.event(round % 2 === 0 ? 'pause' : 'unpause', id));
    tookMs.push(await timedMs(() => waitForServers(CONTAINERS - 1 + (round % 2))));
  }
  atMost('1,000 containers: event to the file for Traefik, slowest', Math.max(...tookMs), {
    goal: 1000,
    unit: 'ms',
    yardstick: `fixed; median ${median(tookMs).toFixed(0)} ms`,
  });
});

test('measures the memory after a hundred thousand events', async () => {
  const world = await fakeContainers(sized(200, 20));
  const process = await registrator(world.engine.socketPath, 'many');
  let sent = 0;
  const emit = () => {
    sent += 1;
    if (sent % 20 === 0) {
      world.engine.emit(world.event('destroy', world.removeOldest()), world.event('create', world.add()));
      sent += 1;
      return;
    }
    const id = world.ids[sent % world.ids.length] ?? '';
    world.change(id);
    world.engine.emit(world.event('pause', id));
  };
  const emitUpTo = async (count: number) => {
    while (sent < count) {
      for (let burst = 0; burst < 200 && sent < count; burst += 1) emit();
      await world.engine.drained();
      await sleep(40);
    }
  };
  const restingMb = async () => {
    await process.settled();
    await sleep(REST_MS);
    return process.rssMb();
  };
  // During the first events, Node compiles code and needs more memory.
  await emitUpTo(EVENTS);
  const early = await restingMb();
  // One slow moment of the machine leaves a backlog for the rest of a round, so the median counts.
  let tookMs = 0;
  const lagsMs: number[] = [];
  for (let round = 1; round <= LAG_ROUNDS; round += 1) {
    tookMs += await timedMs(() => emitUpTo(EVENTS + (2 * EVENTS * round) / LAG_ROUNDS));
    lagsMs.push(await timedMs(() => process.settled()));
  }
  const late = await restingMb();
  const heard = await process.metric('openebs_event_stream_events_total');
  const rate = ((2 * EVENTS) / tookMs) * 1000;
  atMost('memory after 100,000 more events', late, {
    goal: early * 1.1,
    unit: 'MB',
    of: heard,
    yardstick: `1.1 x the memory after the first 50,000 events (${early.toFixed(0)} MB); ${String(heard)} events received`,
  });
  atMost('the last event of these to all registered', median(lagsMs), {
    goal: 1000,
    unit: 'ms',
    of: heard,
    yardstick: `fixed; median of ${String(LAG_ROUNDS)} rounds; events arrived at ${rate.toFixed(0)}/s`,
  });
});

test('measures how long a user policy runs in the sandbox', async () => {
  const sandbox = new Sandbox();
  cleanups.push(() => sandbox.close());
  const source = `
    export function container({ name, container, inspect }) {
      const ports = container.ports.flatMap(({ port, published }) => published.map((to) => [port, to.port]));
      return { ['/app/' + inspect.Config.Image + '/' + name]: { host: container.networks.bridge.ip, ports } };
    }`;
  const policy = createInstance(await loadUserPolicy(sandbox, 'own', source), 'own', {});
  const id = '0123abcd'.repeat(8);
  const inspection = inspectionOf(id, { number: 7, version: 0 });
  const subject = policySubjectOf('container', id, inspection, {
    id: 'n',
    hostname: 'h',
    address: '192.0.2.1',
  });
  const tookMs: number[] = [];
  for (let round = 0; round < sized(2000, 50); round += 1)
    tookMs.push(await timedMs(() => policy.run(subject)));
  const bytes = JSON.stringify(inspection).length;
  atMost('a policy in the sandbox, one container, median', median(tookMs), {
    goal: 1,
    unit: 'ms',
    yardstick: `a hundredth of its limit; ${String(bytes)} bytes, p99 ${percentile(tookMs, 0.99).toFixed(2)} ms`,
  });
});

type Api = (method: string, path: string, body?: unknown) => Promise<void>;

/** A client for an engine's API, with a separate connection for each parallel caller. */
function apiOf(socketPath: string, callers: number): Api {
  const agent = new Agent({ keepAlive: true, maxSockets: callers });
  cleanups.push(() => {
    agent.destroy();
    return Promise.resolve();
  });
  return (method: string, path: string, body?: unknown): Promise<void> =>
    new Promise((resolve, reject) => {
      const headers = { 'content-type': 'application/json' };
      const call = request({ socketPath, path, method, headers, agent }, (response) => {
        let text = '';
        response.setEncoding('utf8').on('data', (chunk: string) => (text += chunk));
        response.on('end', () => {
          if ((response.statusCode ?? 500) < 300) resolve();
          else reject(new Error(`${method} ${path}: ${text}`));
        });
      });
      call.on('error', reject);
      call.end(body === undefined ? undefined : JSON.stringify(body));
    });
}

/**
 * Milliseconds from the engine's timestamp of an event to the change in etcd. Excludes volumes that are
 * removed before the registrator inspects them: these are never registered.
 */
async function measureLatencies(
  socketPath: string,
  node: string,
  settled: () => Promise<unknown>,
): Promise<number[]> {
  const api = apiOf(socketPath, 64);
  const stamped = new Map<string, number>();
  const seen = new Map<string, number>();
  const stream = new EventStream({ socketPath, log });
  stream.subscribe((item) => {
    if (item.kind === 'dropout' || item.event.type !== 'volume') return;
    stamped.set(`${item.event.action} ${item.event.actorId}`, Number(item.event.timeNano) / 1e6);
  });
  const prefix = `${keys.objects}${node}/volume/`;
  const following = Promise.withResolvers<undefined>();
  const watch = state.watch(prefix, (event) => {
    if (event.type === 'snapshot') following.resolve(undefined);
    else
      for (const change of event.changes) {
        const [action, key] = change.type === 'put' ? ['create', change.entry.key] : ['destroy', change.key];
        seen.set(`${action} ${key.slice(prefix.length)}`, Date.now());
      }
  });
  await following.promise;
  await waitFor('the event stream is connected', () => stream.stats().connected);
  const calls: Promise<void>[] = [];
  const start = performance.now();
  const lifetime = 50;
  for (let index = 0; index < VOLUMES + lifetime; index += 1) {
    await sleep(Math.max(0, start + index * 20 - performance.now()));
    if (index < VOLUMES) calls.push(api('POST', '/volumes/create', { Name: `v${String(index)}` }));
    if (index >= lifetime) calls.push(api('DELETE', `/volumes/v${String(index - lifetime)}`));
  }
  await Promise.all(calls);
  await sleep(1000);
  await settled();
  await sleep(1000);
  watch.close();
  stream.close();
  const { entries } = await state.range(ctx, prefix);
  if (entries.length > 0) throw new Error(`etcd still contains ${String(entries.length)} volumes`);
  return [...seen].flatMap(([what, at]) => {
    const from = stamped.get(what);
    return from === undefined ? [] : [at - from];
  });
}

test('measures the time from an event to the change in etcd', async () => {
  const host = await startLabHost({ name: 'latency', images: false });
  cleanups.push(() => host.close());
  const process = await registrator(host.socket, 'latency');
  const tookMs = await measureLatencies(host.socket, 'latency', () => process.settled());
  const measured = `${String(tookMs.length)} of ${String(2 * VOLUMES)} events`;
  const putMs: number[] = [];
  for (let round = 0; round < sized(200, 20); round += 1)
    putMs.push(
      await timedMs(() => state.transact(ctx, { if: [], then: [{ put: '/bare', value: String(round) }] })),
    );
  const row = (name: string, share: number, goal: number) => {
    atMost(`event to etcd beyond the debounce, 100/s, ${name}`, percentile(tookMs, share) - DEBOUNCE_MS, {
      goal,
      unit: 'ms',
      yardstick: `fixed; real engine, ${measured}; a put alone takes ${percentile(putMs, share).toFixed(1)} ms at ${name}`,
    });
  };
  row('p50', 0.5, 50);
  row('p99', 0.99, 250);
});

const CALLERS = 8;
const ROUNDS = sized(7, 1);
const RATE_SECONDS = sized(4, 0.1);

/** How many objects all callers create and remove per second. */
async function rateOf(seconds: number, once: (name: string) => Promise<void>): Promise<number> {
  const start = performance.now();
  let made = 0;
  await Promise.all(
    Array.from({ length: CALLERS }, async (_, caller) => {
      for (let round = 0; performance.now() < start + seconds * 1000; round += 1) {
        await once(`c${String(caller)}-${String(round)}`);
        made += 1;
      }
    }),
  );
  return made / ((performance.now() - start) / 1000);
}

const kinds: Readonly<Record<string, (api: Api, name: string) => Promise<void>>> = {
  async containers(api, name) {
    await api('POST', `/containers/create?name=${name}`, { Image: 'lab', Cmd: ['true'] });
    await api('DELETE', `/containers/${name}`);
  },
  // The engine creates volumes fastest. So they show best how much other programs slow it down.
  async volumes(api, name) {
    await api('POST', '/volumes/create', { Name: name });
    await api('DELETE', `/volumes/${name}`);
  },
};

test.runIf(hasLongFigures).each(Object.keys(kinds))(
  'measures how fast an engine creates and removes %s while the etcd of a registrator does not answer',
  async (kind) => {
    const host = await startLabHost({ name: `rate-${kind}` });
    cleanups.push(() => host.close());
    const api = apiOf(host.socket, CALLERS);
    const rate = () => rateOf(RATE_SECONDS, (name) => kinds[kind]?.(api, name) ?? Promise.resolve());
    await rate();
    const [without, read, beside, cpuMs]: [number[], number[], number[], number[]] = [
      [await rate()],
      [],
      [],
      [],
    ];
    for (let round = 0; round < ROUNDS; round += 1) {
      read.push(await besideReader(host.socket, rate));
      const attached = await startRegistrator({
        socket: host.socket,
        etcd: etcd.endpoint,
        node: 'rate',
      });
      const cpu = () => attached.metric('process_cpu_seconds_total');
      try {
        // The registrator runs for months, so the CPU time for compiling in its first seconds does not count.
        await rate();
        etcd.kill('SIGSTOP');
        const before = await cpu();
        const measured = await rate();
        beside.push(measured);
        cpuMs.push((1000 * ((await cpu()) - before)) / (RATE_SECONDS * measured));
      } finally {
        etcd.kill('SIGCONT');
        await attached.kill();
      }
      without.push(await rate());
    }
    // An engine's rate drifts by more than the registrator slows it down. So each rate is compared with those
    // just before and after it.
    const share = (rates: number[]) =>
      100 * median(rates.map((one, round) => (2 * one) / (without[round]! + without[round + 1]!)));
    const rates = `alone ${median(without).toFixed(0)}/s, with curl that reads events ${share(read).toFixed(0)} %`;
    atLeast(`${kind} made and removed, 8 callers, etcd paused, of the rate alone`, share(beside), {
      goal: 90,
      unit: '%',
      yardstick: `fixed; ${rates}; the registrator takes ${median(cpuMs).toFixed(2)} ms of CPU for each`,
    });
  },
);

async function besideReader(socket: string, rate: () => Promise<number>): Promise<number> {
  const reader = spawn('curl', ['-sN', '-o', '/dev/null', '--unix-socket', socket, 'http://engine/events']);
  try {
    await sleep(500);
    return await rate();
  } finally {
    reader.kill('SIGKILL');
  }
}
