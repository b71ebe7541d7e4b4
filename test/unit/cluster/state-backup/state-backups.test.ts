import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { gunzipSync } from 'node:zlib';
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest';
import { StateBackups, readStateBackup } from '../../../../src/cluster/state-backup/state-backups.js';
import { RecordCopy } from '../../../../src/cluster/state-backup/record-copy.js';
import { loadStateBackup } from '../../../../src/cluster/state-backup/replace-etcd.js';
import type { Ctx } from '../../../../src/context.js';
import { createHostPaths, type HostPaths } from '../../../../src/dataplane/host-paths.js';
import { hookFailPoints } from '../../../../src/lib/fail-points.js';
import { createLog } from '../../../../src/log.js';
import { keys } from '../../../../src/cluster/state/keys.js';
import { createMemoryState } from '../../../fakes/memory-state.js';
import { records } from '../../../../src/cluster/state/records.js';
import type { State } from '../../../../src/cluster/state/state.js';
import { MEMORY_DIRECTORY } from '../../../support/memory-directory.js';

const ctx: Ctx = { log: createLog('silent'), signal: new AbortController().signal, requestId: 'test' };
let root: string;
let paths: HostPaths;
let state: State;

beforeEach(async () => {
  root = mkdtempSync(join(MEMORY_DIRECTORY, 'backup-'));
  mkdirSync(join(root, 'var/lib/openebs'), { recursive: true });
  paths = createHostPaths(root, '/mnt');
  state = createMemoryState();
  const cluster = records.cluster.encode({
    schema: 1,
    id: 'c1',
    createdAt: '2026-01-01T00:00:00Z',
    incarnation: 3,
  });
  await put(keys.cluster, cluster);
  for (let count = 0; count < 250; count++)
    await put(`/openebs/volumes/v${String(count)}`, `value "${String(count)}"\n`);
  await put(keys.duty('n1'), 'of the old members');
  const lease = await state.lease(ctx, 10_000);
  await state.transact(ctx, { if: [], then: [{ put: keys.alive('n1'), value: 'leased', lease }] });
});

afterEach(async () => {
  hookFailPoints(null);
  await state.close();
  rmSync(root, { recursive: true });
});

async function put(key: string, value: string): Promise<void> {
  await state.transact(ctx, { if: [], then: [{ put: key, value }] });
}

const backups = (keep = 3) =>
  new StateBackups({
    paths,
    cluster: 'c1',
    read: (caller) => state.range(caller, keys.root),
    everyMs: 0,
    keep,
  });

it('a host has a copy of the records that follows them, and knows when it was last current', async () => {
  const endpoints = ['https://10.0.0.1:23790'];
  const copy = new RecordCopy({
    paths,
    read: (caller) => state.range(caller, keys.root),
    membership: () => ({ schema: 1, advertise: '10.0.0.2', endpoints, incarnation: 3 }),
  });
  const updated = async () => {
    await copy.update(ctx);
    return readStateBackup(paths, (await copy.find())!.file);
  };
  const { head } = await updated();
  await put(`${keys.transient}other`, 'no reason to write');
  expect((await updated()).head).toEqual(head);
  await put(keys.volume('new'), '{}');
  expect((await updated()).entries).toContainEqual([keys.volume('new'), '{}']);
  expect(await backups().list()).toEqual([]);
  const later = new Date('2040-01-01T00:00:00Z');
  vi.setSystemTime(later);
  await copy.update(ctx).finally(() => vi.useRealTimers());
  expect(await copy.find()).toMatchObject({ cluster: 'c1', currentAt: later.toISOString() });
});

