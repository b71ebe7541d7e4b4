/**
 * Moves on two hosts in memory: what they do, and what they refuse. faults.test.ts has crashes and older
 * records.
 */
import { beforeEach, expect, it, vi } from 'vitest';
import { COPIED } from '../../../../src/services/moves/moves.js';
import { keys } from '../../../../src/cluster/state/keys.js';
import { newOperationRecord } from '../../../../src/cluster/state/operation-record.js';
import { records, type VolumeRecord } from '../../../../src/cluster/state/records.js';
import { MoveCluster } from '../../../fakes/services/moves/move-cluster.js';
import { ctx } from '../../../fakes/volume-host.js';

let cluster: MoveCluster;
let id: string;

beforeEach(async () => {
  cluster = await MoveCluster.start();
  await cluster.create('one', 'db', 'first');
  id = (await cluster.read('db'))!.id;
});

const passesOn = (node: 'one' | 'two') =>
  cluster.hosts[node].plane.effects.filter((one) => one.startsWith('receive'));

/** Holds the next pass until the result is called. Resolves when the pass has begun. */
async function holdPass(begin: () => Promise<unknown>): Promise<() => void> {
  const [reached, released] = [Promise.withResolvers<undefined>(), Promise.withResolvers<undefined>()];
  cluster.beforeCall = async (route) => {
    if (route !== 'replica-offer') return;
    reached.resolve(undefined);
    await released.promise;
  };
  await begin();
  await reached.promise;
  return () => {
    released.resolve(undefined);
  };
}

it('moves an unused volume with its snapshots in one pass, and leaves nothing behind', async () => {
  await cluster.snapshot('old', 'db');
  await cluster.write('db', 'second');
  expect(await cluster.move()).toMatchObject({
    state: 'succeeded',
    remarks: ['volume db is in pool default of host two now'],
  });
  const volume = await cluster.read('db');
  expect(volume).toMatchObject({ id, snapshots: { count: 1 } });
  expect(volume?.replicas).toMatchObject([{ node: 'two', state: 'ready', generation: 2 }]);
  expect(volume?.reservation).toBeUndefined();
  expect(cluster.partsOf(id)).toEqual(['two: data', 'two: target', 'two: @old']);
  expect(await cluster.contentOf('db')).toBe('second');
  expect(passesOn('two')).toEqual([`receiveLast ${id}`]);
  expect(cluster.events).toContainEqual(
    expect.objectContaining({ type: 'volume', action: 'move', actorId: 'db' }),
  );
  await cluster.run('one', 'app', 'db');
  expect(cluster.worldOf('one').devices.get(id)?.kind).toBe('iscsi');
});

it('keeps all that describes a snapshot, because retention decides by it', async () => {
  await cluster.snapshot('old', 'db');
  const taken = cluster.worldOf('one').snapshots.get(id)![0]!;
  const exchangedWith = { name: 'older', fileSystemBytes: 1024 };
  const snapshot = { ...taken.snapshot, dataBytes: 4096, exchangedWith };
  cluster.worldOf('one').snapshots.set(id, [{ ...taken, snapshot }]);
  await cluster.move();
  expect(cluster.worldOf('two').snapshots.get(id)).toMatchObject([
    { snapshot: { name: 'old', dataBytes: 4096, exchangedWith } },
  ]);
});

it('refuses a pool in which the schedule would take no snapshot, unless it skips already', async () => {
  const change = (changes: Partial<VolumeRecord>) =>
    cluster.on('one', ({ deps }) =>
      deps.records.change(ctx, { name: 'db', id }, (now) => ({ ...now, ...changes })),
    );
  await change({ snapshotSchedule: 'daily:7' });
  cluster.worldOf('two').sharesBlocks = false;
  const { state, error } = await cluster.move();
  expect(state).toBe('failed');
  expect(error).toMatch(/the schedule of volume db would take none.*volume update db -o snapshots=none/);
  expect(passesOn('two')).toEqual([]);
  await change({ snapshotSkip: { at: '2026-03-01T01:00:00Z', reason: 'too slow' } });
  expect(await cluster.move()).toMatchObject({ state: 'succeeded' });
});

