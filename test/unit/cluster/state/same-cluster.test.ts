import { mkdtemp, rm } from 'node:fs/promises';
import path from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest';
import { keys } from '../../../../src/cluster/state/keys.js';
import { createMemoryState } from '../../../fakes/memory-state.js';
import { records } from '../../../../src/cluster/state/records.js';
import { openRecordCache, type RecordCache } from '../../../../src/cluster/state/record-cache.js';
import { SameClusterState } from '../../../../src/cluster/state/same-cluster.js';
import { readTogether, type State } from '../../../../src/cluster/state/state.js';
import { eventually } from '../../../support/eventually.js';
import { type LogLines, createLogLines } from '../../../support/log-lines.js';
import { createRandom } from '../../../support/random.js';
import { MEMORY_DIRECTORY } from '../../../support/memory-directory.js';

const prefixes = [keys.volumes, keys.targets, keys.attachments, keys.cluster, keys.nodes];
const volume = keys.volume('db');

let folder: string;
let lines: LogLines['lines'];
let log: LogLines['log'];
/** The etcd that uses the address now. */
let inner: State;
let cache: RecordCache | null;
/** Each read takes a random time, at most this long. */
let latencyMs: number;
const open: RecordCache[] = [];
const random = createRandom(1);

const ctx = () => ({ log, signal: new AbortController().signal, requestId: 'test' });

/** One address: the etcd behind it can change, and so can its latency. */
const address: State = {
  async get(caller, key) {
    const entry = await inner.get(caller, key);
    if (latencyMs > 0) await delay(random.next() * latencyMs);
    return entry;
  },
  range: (caller, prefix) => inner.range(caller, prefix),
  transact: (caller, transaction) => inner.transact(caller, transaction),
  watch: (prefix, listener) => inner.watch(prefix, listener),
  lease: (caller, ttlMs) => inner.lease(caller, ttlMs),
  close: () => Promise.resolve(),
};

/** Starts like the plugin: with the content of its cache. */
async function start(): Promise<State> {
  cache = null;
  const guarded = new SameClusterState(address, {
    log,
    retryMs: 10,
    stateName: 'the connected etcd',
    cache: () => cache,
  });
  cache = await openRecordCache({ state: guarded, prefixes, file: path.join(folder, 'records.json'), log });
  open.push(cache);
  return guarded;
}

async function put(state: State, key: string, value: string): Promise<void> {
  await state.transact(ctx(), { if: [], then: [{ put: key, value }] });
}

const clusterValue = (id: string) =>
  records.cluster.encode({ schema: 1, id, createdAt: '2026-01-02T03:04:05Z' });

async function etcdOf(id: string, ...volumes: string[]): Promise<State> {
  const state = createMemoryState();
  await put(state, keys.cluster, clusterValue(id));
  for (const name of volumes) await put(state, keys.volume(name), `of ${id}`);
  return state;
}

async function wipe(state: State): Promise<void> {
  const { entries } = await state.range(ctx(), '/openebs/');
  await state.transact(ctx(), { if: [], then: entries.map(({ key }) => ({ delete: key })) });
}

const known = () => cache!.list(keys.volumes).map(({ key }) => key);

beforeEach(async () => {
  folder = await mkdtemp(path.join(MEMORY_DIRECTORY, 'same-cluster-'));
  ({ log, lines } = createLogLines());
  latencyMs = 0;
  inner = await etcdOf('mine', 'db', 'second');
});

afterEach(async () => {
  for (const one of open.splice(0)) await one.close();
  await rm(folder, { recursive: true });
});

describe('shared state of the same cluster', () => {
  it('is read, written and watched normally', async () => {
    const state = await start();
    await cache!.synced;
    await put(state, keys.volume('third'), 'v');
    expect((await state.get(ctx(), keys.volume('third')))?.value).toBe('v');
    expect(await state.get(ctx(), keys.volume('none'))).toBeNull();
    const refused = { if: [{ key: volume, absent: true as const }], then: [{ delete: volume }] };
    expect(await state.transact(ctx(), refused)).toEqual({ ok: false, reason: 'compare_failed' });
    await state.transact(ctx(), { if: [], then: [{ delete: volume }] });
    await eventually(() => {
      expect(known()).toEqual([keys.volume('second'), keys.volume('third')]);
    });
  });

  it('accepts writes after its record was recreated at another revision', async () => {
    await (await start()).get(ctx(), volume);
    await cache!.synced;
    await cache!.close();
    await inner.transact(ctx(), { if: [], then: [{ delete: keys.cluster }] });
    await put(inner, keys.cluster, clusterValue('mine'));
    const state = await start();
    expect((await state.transact(ctx(), { if: [], then: [{ put: volume, value: 'new' }] })).ok).toBe(true);
  });

  it.each(['not json', '{"schema":9,"id":"mine"}', '{"schema":1}'])(
    'is trusted even if its record is from a newer version, or cannot be read: %s',
    async (value) => {
      await start();
      await cache!.synced;
      await put(inner, keys.cluster, value);
      await eventually(() => {
        expect(cache!.get(keys.cluster)?.value).toBe(value);
      });
      await cache!.close();
      const state = await start();
      await cache!.synced;
      expect(await state.get(ctx(), keys.volume('none'))).toBeNull();
      await put(state, volume, 'new');
      await put(inner, keys.cluster, clusterValue('mine'));
      await cache!.close();
      await start();
      await cache!.synced;
      expect(known()).toHaveLength(2);
    },
  );

  it('gets its cluster record back if somebody deleted only this record', async () => {
    const state = await start();
    await cache!.synced;
    await inner.transact(ctx(), { if: [], then: [{ delete: keys.cluster }] });
    await eventually(async () => {
      expect((await inner.get(ctx(), keys.cluster))?.value).toContain('"mine"');
    });
    expect(await state.get(ctx(), keys.volume('none'))).toBeNull();
    expect(known()).toHaveLength(2);
  });
});