describe('a backup', () => {
  it('contains all records except the key of a new authority and records that have a lease', async () => {
    await put(keys.rotation, 'with a private key');
    const file = await backups().make(ctx);
    const { revision } = await state.range(ctx, keys.root);
    const { head, entries } = await readStateBackup(paths, file);
    expect(head).toMatchObject({ cluster: 'c1', incarnation: 3, keys: 252, revision });
    expect(await backups().list()).toMatchObject([{ file, cluster: 'c1', keys: 252, revision }]);
    expect(entries).toContainEqual(['/openebs/volumes/v249', 'value "249"\n']);
    expect(entries.map(([key]) => key)).not.toContain(keys.alive('n1'));
    expect(entries.map(([key]) => key)).not.toContain(keys.rotation);
  });

  it('contains no passwords of hosts, and a restore creates new ones', async () => {
    const key = keys.attachment('vabcdefghi');
    const chapSecret = 'the-password-of-a-host';
    const attachment = {
      schema: 1 as const,
      volume: 'db',
      volumeId: 'vabcdefghi',
      node: 'n1',
      epoch: 4,
      initiatorIqn: 'iqn.2016-09.com.openebs:node-1',
      chapUser: 'vabcdefghi-4',
      chapSecret,
      attachedAt: '2026-01-01T00:00:00Z',
    };
    await put(key, records.attachment.encode(attachment));
    await put(keys.attachment('vdamaged00'), 'no JSON');
    const file = await backups().make(ctx);
    expect(gunzipSync(readFileSync(paths.view(file))).toString()).not.toContain(chapSecret);
    const fresh = createMemoryState();
    await loadStateBackup(ctx, await readStateBackup(paths, file), fresh, 0);
    const restored = records.attachment.decode(key, (await fresh.get(ctx, key))!.value);
    expect(restored).toMatchObject({
      ...attachment,
      chapSecret: expect.stringMatching(/^[\w-]{32}$/) as string,
    });
    expect(restored.chapSecret).not.toBe(chapSecret);
    await fresh.close();
  });

  it('is readable only for root', async () => {
    const file = await backups().make(ctx);
    const { statSync } = await import('node:fs');
    expect(statSync(paths.view(file)).mode & 0o777).toBe(0o600);
  });

  it('is rejected if it is truncated or changed at any place', async () => {
    const file = await backups().make(ctx);
    const whole = readFileSync(paths.view(file));
    for (let at = 0; at < whole.length; at += 41) {
      writeFileSync(paths.view(file), whole.subarray(0, at));
      await expect(readStateBackup(paths, file), `cut at ${String(at)}`).rejects.toMatchObject({
        code: 'invalid_argument',
      });
      const other = Buffer.from(whole);
      other[at]! ^= 0x10;
      writeFileSync(paths.view(file), other);
      const taken = await readStateBackup(paths, file).catch(() => null);
      // Some bytes in the header of gzip have no meaning.
      if (taken) expect(taken.entries).toHaveLength(252);
    }
  });

  it.each(['/etc/shadow', '/var/lib/../etc/shadow', 'relative', ''])('is not read from %j', async (file) => {
    await expect(readStateBackup(paths, file)).rejects.toMatchObject({ code: 'invalid_argument' });
  });

  it('is named in the error if it does not exist', async () => {
    await expect(readStateBackup(paths, '/var/lib/nothing')).rejects.toThrow(
      /\/var\/lib\/nothing cannot be read/,
    );
  });

  it('is not created if etcd has lost its data, because it would replace a good one', async () => {
    await state.transact(ctx, { if: [], then: [{ delete: keys.cluster }] });
    await expect(backups().make(ctx)).rejects.toThrow(/etcd has no record of the cluster/);
    expect(await backups().list()).toEqual([]);
  });

  it('is replaced first if a wrong clock gave it a time in the future', async () => {
    vi.useFakeTimers({ toFake: ['Date'], now: Date.now() + 86_400_000 });
    const future = await backups()
      .make(ctx)
      .finally(() => vi.useRealTimers());
    for (let count = 0; count < 2; count++) await backups().make(ctx);
    expect((await backups().list()).map(({ file }) => file)).toContain(future);
    await backups().make(ctx);
    const left = (await backups().list()).map(({ file }) => file);
    expect(left.length).toBe(3);
    expect(left.includes(future)).toBe(false);
  });

  it('does not replace the last one of another cluster', async () => {
    await backups(2).make(ctx);
    await put('/openebs/more', 'the newest record of the former cluster');
    const last = await backups(2).make(ctx);
    await put(keys.cluster, records.cluster.encode({ schema: 1, id: 'c2', createdAt: '' }));
    for (let count = 0; count < 3; count++) {
      await put('/openebs/more', String(count));
      await backups(2).make(ctx);
    }
    expect(await backups().list()).toMatchObject([{ cluster: 'c2' }, { cluster: 'c2' }, { file: last }]);
  });

  it('replaces the oldest one if there are more than the configured number', async () => {
    const made = [];
    for (let count = 0; count < 5; count++) {
      made.push(await backups(3).make(ctx));
      await put('/openebs/more', String(count));
    }
    expect((await backups().list()).map(({ file }) => file)).toEqual(made.slice(2).reverse());
  });
});