it('moves a volume back to a host that it has left', async () => {
  await cluster.move();
  await cluster.write('db', 'second');
  expect(await cluster.move({ node: 'one' })).toMatchObject({ state: 'succeeded' });
  expect(await cluster.contentOf('db')).toBe('second');
  expect(cluster.partsOf(id)).toEqual(['one: data', 'one: target']);
  expect((await cluster.read('db'))?.replicas).toMatchObject([{ node: 'one', generation: 3 }]);
});

it('lets the scheduler choose another host, but no drained one', async () => {
  expect(await cluster.move({ node: undefined })).toMatchObject({ state: 'succeeded', node: 'two' });
  const value = records.nodeSettings.encode({ schema: 1, labels: {}, drained: true });
  await cluster.memory.transact(ctx, { if: [], then: [{ put: keys.nodeSettings('one'), value }] });
  await vi.waitUntil(() => cluster.plugin('two').deps.records.isDrained('one'), { timeout: 20_000 });
  await expect(cluster.beginMove({ node: undefined })).rejects.toThrow(
    'cannot move volume db: host one is drained',
  );
});

it('has nothing to do for a volume that is there already', async () => {
  const request = { volume: 'db', node: 'ONE', restart: false };
  expect(await cluster.on('two', () => cluster.moves('two').begin(ctx, request))).toBeNull();
});

it.each([
  [{ volume: 'nothing' }, 'volume nothing does not exist'],
  [{ node: 'three' }, 'there is no host "three" in the cluster; the hosts are: one, two'],
  [{ pool: 'fast' }, 'host two has no pool fast'],
  [{ node: undefined, pool: '../x' }, 'host one has no pool "../x". Its pools are: default'],
])('refuses %o, and records nothing', async (request, text) => {
  await expect(cluster.beginMove(request)).rejects.toThrow(text);
  expect(await cluster.operations()).toEqual([]);
});

it('refuses to move from or to a host that is unavailable', async () => {
  cluster.away.add('one').add('two');
  await expect(cluster.beginMove({}, 'two')).rejects.toThrow('its data is on host one, which is unavailable');
  await expect(cluster.beginMove({}, 'one')).rejects.toThrow('host two has been unavailable');
});

it('refuses a volume in use, with the names of its containers', async () => {
  await cluster.run('two', 'app', 'db');
  await expect(cluster.beginMove()).rejects.toThrow('volume db is in use by app on host two');
});

it('only says what a move would do in its plan, and refuses the same', async () => {
  await cluster.run('two', 'app', 'db');
  const plan = (node: string, restart: boolean) =>
    cluster.on('one', () => cluster.moves('one').plan(ctx, { volume: 'db', node, restart }));
  expect(await plan('two', true)).toEqual({ host: 'two', pool: 'default', stopped: ['app'] });
  expect(await plan('one', true)).toBeNull();
  await expect(plan('two', false)).rejects.toThrow('volume db is in use by app');
  expect(await cluster.operations()).toEqual([]);
});

it('lets no container start during its only pass, and follows a repeated request', async () => {
  const release = await holdPass(() => cluster.beginMove());
  const [move] = await cluster.operations();
  await expect(cluster.run('one', 'app', 'db')).rejects.toThrow('is busy with a move on host one');
  expect((await cluster.beginMove({}, 'one')).id).toBe(move?.id);
  await expect(cluster.beginMove({ pool: 'other' })).rejects.toThrow('is busy with a move');
  release();
  expect(await cluster.ended(move!)).toMatchObject({ state: 'succeeded' });
});

it('moves once if two hosts begin at the same time', async () => {
  const begun = await Promise.all([cluster.beginMove({}, 'one'), cluster.beginMove({}, 'two')]);
  for (const move of begun) expect(await cluster.ended(move)).toMatchObject({ state: 'succeeded' });
  expect(passesOn('two').length).toBe(1);
  expect(cluster.partsOf(id)).toEqual(['two: data', 'two: target']);
});

it.each(['one', 'two'] as const)(
  'stops a container on host %s only for the changes since a first pass',
  async (node) => {
    await cluster.run(node, 'app', 'db');
    cluster.whileStopping = async () => {
      cluster.actions.push(...passesOn('two'));
      await cluster.write('db', 'last words');
    };
    expect(await cluster.move({ restart: true })).toMatchObject({ state: 'succeeded' });
    expect(cluster.actions).toEqual(['stop app', `receive ${id}`, 'start app']);
    expect(await cluster.contentOf('db')).toBe('last words');
    expect(cluster.running()).toEqual(['app']);
    expect(cluster.worldOf(node).devices.get(id)?.kind).toBe(node === 'two' ? 'direct' : 'iscsi');
  },
);

