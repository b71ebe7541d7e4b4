/**
 * Random histories of two hosts with containers that write to the volumes of both: loss, a cut network,
 * recovery, return, leave and join, in any order.
 * HISTORY_SEED=N repeats one history, ADOPTION_RUNS=N sets the number of histories.
 */
import { expect, it } from 'vitest';
import { forgetNode } from '../../../../src/cluster/requests/nodes.js';
import { withDeadline } from '../../../../src/context.js';
import { AppError } from '../../../../src/errors.js';
import { sleep } from '../../../../src/lib/sleep.js';
import { storingNode } from '../../../../src/volumes/records/volume.js';
import { Machine } from '../../../fakes/two-hosts.js';
import { ctx } from '../../../fakes/volume-host.js';
import { createRandom, pickByWeight } from '../../../support/random.js';
import { runsOf } from '../../../support/exhaustive.js';

const runs = Number(process.env['ADOPTION_RUNS'] ?? runsOf(16));
const onlySeed = process.env['HISTORY_SEED'];
/** Few, so that the hosts often want the same volume. */
const NAMES = ['aa', 'aa', 'aa', 'bb', 'cc'];
const STEPS = 50;

/** A volume whose create was acknowledged. */
interface Created {
  readonly id: string;
  readonly name: string;
  readonly home: Machine;
  /** The clusters in which a user has removed it. */
  readonly removedIn: Set<string>;
  /** The device of each writer so far. Its file system has cached what it has read. */
  readonly writers: string[];
}

interface World {
  readonly machines: readonly Machine[];
  readonly volumes: Created[];
}

interface Action {
  readonly what: string;
  readonly weight: number;
  readonly when: (machine: Machine, name: string) => boolean;
  readonly run: (machine: Machine, name: string, world: World) => Promise<unknown>;
}

const recordOf = ({ plugin }: Machine, name: string) => plugin?.deps.records.volume(name) ?? null;
const canStart = (one: Machine, name: string) => recordOf(one, name) !== null && !one.containers.has(name);
const isOfOther = (one: Machine, name: string) => recordOf(one, name)?.replicas[0].node === one.other.node;
const isSameCluster = ({ etcd, other }: Machine) => etcd.cluster === other.etcd.cluster;

/** A refusal is an answer. Any other error fails the history. */
const unlessRefused = (call: Promise<unknown>) =>
  call.then(
    () => true,
    (reason: unknown) => {
      if (reason instanceof AppError && reason.code !== 'internal') return false;
      throw reason;
    },
  );

async function create(machine: Machine, name: string, { volumes }: World) {
  await unlessRefused(machine.run(({ service }) => service.create(ctx, name, {})));
  const id = recordOf(machine, name)?.id;
  if (id !== undefined && machine.stores(id) && volumes.every((one) => one.id !== id))
    volumes.push({ id, name, home: machine, removedIn: new Set(), writers: [] });
  await machine.run(({ deps }) => deps.describer.check(ctx));
}

async function start(machine: Machine, name: string) {
  const before = machine.containers.get(name);
  machine.containers.delete(name);
  // The plugin would wait some seconds for the other host to release it.
  const caller = machine.isWithOther() && machine.other.containers.has(name) ? withDeadline(ctx, 20) : ctx;
  if (!(await unlessRefused(machine.run(({ service }) => service.mount(caller, name, 'app'))))) return;
  const { id } = recordOf(machine, name)!;
  if (before !== undefined && machine.stores(before))
    expect(id, 'the container has its own data').toBe(before);
  machine.containers.set(name, id);
}

function stop(machine: Machine, name: string) {
  machine.containers.delete(name);
  return unlessRefused(machine.run(({ service }) => service.unmount(ctx, name, 'app')));
}

async function remove(machine: Machine, name: string, { volumes }: World) {
  const { id } = recordOf(machine, name)!;
  await unlessRefused(machine.run(({ service }) => service.remove(ctx, name)));
  if (recordOf(machine, name)?.status !== 'ready')
    volumes.find((one) => one.id === id)?.removedIn.add(machine.etcd.cluster);
}

async function powerOn(machine: Machine, etcd = machine.etcd) {
  await machine.restart(etcd);
  for (const name of [...machine.containers.keys()])
    if (machine.hasEtcd) await start(machine, name);
    else machine.containers.delete(name);
}

function setCutOff(machine: Machine, isCutOff: boolean): Promise<void> {
  machine.setCutOff(isCutOff);
  return Promise.resolve();
}

const canFollow = (one: Machine) =>
  one.other.hasEtcd &&
  one.reaches(one.other) &&
  isSameCluster(one) &&
  one.other.etcd.incarnation > one.etcd.incarnation;

