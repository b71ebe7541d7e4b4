/** Creation, new and leaving hosts, and removal: no command deletes a copy that the pool needs. */
import { describe, expect, it, vi } from 'vitest';
import type { CephPoolRecord } from '../../../../src/cluster/state/ceph-pool-record.js';
import type { OperationRecord, VolumeRecord } from '../../../../src/cluster/state/records.js';
import { AppError } from '../../../../src/errors.js';
import { clusterExtension } from '../../../../src/services/replication/cluster-extension.js';
import { GIB } from '../../../fakes/services/replication/ceph.js';
import { FOUR, ModelPool, THREE } from '../../../fakes/services/replication/model-pool.js';
import { ctx } from '../../../fakes/volume-host.js';
import { stub } from '../../../support/stub.js';

const OTHER_FSID = '00000000-0000-4000-8000-000000000000';

type Case = readonly [name: string, arrange: (model: ModelPool) => unknown];

async function expectRefusal(model: ModelPool, code: string, command: () => Promise<unknown>): Promise<void> {
  const stateOf = () => structuredClone([model.ceph.monitors, model.ceph.osds, model.registered]);
  const before = stateOf();
  await expect(command()).rejects.toMatchObject({ code });
  expect(model.changes).toEqual([]);
  expect(stateOf()).toEqual(before);
}

/** Runs `act` before the step or call with this name. */
function at(model: ModelPool, wanted: string, act: () => unknown): void {
  model.before = (event) => (event === wanted ? act() : undefined);
}

const failure = () => Promise.reject(new AppError('no_space', 'it has failed'));
const hostsWithCopy = ({ ceph }: ModelPool) =>
  [...ceph.hosts].flatMap(([node, { copy }]) => (copy ? node : []));
const switchOff = ({ ceph }: ModelPool, ...nodes: string[]) =>
  nodes.map((node) => (ceph.host(node).isUp = false));
const leave = ({ requests }: ModelPool) => requests.leave(ctx, 'safe');

it.each<[string, (model: ModelPool) => Promise<unknown>]>([
  ['add', (model) => model.add('five')],
  ['leave', leave],
  ['resize', ({ requests }) => requests.resize(ctx, 'safe', '8G')],
  ['upgrade', ({ requests }) => requests.upgrade(ctx, 'safe')],
  ['repair', (model) => model.repair()],
  ['remove', ({ requests }) => requests.remove(ctx, 'safe', true)],
])('does not %s while an older operation changes the pool', async (_name, command) => {
  const model = await ModelPool.on(FOUR);
  const operation = (id: string, kind: string) => stub<OperationRecord>({ id, kind, node: 'two' });
  const [backup, own, other] = [
    operation('b', 'backup'),
    operation('own', 'pool x'),
    operation('o', 'pool x'),
  ];
  model.others = [backup, other, own];
  await expectRefusal(model, 'conflict', () => command(model));
  model.others = [backup, own, other];
  await command(model);
});

it('cannot be canceled once a step gives the pool to volumes, or gives up a copy', () => {
  const steps = new ModelPool().requests.kinds.flatMap((kind) => kind.steps);
  expect(steps.filter((step) => step.isPointOfNoReturn).map(({ name }) => name)).toEqual([
    'adding the pool to the cluster',
    'taking the host out of the pool',
    'removing the pool from the cluster',
  ]);
});

describe('the record', () => {
  it('does not come back after another host has deleted it', async () => {
    const { pool, state } = await ModelPool.on(THREE);
    const transact = state.transact.bind(state);
    vi.spyOn(state, 'transact').mockImplementationOnce(async (...late) => {
      await pool.change(ctx, () => null);
      return transact(...late);
    });
    expect(await pool.change(ctx, (now) => now && { ...now, members: now.members.slice(1) })).toBeNull();
    expect(await pool.fetch(ctx)).toBeNull();
  });

  it('takes its members from no other Ceph', async () => {
    const model = await ModelPool.on(THREE);
    const ceph = await (await ModelPool.on(FOUR)).admin.observe(ctx);
    await model.pool.noteMembers(ctx, OTHER_FSID, ceph);
    expect((await model.record()).members).toHaveLength(3);
  });
});

