/**
 * A restarted registrator keeps the registrations of the previous process until it knows which ones are
 * unwanted.
 */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { afterEach, beforeEach, expect, it } from 'vitest';
import type { EngineObjects, Inspected } from '../../../src/docker/objects.js';
import { createBackends } from '../../../src/registrator/backends/backend.js';
import { EtcdBackend } from '../../../src/registrator/backends/etcd/etcd-backend.js';
import { createPolicyDirectory } from '../../../src/registrator/policies/user-policies.js';
import { Registrator } from '../../../src/registrator/registrator.js';
import { keys } from '../../../src/cluster/state/keys.js';
import type { State } from '../../../src/cluster/state/state.js';
import { createMemoryState } from '../../fakes/memory-state.js';
import { eventually } from '../../support/eventually.js';
import { createLogLines } from '../../support/log-lines.js';

const { log } = createLogLines();
const ctx = { log, signal: new AbortController().signal, requestId: 'test' };
/** Longer than the sandbox thread takes to start while other tests run. */
const TTL_MS = 6000;
/** Longer than a test takes. */
const LONG_TTL_MS = 30_000;

let directory: string;
let running: { registrator: Registrator; state: State } | null;
/** Containers by ID. */
let engine: Map<string, Inspected>;

beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'policies-'));
  running = null;
  engine = new Map();
});

afterEach(async () => {
  await stop();
  rmSync(directory, { recursive: true });
});

const objects: EngineObjects = {
  list: (_ctx, kind) => Promise.resolve(kind === 'container' ? [...engine.keys()] : []),
  inspect: (_ctx, _kind, id) => Promise.resolve(engine.get(id) ?? null),
};

function isThere(...ids: readonly string[]): void {
  for (const id of ids) engine.set(id, { Name: `/${id}`, Config: {}, State: { Running: true } });
}

const policy = (name: string, content: string) => {
  writeFileSync(join(directory, name), content);
};

/**
 * @param late delays the policies in shared state until it resolves. The registrator soon stops waiting for
 * them
 */
async function start({
  leaseMs = TTL_MS,
  late,
}: { leaseMs?: number; late?: Promise<unknown> } = {}): Promise<void> {
  const state = createMemoryState(join(directory, 'records'));
  const policies: Pick<State, 'watch'> = {
    watch(prefix, listener) {
      const watch = Promise.resolve(late).then(() => state.watch(prefix, listener));
      return {
        close: () =>
          void watch.then((one) => {
            one.close();
          }),
      };
    },
  };
  const registrator = new Registrator({
    state: policies,
    stream: {
      subscribe(hear) {
        hear({
          kind: 'dropout',
          dropout: { reason: 'connected', detail: '', sinceNano: '1', untilNano: '2' },
        });
        return { close: () => undefined };
      },
    },
    objects,
    node: { id: 'n1', hostname: 'host-1', address: '192.0.2.1' },
    backends: createBackends({ etcd: new EtcdBackend({ state, owner: 'n1', log, leaseMs }) }, log),
    policies: {
      defaults: [],
      directory: createPolicyDirectory(directory),
      ...(late && { stateWaitMs: 100 }),
    },
    log,
    limits: { debounceMs: 1, retryMinMs: 5, retryMaxMs: 50 },
  });
  running = { registrator, state };
  await registrator.ready;
}

/** As at an upgrade or a kill: the registrations stay until their lease expires. */
async function stop(): Promise<void> {
  await running?.registrator.close('hand-over');
  await running?.state.close();
  running = null;
}

async function registered(): Promise<string[]> {
  const { entries } = await running!.state.range(ctx, '/reg/');
  return entries.map(({ key }) => key);
}

it('a restart removes the registrations of removed containers, even while the policies in shared state are unknown', async () => {
  isThere('a', 'b');
  policy('own.js', 'export const container = ({ id }) => ({ ["/reg/" + id]: 1 });');
  await start({ leaseMs: LONG_TTL_MS * 10 });
  await stop();
  engine.delete('b');
  void start({ leaseMs: LONG_TTL_MS * 10, late: new Promise(() => undefined) });
  await expect.poll(registered, { timeout: 25_000 }).toEqual(['/reg/a']);
});

it('a restart keeps the registrations of objects for which the policy now fails', async () => {
  isThere('a', 'b', 'c');
  policy('own.js', 'export const container = ({ id }) => ({ ["/reg/" + id]: 1 });');
  await start();
  expect(await registered()).toEqual(['/reg/a', '/reg/b', '/reg/c']);
  await stop();
  policy(
    'own.js',
    'export const container = ({ id }) => { if (id === "a") throw new Error("no"); return id === "b" ? {} : { "/reg/c": 1 }; }',
  );
  engine.delete('c');
  await start();
  expect(await registered()).toEqual(['/reg/a']);
  await delay(TTL_MS + 1500);
  expect(await registered()).toEqual(['/reg/a']);
});

it('a restart keeps the registrations of a policy with a syntax error, even if they need several leases', async () => {
  isThere('a');
  policy(
    'more.js',
    'export const container = () => Object.fromEntries([...Array(390).keys()].map((n) => ["/reg/more" + n, 1]));',
  );
  policy(
    'own.js',
    'export const container = () => Object.fromEntries([...Array(30).keys()].map((n) => ["/reg/own" + n, 1]));',
  );
  await start();
  expect(await registered()).toHaveLength(420);
  await stop();
  policy('more.js', 'export const container = (');
  policy('own.js', 'export const container = (');
  await start();
  await delay(TTL_MS + 1500);
  expect(await registered()).toHaveLength(420);
});

it('a restart keeps the registrations of policies that load late', async () => {
  const ids = Array.from({ length: 300 }, (_, number) => `c${String(number)}`);
  isThere(...ids);
  policy('own.js', 'export const config = {}; export const container = ({ id }) => ({ ["/reg/" + id]: 1 });');
  await start({ leaseMs: LONG_TTL_MS });
  await running!.state.transact(ctx, { if: [], then: [{ put: `${keys.policies}own/one`, value: '{}' }] });
  await eventually(async () => {
    expect(await registered()).toHaveLength(ids.length);
  }, 10_000);
  const madeAt = async () => {
    const { entries } = await running!.state.range(ctx, '/reg/');
    return entries.map(({ key, createRevision }) => `${key} ${String(createRevision)}`);
  };
  const before = await madeAt();
  await stop();
  const late = Promise.withResolvers<undefined>();
  const started = start({ leaseMs: LONG_TTL_MS, late: late.promise });
  await eventually(() => {
    const { inspections, pending } = running!.registrator.stats().objects;
    expect(inspections).toBeGreaterThanOrEqual(ids.length);
    expect(pending).toBe(0);
  }, 25_000);
  // Time for the removals that must not come.
  await delay(500);
  late.resolve(undefined);
  await started;
  await delay(1000);
  expect(await madeAt()).toEqual(before);
}, 60_000);