it('is canceled while containers are stopped: they run again, and the new host keeps nothing', async () => {
  await cluster.run('one', 'app', 'db');
  cluster.whileStopping = async () => {
    const [move] = await cluster.operations();
    await cluster.on('two', ({ operations }) => operations.cancel(ctx, move!.id));
  };
  expect(await cluster.move({ restart: true })).toMatchObject({ state: 'canceled' });
  expect(cluster.running()).toEqual(['app']);
  expect(cluster.partsOf(id)).toEqual(['one: data', 'one: target']);
  expect((await cluster.read('db'))?.replicas).toMatchObject([{ node: 'one', generation: 1 }]);
});

it.each(['first', 'last'])(
  'fails if the new pool is full in the %s pass, and the container runs',
  async (pass) => {
    await cluster.run('one', 'app', 'db');
    const world = cluster.worldOf('two');
    world.fullPool = pass === 'first';
    cluster.whileStopping = () => Promise.resolve(void (world.fullPool = true));
    const { state, error } = await cluster.move({ restart: true });
    expect(state).toBe('failed');
    expect(error).toEqual(expect.stringContaining('pool default'));
    expect(cluster.actions).toEqual(pass === 'first' ? [] : ['stop app', 'start app']);
    expect(cluster.running()).toEqual(['app']);
    expect(cluster.partsOf(id)).toEqual(['one: data', 'one: target']);
  },
);

it('creates the pool "instant" where the user names it, and fails if that host cannot have it', async () => {
  cluster.instantPool.failure = new Error('the disk is too small');
  for (const node of [undefined, 'two'])
    await expect(cluster.beginMove({ node, pool: 'instant' })).rejects.toThrow('the disk is too small');
  expect(cluster.instantPool.askedHosts).toEqual(['one', 'two']);
});

it('creates no pool "instant" for a move that is refused', async () => {
  await cluster.run('one', 'app', 'db');
  await expect(cluster.beginMove({ node: undefined, pool: 'instant' })).rejects.toThrow('is in use by app');
  expect(cluster.instantPool.askedHosts).toEqual([]);
});

it('moves a volume out of a full pool', async () => {
  cluster.worldOf('one').fullPool = true;
  expect(await cluster.move()).toMatchObject({ state: 'succeeded' });
});

it('fails instead of waiting if the data is lost', async () => {
  cluster.worldOf('one').backing.delete(id);
  const { state, error } = await cluster.move();
  expect(state).toBe('failed');
  expect(error).toEqual(expect.stringContaining('is missing'));
});

it('waits after its first pass for an operation that stops the containers itself', async () => {
  await cluster.run('one', 'app', 'db');
  const other = newOperationRecord({
    kind: 'test',
    subject: 'shop',
    volumes: [],
    node: 'three',
    parameters: {},
  });
  const host = (await cluster.memory.get(ctx, keys.node('two')))!.value.replaceAll('"two"', '"three"');
  await cluster.memory.transact(ctx, { if: [], then: [{ put: keys.node('three'), value: host }] });
  const put = (step: string) =>
    cluster.memory.transact(ctx, {
      if: [],
      then: [{ put: keys.operation(other.id), value: records.operation.encode({ ...other, step }) }],
    });
  await put('copying');
  const move = await cluster.beginMove({ parent: { id: other.id, child: 'db', step: 'stopped' } });
  await cluster.on('two', ({ operations }) => operations.awaitStep(ctx, { id: move.id, step: COPIED }));
  expect(passesOn('two')).toEqual([`receive ${id}`]);
  expect(cluster.running()).toEqual(['app']);
  await cluster.write('db', 'last words');
  await cluster.stop('app');
  await put('stopped');
  expect(await cluster.ended(move)).toMatchObject({ state: 'succeeded' });
  expect(await cluster.contentOf('db')).toBe('last words');
  expect(cluster.actions).toEqual([]);
});