describe('the creation', () => {
  it('keeps no other number of copies than three', async () => {
    const model = new ModelPool();
    const request = {
      name: 'safe',
      size: '4G',
      nodes: THREE,
      port: 23_794,
      isEncrypted: true,
      isDefault: false,
    };
    await expectRefusal(model, 'invalid_argument', () =>
      model.requests.create(ctx, { ...request, replicas: 2 }),
    );
  });

  it('gives the pool to volumes only when all its disks serve', async () => {
    const model = new ModelPool();
    model.distort = ({ osds }) => ({ osds: osds.map((one) => ({ ...one, isUp: one.id !== 1 })) });
    await expect(model.create(THREE)).rejects.toMatchObject({ code: 'unavailable' });
    expect(model.registered).toBeNull();
  });

  it.each([[['one', 'two']], [['one', 'two', 'two']]])('needs three hosts, not %j', async (nodes) => {
    const model = new ModelPool();
    await expectRefusal(model, 'invalid_argument', () => model.create(nodes));
  });

  it.each<Case>([
    ['one host has a blocker', ({ ceph }) => (ceph.host('two').blockers = ['its device is not empty'])],
    ['one host does not answer', (model) => switchOff(model, 'two')],
    [
      'one host has another Ceph',
      ({ ceph }) => (ceph.host('two').version = { number: '19.2.3', release: 'squid' }),
    ],
    ['one host has an IPv6 address', ({ ceph }) => (ceph.host('two').address = 'fd00::2')],
    ['a port is taken', ({ ceph }) => (ceph.host('two').takenPorts = [23_794])],
    ['one host does not reach another', ({ ceph }) => (ceph.host('two').unreachable = ['10.0.0.3'])],
    [
      'another one runs',
      (model) => (model.others = [stub<OperationRecord>({ id: 'o', kind: 'pool creation' })]),
    ],
  ])('takes no disk if %s', async (_name, arrange) => {
    const model = new ModelPool();
    arrange(model);
    await expectRefusal(model, 'conflict', () => model.create(THREE));
  });

  it('leaves a pool that exists as it is', async () => {
    const model = await ModelPool.on(THREE);
    expect(await model.create(FOUR)).toBeNull();
    await expectRefusal(model, 'conflict', () => model.create(FOUR, 'second'));
    model.registered = null;
    await expectRefusal(model, 'conflict', () => model.create(FOUR));
  });

  it('leaves the record of a pool that another host has created meanwhile', async () => {
    const [model, theirs] = [new ModelPool(), await (await ModelPool.on(THREE)).record()];
    at(model, 'reserving the space', () => model.pool.change(ctx, () => theirs));
    await expectRefusal(model, 'conflict', () => model.create(THREE));
    expect((await model.record()).fsid).toBe(theirs.fsid);
  });

  it('removes what it has made if it fails', async () => {
    const model = new ModelPool();
    at(model, 'start two osd', failure);
    await expect(model.create(THREE)).rejects.toMatchObject({ code: 'no_space' });
    expect([hostsWithCopy(model), await model.pool.fetch(ctx)]).toEqual([[], null]);
  });

  it('removes nothing once volumes may be in the pool', async () => {
    const model = new ModelPool();
    vi.spyOn(model.deps.events, 'note').mockImplementation(() => expect.unreachable('a late failure'));
    await expect(model.create(THREE)).rejects.toThrow('a late failure');
    expect(model.ceph.holders()).toEqual(THREE);
  });
});

