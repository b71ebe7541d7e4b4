/**
 * All hosts say the same about a volume: three hosts with real heartbeats, and a fake of what they measure.
 */
import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import { Heartbeat } from '../../../../src/app/background/heartbeat.js';
import { forgetNode } from '../../../../src/cluster/requests/nodes.js';
import { IMPORTING } from '../../../../src/docker/importing.js';
import { keys } from '../../../../src/cluster/state/keys.js';
import type { State } from '../../../../src/cluster/state/state.js';
import type { VolumeDeps } from '../../../../src/volumes/deps.js';
import { Liveness } from '../../../../src/volumes/records/liveness.js';
import { limitProblems } from '../../../../src/volumes/requests/volume-health.js';
import type { VolumeStatus } from '../../../../src/volumes/requests/volume-service.js';
import type { Use } from '../../../../src/volumes/space/volume-use.js';
import { createFakeDataPlane } from '../../../fakes/data-plane.js';
import { createMemoryState } from '../../../fakes/memory-state.js';
import { createVolumeHost, ctx, type VolumeHost, type VolumeProcess } from '../../../fakes/volume-host.js';
import { eventually } from '../../../support/eventually.js';
import { stub } from '../../../support/stub.js';

const MIB = 2 ** 20;
const names = ['a', 'b', 'c'] as const;
type Name = (typeof names)[number];

let memory: State;
let hosts: Map<Name, VolumeHost>;
let running: Map<Name, { readonly process: VolumeProcess; readonly heartbeat: Heartbeat }>;
/** What the regular measurement of a host has found, and what one would find now. */
let measured: Map<Name, Use>;
let onDisk: Use;
let liveness: Liveness;
let poolFreeMib: number;
let isImporting: boolean;
const away = new Set<string>();
const cutOff = new Set<string>();

function use(usedMib: number, more: Partial<Use> = {}): Use {
  const space = {
    sizeBytes: 1024 * MIB,
    used: usedMib * MIB,
    free: (1024 - usedMib) * MIB,
    balloon: 0,
    files: { used: 1, free: 1000 },
  };
  return {
    volume: 'db',
    pool: 'default',
    ...space,
    stalledMs: 0,
    isPoolFull: false,
    isStoredHere: true,
    isBusy: false,
    ...more,
  };
}

/** Like a real initiator, it waits until the target admits it. */
function usingVolumesOf({ plane }: VolumeHost): Partial<VolumeDeps> {
  const { access, fileSystems } = createFakeDataPlane(plane.world);
  return {
    fileSystems,
    access: { ...access, attach: (caller, spec) => eventually(() => access.attach(caller, spec)) },
  };
}

async function start(name: Name, isFollowing = true): Promise<void> {
  const process = await hosts.get(name)!.start();
  await process.call(() => {
    if (isFollowing) process.upkeep.follow(ctx);
    return Promise.resolve();
  });
  const id = `ID-${name}`;
  const facts = { address: '127.0.0.1', engineVersion: '', pluginVersion: '', labels: {} };
  const pools = () => ({ default: { sizeBytes: 1024 * MIB, freeBytes: poolFreeMib * MIB } });
  const heartbeat = new Heartbeat({
    state: memory,
    node: id,
    address: facts.address,
    log: ctx.log,
    intervalMs: 3_600_000,
    boot: name,
    isAlone: true,
    duplicate: { host: null, isChecked: true },
    isInUse: () => measured.has(name),
    diskProblem: () => null,
    isLeaving: () => false,
    describe: () => Promise.resolve({ id, hostname: name, ...facts, pools: pools() }),
    problems: () => process.service.problems(),
    lostVolumes: () => process.service.lostVolumes(),
    containerProblems: () => process.waiting.problems(),
    spaces: process.spaces,
  });
  await heartbeat.refresh();
  running.set(name, { process, heartbeat });
}

async function stop(name: Name): Promise<void> {
  await running.get(name)?.heartbeat.close();
  running.delete(name);
}

function on<T>(name: Name, operation: (service: VolumeProcess['service']) => Promise<T>): Promise<T> {
  const { process } = running.get(name)!;
  return process.call(() => operation(process.service));
}

const mount = (name: Name) => on(name, (service) => service.mount(ctx, 'db', 'm'));

async function unmount(name: Name): Promise<void> {
  await on(name, (service) => service.unmount(ctx, 'db', 'm'));
  measured.delete(name);
}

async function report(): Promise<void> {
  for (const { heartbeat } of running.values()) await heartbeat.refresh();
}

