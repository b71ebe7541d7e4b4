import { existsSync, mkdtempSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { setTimeout as delay } from 'node:timers/promises';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import type { Ctx } from '../../../../../src/context.js';
import { type FailPoint, hookFailPoints } from '../../../../../src/lib/fail-points.js';
import { createLog } from '../../../../../src/log.js';
import { openLocalState, readLocalState } from '../../../../../src/cluster/state/local/local-state.js';
import type { State } from '../../../../../src/cluster/state/state.js';
import { eventually } from '../../../../support/eventually.js';

const ctx: Ctx = { log: createLog('silent'), signal: new AbortController().signal, requestId: 'test' };
const shown = '/var/lib/openebs/local';
let directory: string;
let file: string;
const opened: State[] = [];

beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'openebs-local-'));
  file = join(directory, 'state');
});

afterEach(async () => {
  hookFailPoints(null);
  await Promise.all(opened.splice(0).map((state) => state.close()));
  rmSync(directory, { recursive: true, force: true });
});

async function start(): Promise<State> {
  const state = await openLocalState({ directory, shown });
  opened.push(state);
  return state;
}

async function put(state: State, key: string, value: string): Promise<number> {
  const result = await state.transact(ctx, { if: [], then: [{ put: key, value }] });
  if (!result.ok) throw new Error('a put without comparison failed');
  return result.revision;
}

const valuesOf = async (state: State) =>
  Object.fromEntries((await state.range(ctx, '')).entries.map(({ key, value }) => [key, value]));

describe('a restart', () => {
  it('keeps all acknowledged writes, and continues with the next revision', async () => {
    const before = await start();
    const created = await put(before, '/a', 'one ü');
    await put(before, '/b', 'gone');
    const changed = await put(before, '/a', 'two');
    const deleted = await before.transact(ctx, { if: [], then: [{ delete: '/b' }] });
    await before.close();
    const after = await start();
    expect(await after.range(ctx, '/')).toEqual({
      entries: [{ key: '/a', value: 'two', createRevision: created, modRevision: changed }],
      revision: deleted.ok && deleted.revision,
    });
    expect(await put(after, '/c', 'x')).toBe(changed + 2);
    const same = { key: '/a', createRevision: created };
    expect((await after.transact(ctx, { if: [same], then: [] })).ok).toBe(true);
  });

  it('extends leases by one TTL, then ends those that nobody takes over, and deletes their keys', async () => {
    const before = await start();
    const [lost, kept] = [await before.lease(ctx, 2000), await before.lease(ctx, 2000, '42')];
    const puts = [
      { put: '/lost', value: '1', lease: lost },
      { put: '/kept', value: '2', lease: kept },
    ];
    await before.transact(ctx, { if: [], then: puts });
    await delay(1500);
    await before.close();
    const after = await start();
    await after.get(ctx, '/');
    await delay(1000);
    expect(Object.keys(await valuesOf(after))).toEqual(['/kept', '/lost']);
    const taken = await after.lease(ctx, 5000, '42');
    await eventually(async () => {
      expect(Object.keys(await valuesOf(after))).toEqual(['/kept']);
    }, 5000);
    await delay(500);
    expect(taken.lost.aborted).toBe(false);
    expect((await after.get(ctx, '/kept'))?.leaseId).toBe('42');
    await taken.revoke(ctx);
    await after.close();
    expect(await readLocalState({ directory, shown }, '/')).toEqual([]);
  });

  it('sends one snapshot to a watch that began before the file was available', async () => {
    const before = await start();
    await put(before, '/a', '1');
    const second = await start();
    const seen: unknown[] = [];
    const watch = second.watch('/', (event) => seen.push(event.type));
    await delay(50);
    expect(seen).toEqual([]);
    await before.close();
    await eventually(() => {
      expect(seen).toEqual(['snapshot']);
    }, 5000);
    await put(second, '/b', '2');
    await eventually(() => {
      expect(seen).toEqual(['snapshot', 'changes']);
    });
    watch.close();
  });
});

