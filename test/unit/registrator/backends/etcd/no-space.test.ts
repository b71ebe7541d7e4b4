import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { AppError } from '../../../../../src/errors.js';
import { createLog } from '../../../../../src/log.js';
import type { RegistryBackend } from '../../../../../src/registrator/backends/backend.js';
import { EtcdBackend } from '../../../../../src/registrator/backends/etcd/etcd-backend.js';
import { keys } from '../../../../../src/cluster/state/keys.js';
import { createMemoryState } from '../../../../fakes/memory-state.js';
import type { State } from '../../../../../src/cluster/state/state.js';
import { eventually } from '../../../../support/eventually.js';

const log = createLog('silent');
const ctx = { log, signal: new AbortController().signal, requestId: 'test' };
const proposal = (value: string) => ({ value, merge: 'min', overwrite: false, source: 'test' }) as const;
const full = new AppError('no_space', 'full for a test');

let memory: State;
let isFull: boolean;
/** The full store still renews existing leases. */
let hasLeases: boolean;
let backends: RegistryBackend[];
let granted: Set<string | undefined>;
let leasesRefused: number;

beforeEach(() => {
  memory = createMemoryState();
  isFull = false;
  hasLeases = true;
  backends = [];
  granted = new Set();
  leasesRefused = 0;
});

afterEach(async () => {
  await Promise.all(backends.map((backend) => backend.close('hand-over')));
  await memory.close();
});

/** Starts a backend, as the registrator does. */
function start(owner: string, retryMinMs = 1): RegistryBackend {
  const state: State = {
    get: (...args) => memory.get(...args),
    range: (...args) => memory.range(...args),
    watch: (...args) => memory.watch(...args),
    close: () => memory.close(),
    async lease(caller, ttlMs, id) {
      if (isFull && (!hasLeases || !granted.has(id))) {
        leasesRefused += 1;
        throw full;
      }
      granted.add(id);
      return memory.lease(caller, ttlMs, id);
    },
    async transact(caller, transaction) {
      if (isFull && transaction.then.some((operation) => 'put' in operation)) throw full;
      return memory.transact(caller, transaction);
    },
  };
  const backend = new EtcdBackend({ state, owner, log, retryMinMs });
  backends.push(backend);
  return backend;
}

/** Sets all wanted values and waits until they are written. */
async function wants(backend: RegistryBackend, values: Record<string, string>): Promise<void> {
  for (const [key, value] of Object.entries(values)) backend.want(key, proposal(value));
  backend.complete();
  await backend.settled();
}

const valueOf = async (key: string) => (await memory.get(ctx, key))?.value;
const becomes = (key: string, value: string | undefined) =>
  eventually(async () => {
    expect(await valueOf(key)).toBe(value);
  });

describe('a store without space', () => {
  it('still removes keys, while new ones wait', async () => {
    const backend = start('one');
    await wants(backend, { '/reg/goes': 'a' });
    expect(await valueOf('/reg/goes')).toBe('a');

    isFull = true;
    backend.want('/reg/comes', proposal('b'));
    backend.want('/reg/goes', null);
    await becomes('/reg/goes', undefined);
    expect(await valueOf('/reg/comes')).toBeUndefined();
    isFull = false;
    await becomes('/reg/comes', 'b');
  });

  it.each([
    ['but renews existing ones', true],
    ['and renews none', false],
  ])(
    'that grants no new lease (%s) still removes keys that a new process does not want',
    async (_what, has) => {
      const before = start('one');
      await wants(before, { '/reg/goes': 'a', '/reg/stays': 'b' });
      await before.close('hand-over');

      [isFull, hasLeases] = [true, has];
      const after = start('one');
      for (const key of ['/reg/comes', '/reg/stays']) after.want(key, proposal('b'));
      after.complete();
      await becomes('/reg/goes', undefined);
      expect(await valueOf('/reg/stays')).toBe('b');
      expect(await valueOf('/reg/comes')).toBeUndefined();
      isFull = false;
      await becomes('/reg/comes', 'b');
    },
  );

  it('that grants no lease still removes the proposal for a key that another owner wants too', async () => {
    const other = start('other');
    await wants(other, { '/reg/both': 'a' });
    const before = start('one');
    await wants(before, { '/reg/both': 'a', '/reg/goes': 'a' });
    await before.close('hand-over');
    expect(await valueOf(keys.proposal('/reg/both', 'one'))).toBeDefined();

    [isFull, hasLeases] = [true, false];
    const after = start('one');
    after.complete();
    await becomes(keys.proposal('/reg/both', 'one'), undefined);
    await becomes('/reg/goes', undefined);
    expect(await valueOf('/reg/both')).toBe('a');
    expect(await valueOf(keys.proposal('/reg/both', 'other'))).toBeDefined();
  });

  it('gets few requests for leases, even if many keys need one', async () => {
    [isFull, hasLeases] = [true, false];
    const backend = start('one', 10_000);
    for (let index = 0; index < 100; index += 1) backend.want(`/reg/${String(index)}`, proposal('a'));
    backend.complete();
    await eventually(() => {
      expect(backend.stats().failures).toBeGreaterThan(0);
    });
    expect(leasesRefused).toBeLessThan(10);
  });
});
