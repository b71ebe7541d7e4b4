import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import type { Ctx } from '../../../../src/context.js';
import { createLog } from '../../../../src/log.js';
import { keys } from '../../../../src/cluster/state/keys.js';
import { createMemoryState } from '../../../fakes/memory-state.js';
import { openRecordCache, type RecordCache } from '../../../../src/cluster/state/record-cache.js';
import type { State } from '../../../../src/cluster/state/state.js';
import { newTargetRecord, newVolumeRecord } from '../../../../src/volumes/requests/creation.js';
import { VolumeRecords } from '../../../../src/volumes/records/volume-records.js';
import { defaultOptions } from '../../../fakes/volume.js';

const log = createLog('silent');
const ctx: Ctx = { log, signal: new AbortController().signal, requestId: 'test' };

let directory: string;
let state: State;
let caches: RecordCache[] = [];

beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'records-'));
  state = createMemoryState();
  caches = [];
});

afterEach(async () => {
  await Promise.all(caches.map((cache) => cache.close()));
  await state.close();
  rmSync(directory, { recursive: true });
});

async function host(name: string): Promise<VolumeRecords> {
  const file = join(directory, `${name}.json`);
  const prefixes = [keys.volumes, keys.targets, keys.attachments];
  const cache = await openRecordCache({ state, prefixes, file, log });
  caches.push(cache);
  await cache.synced;
  return new VolumeRecords(state, cache);
}

async function insert(on: VolumeRecords): Promise<string> {
  const volume = newVolumeRecord('db', defaultOptions, 'a');
  const target = newTargetRecord(volume, { node: 'a', address: '127.0.0.1', port: 13_260 });
  expect(await on.insert(ctx, volume, target)).toBe(true);
  return volume.id;
}

describe('the records of a volume', () => {
  it('are inserted once if several hosts try at the same time', async () => {
    const hosts = await Promise.all(['a', 'b', 'c'].map(host));
    const results = await Promise.all(
      hosts.map((on) => {
        const volume = newVolumeRecord('db', defaultOptions, 'a');
        return on.insert(ctx, volume, newTargetRecord(volume, { node: 'a', address: '127.0.0.1', port: 1 }));
      }),
    );
    expect(results.filter(Boolean)).toHaveLength(1);
    expect((await state.range(ctx, keys.targets)).entries).toHaveLength(1);
  });

  it('give the attachment to only one of several nodes that request it at once', async () => {
    const hosts = await Promise.all(['a', 'b', 'c', 'd'].map(host));
    const id = await insert(hosts[0]!);
    for (const on of hosts) await on.fetch(ctx, 'db');
    const results = await Promise.allSettled(
      hosts.map((on, index) => on.attach(ctx, 'db', `node-${String(index)}`)),
    );
    expect(results.filter((result) => result.status === 'fulfilled')).toHaveLength(1);
    const fresh = await host('fresh');
    expect(fresh.volume('db')?.epoch).toBe(1);
    expect(fresh.attachment(id)?.epoch).toBe(1);
  });

  it.each(Array.from({ length: 20 }, (_, round) => round))(
    'never contain a removal and an attachment at the same time, round %i',
    async () => {
      const [one, two] = [await host('one'), await host('two')];
      const id = await insert(one);
      await two.fetch(ctx, 'db');
      await Promise.allSettled([one.markRemoving(ctx, { name: 'db', id }), two.attach(ctx, 'db', 'node-b')]);
      const fresh = await host('fresh');
      const removing = fresh.volume('db')?.status === 'removing';
      const attached = fresh.attachment(id) !== null;
      expect(removing && attached).toBe(false);
      expect(removing || attached).toBe(true);
    },
  );

  it('reject a removal that is based on outdated records', async () => {
    const [one, two] = [await host('one'), await host('two')];
    const id = await insert(one);
    await two.fetch(ctx, 'db');
    await two.attach(ctx, 'db', 'node-b');
    // The cache of `one` may not have the attachment yet: the transaction checks it.
    await expect(one.markRemoving(ctx, { name: 'db', id })).rejects.toMatchObject({ code: 'in_use' });
  });

  it('reject a removal if a node has used the volume since it was found free', async () => {
    const [one, two] = [await host('one'), await host('two')];
    const id = await insert(one);
    await two.fetch(ctx, 'db');
    const revision = async () => (await state.range(ctx, keys.volumes)).entries[0]?.modRevision ?? 0;
    const unlessUsedSince = await revision();
    await two.attach(ctx, 'db', 'node-b');
    await two.release(ctx, id, 'node-b');
    await one.fetch(ctx, 'db');
    expect(await one.markRemoving(ctx, { name: 'db', id }, { unlessUsedSince })).toBe(false);
    expect(one.volume('db')?.status).not.toBe('removing');
    expect(await one.markRemoving(ctx, { name: 'db', id }, { unlessUsedSince: await revision() })).toBe(true);
  });

  it('keep the attachment of another node when a node releases its own', async () => {
    const on = await host('one');
    const id = await insert(on);
    await on.attach(ctx, 'db', 'node-a');
    await on.release(ctx, id, 'node-b');
    expect(on.attachment(id)?.node).toBe('node-a');
    await on.release(ctx, id, 'node-a');
    expect(on.attachment(id)).toBeNull();
  });

  it('name the node that has a volume attached, and nobody if that record is damaged', async () => {
    const on = await host('one');
    const id = await insert(on);
    await on.attach(ctx, 'db', 'node-a');
    expect(on.holder(id)).toBe('node-a');
    expect(on.isAttachedElsewhere(id, 'node-b')).toBe(true);
    await state.transact(ctx, { if: [], then: [{ put: keys.attachment(id), value: '{' }] });
    const fresh = await host('fresh');
    expect(fresh.holder(id)).toBeUndefined();
    expect(fresh.isAttachedElsewhere(id, 'node-b')).toBe(false);
  });

  it('of a recreated volume survive a deletion that was meant for the earlier volume', async () => {
    const [one, two] = [await host('one'), await host('two')];
    const old = { name: 'db', id: await insert(one) };
    await two.fetch(ctx, 'db');
    await one.delete(ctx, old);
    const recreated = await insert(one);
    await two.delete(ctx, old);
    await expect(two.change(ctx, old, (volume) => ({ ...volume, formatted: true }))).rejects.toMatchObject({
      code: 'not_found',
    });
    expect(await one.fetch(ctx, 'db')).toMatchObject({ id: recreated, formatted: false });
  });
});
