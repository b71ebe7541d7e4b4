/** The operation `resize` on two hosts in memory. Host one stores the volume, and host two asks. */
import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import type { FailPoint } from '../../../src/lib/fail-points.js';
import { beginResize, resizeKind } from '../../../src/operations/resize.js';
import { keys } from '../../../src/cluster/state/keys.js';
import { type OperationRecord, records } from '../../../src/cluster/state/records.js';
import type { State } from '../../../src/cluster/state/state.js';
import type { VolumeDeps } from '../../../src/volumes/deps.js';
import { withActiveReplica } from '../../../src/volumes/records/volume.js';
import { createMemoryState } from '../../fakes/memory-state.js';
import { createVolumeHost, ctx, type VolumeHost, type VolumeProcess } from '../../fakes/volume-host.js';
import { stub } from '../../support/stub.js';

const GIB = 2 ** 30;

let memory: State;
let hosts: Record<'one' | 'two', VolumeHost>;
let one: VolumeProcess;
let two: VolumeProcess;
let depsOfOne: VolumeDeps;
let depsOfTwo: VolumeDeps;
let unavailableMs: number;

async function startOne(): Promise<void> {
  one = await hosts.one.start();
  await one.call(() => {
    one.upkeep.follow(ctx);
    return one.upkeep.reconcile(ctx);
  });
}

beforeEach(async () => {
  [memory, unavailableMs] = [createMemoryState(), 0];
  const hostOf = (node: string) =>
    createVolumeHost('auto', { node, memory, unavailableMs: () => unavailableMs });
  hosts = { one: hostOf('one'), two: hostOf('two') };
  hosts.one.kinds = (deps) => {
    depsOfOne = deps;
    const followGrowth = (name: string) => {
      one.upkeep.followGrowth(name);
    };
    return [resizeKind({ ...deps, upkeep: stub({ followGrowth }) })];
  };
  hosts.two.kinds = (deps) => {
    depsOfTwo = deps;
    return [];
  };
  for (const id of ['one', 'two']) {
    const facts = { hostname: id, address: '127.0.0.1', engineVersion: '', pluginVersion: '' };
    const value = records.node.encode({ schema: 1, id, ...facts, pools: {}, labels: {} });
    await memory.transact(ctx, { if: [], then: [{ put: keys.node(id), value }] });
  }
  await startOne();
  two = await hosts.two.start();
});

afterEach(async () => {
  for (const plugin of [one, two]) plugin.die();
  for (const host of Object.values(hosts)) await host.close();
  await memory.close();
});

const begin = (size: string, name = 'db') =>
  beginResize(ctx, { ...depsOfTwo, upkeep: two.upkeep, operations: two.operations }, name, size);

function ended({ id }: OperationRecord): Promise<OperationRecord> {
  const read = async () => {
    const operation = await two.operations.get(ctx, id);
    return operation.state !== 'running' && operation;
  };
  return vi.waitUntil(read, { timeout: 20_000, interval: 10 });
}

const resize = async (size: string) => ended(await begin(size));

/** Creates the volume with its file system, and leaves it mounted. */
async function createMounted(options: Readonly<Record<string, string>> = {}): Promise<void> {
  await one.call(() => one.service.create(ctx, 'db', options));
  hosts.one.users = () => ['app'];
  await one.call(() => one.service.mount(ctx, 'db', 'a'));
}

async function createUnused(options: Readonly<Record<string, string>> = {}): Promise<void> {
  await createMounted(options);
  hosts.one.users = () => [];
  await one.call(() => one.service.unmount(ctx, 'db', 'a'));
}

/** The sizes of the data and of its file system, in GiB. */
function sizes(): number[] {
  const { backing, fileSystemBytes } = hosts.one.plane.world;
  return [...backing.values(), ...fileSystemBytes.values()].map((bytes) => bytes / GIB);
}

it.each(['ext4', 'xfs'])('mounts an %s that nobody uses to grow it, and frees it again', async (fs) => {
  await createUnused({ fs });
  expect(await resize('2G')).toMatchObject({ state: 'succeeded', remarks: [] });
  expect(sizes()).toEqual([2, 2]);
  expect(hosts.one.plane.world.devices.size).toBe(0);
});

