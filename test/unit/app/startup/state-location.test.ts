import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { createHostPaths } from '../../../../src/dataplane/host-paths.js';
import { createLog } from '../../../../src/log.js';
import { recordStateLocation } from '../../../../src/app/startup/state-location.js';
import { keys } from '../../../../src/cluster/state/keys.js';
import { openLocalState } from '../../../../src/cluster/state/local/local-state.js';
import { createMemoryState } from '../../../fakes/memory-state.js';
import { openRecordCache } from '../../../../src/cluster/state/record-cache.js';

const log = createLog('silent');
const ctx = { log, signal: new AbortController().signal, requestId: 'test' };
let root: string;
let home: string;

beforeEach(() => {
  root = mkdtempSync(join(tmpdir(), 'openebs-location-'));
  home = join(root, 'var/lib/openebs');
  mkdirSync(home, { recursive: true });
});

afterEach(() => {
  rmSync(root, { recursive: true });
});

const change = (to: 'etcd' | 'none') => recordStateLocation(createHostPaths(root, '/mnt/none'), to);
const puts = (count: number) =>
  Array.from({ length: count }, (_, index) => ({ put: keys.volume(`v${String(index)}`), value: 'x' }));

/** Creates the file of a cache with this number of volumes. */
async function writeCache(volumes: number): Promise<void> {
  const state = createMemoryState();
  await state.transact(ctx, { if: [], then: [{ put: keys.cluster, value: 'x' }, ...puts(volumes)] });
  const file = join(home, 'cache/records.json');
  const cache = await openRecordCache({ state, prefixes: [keys.volumes, keys.cluster], file, log });
  await cache.synced;
  await cache.close();
  await state.close();
}

async function keepHere(volumes: number): Promise<void> {
  const directory = join(home, 'local');
  const state = await openLocalState({ directory, shown: directory });
  await state.transact(ctx, { if: [], then: [{ put: keys.cluster, value: 'x' }, ...puts(volumes)] });
  await state.close();
}

describe('a change of CLUSTER', () => {
  it.each(['etcd', 'none'] as const)('to %s is accepted and stored on a new host', async (to) => {
    expect(await change(to)).toBeNull();
    expect(JSON.parse(readFileSync(join(home, 'kept-in.json'), 'utf8'))).toEqual({ schema: 1, cluster: to });
    await writeCache(3);
    expect(await change(to)).toBeNull();
  });

  it('from etcd to none is rejected while there are volumes, and a change back to etcd is accepted', async () => {
    await change('etcd');
    await writeCache(2);
    const refused = await change('none');
    expect(refused).toMatchObject({ code: 'conflict' });
    expect(refused?.message).toMatch(
      /CLUSTER=none, but 2 volume\(s\) are recorded in etcd, .*set openebs CLUSTER=etcd"/,
    );
    expect(await change('none')).not.toBeNull();
    expect(await change('etcd')).toBeNull();
  });

  it('away from etcd is accepted if it has no volumes', async () => {
    await change('etcd');
    await writeCache(0);
    expect(await change('none')).toBeNull();
    expect(await change('none')).toBeNull();
  });

  it.each([
    ['missing', undefined],
    ['damaged', '{"complete":true'],
    ['incomplete', JSON.stringify({ checksum: '', complete: false, entries: [] })],
  ])('away from etcd is rejected if the cache of its records is %s', async (_, content) => {
    await change('etcd');
    mkdirSync(join(home, 'cache'));
    if (content !== undefined) writeFileSync(join(home, 'cache/records.json'), content);
    expect((await change('none'))?.message).toContain('volumes may be recorded in etcd');
  });

  it('from none to etcd is rejected while the local file contains volumes, whatever the cache contains', async () => {
    await change('none');
    await keepHere(2);
    await writeCache(0);
    const refused = await change('etcd');
    expect(refused?.message).toMatch(
      /CLUSTER=etcd, but 2 volume\(s\) are recorded in \/var\/lib\/openebs\/local, .*none"/,
    );
    expect(await change('none')).toBeNull();
  });

  it('from none to etcd is accepted if the local file has no volumes; if the file is damaged, the cache decides', async () => {
    await change('none');
    await keepHere(0);
    await writeCache(1);
    expect(await change('etcd')).toBeNull();
    expect(await cacheThen(0)).toBeNull();
    writeFileSync(join(home, 'local/state'), 'garbage, and more than a header of it');
    await writeCache(1);
    expect((await change('etcd'))?.message).toContain('1 volume(s)');
    rmSync(join(home, 'cache'), { recursive: true });
    expect((await change('etcd'))?.message).toContain('volumes may be recorded');
  });

  it('is rejected if the stored location is damaged', async () => {
    writeFileSync(join(home, 'kept-in.json'), '{"cluster":');
    await expect(change('none')).rejects.toThrow(/kept-in\.json is damaged/);
  });
});

/** Changes to `none` with a cache of this number of volumes. */
async function cacheThen(volumes: number) {
  await writeCache(volumes);
  return change('none');
}
