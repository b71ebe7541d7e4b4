/** `pool repair` gives up only what is lost, and only what the user has agreed to. */
import { expect, it, vi } from 'vitest';
import { FOUR, ModelPool, THREE } from '../../../fakes/services/replication/model-pool.js';
import { ctx } from '../../../fakes/volume-host.js';

const plan = ({ requests }: ModelPool) => requests.planRepair(ctx, 'safe');
const both = (...members: string[]) => ({ monitors: members, recorded: members });

async function expectBlocker(model: ModelPool): Promise<void> {
  const before = await model.members();
  expect((await plan(model)).blocker).not.toBeNull();
  await expect(model.repair()).rejects.toMatchObject({ code: 'conflict' });
  expect([model.changes, await model.members()]).toEqual([[], before]);
}

it('changes nothing in a pool that works', async () => {
  const model = await ModelPool.on(THREE);
  const commands = (['markDown', 'removeOsd', 'repairGroup', 'setCopiesForWrite', 'createPool'] as const).map(
    (name) => vi.spyOn(model.admin, name),
  );
  expect(await plan(model)).toEqual({ actions: [], blocker: null, warning: null });
  await model.requests.repair(ctx, 'safe', 'an earlier warning');
  expect([model.changes, commands.flatMap(({ mock }) => mock.calls)]).toEqual([[], []]);
});

it('replaces a broken monitor while the others have a majority, and no other', async () => {
  const model = await ModelPool.on([...FOUR, 'five']);
  model.stop('two', 'mon');
  model.ceph.host('three').isUp = false;
  const removal = vi.spyOn(model.admin, 'removeMonitor');
  expect((await plan(model)).warning).toBeNull();
  await model.repair();
  expect(model.changes).toEqual(['eraseMonitor two', 'start two mon']);
  expect(removal.mock.calls.map(([, { name }]) => name)).toEqual([model.copyOf('two').name]);
  expect(model.ceph.holders()).toHaveLength(5);
});

it('leaves a monitor that only the network keeps out of the majority', async () => {
  const model = await ModelPool.on(THREE);
  const { name } = model.copyOf('two');
  model.distort = ({ monitors }) => ({
    monitors: monitors.map((one) => ({ ...one, isInQuorum: one.name !== name })),
  });
  await model.repair();
  expect(model.changes).toEqual([]);
});

it('leaves a monitor that works again after the check', async () => {
  const model = await ModelPool.on(THREE);
  model.stop('two', 'mon');
  model.before = (event) =>
    event === 'replacing broken monitors' && (model.copyOf('two').daemons.mon!.problem = null);
  await model.repair();
  expect(model.changes).toEqual([]);
});

it('without a majority, replaces no monitor that only crashes: it may have the newest maps', async () => {
  const model = await ModelPool.on(THREE);
  for (const node of ['two', 'three']) model.stop(node, 'mon', 'not_running');
  await expectBlocker(model);
});

it('without a majority, replaces the monitors whose data is lost, after a warning', async () => {
  const model = await ModelPool.on(THREE);
  for (const node of ['two', 'three']) model.stop(node, 'mon', 'file_missing');
  const markDown = vi.spyOn(model.admin, 'markDown');
  await expect(model.requests.repair(ctx, 'safe', null)).rejects.toMatchObject({ code: 'conflict' });
  expect(model.changes).toEqual([]);
  await model.repair();
  expect(model.changes.filter((one) => !one.startsWith('start'))).toEqual([
    'setMonitors one',
    'eraseMonitor three',
    'eraseMonitor two',
  ]);
  expect([model.ceph.holders(), model.ceph.copiesForWrite, markDown.mock.calls]).toEqual([THREE, 2, []]);
});

it.each<[string, (model: ModelPool) => unknown]>([
  [
    'two hosts are down, but in the cluster',
    ({ ceph }) => ['two', 'three'].map((one) => (ceph.host(one).isUp = false)),
  ],
  [
    'only half of the remaining hosts answer',
    (model) => {
      model.lose('two');
      model.ceph.host('three').isUp = false;
    },
  ],
  [
    'all monitors have lost their data',
    (model) => THREE.map((node) => model.stop(node, 'mon', 'file_missing')),
  ],
])('changes nothing if %s', async (_name, arrange) => {
  const model = await ModelPool.on(THREE);
  arrange(model);
  await expectBlocker(model);
});

