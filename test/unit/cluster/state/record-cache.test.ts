import { mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { type FileHandle, open as openFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest';
import type { Ctx } from '../../../../src/context.js';
import { createLog } from '../../../../src/log.js';
import { createMemoryState } from '../../../fakes/memory-state.js';
import { openRecordCache, type RecordCache } from '../../../../src/cluster/state/record-cache.js';
import type { State, WatchEvent, WatchListener } from '../../../../src/cluster/state/state.js';

const log = createLog('silent');
const ctx: Ctx = { log, signal: new AbortController().signal, requestId: 'test' };
let directory: string;
let file: string;

beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'cache-'));
  file = join(directory, 'records.json');
});

afterEach(() => {
  rmSync(directory, { recursive: true });
});

/** A state whose watch events come from the test. */
function scripted(): { state: State; send: (event: WatchEvent) => void } {
  let listener: WatchListener = () => undefined;
  const state: State = {
    ...createMemoryState(),
    get: () => Promise.resolve(null),
    watch: (_prefix, given) => {
      listener = given;
      return { close: () => undefined };
    },
  };
  return {
    state,
    send: (event) => {
      listener(event);
    },
  };
}

const entry = (key: string, value: string, modRevision: number) => ({
  key,
  value,
  modRevision,
  createRevision: 1,
});
const open = (state: State): Promise<RecordCache> => openRecordCache({ state, prefixes: ['/p/'], file, log });

