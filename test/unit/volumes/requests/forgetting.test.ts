import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, expect, it } from 'vitest';
import type { Ctx } from '../../../../src/context.js';
import { createHostPaths } from '../../../../src/dataplane/host-paths.js';
import { requireData } from '../../../../src/dataplane/pools/file/pool-identity.js';
import { LostDataError } from '../../../../src/dataplane/pools/pool.js';
import { createPools } from '../../../../src/dataplane/pools/pools.js';
import { AppError } from '../../../../src/errors.js';
import { createLog } from '../../../../src/log.js';
import { keys } from '../../../../src/cluster/state/keys.js';
import { records } from '../../../../src/cluster/state/records.js';
import { openRecordCache, type RecordCache } from '../../../../src/cluster/state/record-cache.js';
import type { State } from '../../../../src/cluster/state/state.js';
import { checkRemovable } from '../../../../src/volumes/storing/data-problems.js';
import { newTargetRecord, newVolumeRecord } from '../../../../src/volumes/requests/creation.js';
import { VolumeRecords } from '../../../../src/volumes/records/volume-records.js';
import { forgetVolume } from '../../../../src/volumes/requests/forgetting.js';
import { createMemoryState } from '../../../fakes/memory-state.js';
import { defaultOptions } from '../../../fakes/volume.js';
import { createFakeDataPlane } from '../../../fakes/data-plane.js';
import { stub } from '../../../support/stub.js';

const log = createLog('silent');
const ctx: Ctx = { log, signal: new AbortController().signal, requestId: 'test' };
let directory: string;
let state: State;
let cache: RecordCache;
let known: VolumeRecords;

beforeEach(async () => {
  directory = mkdtempSync(join(tmpdir(), 'forget-'));
  state = createMemoryState();
  const prefixes = [keys.volumes, keys.targets, keys.attachments, keys.nodes];
  cache = await openRecordCache({ state, prefixes, file: join(directory, 'records.json'), log });
  await cache.synced;
  known = new VolumeRecords(state, cache);
  const volume = { ...newVolumeRecord('db', defaultOptions, 'h3'), status: 'ready' as const };
  await known.insert(ctx, volume, newTargetRecord(volume, { node: 'h3', address: '10.0.0.3', port: 1 }));
});

afterEach(async () => {
  await cache.close();
  await state.close();
  rmSync(directory, { recursive: true });
});

/** `since`: when the plugin of host h3 started. */
async function beat(since: string, isPluginStopped = false): Promise<void> {
  const value = records.alive.encode({
    schema: 1,
    node: 'h3',
    since,
    boot: '',
    addresses: [],
    isPluginStopped,
  });
  await state.transact(ctx, { if: [], then: [{ put: keys.alive('h3'), value }] });
}

/** Node h3 runs and reports this problem with the volume. */
async function report(error: AppError): Promise<void> {
  const problem = error.message;
  const lost = error instanceof LostDataError ? ['db'] : [];
  await beat('noon');
  const value = records.node.encode({
    schema: 1,
    id: 'h3',
    hostname: 'h3',
    address: '10.0.0.3',
    engineVersion: '',
    pluginVersion: '',
    pools: {},
    labels: {},
    problems: { since: 'noon', volumes: { db: problem }, lost },
  });
  await state.transact(ctx, { if: [], then: [{ put: keys.node('h3'), value }] });
  expect((await known.reportedProblem(ctx, known.volume('db')!))?.problem).toBe(problem);
}

/** The error of a host whose pool is empty. */
const emptyPool = async () => {
  const paths = createHostPaths(directory, '/mnt');
  const { mkdir } = await import('node:fs/promises');
  await mkdir(paths.view(paths.pool('default')), { recursive: true });
  return requireData(paths, 'default').then(
    () => new AppError('internal', 'the pool is not empty'),
    (reason: unknown) => AppError.from(reason),
  );
};

it('a volume is forgotten only if its host reports that its data may be lost', async () => {
  const rejected = {
    code: 'conflict',
    message: expect.stringContaining('no running host reports') as string,
  };
  await expect(forgetVolume(ctx, known, 'db')).rejects.toMatchObject(rejected);
  await report(new AppError('no_space', 'volume db is full'));
  await expect(forgetVolume(ctx, known, 'db')).rejects.toMatchObject(rejected);
  await report(await emptyPool());
  await forgetVolume(ctx, known, 'db');
  expect((await state.range(ctx, keys.volumes)).entries).toEqual([]);
  expect((await state.range(ctx, keys.targets)).entries).toEqual([]);
  expect([...(await known.evictedFrom(ctx, 'h3')).values()]).toMatchObject([{ volume: 'db', isLost: true }]);
  await expect(forgetVolume(ctx, known, 'db')).rejects.toMatchObject({ code: 'not_found' });
});

it('on another host, "docker volume rm" fails at once with the reason and the remedy', async () => {
  const { access, pools, fileGuard, targets } = createFakeDataPlane();
  const deps = { node: 'h1', records: known, access, pools: createPools(pools), fileGuard, targets };
  await checkRemovable(ctx, stub(deps), known.volume('db')!);
  await report(await emptyPool());
  await expect(checkRemovable(ctx, stub(deps), known.volume('db')!)).rejects.toThrow(
    /host h3 reports: pool default is empty.*docker openebs volume forget NAME/,
  );
});

it('a volume is not forgotten because of an outdated report: its host may have the disk again', async () => {
  const rejected = { code: 'conflict' };
  await report(await emptyPool());
  await state.transact(ctx, { if: [], then: [{ delete: keys.alive('h3') }] });
  await expect(forgetVolume(ctx, known, 'db')).rejects.toMatchObject(rejected);
  await beat('one');
  await expect(forgetVolume(ctx, known, 'db')).rejects.toMatchObject(rejected);
  await beat('noon', true);
  await expect(forgetVolume(ctx, known, 'db')).rejects.toMatchObject(rejected);
  await beat('noon');
  await forgetVolume(ctx, known, 'db');
});