it('changes nothing if three removed hosts may have had all copies of some data', async () => {
  const model = await ModelPool.on([...FOUR, 'five']);
  model.lose('two', 'three', 'four');
  await expectBlocker(model);
});

it('takes a removed host out, and keeps two copies for each write', async () => {
  const model = await ModelPool.on(THREE);
  model.lose('two');
  await model.requests.repair(ctx, 'safe', null);
  expect(await model.members()).toEqual(both('one', 'three'));
  expect([model.ceph.holders(), model.ceph.copiesForWrite]).toEqual([['one', 'three'], 2]);
});

it('keeps a removed host that has the only current copy of some data', async () => {
  const model = await ModelPool.on(THREE);
  model.lose('two');
  model.distort = ({ groups }) => ({ groups: [...groups!, { ...groups![0]!, holders: [] }] });
  await expect(model.repair()).rejects.toMatchObject({ code: 'conflict' });
  expect(model.ceph.holders()).toEqual(THREE);
});

it('moves the data of a removed host that still runs, before it takes it out', async () => {
  const model = await ModelPool.on(FOUR);
  model.nodes.delete('two');
  const evacuation = vi.spyOn(model.admin, 'setIn');
  // A copy fails right after the evacuation.
  let questions = 0;
  model.distort = () => {
    if (evacuation.mock.calls.length > 0 && ++questions === 1) model.stop('three', 'osd');
    return {};
  };
  await expect(model.repair()).rejects.toMatchObject({ code: 'conflict' });
  expect(model.ceph.holders()).toEqual(FOUR);
  model.copyOf('three').daemons.osd!.problem = null;
  await model.repair();
  expect(await model.members()).toEqual(both('four', 'one', 'three'));
});

it('goes on with one host only if the user has agreed to the loss of exactly the others', async () => {
  const model = await ModelPool.on(THREE);
  model.lose('two', 'three');
  const lost = model.ceph.osds.filter(({ uuid }) => uuid !== model.copyOf('one').osdUuid).map(({ id }) => id);
  const markDown = vi.spyOn(model.admin, 'markDown');
  for (const agreed of [null, 'another warning'])
    await expect(model.requests.repair(ctx, 'safe', agreed)).rejects.toMatchObject({ code: 'conflict' });
  expect(model.changes).toEqual([]);
  await model.repair();
  expect(await model.members()).toEqual(both('one'));
  expect(markDown.mock.calls.map(([, { id }]) => id)).toEqual(lost);
  expect([model.ceph.copiesForWrite, model.registered?.monitors]).toEqual([1, ['[v2:10.0.0.1:23794]']]);
});

it('asks again before it lets writers go on with one copy after an interrupted repair', async () => {
  const model = await ModelPool.on(THREE);
  model.lose('two', 'three');
  await model.repair();
  expect((await plan(model)).warning).toBeNull();
  model.ceph.copiesForWrite = 2;
  await expect(model.requests.repair(ctx, 'safe', null)).rejects.toMatchObject({ code: 'conflict' });
  expect(model.ceph.copiesForWrite).toBe(2);
});

it('gives monitors and clients new addresses, and deletes nothing', async () => {
  const model = await ModelPool.on(THREE);
  for (const node of ['two', 'three']) model.ceph.host(node).address += '0';
  expect((await plan(model)).warning).toBeNull();
  await model.repair();
  expect(model.changes.toSorted()).toEqual(['setMonitors one', 'setMonitors three', 'setMonitors two']);
  const addresses = ['10.0.0.1', '10.0.0.30', '10.0.0.20'];
  expect((await model.record()).members.map(({ address }) => address)).toEqual(addresses);
  expect(model.registered?.monitors).toEqual(addresses.map((address) => `[v2:${address}:23794]`));
});

it('records the new list before it asks the monitors, and keeps a host that is not on it', async () => {
  const model = await ModelPool.on(THREE);
  model.lose('two', 'three');
  model.ceph.host('one').address = '10.1.0.1';
  model.before = (event) => {
    if (event === 'setMonitors one') vi.spyOn(model.admin, 'observe').mockRejectedValue(new Error('silent'));
  };
  await expect(model.repair()).rejects.toThrow();
  const addresses = (await model.record()).members.map(({ address }) => address);
  expect(addresses.toSorted()).toEqual(['10.0.0.2', '10.0.0.3', '10.1.0.1']);
});

