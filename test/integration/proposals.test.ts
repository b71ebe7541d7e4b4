import { setTimeout as delay } from 'node:timers/promises';
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, it } from 'vitest';
import { createLog } from '../../src/log.js';
import type { RegistryBackend } from '../../src/registrator/backends/backend.js';
import { EtcdBackend, type EtcdBackendOptions } from '../../src/registrator/backends/etcd/etcd-backend.js';
import { createEtcdState } from '../../src/cluster/state/etcd/etcd-state.js';
import { keys } from '../../src/cluster/state/keys.js';
import type { State } from '../../src/cluster/state/state.js';
import { startEtcd, type TestEtcd } from '../support/etcd.js';
import { furtherTest } from '../support/exhaustive.js';
import { createLogLines } from '../support/log-lines.js';

const log = createLog('silent');
const ctx = { log, signal: new AbortController().signal, requestId: 'test' };
/** For the tests that wait until a lease has expired. */
const LEASE_MS = 3_000;
/** For the others: while it writes thousands of keys, a busy machine may renew a lease seconds too late. */
const LONG_LEASE_MS = 120_000;

interface Owner {
  readonly state: State;
  readonly backend: RegistryBackend;
}

let etcd: TestEtcd;
let reader: State;
let owners: Owner[];
let prefix: string;
let next = 0;

beforeAll(async () => {
  etcd = await startEtcd();
  // It lists ten thousand keys with one call.
  reader = createEtcdState({ endpoints: [etcd.endpoint], log, callTimeoutMs: 60_000 });
}, 60_000);

afterAll(async () => {
  await reader.close();
  await etcd[Symbol.asyncDispose]();
});

beforeEach(() => {
  owners = [];
  next += 1;
  prefix = `/reg${String(next)}`;
});

afterEach(async () => {
  for (const { backend, state } of owners) {
    await backend.close('withdraw');
    await state.close();
  }
});

function start(name: string, options: Partial<EtcdBackendOptions> = {}): Owner {
  const state = createEtcdState({ endpoints: [etcd.endpoint], log });
  const owner = {
    state,
    backend: new EtcdBackend({
      state,
      owner: `${name}-${String(next)}`,
      log,
      leaseMs: LONG_LEASE_MS,
      withdrawMs: 60_000,
      ...options,
    }),
  };
  owners.push(owner);
  return owner;
}

/** Ends the owner like kill -9: it removes nothing, and does not renew its leases any more. */
async function kill(owner: Owner): Promise<void> {
  owners = owners.filter((other) => other !== owner);
  await owner.state.close();
  void owner.backend.close('hand-over');
}

function wanted(value: string) {
  return { value, merge: 'min' as const, overwrite: false, source: 'test' };
}

async function valueOf(key: string): Promise<string | undefined> {
  return (await reader.get(ctx, key))?.value;
}

/** Records all changes of the keys below the prefix. */
function recordChanges(): string[] {
  const seen: string[] = [];
  reader.watch(`${prefix}/`, (event) => {
    if (event.type === 'snapshot') return;
    for (const change of event.changes) {
      seen.push(change.type === 'put' ? `${change.entry.key}=${change.entry.value}` : `-${change.key}`);
    }
  });
  return seen;
}

/**
 * Leases with many keys are slow: etcd removes all keys of an expired lease at once. If etcd has user
 * accounts, each write under a lease also checks the permissions for all its keys.
 */
async function expectFewKeysPerLease(): Promise<void> {
  const counts = new Map<string, number>();
  for (const { key, leaseId } of (await reader.range(ctx, '/')).entries) {
    expect(leaseId, `the lease of ${key}`).toBeDefined();
    counts.set(leaseId ?? '', (counts.get(leaseId ?? '') ?? 0) + 1);
  }
  expect(Math.max(...counts.values())).toBeLessThanOrEqual(1000);
}

async function revision(): Promise<number> {
  return (await reader.range(ctx, '/none')).revision;
}

