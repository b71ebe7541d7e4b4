/** Volumes that one host requests and another host creates, with each host's data plane in memory. */
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { AppError } from '../../../../src/errors.js';
import { keys } from '../../../../src/cluster/state/keys.js';
import { createMemoryState } from '../../../fakes/memory-state.js';
import { records } from '../../../../src/cluster/state/records.js';
import type { State } from '../../../../src/cluster/state/state.js';
import { waitUntilCreated } from '../../../../src/volumes/requests/creation.js';
import type { ConnectedDeps } from '../../../../src/volumes/connected-deps.js';
import { createVolumeHost, ctx, type VolumeHost, type VolumeProcess } from '../../../fakes/volume-host.js';
import { eventually } from '../../../support/eventually.js';
import { sleep } from '../../../support/exec.js';
import { stub } from '../../../support/stub.js';

const GiB = 2 ** 30;
const names = ['one', 'two', 'three'] as const;
type Name = (typeof names)[number];

let memory: State;
let hosts: Readonly<Record<Name, VolumeHost>>;
let running: Record<Name, VolumeProcess>;
const away = new Set<string>();

beforeEach(async () => {
  memory = createMemoryState();
  away.clear();
  const unavailableMs = (node: string) => (away.has(node) ? 1000 : 0);
  const host = async (node: Name) => {
    await recordNode(node, 100 * GiB);
    return createVolumeHost('iscsi', { node, memory, unavailableMs });
  };
  hosts = { one: await host('one'), two: await host('two'), three: await host('three') };
  running = { one: await start('one'), two: await start('two'), three: await start('three') };
});

afterEach(async () => {
  for (const host of Object.values(hosts)) await host.close();
  await memory.close();
});

async function recordNode(node: Name, freeBytes: number, hostname = `${node}-host`): Promise<void> {
  const value = records.node.encode({
    schema: 1,
    id: node,
    hostname,
    address: '127.0.0.1',
    engineVersion: '',
    pluginVersion: '',
    labels: { name: node },
    pools: { default: { sizeBytes: 100 * GiB, freeBytes } },
  });
  await memory.transact(ctx, { if: [], then: [{ put: keys.node(node), value }] });
}

async function start(node: Name): Promise<VolumeProcess> {
  const process = await hosts[node].start();
  await process.call(() => {
    process.upkeep.follow(ctx);
    return process.upkeep.reconcile(ctx, 'urgent');
  });
  return process;
}

/** Requests a volume on host one. */
const create = (name: string, options: Record<string, string>) =>
  running.one.call(() => running.one.service.create(ctx, name, options));

const stored = () => names.map((name) => hosts[name].plane.world.backing.size);

async function expectNothingLeft(): Promise<void> {
  for (const name of names) await running[name].call(() => running[name].upkeep.reconcile(ctx));
  const { entries } = await memory.range(ctx, keys.root);
  expect(entries.map(({ key }) => key).filter((key) => !key.startsWith(keys.nodes))).toEqual([]);
  expect(stored()).toEqual([0, 0, 0]);
  expect(names.map((name) => hosts[name].plane.world.targets.size)).toEqual([0, 0, 0]);
}

describe('a volume for another host', () => {
  it.each([
    { node: 'two' },
    { node: 'TWO-host' },
    { constraint: 'name==two' },
    { 'constraint:name': '=two' },
  ])('is created there when requested with %j', async (options) => {
    await create('db', options);
    expect(stored()).toEqual([0, 1, 0]);
    // A repeated create ignores the placement.
    await create('db', {});
    await running.one.call(() => running.one.service.remove(ctx, 'db'));
    await expectNothingLeft();
  });

  it('is created on the right one of two hosts with one name', async () => {
    await recordNode('two', 100 * GiB, 'web');
    await recordNode('three', 10 * GiB, 'web');
    await expect(create('db', { node: 'four' })).rejects.toThrow(/the hosts are: .*web-thre\b/);
    await create('db', { node: 'web-thre' });
    expect(stored()).toEqual([0, 0, 1]);
  });

  it('is rejected with one line for each host if that host is unavailable, and leaves nothing behind', async () => {
    away.add('two');
    await expect(create('db', { node: 'two' })).rejects.toThrow(
      /no host can store volume db \(1 GiB in pool default\):\n  two-host: has been unavailable for 1 s$/,
    );
    await expect(create('db', { node: 'four' })).rejects.toThrow('there is no host four in the cluster');
    await expectNothingLeft();
  });

  it('is created on the next host if that host fails, and leaves nothing on the first', async () => {
    await recordNode('one', 10 * GiB);
    await recordNode('three', 20 * GiB);
    hosts.two.atPoint = (point) => {
      if (point === 'after updateTarget') throw new AppError('no_space', 'pool default is full');
      return false;
    };
    await create('db', { strategy: 'spread' });
    expect(stored()[2]).toBe(1);
    await running.two.call(() => running.two.upkeep.reconcile(ctx));
    expect(stored()).toEqual([0, 0, 1]);
    await running.one.call(() => running.one.service.remove(ctx, 'db'));
    await expectNothingLeft();
  });

  it('is rejected with the reason if the only possible host fails', async () => {
    // The fault lasts, because the host may try again before the caller hears of the failure.
    hosts.two.plane.world.fullPool = true;
    await expect(create('db', { node: 'two' })).rejects.toThrow('two-host: pool default is full');
    await expectNothingLeft();
    hosts.two.plane.world.fullPool = false;
    await create('db', { node: 'two' });
    expect(stored()).toEqual([0, 1, 0]);
  });
});