it('gets the records back from the copy of this host, and repairs only damaged groups', async () => {
  const model = await ModelPool.on(THREE);
  const { fsid } = await model.record();
  model.ownFile = await model.fileOf('one');
  await model.pool.change(ctx, () => (model.registered = null));
  model.distort = ({ groups }) => ({
    groups: [...groups!, { ...groups![0]!, id: '1.1', states: ['inconsistent'] }],
  });
  const repairGroup = vi.spyOn(model.admin, 'repairGroup');
  await expect(model.requests.repair(ctx, 'other', null)).rejects.toMatchObject({ code: 'not_found' });
  await model.repair();
  expect([(await model.record()).fsid, model.registered?.fsid]).toEqual([fsid, fsid]);
  expect(model.isDefault).toBe(false);
  expect(repairGroup.mock.calls.map(([, id]) => id)).toEqual(['1.1']);
});

it('goes on with the one host that still has its files, and marks the other disks as down', async () => {
  const model = await ModelPool.on(THREE);
  const { osdUuid } = model.copyOf('one');
  for (const node of ['two', 'three']) model.ceph.host(node).copy = null;
  const markDown = vi.spyOn(model.admin, 'markDown');
  expect((await plan(model)).warning).not.toBeNull();
  await model.repair();
  expect(model.changes).toEqual(['setMonitors one']);
  const lost = model.ceph.osds.filter(({ uuid }) => uuid !== osdUuid).map(({ id }) => id);
  expect(markDown.mock.calls.map(([, { id }]) => id)).toEqual(lost);
});

it('lets writers go on with one copy only with consent, also if a host is lost during the repair', async () => {
  const model = await ModelPool.on(THREE);
  for (const [left, agreed] of [
    [1, null],
    [2, 'an earlier warning'],
  ] as const) {
    model.before = (event) => {
      model.distort = ({ monitors }) => (event === 'finishing' ? { monitors: monitors.slice(0, left) } : {});
    };
    await model.requests.repair(ctx, 'safe', agreed);
  }
  expect(model.ceph.copiesForWrite).toBe(2);
});

it('lets a new monitor join the others, so that it cannot form a Ceph of its own', async () => {
  const model = await ModelPool.on(THREE);
  model.stop('two', 'mon');
  const call = vi.spyOn(model.deps, 'call');
  await model.repair();
  const [, , , input] = call.mock.calls.find(([, , name]) => name === 'eraseMonitor')!;
  const members = ['one', 'three', 'two'].map((node) => ({ name: model.copyOf(node).name }));
  expect(input).toMatchObject({ members });
});

it('tells clients no list that the monitors have not taken, and changes no other pool with this name', async () => {
  const model = await ModelPool.on(THREE);
  const { monitors } = await model.admin.observe(ctx);
  const before = model.registered!;
  model.ceph.host('two').address = '10.1.0.2';
  model.distort = () => ({ monitors });
  await expect(model.repair()).rejects.toMatchObject({ code: 'unavailable' });
  expect(model.registered).toEqual(before);
  model.distort = () => ({});
  model.ceph.host('two').address = '10.2.0.2';
  model.registered = { ...before, fsid: 'another' };
  await model.repair();
  expect(model.registered.monitors).toEqual(before.monitors);
});

it('also asks the monitors that this host knows, if they are of the same pool', async () => {
  const model = await ModelPool.on(THREE);
  const own = { ...(await model.fileOf('one')), address: '10.1.0.1' };
  const counts: number[] = [];
  for (const fsid of [own.pool.fsid, 'another']) {
    model.ownFile = { ...own, pool: { ...own.pool, fsid } };
    await model.observe();
    counts.push(model.monitorsTried.length);
  }
  expect(counts).toEqual([4, 3]);
});

it('marks no disk as down whose host only lacks its monitor, or is only away', async () => {
  const model = await ModelPool.on([...FOUR, 'five']);
  model.ceph.host('three').isUp = false;
  const { name } = model.copyOf('two');
  model.before = (event) => {
    if (event === 'giving up the copies of removed hosts')
      model.ceph.monitors = model.ceph.monitors.filter((one) => one.name !== name);
  };
  const markDown = vi.spyOn(model.admin, 'markDown');
  await model.repair();
  expect(markDown).not.toHaveBeenCalled();
});