describe('adding a host', () => {
  it.each([
    ['four', false],
    ['two', true],
  ])('skips the zeros only for a copy that is missing: host %s, %s', async (node, isQuick) => {
    const model = await ModelPool.on(THREE);
    if (isQuick) model.stop(node, 'osd', 'file_missing');
    await model.add(node);
    expect(model.ceph.host(node).isQuick).toBe(isQuick);
  });

  it('replaces its broken copy, and no other', async () => {
    const model = await ModelPool.on(FOUR);
    for (const node of ['two', 'three']) model.stop(node, 'osd');
    const [two, three] = [model.copyOf('two').osdUuid, model.copyOf('three').osdUuid];
    await model.add('two');
    expect(model.changes).toEqual([
      'erase two',
      'prepare two',
      'fill two',
      'start two mon',
      'start two mgr',
      'start two osd',
    ]);
    const uuids = model.ceph.osds.map(({ uuid }) => uuid);
    expect([uuids.includes(two), uuids.includes(three), uuids.length]).toEqual([false, true, 4]);
  });

  it('replaces a copy whose daemons run on without their files', async () => {
    const model = await ModelPool.on(THREE);
    const { osdUuid } = model.copyOf('two');
    model.ceph.host('two').copy = null;
    model.distort = ({ osds }) => ({ osds: osds.map((one) => ({ ...one, isUp: true })) });
    await model.add('two');
    expect(model.copyOf('two').osdUuid).not.toBe(osdUuid);
  });

  it('gives up the copy of a removed host, but not that of a host that is only down', async () => {
    const model = await ModelPool.on([...FOUR, 'five']);
    await leave(model);
    model.lose('two');
    model.stop('three', 'osd');
    await model.add('one');
    const members = ['five', 'four', 'one', 'three'];
    expect(await model.members()).toEqual({ monitors: members, recorded: members });
  });

  it('keeps the working copy of a host that is not in the cluster', async () => {
    const model = await ModelPool.on(THREE);
    model.nodes.delete('two');
    await model.add('four');
    expect(model.ceph.holders()).toEqual(FOUR);
  });

  it.each([false, true])('keeps its working copy, with force: %s', async (force) => {
    const model = await ModelPool.on(FOUR);
    await expectRefusal(model, 'conflict', () => model.add('two', force));
  });

  it('replaces a copy that shows no fault only with force', async () => {
    const model = await ModelPool.on(THREE);
    const { osdUuid } = model.copyOf('two');
    model.distort = ({ osds }) => ({ osds: osds.map((one) => ({ ...one, isUp: one.uuid !== osdUuid })) });
    await expectRefusal(model, 'conflict', () => model.add('two'));
    await model.add('two', true);
    expect(model.changes).toContain('erase two');
  });

  it('leaves a single other copy only with force', async () => {
    const model = await ModelPool.on(THREE);
    for (const node of ['two', 'three']) model.stop(node, 'osd');
    await expectRefusal(model, 'conflict', () => model.add('two'));
    await model.add('two', true);
    expect(model.changes).toContain('erase two');
  });

  it.each<Case>([
    ['no other copy is up', (model) => ['one', 'three'].map((node) => model.stop(node, 'osd'))],
    ['the monitors would lose their majority', (model) => model.stop('three', 'mon')],
    ['the host has a blocker', ({ ceph }) => (ceph.host('two').blockers = ['its device is not empty'])],
    [
      'it has an older Ceph',
      ({ ceph }) => (ceph.host('two').version = { number: '20.2.3', release: 'tentacle' }),
    ],
    [
      'it has a newer release',
      ({ ceph }) => (ceph.host('two').version = { number: '21.2.0', release: 'next' }),
    ],
  ])('deletes no broken copy, even with force, if %s', async (_name, arrange) => {
    const model = await ModelPool.on(THREE);
    model.stop('two', 'osd');
    arrange(model);
    await expectRefusal(model, 'conflict', () => model.add('two', true));
  });

  it.each<Case>([
    ['it works again', (model) => (model.copyOf('two').daemons.osd!.problem = null)],
    ['another copy has failed', (model) => model.stop('three', 'osd')],
  ])('deletes no copy if %s after the check', async (_name, arrange) => {
    const model = await ModelPool.on(THREE);
    model.stop('two', 'osd');
    at(model, 'giving up lost copies', () => arrange(model));
    await expectRefusal(model, 'conflict', () => model.add('two'));
  });

  it('deletes no copy whose disk works again, although it has no monitor', async () => {
    const model = await ModelPool.on(FOUR);
    model.stop('two', 'osd');
    model.ceph.monitors = model.ceph.monitors.filter(({ name }) => name !== model.copyOf('two').name);
    at(model, 'giving up lost copies', () => (model.copyOf('two').daemons.osd!.problem = null));
    await expectRefusal(model, 'conflict', () => model.add('two'));
  });

  it('deletes no copy whose monitor has joined after the check', async () => {
    const model = await ModelPool.on(THREE);
    await model.add('four');
    const { name } = model.copyOf('four');
    model.ceph.osds.pop();
    model.changes.length = 0;
    const observe = vi.spyOn(model.admin, 'observe');
    const { osds, ...joined } = await model.admin.observe(ctx);
    model.ceph.monitors = model.ceph.monitors.filter((one) => one.name !== name);
    const observePool = model.pool.observe.bind(model.pool);
    at(model, 'giving up lost copies', () =>
      vi.spyOn(model.pool, 'observe').mockImplementationOnce(async (...call) => {
        const found = await observePool(...call);
        observe.mockResolvedValue({ ...joined, osds });
        return found;
      }),
    );
    await expectRefusal(model, 'conflict', () => model.add('four'));
  });

  it('deletes no copy while Ceph does not know who has the data', async () => {
    const model = await ModelPool.on(THREE);
    model.stop('two', 'osd');
    model.distort = ({ groups }) => ({ groups: [...groups!, { ...groups![0]!, holders: null }] });
    await expectRefusal(model, 'unavailable', () => model.add('two', true));
  });

  it.each([
    ['start four mon', THREE],
    ['start four osd', FOUR],
  ])('that fails at "%s" leaves copies on %j', async (event, hosts) => {
    const model = await ModelPool.on(THREE);
    at(model, event, failure);
    await expect(model.add('four')).rejects.toMatchObject({ code: 'no_space' });
    expect(hostsWithCopy(model)).toEqual(hosts);
  });

  it('leaves the new copy of the operation that has refused it', async () => {
    const model = await ModelPool.on(THREE);
    model.ceph.host('four').copy = { ...model.copyOf('two'), daemons: {} };
    model.others = [stub<OperationRecord>({ id: 'other', kind: 'pool extension' })];
    await expectRefusal(model, 'conflict', () => model.add('four'));
  });
});