const actions: readonly Action[] = [
  { what: 'creates', weight: 5, when: (one, name) => one.hasEtcd && !recordOf(one, name), run: create },
  {
    what: 'starts',
    weight: 6,
    when: canStart,
    run: start,
  },
  {
    what: "starts on the other host's volume",
    weight: 20,
    when: (one, name) => canStart(one, name) && one.isWithOther() && isOfOther(one, name),
    run: start,
  },
  {
    what: 'stops',
    weight: 4,
    when: (one, name) => one.plugin !== null && one.containers.has(name),
    run: stop,
  },
  {
    what: 'removes',
    weight: 1,
    when: (one, name) => one.hasEtcd && recordOf(one, name) !== null,
    run: remove,
  },
  { what: 'copies the records', weight: 1, when: (one) => one.hasEtcd, run: (one) => one.copyRecords() },
  { what: 'maintains', weight: 3, when: () => true, run: (one) => one.maintain() },
  {
    what: 'is lost',
    weight: 2,
    when: (one) => one.plugin !== null && one.other.plugin !== null,
    run(one) {
      one.powerOff();
      return Promise.resolve();
    },
  },
  {
    what: 'is cut off',
    weight: 2,
    when: (one) => one.plugin !== null && one.reaches(one.other),
    run: (one) => setCutOff(one, true),
  },
  { what: 'is connected', weight: 6, when: (one) => one.isCutOff, run: (one) => setCutOff(one, false) },
  { what: 'returns', weight: 4, when: (one) => one.plugin === null, run: (one) => powerOn(one) },
  {
    what: 'recovers',
    weight: 5,
    when: (one) => one.plugin !== null && !one.hasEtcd && !one.reaches(one.other),
    run: (one) => one.recover(),
  },
  {
    what: 'follows the recovery',
    weight: 6,
    when: canFollow,
    run: (one) => (one.plugin === null ? powerOn(one, one.other.etcd) : one.restart(one.other.etcd)),
  },
  {
    what: 'gives up the other host, and restores',
    weight: 2,
    when: (one, name) => one.hasEtcd && !one.isWithOther() && isOfOther(one, name),
    async run(one, name, world) {
      await forgetNode(ctx, one.etcd.state, one.other.node, []);
      await sleep(1);
      await remove(one, name, world);
      if (recordOf(one, name) === null) await create(one, name, world);
    },
  },
  {
    what: 'leaves by force',
    weight: 1,
    when: (one) => one.plugin !== null && isSameCluster(one),
    run: async (one) => one.arriveAt(await one.newCluster(), one.carried()),
  },
  {
    what: 'loses all records',
    weight: 1,
    when: (one) => one.hasEtcd && !isSameCluster(one),
    run: async (one) => one.arriveAt(await one.newCluster(), []),
  },
  {
    what: 'joins',
    weight: 8,
    when: (one) => one.hasEtcd && one.other.hasEtcd && one.reaches(one.other) && !isSameCluster(one),
    run: (one) => one.joinOther(),
  },
];

/** Each host writes wherever it can. A device that writes again after another one destroys its writes. */
function checkAlways({ machines, volumes }: World): void {
  for (const { home, id, name, removedIn, writers } of volumes) {
    const now = machines
      .filter((machine) => machine.canWrite(id))
      .map(({ host, node }) => `${node}:${host.plane.world.devices.get(id)!.device}`);
    expect(now.length, `writers of ${name}`).toBeLessThanOrEqual(1);
    for (const writer of now.filter((one) => one !== writers.at(-1))) {
      expect(writers, `former writers of ${name}`).not.toContain(writer);
      writers.push(writer);
    }
    if (removedIn.size === 0) expect(home.stores(id), `the data of ${name}`).toBe(true);
  }
}

/** All data has its record, or `status` says why not. That needs a removal, or a conflict of names. */
async function checkAtEnd({ machines, volumes }: World): Promise<void> {
  for (const one of machines) one.setCutOff(false);
  for (const one of machines) if (one.plugin === null) await powerOn(one);
  for (const one of machines) if (canFollow(one)) await one.restart(one.other.etcd);
  for (const one of machines) if (!one.hasEtcd) await one.recover();
  for (const one of [...machines, ...machines]) await one.maintain();
  for (const { home, id, name, removedIn } of volumes.filter((one) => one.home.stores(one.id))) {
    const { adoption, records } = home.plugin!.deps;
    const recorded = records.volumesById().get(id);
    if (recorded !== undefined) expect(storingNode(recorded)).toBe(home.node);
    else {
      const hasNameConflict = volumes.some((other) => other.name === name && other.id !== id);
      const { why = '' } = adoption.explain({ pool: 'default', volumeId: id }) ?? {};
      expect(why, `why ${name} has no record`).toMatch(removedIn.size > 0 ? /./ : /has that name too/);
      expect(removedIn.size > 0 || hasNameConflict, `${name} may lack its record`).toBe(true);
    }
  }
}