describe('loading a backup', () => {
  it('restores all records to an empty etcd, with the next incarnation and without the old members', async () => {
    await put(keys.teardown, 'a teardown in progress');
    await put(keys.rotation, 'a rotation in progress');
    await put(keys.finishedTeardown('n1'), 'a host that has finished the teardown');
    const file = await backups().make(ctx);
    const fresh = createMemoryState();
    expect(await loadStateBackup(ctx, await readStateBackup(paths, file), fresh, 0)).toBe(4);
    const { entries } = await fresh.range(ctx, '/openebs/');
    expect(entries).toHaveLength(251);
    for (const key of [keys.duty('n1'), keys.rotation, keys.teardown, keys.finishedTeardown('n1')])
      expect(await fresh.get(ctx, key)).toBeNull();
    const record = await fresh.get(ctx, keys.cluster);
    expect(records.cluster.decode(keys.cluster, record!.value)).toMatchObject({ id: 'c1', incarnation: 4 });
    await fresh.close();
  });

  it('starts again after an interruption, and writes the record of the cluster last', async () => {
    const file = await backups().make(ctx);
    const backup = await readStateBackup(paths, file);
    const fresh = createMemoryState();
    let left = 2;
    hookFailPoints(() => {
      left -= 1;
      return left === 0 ? Promise.reject(new Error('cut off')) : undefined;
    });
    await expect(loadStateBackup(ctx, backup, fresh, 0)).rejects.toThrow('cut off');
    hookFailPoints(null);
    expect(await fresh.get(ctx, keys.cluster)).toBeNull();
    await loadStateBackup(ctx, backup, fresh, 0);
    expect((await fresh.range(ctx, '/openebs/')).entries).toHaveLength(251);
    // A third run changes nothing.
    const { revision } = await fresh.range(ctx, '/openebs/');
    await loadStateBackup(ctx, backup, fresh, 0);
    expect((await fresh.range(ctx, '/openebs/')).revision).toBe(revision);
    await fresh.close();
  });

  it('replaces an old record of the cluster that another host writes back meanwhile', async () => {
    const file = await backups().make(ctx);
    const fresh = createMemoryState();
    const old = { schema: 1, id: 'c1', createdAt: '', incarnation: 3 } as const;
    let left = 2;
    hookFailPoints(() => {
      left -= 1;
      if (left !== 0) return undefined;
      const then = [{ put: keys.cluster, value: records.cluster.encode(old) }];
      return fresh.transact(ctx, { if: [], then }).then(() => undefined);
    });
    expect(await loadStateBackup(ctx, await readStateBackup(paths, file), fresh, 0)).toBe(4);
    const record = await fresh.get(ctx, keys.cluster);
    expect(records.cluster.decode(keys.cluster, record!.value)).toMatchObject({ incarnation: 4 });
    expect((await fresh.range(ctx, '/openebs/')).entries).toHaveLength(251);
    await fresh.close();
  });

  it('uses a higher incarnation than the last recovery, even if the backup is older', async () => {
    const file = await backups().make(ctx);
    const fresh = createMemoryState();
    expect(await loadStateBackup(ctx, await readStateBackup(paths, file), fresh, 7)).toBe(8);
    await fresh.close();
  });
});