describe('a host that leaves', () => {
  it('deletes its copy only when three others have all data, and Ceph has given it up', async () => {
    const model = await ModelPool.on(THREE);
    await model.add('four');
    const { osdUuid } = model.copyOf('four');
    let questions = 0;
    model.distort = ({ groups, osds }) => {
      if (osds.some(({ isIn }) => !isIn)) questions += 1;
      const slow = osds.find(({ uuid }) => uuid === osdUuid)!.id;
      const behind = { ...groups![0]!, holders: groups![0]!.holders!.filter((id) => id !== slow) };
      return questions < 5 ? { groups: [...groups!, behind] } : {};
    };
    const atErase: unknown[] = [];
    at(model, 'erase one', async () => atErase.push(model.ceph.holders(), await model.members()));
    await leave(model);
    const members = ['four', 'three', 'two'];
    expect(atErase).toEqual([['two', 'three', 'four'], { monitors: members, recorded: members }]);
    expect(hostsWithCopy(model)).toEqual(['two', 'three', 'four']);
  });

  it.each<Case>([
    ['a disk of the others is down', (model) => model.stop('two', 'osd')],
    ['a disk of the others gets no data', ({ ceph }) => (ceph.osds.at(-1)!.isIn = false)],
    [
      'the others have no room for its data too',
      (model) =>
        (model.distort = ({ osds }) => ({ osds: osds.map((one) => ({ ...one, usedBytes: 2.5 * GIB })) })),
    ],
  ])('stays if %s', async (_name, arrange) => {
    const model = await ModelPool.on(THREE);
    await model.add('four');
    model.changes.length = 0;
    arrange(model);
    await expectRefusal(model, 'in_use', () => leave(model));
  });

  it.each<Case>([
    ['another copy fails', (model) => model.stop('two', 'osd')],
    ['Ceph keeps its monitor', ({ admin }) => vi.spyOn(admin, 'removeMember').mockResolvedValue()],
  ])('keeps its copy if %s at the last moment', async (_name, arrange) => {
    const model = await ModelPool.on(FOUR);
    at(model, 'taking the host out of the pool', () => arrange(model));
    await expect(leave(model)).rejects.toBeInstanceOf(AppError);
    expect(model.changes).toEqual([]);
    expect((await model.members()).recorded).toContain('one');
  });

  it('cannot leave the cluster with its copy', async () => {
    const { state } = await ModelPool.on(THREE);
    expect(await clusterExtension.leaveBlocker!(ctx, state, 'two')).not.toBeNull();
    expect(await clusterExtension.leaveBlocker!(ctx, state, 'four')).toBeNull();
  });
});