it.each([
  'before createReplica',
  'after createReplica',
  'before updateTarget',
  'after updateTarget',
  'before markReady',
])(
  'if a host dies %s, another host creates the volume, and the first one deletes its files later',
  async (point) => {
    hosts.two.atPoint = (reached) => reached === point;
    const made = create('db', { constraint: 'name!=one', strategy: 'spread', affinity: 'volume!=x' });
    // The volume's name decides which of the two equal hosts is first.
    const first = await Promise.race([running.two.died.then(() => 'died'), made.then(() => 'made')]);
    away.add('two');
    await made;
    expect(stored()[2]).toBe(1);
    hosts.two.atPoint = null;
    away.delete('two');
    running.two = await start('two');
    await running.one.call(() => running.one.service.remove(ctx, 'db'));
    await expectNothingLeft();
    expect(first).toMatch(/died|made/);
  },
);

it('a host that dies after requesting a volume gets it when it repeats the request', async () => {
  hosts.one.atPoint = (reached) => reached === 'after record write';
  void create('db', { node: 'two' });
  await running.one.died;
  hosts.one.atPoint = null;
  running.one = await start('one');
  await create('db', { node: 'two' });
  expect(stored()).toEqual([0, 1, 0]);
});

it('hosts that request the same name at once get one volume', async () => {
  const ask = (name: Name, node: Name) =>
    running[name].call(() => running[name].service.create(ctx, 'db', { node }));
  await Promise.all([ask('one', 'two'), ask('two', 'three'), ask('three', 'one')]);
  expect(stored().reduce((sum, count) => sum + count)).toBe(1);
});

it('many creates at once are spread evenly over the hosts', async () => {
  const volumes = Array.from({ length: 99 }, (_, number) => `v${String(number)}`);
  await Promise.all(volumes.map((name) => create(name, { strategy: 'spread', size: '100M' })));
  await eventually(() => {
    expect(stored()).toEqual([33, 33, 33]);
  });
});

describe('a volume that is ready', () => {
  it('is kept even if the requesting host gives up at the moment when the storing host finishes the creation', async () => {
    hosts.two.atPoint = (reached) => reached === 'before markReady';
    const asked = create('db', { node: 'two' }).catch((reason: unknown) => reason);
    await running.two.died;
    hosts.two.atPoint = null;
    running.two = await start('two');
    // Its host counts as away but still finishes: both hosts write the same record.
    away.add('two');
    await asked;
    away.clear();
    await create('db', { node: 'two' });
    const { status } = await running.one.call(() => running.one.service.get(ctx, 'db'));
    expect(hosts.two.plane.world.backing.has(status.id ?? '')).toBe(true);
    await running.two.call(() => running.two.upkeep.reconcile(ctx));
    expect(hosts.two.plane.world.backing.has(status.id ?? '')).toBe(true);
  });

  it('is not removed by a host that was frozen while creating a volume of the same name', async () => {
    let goOn: (() => void) | null = null;
    const { promise: frozen, resolve: isFrozen } = Promise.withResolvers<undefined>();
    const thawed = new Promise<void>((resolve) => (goOn = resolve));
    hosts.one.pause = async () => {
      if (hosts.one.plane.world.backing.size === 0) return;
      isFrozen(undefined);
      await thawed;
    };
    const slow = create('db', {}).catch((reason: unknown) => reason);
    await frozen;
    away.add('one');
    const process = running.two;
    await process.call(() => process.service.create(ctx, 'db', { node: 'three' }));
    away.clear();
    hosts.one.pause = null;
    (goOn as (() => void) | null)?.();
    await slow;
    await running.one.call(() => running.one.upkeep.reconcile(ctx));
    expect(stored()).toEqual([0, 0, 1]);
    const { status } = await process.call(() => process.service.get(ctx, 'db'));
    expect(status.state).toBe('ready');
    expect(status.node).toBe('three');
  });
});

it('if two hosts request the same volume and the chosen host is full, the next host creates one volume for both', async () => {
  hosts.two.plane.failAt(0, 'before', new AppError('no_space', 'pool default is full'));
  const options = { constraint: 'name!=one,name==~two' };
  const { three } = running;
  await Promise.all([create('db', options), three.call(() => three.service.create(ctx, 'db', options))]);
  await running.two.call(() => running.two.upkeep.reconcile(ctx));
  expect(stored().reduce((sum, count) => sum + count)).toBe(1);
});