describe('writes', () => {
  it('that arrive together share a flush', async () => {
    const state = await start();
    const points: FailPoint[] = [];
    hookFailPoints((point) => {
      points.push(point);
      return undefined;
    });
    await Promise.all(Array.from({ length: 300 }, (_, index) => put(state, `/key${String(index)}`, 'x')));
    expect(points.filter((point) => point === 'before state flush').length).toBeLessThan(10);
  });

  it.each([
    ['a full disk', 13, 'no_space', /disk is full.*free some space/],
    ['a read-only disk', 8, 'unavailable', /mounted read-only/],
    ['a disk that fails', 10, 'unavailable', /disk fails/],
    ['a disk that fails to flush', 1034, 'unavailable', /disk fails/],
  ] as const)('fail as a whole on %s, and later writes succeed', async (_, errcode, code, text) => {
    const state = await start();
    const created = await put(state, '/a', 'kept');
    await state.lease(ctx, 5000, '7');
    hookFailPoints((reached) => {
      if (reached !== 'before state flush') return undefined;
      hookFailPoints(null);
      throw Object.assign(new Error('on purpose'), { errcode });
    });
    const refused = [
      put(state, '/a', 'refused'),
      state.transact(ctx, { if: [], then: [{ delete: '/a' }, { put: '/b', value: 'x' }] }),
      // Its comparison holds only without the other writes.
      state.transact(ctx, { if: [{ key: '/a', value: 'kept' }], then: [{ put: '/c', value: 'x' }] }),
      state.lease(ctx, 5000, '8'),
    ];
    const message = expect.stringMatching(text) as string;
    for (const one of refused) await expect(one).rejects.toMatchObject({ code, message });
    await expect(refused[0]).rejects.toThrow(`${shown}/state`);
    expect(await state.range(ctx, '/')).toEqual({
      entries: [{ key: '/a', value: 'kept', createRevision: created, modRevision: created }],
      revision: created,
    });
    expect(await put(state, '/b', 'again')).toBe(created + 1);
    await state.close();
    expect(await valuesOf(await start())).toEqual({ '/a': 'kept', '/b': 'again' });
  });

  it('fail while their file or its directory is missing, and never recreate them', async () => {
    const state = await start();
    await put(state, '/a', '1');
    for (const [place, away] of [
      [file, `${file}.away`],
      [directory, `${directory}.away`],
    ] as const) {
      renameSync(place, away);
      await expect(put(state, '/a', 'x')).rejects.toMatchObject({
        code: 'unavailable',
        message: expect.stringContaining(`${shown}/state was removed or replaced`) as string,
      });
      expect(existsSync(place)).toBe(false);
      expect(await state.get(ctx, '/a')).toMatchObject({ value: '1' });
      renameSync(away, place);
    }
    await put(state, '/a', '2');
    await state.close();
    expect(await valuesOf(await start())).toEqual({ '/a': '2' });
  });
});

it('a revoked lease is also lost for those who have taken it over', async () => {
  const state = await start();
  const first = await state.lease(ctx, 5000);
  const taking = state.lease(ctx, 5000, first.id);
  const revoking = first.revoke(ctx);
  const second = await taking;
  await revoking;
  expect(second.lost.aborted).toBe(true);
  const late = { if: [], then: [{ put: '/x', value: 'y', lease: { id: second.id } }] };
  await expect(state.transact(ctx, late)).rejects.toMatchObject({ code: 'conflict' });
});

describe('the state file', () => {
  it('belongs to one owner at a time: another one gets an error until the first has ended', async () => {
    const first = await start();
    await put(first, '/a', '1');
    const second = await start();
    await expect(second.get(ctx, '/a')).rejects.toMatchObject({
      code: 'unavailable',
      message: expect.stringContaining('another process') as string,
    });
    await put(first, '/a', '2');
    await first.close();
    expect(await second.get(ctx, '/a')).toMatchObject({ value: '2' });
  });

  it('is rejected if a newer version wrote it', async () => {
    const database = new DatabaseSync(file);
    database.exec('PRAGMA user_version = 2');
    database.close();
    await expect((await start()).get(ctx, '/a')).rejects.toThrow(/newer version.*upgrade/);
  });

  it('is rejected with its name and the remedy if it is damaged, stays as it is, and is used when it is restored', async () => {
    const before = await start();
    await put(before, '/a', '1');
    await before.close();
    const whole = readFileSync(file);
    const changed = (at: number) => Buffer.from(whole).fill(whole[at]! ^ 1, at, at + 1);
    const state = await start();
    for (const content of [
      Buffer.from('a text that is no database of SQLite at all'),
      whole.subarray(0, 5000),
      changed(0),
      changed(100),
      changed(4096),
    ]) {
      writeFileSync(file, content);
      await expect(state.get(ctx, '/a')).rejects.toMatchObject({
        code: 'unavailable',
        message: expect.stringMatching(
          /^cannot use \/var\/lib\/openebs\/local\/state: it is damaged.*backup/,
        ) as string,
      });
      expect(readFileSync(file).equals(content)).toBe(true);
    }
    writeFileSync(file, whole);
    expect(await valuesOf(state)).toEqual({ '/a': '1' });
  });
});