it('says that an ext4 in use grows at its next mount, and grows it when it is repeated without users', async () => {
  await createMounted();
  const { state, remarks } = await resize('2G');
  expect(state).toBe('succeeded');
  expect(sizes()).toEqual([2, 1]);
  expect(remarks.join('; ')).toMatch(/^volume db: .*grows at its next mount.*CAP_SYS_RESOURCE$/);
  hosts.one.users = () => [];
  await one.call(() => one.service.unmount(ctx, 'db', 'a'));
  expect(await resize('2G')).toMatchObject({ state: 'succeeded', remarks: [] });
  expect(sizes()).toEqual([2, 2]);
});

it('a repeated create accepts a smaller size after a growth, but not after another change of the data', async () => {
  const createSmaller = () => one.call(() => one.service.create(ctx, 'db', { size: '500M' }));
  await createUnused();
  const volume = (await depsOfTwo.records.fetch(ctx, 'db'))!;
  hosts.one.plane.world.generations.set(volume.id, 2);
  await depsOfTwo.records.change(ctx, volume, (now) => withActiveReplica(now, { generation: 2 }));
  await expect
    .poll(() => depsOfOne.records.volume('db')?.replicas[0].generation, { timeout: 20_000 })
    .toBe(2);
  await expect(createSmaller()).rejects.toThrow('already exists with other options');
  await resize('2G');
  await createSmaller();
});

it('refuses a wrong request, and changes nothing', async () => {
  await createUnused();
  await expect(begin('500M')).rejects.toThrow(/has 1 GiB, and cannot shrink to 500 MiB.*cp -a/);
  for (const size of ['big', '-1G', '65T'])
    await expect(begin(size)).rejects.toMatchObject({ code: 'invalid_argument' });
  await expect(begin('2G', 'other')).rejects.toMatchObject({ code: 'not_found' });
  unavailableMs = 1000;
  await expect(begin('2G')).rejects.toThrow(/the plugin on host one, which has its data, does not run/);
  expect(await two.operations.list(ctx)).toEqual([]);
  expect(sizes()).toEqual([1, 1]);
});

it('fails with the reason if the pool is full, or if the data is lost', async () => {
  await createUnused();
  const { world } = hosts.one.plane;
  world.fullPool = true;
  expect(await resize('2G')).toMatchObject({
    state: 'failed',
    error: 'volume db cannot grow to 2 GiB: pool default is full',
  });
  expect(sizes()).toEqual([1, 1]);
  world.fullPool = false;
  world.backing.clear();
  expect(await resize('2G')).toMatchObject({
    state: 'failed',
    error: expect.stringContaining('missing') as string,
  });
});

it('of two resizes at once, the volume gets the size of the largest one that succeeds', async () => {
  await createMounted({ fs: 'xfs' });
  const asked = [3, 2];
  const results = await Promise.allSettled(asked.map((gib) => resize(`${String(gib)}G`)));
  const outcomes = results.map((result) =>
    result.status === 'rejected' ? String(result.reason) : result.value.error || result.value.state,
  );
  for (const outcome of outcomes) expect(outcome).toMatch(/^succeeded$|is busy with a resize|cannot shrink/);
  const largest = asked[outcomes.indexOf('succeeded')];
  expect(sizes()).toEqual([largest, largest]);
});

const steps = ['checking the data', 'extending the data', 'extending the file system'];

it.each<FailPoint>([
  ...steps.flatMap((step): FailPoint[] => [`before resize: ${step}`, `after resize: ${step}`]),
  'after growReplica',
  'after growBeforeMount',
  'after mountFileSystem',
])('goes on after the plugin was killed %s', async (point) => {
  await createUnused();
  hosts.one.atPoint = (reached) => reached === point;
  const operation = await begin('2G');
  await one.died;
  hosts.one.atPoint = null;
  await startOne();
  expect(await ended(operation)).toMatchObject({ state: 'succeeded', remarks: [] });
  expect(sizes()).toEqual([2, 2]);
  expect(hosts.one.plane.world.devices.size).toBe(0);
});
