/** A host without records for its volumes, whose pool cannot be read. */
import { expect, it, onTestFinished, vi } from 'vitest';
import { forgetNode } from '../../../../src/cluster/requests/nodes.js';
import { AppError } from '../../../../src/errors.js';
import { Machine } from '../../../fakes/two-hosts.js';
import { ctx } from '../../../fakes/volume-host.js';
import { eventually } from '../../../support/eventually.js';

const create = (machine: Machine, name: string) =>
  machine.run(({ service }) => service.create(ctx, name, {}));
const mount = (machine: Machine, name: string) =>
  machine.run(({ service }) => service.mount(ctx, name, 'app'));
const idOf = ({ plugin }: Machine, name: string) => plugin!.deps.records.volume(name)?.id;
const setDisk = ({ host }: Machine, isMounted: boolean) =>
  Object.assign(host.plane.world, { emptyPool: !isMounted, hasOwnDisk: true });

/** The first host stores the volume db. */
async function startTwo(): Promise<[Machine, Machine, string]> {
  const [one, two] = await Machine.startTwo();
  onTestFinished(async () => {
    for (const machine of [one, two]) await machine.close();
    vi.restoreAllMocks();
  });
  await two.joinOther();
  await create(one, 'db');
  await one.maintain();
  await two.copyRecords();
  return [one, two, idOf(one, 'db')!];
}

it('makes no empty volume in the place of its own, and has that one when the disk is back', async () => {
  const [one, , id] = await startTwo();
  setDisk(one, false);
  await one.arriveAt(await one.newCluster(), []);
  await expect(create(one, 'db')).rejects.toThrow(
    /cannot read pool default, and db may be .*bring the disk back/,
  );
  setDisk(one, true);
  await create(one, 'db');
  expect(idOf(one, 'db')).toBe(id);
});

async function returnAfterRestore(prepare: (returning: Machine) => void): Promise<[Machine, string]> {
  const [one, two, id] = await startTwo();
  one.powerOff();
  await two.recover();
  await forgetNode(ctx, two.etcd.state, 'one', []);
  await eventually(() => {
    expect(two.plugin!.deps.records.isOfCluster('one')).toBe(false);
  });
  await two.run(({ service }) => service.remove(ctx, 'db'));
  await create(two, 'db');
  prepare(one);
  await one.restart(two.etcd);
  return [one, id];
}

it('mounts no restored volume in the place of its own, until the user has given that up', async () => {
  const [one, id] = await returnAfterRestore((machine) => setDisk(machine, false));
  await expect(mount(one, 'db')).rejects.toThrow(/cannot read pool default.*If it is lost for good/);
  await expect(create(one, 'other')).rejects.toThrow('cannot read pool default');
  one.host.plane.world.targets.delete(id);
  await one.run(({ deps }) => deps.adoption.rejectIfMistaken(ctx, 'db'));
  await one.run(({ deps }) => deps.adoption.rejectIfAwaited(ctx, 'other'));
});

it.each(['list', 'read'] as const)('remembers what it has found when a later %s fails', async (call) => {
  const [one] = await returnAfterRestore(() => undefined);
  await one.maintain();
  const { descriptions } = one.host.plane.pools.of('default');
  const failing = vi.spyOn(descriptions!, call).mockRejectedValue(new AppError('unavailable', 'I/O error'));
  await one.run(({ deps }) => deps.adoption.search(ctx));
  expect(failing).toHaveBeenCalled();
  await expect(mount(one, 'db')).rejects.toThrow('is not the volume db that this host had before');
  await create(one, 'other');
});
