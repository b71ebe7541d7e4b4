import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, expect, it } from 'vitest';
import type { Ctx } from '../../../src/context.js';
import { createHostPaths } from '../../../src/dataplane/host-paths.js';
import { createLog } from '../../../src/log.js';
import { recordCluster } from '../../../src/app/background/etcd-tasks.js';
import { keys } from '../../../src/cluster/state/keys.js';
import { createMemoryState } from '../../fakes/memory-state.js';
import { openRecordCache, type RecordCache } from '../../../src/cluster/state/record-cache.js';
import type { State } from '../../../src/cluster/state/state.js';
import { connectVolumes } from '../../../src/volumes/build.js';
import { loadMountCounts } from '../../../src/volumes/using/mount-counts.js';
import type { LocalVolumeService } from '../../../src/volumes/requests/local-service.js';
import type { Upkeep } from '../../../src/volumes/upkeep/upkeep.js';
import { VolumeRecords } from '../../../src/volumes/records/volume-records.js';
import { createFakeDataPlane, type FakeDataPlane } from '../../fakes/data-plane.js';
import { volumeDeps } from '../../fakes/volume-deps.js';

const log = createLog('silent');
const ctx: Ctx = { log, signal: new AbortController().signal, requestId: 'test' };
const newer =
  'written by a newer version of this plugin (schema 2; the version on this host reads only schema 1): upgrade the plugin';

let directory: string;
let state: State;
let cache: RecordCache;
let plane: FakeDataPlane;
let service: LocalVolumeService;
let upkeep: Upkeep;

beforeEach(async () => {
  directory = mkdtempSync(join(tmpdir(), 'newer-'));
  state = createMemoryState();
  plane = createFakeDataPlane();
  cache = await openRecordCache({
    state,
    prefixes: [keys.volumes, keys.targets, keys.attachments, keys.cluster],
    file: join(directory, 'records.json'),
    log,
  });
  await cache.synced;
  const deps = volumeDeps(plane, {
    records: new VolumeRecords(state, cache),
    counts: await loadMountCounts(join(directory, 'mounts.json'), 'boot', log),
    paths: createHostPaths(directory, '/mnt'),
    mountTimeoutMs: 2000,
    background: ctx,
  });
  ({ service, upkeep } = connectVolumes(deps));
});

afterEach(async () => {
  await cache.close();
  await state.close();
  rmSync(directory, { recursive: true });
});

async function put(key: string, record: unknown): Promise<void> {
  const before = await state.get(ctx, key);
  const unchanged = before ? { key, modRevision: before.modRevision } : { key, absent: true as const };
  await state.transact(ctx, { if: [unchanged], then: [{ put: key, value: JSON.stringify(record) }] });
  await cache.refresh(ctx, key);
}

/** Rewrites a record as a later version would: with another schema and unknown fields. */
async function upgradeRecord(key: string): Promise<void> {
  const entry = await state.get(ctx, key);
  const { createdAt } = JSON.parse(entry?.value ?? '{}') as { createdAt?: string };
  await put(key, { schema: 2, createdAt, shape: 'of another time' });
}

async function everything(): Promise<unknown> {
  return (await state.range(ctx, keys.root)).entries;
}

it('a volume of a newer version is listed, all other calls fail with the reason, and its record stays unchanged', async () => {
  await service.create(ctx, 'old', {});
  await service.create(ctx, 'new', {});
  const { createdAt } = await service.get(ctx, 'new');
  await upgradeRecord(keys.volume('new'));
  const before = await everything();
  const effects = [...plane.effects];

  expect(await service.get(ctx, 'new')).toEqual({
    name: 'new',
    mountpoint: '',
    createdAt,
    status: { state: 'unreadable', error: expect.stringContaining(newer) as string },
  });
  expect(service.list().map(({ name }) => name)).toEqual(['old', 'new']);
  await expect(service.mount(ctx, 'new', 'id')).rejects.toThrow(newer);
  await expect(service.remove(ctx, 'new')).rejects.toThrow(newer);
  await expect(service.create(ctx, 'new', {})).rejects.toThrow(newer);
  await upkeep.reconcile(ctx);
  expect(await everything()).toEqual(before);
  expect(plane.effects).toEqual(effects);
});

it('a volume of a newer version is also shown if the cache does not have it yet', async () => {
  await service.create(ctx, 'here', {});
  const key = keys.volume('elsewhere');
  await state.transact(ctx, { if: [{ key, absent: true }], then: [{ put: key, value: '{"schema":3}' }] });
  expect(await service.get(ctx, 'elsewhere')).toMatchObject({
    name: 'elsewhere',
    createdAt: '1970-01-01T00:00:00.000Z',
    status: { state: 'unreadable' },
  });
});

it.each<['target' | 'attachment', (id: string) => string]>([
  ['target', (id) => keys.target(id)],
  ['attachment', (id) => keys.attachment(id)],
])(
  'a newer %s record is reported in the Status of its volume, which cannot be mounted or removed',
  async (_kind, keyOf) => {
    await service.create(ctx, 'db', {});
    const id = String((await service.get(ctx, 'db')).status.id);
    await upgradeRecord(keyOf(id));
    const before = await everything();
    expect(await service.get(ctx, 'db')).toMatchObject({
      status: { id, error: expect.stringContaining(newer) as string },
    });
    await expect(service.mount(ctx, 'db', 'id')).rejects.toThrow(newer);
    await expect(service.remove(ctx, 'db')).rejects.toThrow(newer);
    await upkeep.reconcile(ctx);
    expect(await everything()).toEqual(before);
  },
);

it('a cluster of a newer version gets no new volumes, but readable volumes still work', async () => {
  await service.create(ctx, 'db', {});
  await put(keys.cluster, { schema: 2 });
  const before = await everything();
  await expect(service.create(ctx, 'more', {})).rejects.toThrow(newer);
  await expect(recordCluster(ctx, state, { node: 'node-a', cluster: 'c' })).rejects.toThrow(newer);
  expect(await everything()).toEqual(before);
  expect(await service.mount(ctx, 'db', 'id')).toContain('/data');
});