describe('shared state that lost its data, or belongs to another cluster', () => {
  it.each([
    ['has no record of the cluster', () => Promise.resolve(createMemoryState())],
    ['belongs to cluster theirs', () => etcdOf('theirs', 'db')],
  ])('is neither trusted nor written to: it %s', async (text, other) => {
    await start();
    await cache!.synced;
    await cache!.close();
    inner = await other();
    const before = (await inner.range(ctx(), '/')).entries;
    const state = await start();
    const why = `the connected etcd ${text}, but this host knows 2 volume(s) of cluster mine`;
    await expect(state.get(ctx(), volume)).rejects.toThrow(why);
    await expect(state.range(ctx(), keys.volumes)).rejects.toThrow(why);
    await expect(state.transact(ctx(), { if: [], then: [{ put: volume, value: 'v' }] })).rejects.toThrow(why);
    await delay(60);
    expect((await inner.range(ctx(), '/')).entries).toEqual(before);
    expect(known()).toEqual([volume, keys.volume('second')]);
    expect(cache!.current).toBe(false);
    // Only one log line, although all watches retry.
    expect(lines.filter(({ msg }) => msg.includes('ignoring the records'))).toHaveLength(1);
  });

  it('is not trusted if it loses everything during a watch, and is trusted again after a restore', async () => {
    await start();
    await cache!.synced;
    const counts = new Set<number>();
    cache!.onChange(() => counts.add(known().length));
    await wipe(inner);
    await delay(60);
    expect(known()).toHaveLength(2);
    const then = ['db', 'new'].map((name) => ({ put: keys.volume(name), value: 'restored' }));
    const cluster = { put: keys.cluster, value: clusterValue('mine') };
    await inner.transact(ctx(), { if: [], then: [cluster, ...then] });
    await eventually(() => {
      expect(known().toSorted()).toEqual([volume, keys.volume('new')]);
    });
    expect(counts).not.toContain(0);
  });

  it('is accepted by a host without volumes, in whatever order the answers arrive, and also after a restart', async () => {
    latencyMs = 4;
    for (let round = 0; round < 20; round += 1) {
      await rm(path.join(folder, 'records.json'), { force: true });
      inner = await etcdOf('mine');
      await start();
      await cache!.synced;
      await cache!.close();
      inner = await etcdOf('theirs', 'one', 'two', 'three');
      const state = await start();
      await cache!.synced;
      expect(known()).toHaveLength(3);
      expect(cache!.get(keys.cluster)?.value).toContain('"theirs"');
      await put(state, keys.volume('four'), 'v');
      await cache!.close();
      await start();
      await cache!.synced;
      expect(known()).toHaveLength(4);
      await cache!.close();
    }
  });
});

it('reads the record of the cluster in the same request if the adapter can, and still rejects another cluster', async () => {
  inner = await etcdOf('ours', 'db');
  await start();
  await cache?.synced;
  const get = vi.fn(address.get.bind(address));
  const readAll = vi.fn<NonNullable<State['readAll']>>(async (caller, selections) =>
    (await readTogether(caller, inner, selections)).map((entries) => ({ entries, revision: 1 })),
  );
  const state = new SameClusterState(
    { ...address, get, readAll },
    { log, stateName: 'etcd', cache: () => cache },
  );
  expect(await state.get(ctx(), keys.volume('none'))).toBeNull();
  expect((await state.range(ctx(), keys.volumes)).entries).toHaveLength(1);
  expect(readAll.mock.calls.length).toBe(2);
  expect(get.mock.calls.length).toBe(0);
  inner = await etcdOf('theirs');
  await expect(state.get(ctx(), volume)).rejects.toThrow('belongs to cluster theirs');
});