async function runHistory(seed: number): Promise<void> {
  const random = createRandom(seed);
  const world: World = { machines: await Machine.startTwo(), volumes: [] };
  const told: string[] = [];
  try {
    await world.machines[1]!.joinOther();
    while (told.length < STEPS) {
      const [machine, name] = [random.pick(world.machines), random.pick(NAMES)];
      const action = pickByWeight(
        random,
        actions.filter(({ when }) => when(machine, name)),
      );
      told.push(`${machine.node} ${action.what} (${name})`);
      await action.run(machine, name, world);
      await sleep(1);
      checkAlways(world);
    }
    await checkAtEnd(world);
    checkAlways(world);
  } catch (cause) {
    throw new Error(`HISTORY_SEED=${String(seed)}: ${String(cause)}\n${told.join('; ')}`, { cause });
  } finally {
    for (const machine of world.machines) await machine.close();
  }
}

const seeds =
  onlySeed === undefined ? Array.from({ length: runs }, (_, index) => index + 1) : [Number(onlySeed)];

it.each(seeds)('history %d has one writer for each volume, and loses none', runHistory);

it('a lost host keeps apart what the survivor has given up, also after the next recovery', async () => {
  const [one, two] = await Machine.startTwo();
  const world: World = { machines: [one, two], volumes: [] };
  try {
    await two.joinOther();
    for (const name of ['restored', 'removed', 'kept']) await create(one, name, world);
    await start(one, 'restored');
    await two.copyRecords();
    await create(one, 'newer', world);
    one.powerOff();
    await two.recover();
    await forgetNode(ctx, two.etcd.state, 'one', []);
    await sleep(1);
    for (const name of ['restored', 'removed']) await remove(two, name, world);
    await create(two, 'restored', world);
    await powerOn(one, two.etcd);
    const mounting = one.run(({ service }) => service.mount(ctx, 'restored', 'app'));
    await expect(mounting).rejects.toThrow(
      /is not the volume restored that this host had before.*volume adopt/,
    );
    await one.maintain();
    const stored = () => one.plugin!.deps.records.volumesOn('one');
    expect(stored()).toEqual(['kept', 'newer']);

    await one.arriveAt(await one.newCluster(), []);
    await one.maintain();
    expect(stored()).toEqual(['kept', 'newer']);
    const adopt = (name?: string) =>
      one.run(({ deps }) => deps.adoption.adopt(ctx, world.volumes[0]!.id, name));
    await expect(adopt('kept')).rejects.toThrow('volume kept already exists');
    expect(await adopt('old')).toBe('old');
    await expect(adopt()).rejects.toMatchObject({ code: 'not_found' });
    await start(one, 'old');
    expect(one.canWrite(world.volumes[0]!.id)).toBe(true);
  } finally {
    for (const machine of world.machines) await machine.close();
  }
});

it('a container does not get a new volume of its own host instead of its old one, also right after a boot', async () => {
  const [one, two] = await Machine.startTwo();
  const world: World = { machines: [one, two], volumes: [] };
  try {
    await two.joinOther();
    await create(one, 'db', world);
    await two.copyRecords();
    one.powerOff();
    await two.recover();
    await forgetNode(ctx, two.etcd.state, 'one', []);
    await sleep(1);
    await remove(two, 'db', world);
    await powerOn(one, two.etcd);
    await create(one, 'db', world);
    one.powerOff();
    await one.restart();
    const mounting = one.run(({ service }) => service.mount(ctx, 'db', 'app'));
    await expect(mounting).rejects.toThrow('is not the volume db that this host had before');

    // The reason stays while the host reads its pools again.
    const { adoption } = one.plugin!.deps;
    await expect(one.run(() => adoption.adopt(ctx, 'v000000000'))).rejects.toThrow('no pool of this host');
    const old = { pool: 'default', volumeId: world.volumes[0]!.id };
    expect(adoption.explain(old)?.why).toContain('removed');
  } finally {
    for (const machine of world.machines) await machine.close();
  }
});

it('a writer that is cut off loses its volume for good, also when the volume is free again', async () => {
  const [one, two] = await Machine.startTwo();
  const world: World = { machines: [one, two], volumes: [] };
  try {
    await two.joinOther();
    await create(one, 'db', world);
    await two.maintain();
    const steps = [
      () => start(two, 'db'),
      () => setCutOff(two, true),
      () => start(one, 'db'),
      () => stop(one, 'db'),
      () => setCutOff(two, false),
      () => stop(two, 'db'),
      () => start(two, 'db'),
    ];
    for (const step of steps) {
      await step();
      checkAlways(world);
    }
    expect(world.volumes[0]!.writers.map((writer) => writer.slice(0, 3))).toEqual(['two', 'one', 'two']);
  } finally {
    for (const machine of world.machines) await machine.close();
  }
});