async function expectEverywhere(status: VolumeStatus): Promise<void> {
  await eventually(async () => {
    await report();
    for (const name of running.keys())
      expect((await on(name, (service) => service.get(ctx, 'db'))).status, name).toMatchObject(status);
  });
}

/** Hosts learn of changes in order: one that lists a later volume also knows that the host was removed. */
async function forget(name: Name): Promise<void> {
  await forgetNode(ctx, memory, `ID-${name}`, []);
  await on('a', (service) => service.create(ctx, 'later', {}));
  await eventually(() => {
    for (const { process } of running.values()) expect(process.service.inspectAll()).toHaveLength(2);
  });
}

const revisionOf = async (name: Name) => (await memory.get(ctx, keys.node(`ID-${name}`)))?.modRevision;

beforeEach(async () => {
  memory = createMemoryState();
  liveness = new Liveness(memory);
  poolFreeMib = 1000;
  isImporting = false;
  hosts = new Map();
  running = new Map();
  measured = new Map();
  onDisk = use(0);
  away.clear();
  cutOff.clear();
  for (const name of names) {
    const unavailableMs = (node: string) => (away.has(node) ? 1000 : 0);
    const host = createVolumeHost('iscsi', { node: `ID-${name}`, memory, unavailableMs });
    host.changed = {
      ...(name !== 'a' && usingVolumesOf(hosts.get('a')!)),
      // Other hosts refuse a target on loopback.
      targetAddress: '0.0.0.0',
      liveness: stub({
        unavailableMs,
        isGoneSince: () => false,
        isStopped: (node) => liveness.isStopped(node),
      }),
      isImportingImage: () => isImporting,
      isCutOff: () => cutOff.has(name),
      use: stub({
        of: () => measured.get(name) ?? null,
        measureOne: () => Promise.resolve(onDisk),
        howLong: () => Promise.resolve(null),
      }),
    };
    hosts.set(name, host);
    await start(name);
  }
  await on('a', (service) => service.create(ctx, 'db', {}));
});

afterEach(async () => {
  vi.useRealTimers();
  for (const name of names) await stop(name);
  for (const host of hosts.values()) await host.close();
  liveness.close();
  await memory.close();
});

it('names the hosts of a volume, and shows the space that the host with the mount measures', async () => {
  await expectEverywhere({
    state: 'ready',
    node: 'ID-a',
    host: 'a',
    attachedHost: '',
    usedBytes: 0,
    error: '',
  });
  await mount('b');
  measured.set('b', use(300));
  await expectEverywhere({
    attachedTo: 'ID-b',
    attachedHost: 'b',
    usedBytes: 300 * MIB,
    freeBytes: 724 * MIB,
  });
});

it('a volume that a short-lived container has filled stays full, also after a restart, until files are deleted on any host', async () => {
  await mount('b');
  onDisk = use(1024);
  await unmount('b');
  const full = { state: 'full', usedBytes: 1024 * MIB } as const;
  const error =
    'volume db is full (1 GiB): delete files, or make it larger with "docker openebs volume resize db SIZE"';
  await expectEverywhere({ ...full, error });
  await stop('b');
  await start('b');
  await expectEverywhere(full);
  await mount('c');
  onDisk = use(10);
  await unmount('c');
  await expectEverywhere({ state: 'ready', usedBytes: 10 * MIB, error: '' });
  await report();
  await stop('c');
  await forget('c');
  await expectEverywhere({ state: 'ready', usedBytes: 10 * MIB });
});

it('the space of a volume outlasts the host that has it mounted', async () => {
  await mount('b');
  for (const usedBytes of [300 * MIB, 1024 * MIB]) {
    measured.set('b', use(usedBytes / MIB));
    await expectEverywhere({ usedBytes });
    await report();
  }
  measured.delete('b');
  await stop('b');
  await forget('b');
  await expectEverywhere({ state: 'full', usedBytes: 1024 * MIB });
});

it('a volume is unavailable while the plugin of its host is stopped', async () => {
  await mount('a');
  measured.set('a', use(1));
  await stop('a');
  const error = expect.stringMatching(/^the plugin on host a, which has its data, is stopped/) as string;
  await expectEverywhere({ state: 'unavailable', error });
  expect(liveness.unavailableMs('ID-a')).toBe(0);
  await start('a');
  await expectEverywhere({ state: 'ready', error: '' });
});

it('a volume is lost while its host does not find the data', async () => {
  const { process } = running.get('a')!;
  for (const state of ['lost', 'ready'] as const) {
    hosts.get('a')!.plane.world.emptyPool = state === 'lost';
    await process.call(() => process.upkeep.reconcile(ctx));
    await expectEverywhere({ state });
  }
});