it('a host that is still creating a volume does not mark a newer volume of the same name as ready', async () => {
  let replacing: Promise<void> | null = null;
  const replace = async () => {
    const { entries } = await memory.range(ctx, keys.volumes);
    const former = records.volume.decode(entries[0]!.key, entries[0]!.value);
    const { key, value } = (await memory.get(ctx, keys.target(former.id)))!;
    const target = records.target.decode(key, value);
    const next = { ...former, id: 'v999999999' };
    await memory.transact(ctx, {
      if: [],
      then: [
        { put: keys.volume('db'), value: records.volume.encode(next) },
        { delete: key },
        { put: keys.target(next.id), value: records.target.encode({ ...target, volumeId: next.id }) },
      ],
    });
    await sleep(50);
  };
  hosts.two.pause = () => replacing ?? Promise.resolve();
  hosts.two.atPoint = (reached) => {
    if (reached === 'before updateTarget') replacing ??= replace();
    return false;
  };
  await create('db', { node: 'two' });
  expect(await running.one.call(() => running.one.service.get(ctx, 'db'))).toMatchObject({
    status: { id: 'v999999999', state: 'ready' },
  });
  expect([...hosts.two.plane.world.backing.keys()]).toContain('v999999999');
});

it('if the requesting host is full, the next host creates the volume', async () => {
  hosts.one.plane.failAt(0, 'before', new AppError('no_space', 'pool default is full'));
  await create('db', { constraint: 'name==~one' });
  expect(stored()[0]).toBe(0);
  expect(stored().reduce((sum, count) => sum + count)).toBe(1);
});

it('an unfinished volume can be removed while its host is unavailable', async () => {
  hosts.two.atPoint = (reached) => reached === 'before updateTarget';
  hosts.one.atPoint = (reached) => reached === 'after record cache';
  void create('db', { node: 'two' });
  await Promise.all([running.one.died, running.two.died]);
  hosts.one.atPoint = hosts.two.atPoint = null;
  away.add('two');
  running.one = await start('one');
  await running.one.call(() => running.one.service.remove(ctx, 'db'));
  await create('db', { node: 'three' });
  await running.one.call(() => running.one.service.remove(ctx, 'db'));
  away.clear();
  running.two = await start('two');
  await expectNothingLeft();
});

describe('while a volume is being created, Docker hears of it only when the result is certain', () => {
  const ask = (name: Name) => running[name].call(() => running[name].service.get(ctx, 'db'));

  /** Holds the create on host two, until the returned function is called. */
  async function hold(options: Record<string, string>, signal = ctx.signal) {
    const { promise: released, resolve: release } = Promise.withResolvers<undefined>();
    let isHeld = false;
    hosts.two.pause = () => {
      isHeld ||= hosts.two.plane.world.backing.size > 0;
      return isHeld ? released : Promise.resolve();
    };
    const made = running.two.call(() => running.two.service.create({ ...ctx, signal }, 'db', options));
    await eventually(() => {
      expect(isHeld).toBe(true);
    });
    return {
      made,
      release: () => {
        release(undefined);
      },
    };
  }

  it('if it fails, the volume does not exist, so another create of that name runs', async () => {
    const { made, release } = await hold({});
    const answers = Promise.allSettled([ask('one'), ask('two')]);
    hosts.two.plane.failAt(0, 'before', new AppError('no_space', 'pool default is full'));
    release();
    await expect(made).rejects.toThrow('pool default is full');
    const absent = { status: 'rejected', reason: { code: 'not_found' } };
    expect(await answers).toMatchObject([absent, absent]);
  });

  it('if its caller leaves, the volume is still created', async () => {
    const leaving = new AbortController();
    const { made, release } = await hold({}, leaving.signal);
    const answer = ask('one');
    leaving.abort();
    release();
    await made;
    expect((await answer).status.state).toBe('ready');
    expect(stored()).toEqual([0, 1, 0]);
  });
});

it('the wait for a volume ends when a newer one has its name, because the waiting host may have to create that one', async () => {
  await create('db', { node: 'two' });
  const { key, value } = (await memory.get(ctx, keys.volume('db')))!;
  const former = records.volume.decode(key, value);
  const deps = stub<ConnectedDeps>({
    records: stub<ConnectedDeps['records']>({
      volume: () => ({ ...former, id: 'v999999999', status: 'creating' }),
      nodeName: (node) => node,
    }),
    liveness: stub<ConnectedDeps['liveness']>({ unavailableMs: () => 0 }),
  });
  const ended = { ...ctx, signal: AbortSignal.abort() };
  await expect(waitUntilCreated(ended, deps, former)).resolves.toBeUndefined();
  await expect(waitUntilCreated(ended, deps, { ...former, id: 'v999999999' })).rejects.toThrow(
    'still creating',
  );
});