describe('proposals in etcd', () => {
  it('register and remove a thousand keys, and write no existing key again', async () => {
    const first = start('one');
    const names = Array.from({ length: 1000 }, (_, index) => `${prefix}/${String(index)}`);
    for (const name of names) first.backend.want(name, wanted(name));
    await first.backend.settled();
    expect((await reader.range(ctx, `${prefix}/`)).entries.map(({ value }) => value)).toEqual(
      names.toSorted(),
    );
    await expectFewKeysPerLease();

    // The next process of this owner takes over the existing keys.
    await kill(first);
    const before = await revision();
    const second = start('one');
    for (const name of names.slice(1)) second.backend.want(name, wanted(name));
    await second.backend.settled();
    expect(await revision()).toBe(before);
    second.backend.complete();
    await second.backend.settled();
    expect(await valueOf(names[0]!)).toBeUndefined();
    expect((await reader.range(ctx, `${prefix}/`)).entries).toHaveLength(999);
    await second.backend.close('withdraw');
    expect((await reader.range(ctx, `${prefix}/`)).entries).toEqual([]);
    expect((await reader.range(ctx, keys.registry)).entries).toEqual([]);
  });

  it('stay beyond their lease when the next process has taken them over', async () => {
    const key = `${prefix}/taken`;
    const first = start('one', { leaseMs: LEASE_MS });
    first.backend.want(key, wanted('v'));
    await first.backend.settled();
    await kill(first);
    start('one', { leaseMs: LEASE_MS }).backend.want(key, wanted('v'));
    await delay(LEASE_MS + 1_500);
    expect(await valueOf(key)).toBe('v');
  });

  it('keep a shared key until its last owner is gone', async () => {
    const key = `${prefix}/shared`;
    const [one, two] = [start('one', { leaseMs: LEASE_MS }), start('two', { leaseMs: LEASE_MS })];
    one.backend.want(key, wanted('v'));
    await one.backend.settled();
    const seen = recordChanges();
    two.backend.want(key, wanted('v'));
    await two.backend.settled();
    await kill(one);
    await delay(LEASE_MS + 1_500);
    expect(await valueOf(key)).toBe('v');
    const again = start('one', { leaseMs: LEASE_MS });
    again.backend.want(key, wanted('v'));
    await again.backend.settled();
    two.backend.want(key, null);
    await two.backend.settled();
    await delay(LEASE_MS + 1_500);
    expect(await valueOf(key)).toBe('v');
    await kill(again);
    await kill(two);
    await expect
      .poll(() => seen.filter((change) => change.startsWith('-')), { timeout: 30_000 })
      .toEqual([`-${key}`]);
    expect(await valueOf(key)).toBeUndefined();
  });

  furtherTest('use leases with at most a thousand keys each', async () => {
    const names = Array.from({ length: 3000 }, (_, index) => `${prefix}/${String(index)}`);
    const [one, two] = [start('one'), start('two')];
    for (const name of names.slice(0, 2500)) one.backend.want(name, wanted('v'));
    // At the same time, the owners would spend most of the test on retries of single keys.
    await one.backend.settled();
    for (const name of names.slice(500)) two.backend.want(name, wanted('v'));
    await Promise.all([one.backend.settled(), two.backend.settled()]);
    expect((await reader.range(ctx, `${prefix}/`)).entries).toHaveLength(3000);
    expect((await reader.range(ctx, keys.proposals)).entries).toHaveLength(5000);
    await expectFewKeysPerLease();
  });

  it('change a key once to the smaller of two values, and each owner logs one warning', async () => {
    const key = `${prefix}/both`;
    const logs = [createLogLines(), createLogLines()] as const;
    const [one, two] = [start('one', { log: logs[0].log }), start('two', { log: logs[1].log })];
    const warnings = () =>
      logs.map(
        ({ lines }) =>
          lines.filter(({ msg }) => msg.startsWith('hosts or policies want different values')).length,
      );
    const seen = recordChanges();
    one.backend.want(key, wanted('b'));
    await one.backend.settled();
    two.backend.want(key, wanted('a'));
    await two.backend.settled();
    await delay(2_000);
    expect(seen).toEqual([`${key}=b`, `${key}=a`]);
    expect(one.backend.stats().conflicts).toEqual([key]);
    expect(two.backend.stats().conflicts).toEqual([key]);
    expect(warnings()).toEqual([1, 1]);
    // A third value or a new lease causes no other warning.
    two.backend.want(key, wanted('c'));
    await two.backend.settled();
    await expect.poll(() => valueOf(key)).toBe('b');
    expect(warnings()).toEqual([1, 1]);
    two.backend.want(key, null);
    await two.backend.settled();
    await delay(200);
    expect(await valueOf(key)).toBe('b');
    expect(one.backend.stats().conflicts).toEqual([]);
  });

  it('are written for all other keys if etcd rejects one key', async () => {
    const { backend } = start('a');
    const want = (key: string, value: string) => {
      backend.want(`${prefix}/${key}`, { value, merge: 'min', overwrite: false, source: 'test' });
    };
    for (let index = 0; index < 60; index += 1) want(`large-${String(index)}`, 'x'.repeat(60_000));
    want('too-large', 'x'.repeat(2_000_000));
    for (let index = 0; index < 60; index += 1) want(`small-${String(index)}`, 'x');
    backend.complete();
    await backend.settled();
    const { entries } = await reader.range(ctx, `${prefix}/`);
    expect(entries).toHaveLength(120);
    expect(backend.stats().failures).toBeGreaterThan(0);
  });

  it('of an earlier process stay while it is unknown whether they are wanted', async () => {
    const before = start('a');
    for (const source of ['p/known container 1', 'p/unknown container 2'])
      before.backend.want(`${prefix}/${source.split(' ')[2]!}`, {
        value: 'v',
        merge: 'min',
        overwrite: false,
        source,
      });
    await before.backend.settled();
    await kill(before);
    const { backend } = start('a');
    backend.complete((source) => source.startsWith('p/unknown'));
    await backend.settled();
    const left = async () => (await reader.range(ctx, `${prefix}/`)).entries.map(({ key }) => key);
    expect(await left()).toEqual([`${prefix}/2`]);
    backend.complete();
    await backend.settled();
    expect(await left()).toEqual([]);
  });

  it('are restored after an outage of etcd that is longer than their lease', async () => {
    const key = `${prefix}/back`;
    const one = start('one', { leaseMs: LEASE_MS });
    one.backend.want(key, wanted('v'));
    await one.backend.settled();
    etcd.kill('SIGSTOP');
    await delay(LEASE_MS + 2_000);
    one.backend.want(`${key}2`, wanted('w'));
    etcd.kill('SIGCONT');
    await expect.poll(() => valueOf(`${key}2`), { timeout: 15_000 }).toBe('w');
    await delay(LEASE_MS + 1_500);
    expect(await valueOf(key)).toBe('v');
  });
});