describe('the removal of the pool', () => {
  const remove = ({ requests }: ModelPool, force = false) => requests.remove(ctx, 'safe', force);
  const volumeIn = (replica: { pool: string; node: string | null }) =>
    stub<VolumeRecord>({
      id: 'v111111111',
      name: 'db',
      replicas: [stub<VolumeRecord['replicas'][0]>(replica)],
    });
  const used = volumeIn({ pool: 'safe', node: null });
  const deleted = { ...used, deletion: stub<NonNullable<VolumeRecord['deletion']>>({}) };

  it.each<[string, string, (model: ModelPool) => unknown]>([
    ['a volume is in it', 'in_use', (model) => (model.volumes = [used])],
    ['a volume is in its trash', 'in_use', (model) => (model.trash = [deleted])],
    ['it has data without a record', 'in_use', ({ ceph }) => (ceph.images = ['openebs_trial', 'openebs-v1'])],
    ['one of its hosts does not answer', 'conflict', (model) => switchOff(model, 'two')],
    ['Ceph does not answer', 'conflict', (model) => ['one', 'two'].map((node) => model.stop(node, 'mon'))],
  ])('needs force if %s', async (_name, code, arrange) => {
    const model = await ModelPool.on(THREE);
    arrange(model);
    await expectRefusal(model, code, () => remove(model));
    await remove(model, true);
    expect(hostsWithCopy(model).filter((node) => model.ceph.host(node).isUp)).toEqual([]);
    expect([model.registered, await model.pool.fetch(ctx)]).toEqual([null, null]);
  });

  it('ignores other pools, test images, and other hosts that are down', async () => {
    const model = await ModelPool.on(THREE);
    model.volumes = [volumeIn({ pool: 'ceph', node: null }), volumeIn({ pool: 'safe', node: 'four' })];
    model.ceph.images = ['openebs_write_test_one'];
    model.ceph.host('four').copy = { ...model.copyOf('two'), fsid: OTHER_FSID, daemons: {} };
    model.registered = stub<CephPoolRecord>({ name: 'safe', fsid: OTHER_FSID });
    switchOff(model, 'five');
    await remove(model);
    expect([hostsWithCopy(model), model.registered.fsid]).toEqual([['four'], OTHER_FSID]);
  });

  it('deletes no copy if a volume is created in the last moment', async () => {
    const model = await ModelPool.on(THREE);
    const withdraw = vi.spyOn(model.deps.cephPools, 'remove').mockRejectedValue(new AppError('in_use', 'db'));
    await expectRefusal(model, 'in_use', () => remove(model));
    expect(withdraw).toHaveBeenCalledWith(ctx, 'safe', false);
  });

  it('keeps the record while a member has its copy', async () => {
    const model = await ModelPool.on(THREE);
    at(model, 'erase two', failure);
    await expect(remove(model)).rejects.toMatchObject({ code: 'no_space' });
    expect(await model.pool.fetch(ctx)).not.toBeNull();
  });

  it.each(['checking the pool', 'deleting the copies'])(
    'leaves a pool that has replaced it before %s',
    async (step) => {
      const model = await ModelPool.on(THREE);
      at(model, step, () => model.pool.change(ctx, (now) => ({ ...now!, fsid: OTHER_FSID })));
      await Promise.allSettled([remove(model, true)]);
      expect([model.changes, (await model.record()).fsid]).toEqual([[], OTHER_FSID]);
    },
  );

  it('takes no other name for that of the pool', async () => {
    const model = await ModelPool.on(THREE);
    await expectRefusal(model, 'not_found', () => model.requests.remove(ctx, 'other', true));
    await expectRefusal(model, 'not_found', () => model.requests.repair(ctx, 'other', null));
  });
});

