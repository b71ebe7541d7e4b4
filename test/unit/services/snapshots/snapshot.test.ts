/** The operation `snapshot` and the service, on two hosts in memory. */
import { beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest';
import { AppError } from '../../../../src/errors.js';
import type { FailPoint } from '../../../../src/lib/fail-points.js';
import type { SnapshotRequest } from '../../../../src/services/snapshots/snapshot-service.js';
import { keys } from '../../../../src/cluster/state/keys.js';
import type { OperationRecord } from '../../../../src/cluster/state/records.js';
import { ShortageError } from '../../../../src/volumes/space/snapshot-space.js';
import { type Node, NODES, SnapshotCluster } from '../../../fakes/services/snapshots/snapshot-cluster.js';
import { ctx } from '../../../fakes/volume-host.js';
import { eventually } from '../../../support/eventually.js';
import { snapshotFields } from '../../../../src/services/snapshots/volume-fields.js';

let cluster: SnapshotCluster;

beforeEach(async () => {
  cluster = await SnapshotCluster.start();
});

const worldOf = (node: Node) => cluster.hosts[node].plane.world;

async function mount(name: string, node: Node): Promise<void> {
  cluster.hosts[node].users = () => ['app'];
  await cluster.on(node, ({ service }) => service.mount(ctx, name, 'a'));
}

/** Returns the ID of the volume. */
async function create(name: string, storedOn: Node, mountedOn?: Node): Promise<string> {
  await cluster.on(storedOn, ({ service }) => service.create(ctx, name, {}));
  if (mountedOn) await mount(name, mountedOn);
  return cluster.plugin(storedOn).deps.records.volume(name)!.id;
}

function begin(request: Partial<SnapshotRequest> = {}, node: Node = 'two'): Promise<OperationRecord> {
  const whole = { volumes: ['db'], subject: 'db', kind: 'manual', ...request } as const;
  return cluster.on(node, ({ snapshots }) => snapshots.service.begin(ctx, whole));
}

const ended = ({ id }: OperationRecord, node: Node = 'two') =>
  cluster.on(node, ({ operations }) => operations.awaitEnd(ctx, id));
const take = async (request: Partial<SnapshotRequest> = {}) => ended(await begin(request));
const list = (volume = 'db') => cluster.on('two', ({ snapshots }) => snapshots.service.list(ctx, volume));
const names = async (volume = 'db') => (await list(volume)).map(({ name }) => name);
const remove = (name: string) =>
  cluster.on('two', ({ snapshots }) => snapshots.service.remove(ctx, 'db', name));
const record = () => cluster.on('one', ({ deps }) => deps.records.fetch(ctx, 'db'));

/** Runs the action once, before the first call of this route. */
function onceBefore(route: string, action: () => Promise<unknown> | undefined): void {
  cluster.beforeCall = async (name) => {
    if (name !== route) return;
    cluster.beforeCall = null;
    await action();
  };
}

function expectNothingLeft(): void {
  for (const node of NODES) {
    expect(worldOf(node).frozen.size).toBe(0);
    expect(worldOf(node).captures.size).toBe(0);
  }
}

/** Collects the steps of snapshots on both hosts, in their order. */
function recordSteps(): string[] {
  const steps: string[] = [];
  for (const node of NODES)
    vi.spyOn(cluster.hosts[node].plane.effects, 'push').mockImplementation((effect) => {
      const [step = ''] = effect.split(' ');
      if (['sync', 'freeze', 'capture', 'thaw', 'commit'].includes(step)) steps.push(`${step} ${node}`);
      return 0;
    });
  return steps;
}

describe('a snapshot', () => {
  it.each([
    ['on its own host', 'one', ['sync one', 'freeze one', 'capture one', 'thaw one', 'commit one']],
    ['on another host', 'two', ['sync two', 'freeze two', 'capture one', 'thaw two', 'commit one']],
    ['nowhere', undefined, ['capture one', 'commit one']],
  ] as const)(
    'of a volume that is mounted %s is committed after the thaw',
    async (_where, user, expected) => {
      await create('db', 'one', user);
      const steps = recordSteps();
      const operation = await take({ name: 'first' });
      expect(operation).toMatchObject({ state: 'succeeded', node: 'one' });
      expect(steps).toEqual(expected);
      const fileSystemBytes = user === undefined ? 0 : 2 ** 30;
      expect(await list()).toMatchObject([{ name: 'first', operation: operation.id, fileSystemBytes }]);
      expect((await record())?.reservation).toBeUndefined();
      expectNothingLeft();
    },
  );

  it('of several volumes freezes all before the first capture, and holds nobody for an unused one', async () => {
    await create('db', 'one', 'two');
    await create('files', 'two', 'one');
    await create('old', 'one');
    const steps = recordSteps();
    await take({ volumes: ['db', 'files', 'old'], name: 'all', kind: 'project', project: 'shop' });
    expect(steps.map((step) => step.split(' ')[0]).join(' ')).toBe(
      'sync sync freeze freeze capture capture thaw thaw capture commit commit commit',
    );
    for (const volume of ['db', 'files', 'old'])
      expect(await list(volume)).toMatchObject([{ name: 'all', kind: 'project', project: 'shop' }]);
  });

  it('of several volumes exists for none if one commit fails', async () => {
    await create('db', 'one', 'one');
    await create('files', 'two', 'two');
    cluster.beforeCall = async (route, node) => {
      if (route !== 'snapshot-commit' || node !== 'two') return;
      await eventually(async () => {
        expect(await names()).toEqual(['all']);
      });
      throw new AppError('no_space', 'the pool is full');
    };
    const operation = await take({ volumes: ['db', 'files'], name: 'all' });
    expect(operation).toMatchObject({ state: 'failed', error: 'the pool is full' });
    expect(await names('db')).toEqual([]);
    expect(await names('files')).toEqual([]);
    expectNothingLeft();
  });

  it('is refused with the amount that the pool of another host lacks', async () => {
    await create('db', 'one');
    const shortage = new ShortageError('the pool is full', 'default', 4096);
    vi.spyOn(cluster.plugin('one').deps.snapshotSpace, 'reserve').mockRejectedValueOnce(shortage);
    const check = () => cluster.on('two', ({ snapshots }) => snapshots.service.checkSpace(ctx, ['db']));
    await expect(check()).rejects.toMatchObject({ code: 'no_space', pool: 'default', missingBytes: 4096 });
    await check();
  });

  it('is queued, and gets a name of its own', async () => {
    await create('db', 'one', 'one');
    await create('files', 'two');
    const requests = [['db'], ['db', 'files'], ['files', 'db'], ['db']].map((volumes) => begin({ volumes }));
    const operations = await Promise.all(requests.map(async (begun) => ended(await begun)));
    expect(operations.map(({ state }) => state)).toEqual(Array(4).fill('succeeded'));
    expect(new Set(await names()).size).toBe(4);
    for (const name of await names()) expect(name).toMatch(/^\d{8}-\d{6}(-\d)?$/);
  });

  it('refuses a name that is wrong or taken, and changes nothing', async () => {
    await create('db', 'one', 'one');
    await expect(begin({ name: '../x' })).rejects.toMatchObject({ code: 'invalid_argument' });
    await expect(begin({ volumes: ['none'] })).rejects.toMatchObject({ code: 'not_found' });
    const { id } = await take({ name: 'first' });
    const steps = recordSteps();
    expect((await take({ name: 'first' })).error).toContain('volume db already has a snapshot first');
    expect(steps).toEqual([]);
    expect(await list()).toMatchObject([{ name: 'first', operation: id }]);
  });

  it('does not hold writers for longer than it may, but copies an unused volume', async () => {
    worldOf('one').sharesBlocks = false;
    await create('db', 'one');
    const estimate = () => cluster.on('one', ({ snapshots }) => snapshots.service.estimate(ctx, ['db']));
    expect(await estimate()).toEqual({ isInstant: false, copyBytes: 2 ** 30, holdMs: 0 });
    expect((await take({ maxHoldMs: 1000 })).state).toBe('succeeded');
    await mount('db', 'one');
    expect((await estimate()).holdMs).toBeGreaterThan(1000);
    const steps = recordSteps();
    expect((await take({ maxHoldMs: 1000 })).error).toContain(
      'would hold the writers of db for more than 1 s',
    );
    expect(steps).toEqual(['sync one']);
    expectNothingLeft();
  });

  it.each([
    ['lasts much longer than allowed', 1000, 6000, 'held the writers for much longer than expected'],
    ['makes no progress', undefined, 31_000, 'made no progress'],
  ])('thaws, and is not repeated, if its capture %s', async (_how, maxHoldMs, lateMs, message) => {
    await create('db', 'one', 'two');
    const now = performance.now.bind(performance);
    const clock = vi.spyOn(performance, 'now');
    onTestFinished(() => {
      clock.mockRestore();
    });
    onceBefore('snapshot-capture', () => {
      clock.mockImplementation(() => now() + lateMs);
      return new Promise(() => undefined);
    });
    expect((await take({ maxHoldMs })).error).toContain(message);
    expect(await names()).toEqual([]);
    expectNothingLeft();
  });

  it('thaws and leaves nothing when the pool becomes full in the freeze', async () => {
    await create('db', 'one', 'one');
    onceBefore('snapshot-capture', () => void (worldOf('one').fullPool = true));
    expect((await take()).state).toBe('failed');
    expect(await names()).toEqual([]);
    expect(cluster.events).toMatchObject([{ type: 'snapshot', action: 'fail', actorId: 'db' }]);
    expectNothingLeft();
  });

  it('is deleted again when it is canceled at its commit', async () => {
    await create('db', 'one', 'two');
    const begun = Promise.withResolvers<OperationRecord>();
    onceBefore('snapshot-commit', async () => {
      await cluster.plugin('two').operations.cancel(ctx, (await begun.promise).id);
    });
    begun.resolve(await begin());
    expect((await ended(await begun.promise)).state).toBe('canceled');
    expect(await names()).toEqual([]);
    expectNothingLeft();
  });
});

describe('a capture does not count', () => {
  /** Lets somebody write between the first capture and the end of its pause. */
  async function contentAfter(id: string, route: string, write: () => Promise<unknown> | undefined) {
    const world = worldOf('one');
    world.contents.set(id, 'torn');
    onceBefore(route, async () => {
      // Each attempt begins with a list. The next one can begin before the writer has returned.
      cluster.beforeCall = (name) => {
        if (name === 'snapshot-list') world.contents.set(id, 'whole');
      };
      await write();
    });
    expect((await take()).state).toBe('succeeded');
    expectNothingLeft();
    return world.snapshots.get(id)?.map(({ data }) => data.content);
  }

  it('if somebody has thawed', async () => {
    const id = await create('db', 'one', 'one');
    const thaw = () => void worldOf('one').frozen.delete(id);
    expect(await contentAfter(id, 'snapshot-capture', thaw)).toEqual(['whole']);
  });

  it('if another host has mounted the volume', async () => {
    const id = await create('db', 'one');
    expect(await contentAfter(id, 'snapshot-capture', () => mount('db', 'two'))).toEqual(['whole']);
  });

  it('if another host has taken the frozen volume over', async () => {
    const id = await create('db', 'one', 'one');
    const noteUse = () =>
      cluster.on('two', ({ deps }) =>
        deps.records.change(ctx, { name: 'db', id }, (now) => ({
          ...now,
          lastUse: { ...now.lastUse!, number: now.lastUse!.number + 1 },
        })),
      );
    expect(await contentAfter(id, 'snapshot-capture', noteUse)).toEqual(['whole']);
  });

  it('if a container has stopped, which does not fail', async () => {
    const id = await create('db', 'one', 'one');
    cluster.hosts.one.users = () => [];
    const stop = () => cluster.on('one', ({ service }) => service.unmount(ctx, 'db', 'a'));
    expect(await contentAfter(id, 'snapshot-capture', stop)).toEqual(['whole']);
  });
});

describe('a host that fails', () => {
  it('leaves one complete snapshot, wherever a plugin is killed', async () => {
    await create('db', 'one', 'two');
    await create('files', 'two', 'one');
    const volumes = ['db', 'files'];
    const points: [Node, FailPoint][] = [];
    for (const node of NODES)
      cluster.hosts[node].atPoint = (point) => point.includes('snapshot') && points.push([node, point]) < 0;
    await take({ volumes });
    expect(points.length).toBeGreaterThan(10);

    for (const [node, point] of points.splice(0)) {
      for (const other of NODES) cluster.hosts[other].atPoint = null;
      const survivor = node === 'one' ? 'two' : 'one';
      cluster.hosts[node].atPoint = (reached) => reached === point;
      const restarted = cluster.plugin(node).died.then(() => {
        cluster.hosts[node].atPoint = null;
        // The attempts must not be used up before the plugin is back.
        cluster.beforeCall = (route) => (route === 'snapshot-list' ? restarted : undefined);
        return cluster.startPlugin(node);
      });
      const operation = await ended(await begin({ volumes }, survivor), survivor);
      await restarted;
      expect(node).toEqual(node);
      expect(point).toEqual(point);
      expect(operation.error).toBe('');
      const own = await Promise.all(
        volumes.map(async (volume) => (await list(volume)).filter((one) => one.operation === operation.id)),
      );
      expect(own.map(({ length }) => length)).toEqual([1, 1]);
      expect(own[0]?.[0]?.createdAt).toBe(own[1]?.[0]?.createdAt);
      expectNothingLeft();
    }
  });

  it('is named if it has the data', async () => {
    await create('db', 'one');
    cluster.away.add('one');
    for (const call of [begin, list])
      await expect(call()).rejects.toThrow('the plugin on host one, which has its data, does not run');
  });

  it('is named if it uses the volume, and the volume does not stay reserved', async () => {
    await create('db', 'one', 'two');
    cluster.plugin('two').die();
    const errorOfNext = async () => (await ended(await begin({}, 'one'), 'one')).error;
    expect(await errorOfNext()).toBe('cannot reach host two. No snapshot was taken: try again later');
    cluster.away.add('two');
    expect(await errorOfNext()).toContain('the plugin on host two, which uses it, does not run');
    expect((await record())?.reservation).toBeUndefined();
  });
});

describe('the snapshots of a volume', () => {
  const summary = async () => snapshotFields.of((await record())!).snapshots;

  it('show in its record and in the journal', async () => {
    await create('db', 'one');
    for (const name of ['first', 'second']) await take({ name });
    expect(await summary()).toMatchObject({ count: 2, newest: 'second' });
    const view = await cluster.on('one', ({ service }) => service.get(ctx, 'db'));
    expect(view.status).toMatchObject({ snapshots: 2, lastSnapshot: 'second' });
    await remove('second');
    expect(await summary()).toMatchObject({ count: 1, newest: 'first' });
    await remove('first');
    expect(await summary()).toBeUndefined();
    await expect(remove('first')).rejects.toThrow('volume db has no snapshot first');
    expect(cluster.events.map(({ action, actorId }) => `${action} ${actorId}`)).toEqual([
      'create db@first',
      'create db@second',
      'destroy db@second',
      'destroy db@first',
    ]);
  });

  it('stay when older records are restored, and the record is corrected', async () => {
    await create('db', 'one');
    const old = (await record())!;
    await take({ name: 'first' });
    await cluster.on('two', ({ deps }) => deps.records.change(ctx, old, () => old));
    expect(await names()).toEqual(['first']);
    await eventually(async () => {
      const entry = await cluster.memory.get(ctx, keys.volume('db'));
      expect(JSON.parse(entry!.value)).toMatchObject({ snapshots: { count: 1, newest: 'first' } });
    });
  });

  it('are counted again after a crash between a removal and its record', async () => {
    await create('db', 'one');
    await take({ name: 'first' });
    cluster.hosts.one.atPoint = (point) => point === 'after snapshot delete';
    await expect(remove('first')).rejects.toThrow('cannot reach host one');
    await cluster.startPlugin('one');
    await cluster.on('one', ({ snapshots }) => snapshots.summaries.check(ctx));
    expect(await summary()).toBeUndefined();
  });

  it('cannot be removed while another kind of operation has the volume', async () => {
    await create('db', 'one');
    await take({ name: 'first' });
    const reservation = { operation: 'other', kind: 'rollback', node: 'one', hold: 'none' } as const;
    const volume = (await record())!;
    await cluster.on('one', ({ deps }) => deps.records.reservations.reserve(ctx, [volume], reservation));
    await expect(remove('first')).rejects.toThrow('volume db is busy with a rollback on host one');
    expect(await names()).toEqual(['first']);
  });

  it('are all listed in the order in which they were taken, also thousands after the clock was set back', async () => {
    const id = await create('db', 'one');
    await take({ name: 'first' });
    const [first] = worldOf('one').snapshots.get(id)!;
    const createdAt = '2999-01-01T00:00:00.000Z';
    const many = Array.from({ length: 2000 }, (_, index) => ({
      ...first!,
      snapshot: { ...first!.snapshot, name: `s${String(index)}`, sequence: index + 1, createdAt },
    }));
    worldOf('one').snapshots.set(id, many);
    await take({ name: 'last' });
    expect(await names()).toEqual([...many.map(({ snapshot }) => snapshot.name), 'last']);
    expect(await summary()).toMatchObject({ count: 2001, newest: 'last' });
  });
});