it('all hosts name the import of the image while another host waits for the target', async () => {
  // Like a host without the image, it does not start the target.
  running.get('a')!.process.die();
  await stop('a');
  await start('a', false);
  isImporting = true;
  await expectEverywhere({ state: 'ready', error: '' });
  const mounting = mount('b');
  await expectEverywhere({ state: 'unhealthy', error: `on a: ${IMPORTING}` });
  isImporting = false;
  const { process } = running.get('a')!;
  await process.call(() => process.upkeep.reconcile(ctx));
  await mounting;
  await expectEverywhere({ state: 'ready', error: '' });
});

it('a volume in a full pool stays full until the pool has space', async () => {
  poolFreeMib = 130;
  await mount('a');
  onDisk = use(100, { free: 0, balloon: 924 * MIB, isPoolFull: true });
  measured.set('a', onDisk);
  await expectEverywhere({ state: 'full' });
  await unmount('a');
  await expectEverywhere({ state: 'full', attachedTo: '' });
  poolFreeMib = 200;
  await expectEverywhere({ state: 'ready', error: '' });
});

it('a volume is unavailable while its host is, and lost after that host was removed', async () => {
  await stop('a');
  away.add('ID-a');
  await expectEverywhere({
    state: 'unavailable',
    error: 'its data is on host a, which is unavailable: bring that host back',
  });
  await forgetNode(ctx, memory, 'ID-a', []);
  const error = expect.stringMatching(/^its data is on host a, which was removed/) as string;
  await expectEverywhere({ state: 'lost', host: 'a', error });
});

it('a host without etcd does not call the volume of another host ready', () => {
  cutOff.add('a').add('b');
  const states = names.map((name) => running.get(name)?.process.service.inspectAll()[0]?.status.state);
  expect(states).toEqual(['ready', 'unknown', 'ready']);
});

it('all hosts show the problem of one, until it ends or that host fails', async () => {
  const error = expect.stringMatching(
    /^on b: reads and writes of volume db get no answer[^]*automatically$/,
  ) as string;
  await mount('b');
  for (const end of [() => measured.set('b', use(1)), () => away.add('ID-b')]) {
    measured.set('b', use(1, { stalledMs: 60_000 }));
    await expectEverywhere({ state: 'unhealthy', error });
    end();
    if (away.size > 0) await stop('b');
    await expectEverywhere({ state: 'ready', error: '' });
  }
});

it('a mount that is refused because another host uses the volume is no problem', async () => {
  await mount('b');
  await expect(mount('a')).rejects.toThrow('volume db is in use on host b: ');
  await expectEverywhere({ state: 'ready', error: '' });
});

it('writes nothing while the space hardly changes, and seldom while containers keep writing', async () => {
  await mount('a');
  vi.useFakeTimers({ toFake: ['performance'] });
  const writes = async (now: Use) => {
    const before = await revisionOf('a');
    measured.set('a', now);
    await report();
    return (await revisionOf('a')) !== before;
  };
  expect(await writes(use(200))).toBe(true);
  expect(await writes(use(200))).toBe(false);
  expect(await writes(use(201))).toBe(false);
  expect(await writes(use(300, { isBusy: true }))).toBe(false);
  vi.advanceTimersByTime(30_000);
  expect(await writes(use(400, { isBusy: true }))).toBe(true);
  expect(await writes(use(1024, { isBusy: true }))).toBe(true);
  expect(await writes(use(500))).toBe(true);
});

it('the record of a host forgets a volume that was removed', async () => {
  await mount('a');
  await unmount('a');
  await report();
  const { id = '' } = (await on('a', (service) => service.get(ctx, 'db'))).status;
  const record = async () => (await memory.get(ctx, keys.node('ID-a')))?.value;
  expect(await record()).toContain(id);
  await on('a', (service) => service.remove(ctx, 'db'));
  await report();
  expect(await record()).not.toContain(id);
});

it('other hosts learn of each volume with a problem, and get the whole text for lost data and for some others', () => {
  const many = (kind: string, text: string) =>
    Array.from({ length: 60 }, (_, index) => [`${kind}-${String(index)}`, text] as const);
  const lost = many('lost', 'gone');
  const found = Object.values(
    limitProblems([...many('slow', 'slow'), ...lost], new Set(lost.map(([name]) => name))),
  );
  expect(found).toHaveLength(120);
  expect(found.filter((text) => text === 'gone')).toHaveLength(60);
  expect(found.filter((text) => text === 'slow')).toHaveLength(50);
});