describe('the cache', () => {
  it('shows its own write at once, and keeps it when older events arrive', async () => {
    const { state, send } = scripted();
    const cache = await open(state);
    await cache.record(10, [{ put: '/p/a', value: 'mine' }]);
    expect(cache.get('/p/a')?.value).toBe('mine');
    send({ type: 'snapshot', snapshot: { revision: 8, entries: [] } });
    send({ type: 'changes', revision: 9, changes: [{ type: 'put', entry: entry('/p/a', 'older', 9) }] });
    expect(cache.get('/p/a')?.value).toBe('mine');
    send({ type: 'changes', revision: 11, changes: [{ type: 'put', entry: entry('/p/a', 'newer', 11) }] });
    expect(cache.get('/p/a')?.value).toBe('newer');
    await cache.close();
  });

  it.each([
    ['succeeds', () => Promise.resolve({ ok: true, revision: 5 } as const), []],
    ['is refused', () => Promise.resolve({ ok: false, reason: 'compare_failed' } as const), ['/p/a', '/p/b']],
    ['has no answer', () => Promise.reject(new Error('no answer')), ['/p/a', '/p/b']],
  ])(
    'tells listeners only of what it may not have written itself, if a write %s',
    async (_, answer, told) => {
      const { state, send } = scripted();
      const cache = await open(state);
      await cache.record(3, [{ put: '/p/b', value: 'old' }]);
      const heard: string[] = [];
      cache.onChange((keys) => heard.push(...keys));
      const writing = cache.write([{ put: '/p/a', value: 'mine' }, { delete: '/p/b' }], () => {
        send({ type: 'changes', revision: 4, changes: [{ type: 'put', entry: entry('/p/a', 'theirs', 4) }] });
        expect(heard.splice(0)).toEqual(['/p/a']);
        const own = [
          { type: 'put', entry: entry('/p/a', 'mine', 5) },
          { type: 'delete', key: '/p/b' },
        ] as const;
        send({ type: 'changes', revision: 5, changes: own });
        return answer();
      });
      expect(await writing.catch(() => false)).toBe(told.length === 0);
      expect(heard).toEqual(told);
      expect(cache.list('/p/').map(({ value }) => value)).toEqual(['mine']);
      await cache.close();
    },
  );

  it('filters a prefix once, and again after each kind of change', async () => {
    const { state, send } = scripted();
    const cache = await open(state);
    const values = () => cache.list('/p/').map(({ value }) => value);
    const unchanged = cache.list('/p/other/');
    await cache.record(5, [{ put: '/p/a', value: 'own' }]);
    expect(values()).toEqual(['own']);
    send({ type: 'changes', revision: 6, changes: [{ type: 'put', entry: entry('/p/b', 'seen', 6) }] });
    expect(values()).toEqual(['own', 'seen']);
    await cache.assume('/p/c', 'assumed');
    expect(values()).toEqual(['own', 'seen', 'assumed']);
    cache.forget('/p/a');
    expect(values()).toEqual(['seen', 'assumed']);
    await cache.refresh(ctx, '/p/b');
    expect(values()).toEqual(['assumed']);
    expect(cache.list('/p/other/')).toBe(unchanged);
    await cache.close();
  });

  it('keeps its own deletion when older events arrive, and accepts newer ones', async () => {
    const { state, send } = scripted();
    const cache = await open(state);
    await cache.record(5, [{ put: '/p/a', value: 'x' }]);
    await cache.record(7, [{ delete: '/p/a' }]);
    send({ type: 'changes', revision: 6, changes: [{ type: 'put', entry: entry('/p/a', 'ghost', 6) }] });
    expect(cache.get('/p/a')).toBeNull();
    send({ type: 'changes', revision: 7, changes: [{ type: 'delete', key: '/p/a' }] });
    send({ type: 'changes', revision: 8, changes: [{ type: 'put', entry: entry('/p/a', 'anew', 8) }] });
    expect(cache.get('/p/a')?.value).toBe('anew');
    await cache.close();
  });

  it('replaces everything with a snapshot', async () => {
    const { state, send } = scripted();
    const cache = await open(state);
    await cache.record(5, [{ put: '/p/gone', value: 'x' }]);
    expect(cache.complete).toBe(false);
    send({ type: 'snapshot', snapshot: { revision: 9, entries: [entry('/p/b', 'y', 3)] } });
    expect(cache.complete).toBe(true);
    expect(cache.list('/p/').map((found) => found.key)).toEqual(['/p/b']);
    await cache.close();
  });

  it('is complete after a start without shared state', async () => {
    const before = scripted();
    const first = await open(before.state);
    before.send({ type: 'snapshot', snapshot: { revision: 9, entries: [entry('/p/b', 'y', 3)] } });
    await first.record(10, [{ put: '/p/c', value: 'z' }]);
    await first.close();
    const second = await open(scripted().state);
    expect(second.complete).toBe(true);
    expect(first.current).toBe(true);
    expect(second.current).toBe(false);
    expect(second.list('/p/').map((found) => found.value)).toEqual(['y', 'z']);
    expect(first.fileState.state).toBe('missing');
    expect(second.fileState.state).toBe('ok');
    await second.close();
  });

  it.each([
    ['cut off', (text: string) => text.slice(0, -20)],
    ['altered', (text: string) => text.replace('"y"', '"w"')],
    ['empty', () => ''],
  ])('sets aside a file that is %s, and is then incomplete', async (_what, damage) => {
    const before = scripted();
    const first = await open(before.state);
    before.send({ type: 'snapshot', snapshot: { revision: 9, entries: [] } });
    await first.record(10, [{ put: '/p/b', value: 'y' }]);
    await first.close();
    writeFileSync(file, damage(readFileSync(file, 'utf8')));
    const { state, send } = scripted();
    const second = await open(state);
    expect(second.complete).toBe(false);
    expect(second.fileState).toMatchObject({
      state: 'damaged',
      reason: expect.stringContaining('records.json') as string,
    });
    expect(second.get('/p/b')).toBeNull();
    expect(readdirSync(directory)).toContain('records.json.damaged');
    send({ type: 'snapshot', snapshot: { revision: 9, entries: [entry('/p/b', 'y', 3)] } });
    expect(second.complete).toBe(true);
    expect(second.fileState.state).toBe('rebuilt');
    await second.close();
  });

  it('keeps its own deletion, in whatever order older events arrive', async () => {
    const { state, send } = scripted();
    const cache = await open(state);
    await cache.record(10, [{ delete: '/p/a' }]);
    send({ type: 'changes', revision: 5, changes: [{ type: 'delete', key: '/p/a' }] });
    send({ type: 'changes', revision: 7, changes: [{ type: 'put', entry: entry('/p/a', 'ghost', 7) }] });
    expect(cache.get('/p/a')).toBeNull();
    await cache.close();
  });

  it('is incomplete after a restart if it was never complete', async () => {
    const first = await open(scripted().state);
    await first.record(10, [{ put: '/p/a', value: 'x' }]);
    await first.close();
    const second = await open(scripted().state);
    expect(second.get('/p/a')?.value).toBe('x');
    expect(second.complete).toBe(false);
    await second.close();
  });

  it('trusts shared state more than its file, even with lower revisions', async () => {
    const first = await open(scripted().state);
    await first.record(900, [
      { put: '/p/gone', value: 'x' },
      { put: '/p/older', value: 'x' },
      { put: '/p/asked', value: 'x' },
    ]);
    await first.close();
    const { state, send } = scripted();
    state.get = () => Promise.resolve(entry('/p/asked', 'restored', 4));
    const second = await open(state);
    await second.refresh(ctx, '/p/asked');
    expect(second.get('/p/asked')?.value).toBe('restored');
    const entries = [entry('/p/asked', 'restored', 4), entry('/p/older', 'restored', 3)];
    send({ type: 'snapshot', snapshot: { revision: 5, entries } });
    expect(second.list('/p/').map((found) => `${found.key}=${found.value}`)).toEqual([
      '/p/older=restored',
      '/p/asked=restored',
    ]);
    await second.close();
  });

  it('drops newer records after shared state was restored from a state backup', async () => {
    const { state, send } = scripted();
    const cache = await open(state);
    send({
      type: 'snapshot',
      snapshot: { revision: 50, entries: [entry('/p/a', 'new', 50), entry('/p/same', 'x', 3)] },
    });
    await cache.record(60, [{ put: '/p/later', value: 'x' }, { delete: '/p/deleted' }]);
    const told: string[] = [];
    cache.onChange((keys) => told.push(...keys));
    const entries = [entry('/p/a', 'old', 5), entry('/p/same', 'x', 3), entry('/p/deleted', 'back', 6)];
    send({ type: 'snapshot', snapshot: { revision: 9, entries } });
    expect(Object.fromEntries(cache.list('/p/').map(({ key, value }) => [key, value]))).toEqual({
      '/p/a': 'old',
      '/p/same': 'x',
      '/p/deleted': 'back',
    });
    expect(told.sort()).toEqual(['/p/a', '/p/deleted', '/p/later']);
    send({ type: 'changes', revision: 10, changes: [{ type: 'put', entry: entry('/p/a', 'next', 10) }] });
    expect(cache.get('/p/a')?.value).toBe('next');
    await cache.close();
  });

  it('accepts records from a snapshot even if their revisions are not newer, because a restored etcd can repeat revisions', async () => {
    const { state, send } = scripted();
    const cache = await open(state);
    const former = [entry('/p/a', 'former', 40), entry('/p/b', 'former', 30)];
    send({ type: 'snapshot', snapshot: { revision: 50, entries: former } });
    const restored = [entry('/p/a', 'restored', 20), entry('/p/b', 'restored', 30)];
    send({ type: 'snapshot', snapshot: { revision: 60, entries: restored } });
    expect(cache.list('/p/')).toEqual(restored);
    await cache.close();
  });

  it('reports no changes if a snapshot equals its file', async () => {
    const before = scripted();
    const first = await open(before.state);
    before.send({ type: 'snapshot', snapshot: { revision: 9, entries: [entry('/p/b', 'y', 3)] } });
    await first.close();
    const { state, send } = scripted();
    const second = await open(state);
    const told: string[] = [];
    second.onChange((keys) => told.push(...keys));
    send({ type: 'snapshot', snapshot: { revision: 9, entries: [entry('/p/b', 'y', 3)] } });
    expect(told).toEqual([]);
    await second.close();
  });

  it('keeps a write that a simultaneous read did not see', async () => {
    const { state } = scripted();
    const answer = Promise.withResolvers<null>();
    state.get = () => answer.promise;
    const cache = await open(state);
    const reading = cache.refresh(ctx, '/p/a');
    await cache.record(10, [{ put: '/p/a', value: 'mine' }]);
    answer.resolve(null);
    await reading;
    expect(cache.get('/p/a')?.value).toBe('mine');
    await cache.close();
  });

  it('reports a change that a read finds before the watch delivers it', async () => {
    const { state } = scripted();
    const cache = await open({ ...state, get: () => Promise.resolve(entry('/p/a', 'v', 3)) });
    const announced: (readonly string[])[] = [];
    cache.onChange((changed) => announced.push(changed));
    await cache.refresh(ctx, '/p/a');
    await cache.refresh(ctx, '/p/a');
    expect(announced).toEqual([['/p/a']]);
    await cache.close();
  });

  it('replaces an assumed record by the one that a read finds', async () => {
    const { state, send } = scripted();
    state.get = () => Promise.resolve(entry('/p/a', 'theirs', 3));
    const cache = await open(state);
    send({ type: 'snapshot', snapshot: { revision: 9, entries: [entry('/p/a', 'theirs', 3)] } });
    await cache.assume('/p/a', 'mine');
    expect(cache.get('/p/a')?.value).toBe('mine');
    await cache.refresh(ctx, '/p/a');
    expect(cache.get('/p/a')?.value).toBe('theirs');
    await cache.close();
  });

  it('saves each of many simultaneous writes to disk before the call returns', async () => {
    const cache = await open(scripted().state);
    const writes = Array.from({ length: 20 }, async (_, number) => {
      const key = `/p/${String(number)}`;
      await cache.record(number + 1, [{ put: key, value: 'v' }]);
      expect(readFileSync(file, 'utf8')).toContain(`"${key}"`);
    });
    await Promise.all(writes);
    await cache.close();
  });

  it('reads from shared state on request', async () => {
    const state = createMemoryState();
    const cache = await open(state);
    await cache.synced;
    await state.transact(ctx, { if: [], then: [{ put: '/p/a', value: 'v' }] });
    expect((await cache.refresh(ctx, '/p/a'))?.value).toBe('v');
    expect(cache.get('/p/a')?.value).toBe('v');
    expect(await cache.refresh(ctx, '/p/none')).toBeNull();
    await cache.close();
    await state.close();
  });
});

it('waits only once for a disk that hangs, and still remembers the writes of this host', async () => {
  const cache = await openRecordCache({ state: scripted().state, prefixes: ['/'], file, log });
  await using handle = await openFile(directory);
  const disk = Promise.withResolvers<undefined>();
  // The cast: Node does not export the class of the handles.
  const sync = vi.spyOn(Object.getPrototypeOf(handle) as FileHandle, 'sync').mockReturnValue(disk.promise);
  vi.useFakeTimers({ toFake: ['setTimeout'] });
  onTestFinished(() => {
    vi.useRealTimers();
    sync.mockRestore();
  });
  const first = cache.record(1, [{ put: '/a', value: '1' }]);
  await vi.runOnlyPendingTimersAsync();
  await first;
  await cache.record(2, [{ put: '/b', value: '2' }]);
  expect(cache.list('/').map(({ value }) => value)).toEqual(['1', '2']);
  disk.resolve(undefined);
  await cache.assume('/c', 'saved');
});