describe('the removal of an old copy', () => {
  const removeOld = ({ requests }: ModelPool, force: boolean) => requests.removeOldCopy(ctx, 'safe', force);
  const dropMonitor = ({ ceph, ownFile }: ModelPool) =>
    (ceph.monitors = ceph.monitors.filter(({ name }) => name !== ownFile!.name));
  const dropDisk = ({ ceph, ownFile }: ModelPool) =>
    (ceph.osds = ceph.osds.filter(({ uuid }) => uuid !== ownFile!.osdUuid));

  async function start(node = 'one'): Promise<ModelPool> {
    const model = await ModelPool.on(FOUR);
    model.ownFile = await model.fileOf(node);
    return model;
  }

  it.each<Case>([
    ['Ceph still has its disk', dropMonitor],
    ['Ceph still has its monitor', dropDisk],
    ['only its address has changed', (model) => (model.ownFile = { ...model.ownFile!, address: '10.9.9.9' })],
    ['the pool of its cluster is down', (model) => switchOff(model, 'two', 'three')],
  ])('is refused even with force if %s', async (_name, arrange) => {
    const model = await start();
    arrange(model);
    await expectRefusal(model, 'in_use', () => removeOld(model, true));
  });

  it('deletes a copy that Ceph has given up, if it has the name', async () => {
    const model = await start();
    dropMonitor(model);
    dropDisk(model);
    await expectRefusal(model, 'not_found', () => model.requests.removeOldCopy(ctx, 'other', true));
    await removeOld(model, false);
    expect(model.changes).toEqual(['erase one']);
  });

  it('needs force for what may be the last copy of a pool without a record', async () => {
    const model = await start();
    await model.pool.change(ctx, (now) => ({ ...now!, fsid: OTHER_FSID }));
    switchOff(model, 'two', 'three');
    await expectRefusal(model, 'in_use', () => removeOld(model, false));
    await removeOld(model, true);
    expect(hostsWithCopy(model)).not.toContain('one');
  });

  it('asks the Ceph of the copy, not that of another pool of the cluster', async () => {
    const model = await start();
    const members = [{ name: 'five-00000000', address: '10.9.9.9' }];
    await model.pool.change(ctx, (now) => ({ ...now!, fsid: OTHER_FSID, members }));
    await expectRefusal(model, 'in_use', () => removeOld(model, true));
    expect(model.monitorsTried.toSorted()).toEqual(
      [1, 2, 3, 4].map((last) => `[v2:10.0.0.${String(last)}:23794]`),
    );
  });

  it('deletes the copy of a clone only while the original serves it at another address', async () => {
    const model = await start('two');
    model.ceph.host('one').address = model.copyOf('two').address;
    await expectRefusal(model, 'in_use', () => removeOld(model, true));
    model.ceph.host('one').address = model.copyOf('one').address;
    model.stop('two', 'osd');
    await expectRefusal(model, 'in_use', () => removeOld(model, true));
    model.copyOf('two').daemons.osd!.problem = null;
    await removeOld(model, false);
    expect(model.changes).toEqual(['erase one']);
  });
});
