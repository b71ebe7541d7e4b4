/** What volumes cost while nothing happens, and how long a container waits for volumes of another host. */
import { afterAll, beforeAll, expect, test } from 'vitest';
import { openEngine } from '../../src/docker/engine-call.js';
import { forEachConcurrently } from '../../src/lib/concurrently.js';
import { sleep, waitFor } from '../support/exec.js';
import { closeAll, initCluster, joinCluster } from '../support/forming.js';
import { type LabHost, startLabHost } from '../support/lab.js';
import { createVolume, driverCall, NO_TRASH, startProductHost, statusOf } from '../support/product.js';
import { untilAsleep } from '../support/sleep.js';
import { readProcesses } from './processes.js';
import { atMost, hasLongFigures, median, report, sized, SLOW_ROUNDS, timedMs, unlessShort } from './table.js';

const VOLUMES = Array.from({ length: sized(100, 1) }, (_, index) => `idle-${String(index)}`);
const EIGHT = VOLUMES.slice(0, 8);
/** The Docker engine and Node return unused memory after some minutes. */
const SETTLE_MS = sized(120_000, 0);
const MEASURE_MS = sized(120_000, 100);
/** The number of rounds of a measurement that takes about a second. */
const QUICK_ROUNDS = sized(5, 1);
const SETTINGS = { VSM_IDLE: `${String(sized(5, 1))}s` };
const hosts: LabHost[] = [];
let host: LabHost;

beforeAll(async () => {
  hosts.push((host = await startProductHost({ name: 'idle' }, { ...NO_TRASH, ...SETTINGS })));
  await createVolume(host, 'first');
  await host.ok('volume', 'rm', 'first');
});

afterAll(async () => {
  await closeAll(hosts);
  report('idle');
});

interface Use {
  /** In % of one core. */
  readonly cpu: number;
  readonly mb: number;
}

/** `own`: of the plugin and its containers. `all`: also of the engine. */
async function measureIdle(on = host): Promise<Record<'own' | 'all', Use>> {
  await sleep(SETTLE_MS);
  const before = new Map(readProcesses(on).map(({ pid, ms }) => [pid, ms]));
  await sleep(MEASURE_MS);
  const after = readProcesses(on);
  const expected = on === host ? ['MainThread', 'etcd', 'dockerd'] : ['dockerd'];
  expect(after.map(({ name }) => name)).toEqual(expect.arrayContaining(expected));
  const useOf = (some: typeof after): Use => ({
    cpu: (100 * some.reduce((sum, { pid, ms }) => sum + ms - (before.get(pid) ?? 0), 0)) / MEASURE_MS,
    mb: some.reduce((sum, { mb }) => sum + (mb || 0), 0),
  });
  return { own: useOf(after.filter(({ isOwn }) => isOwn)), all: useOf(after) };
}

/** One container runs in each measurement, so that its own processes do not count. */
const runUser = (on: LabHost, ...binds: string[]) =>
  on.ok('run', '-d', '--name', 'user', '--network', 'none', ...binds, 'lab');

/**
 * The least that VSMs ask of Docker: a container runs for each one, and is replaced. Stopped containers would
 * take more memory.
 */
async function runAndReplace(plain: LabHost): Promise<void> {
  await forEachConcurrently(VOLUMES, 2, async (name) => {
    await plain.ok('run', '-d', '--name', name, '--network', 'host', 'lab');
  });
  for (const name of VOLUMES) {
    await plain.ok('rm', '-f', name);
    await plain.ok('create', '--name', name, '--network', 'host', 'lab');
  }
}

test.runIf(hasLongFigures)(
  'measures a host with a hundred idle volumes',
  { timeout: 1_800_000 },
  async () => {
    const plain = await unlessShort(() => startLabHost({ name: 'idle-plain' }));
    if (plain) hosts.push(plain);
    for (const one of hosts) await runUser(one);
    const measureBoth = () =>
      Promise.all([measureIdle(), plain ? measureIdle(plain).then(({ all }) => all.mb) : 0]);
    const [none, plainNone] = await measureBoth();
    atMost('no volumes: processor, plugin and etcd', none.own.cpu, {
      goal: 1.5,
      unit: '%',
      yardstick: 'fixed',
    });
    if (plain) await runAndReplace(plain);
    await forEachConcurrently(VOLUMES, 2, (name) => createVolume(host, name, { size: '100M' }));
    await untilAsleep(host, ...VOLUMES);
    const [idle, plainIdle] = await measureBoth();
    await plain?.close();
    const docker = plainIdle - plainNone;
    const compare = (what: string, { cpu, mb }: Use) => {
      const yardstick = `fixed; beyond a new host (${none.all.cpu.toFixed(2)} %, ${none.all.mb.toFixed(0)} MB)`;
      atMost(`${what}: processor`, cpu - none.all.cpu, { goal: 0.5, unit: '%', yardstick });
      const alone = `3 x Docker alone, for as many containers (${docker.toFixed(0)} MB)`;
      atMost(`${what}: memory`, mb - none.all.mb, { goal: 3 * docker, unit: 'MB', yardstick: alone });
    };
    compare('100 idle volumes', idle.all);
    await host.ok('rm', '-f', 'user');
    await runUser(host, ...VOLUMES.flatMap((name) => ['-v', `${name}:/${name}`]));
    const mounted = await measureIdle();
    compare('100 mounted idle volumes', mounted.all);
    const status = await host.shellOk(`grep VmRSS /proc/${String(await host.pluginPid())}/status`);
    const mb = Number(/(\d+) kB/.exec(status)?.[1]) / 1024;
    const fixed = { unit: 'MB', yardstick: 'fixed' };
    atMost('plugin memory after these volumes and their events', mb, { ...fixed, goal: 120 });
    await host.ok('rm', '-f', 'user');
    await host.ok('volume', 'rm', ...VOLUMES);
    await runUser(host);
    const held = mounted.all.mb - (await measureIdle()).all.mb;
    atMost('100 mounted idle volumes: memory, beyond the same host after their removal', held, {
      ...fixed,
      goal: 20,
    });
  },
);

/** From the begin of the mount until the target notes whom it admits. */
async function wakeMs(other: LabHost, Name: string): Promise<number> {
  await untilAsleep(host, Name);
  const target = `openebs-target-${(await statusOf(host, Name)).id}`;
  const ready = `until grep -qs . /var/lib/openebs/containers/${target}/served && ! grep -q '^- none' /var/lib/openebs/containers/${target}/served; do sleep 0.01; done; date +%s%3N`;
  const admitted = host.shellOk(ready);
  const beganMs = Date.now();
  await driverCall(other, 'Mount', { Name, ID: 'bench' });
  const ms = Number(await admitted) - beganMs;
  await driverCall(other, 'Unmount', { Name, ID: 'bench' });
  return ms;
}

async function startMs(on: LabHost): Promise<number> {
  const binds = EIGHT.flatMap((volume) => ['-v', `${volume}:/${volume}`]);
  const ms = await timedMs(() => on.ok('run', '-d', '--name', 'eight', ...binds, 'lab'));
  await on.ok('rm', '-f', 'eight');
  await waitFor('the volumes are free', async () => {
    const attached = await host.ok('volume', 'inspect', '-f', '{{.Status.attachedTo}}', ...EIGHT);
    return attached === '';
  });
  return ms;
}

/**
 * The least that a start asks of Docker: the other host creates and starts a container for each volume, and
 * then that of the user. `areAsleep`: meanwhile the host with the data starts as many, which exist.
 */
async function plainStartMs(other: LabHost, areAsleep: boolean): Promise<number> {
  const [storing, using] = [openEngine(host.socket), openEngine(other.socket)];
  const create = (engine: typeof using) =>
    engine.createContainer({ Image: 'lab', HostConfig: { NetworkMode: 'host' } });
  const containers = areAsleep ? await Promise.all(EIGHT.map(() => create(storing))) : [];
  const ms = await timedMs(async () => {
    const woken = containers.map((container) => container.start());
    const started = EIGHT.map(async () => {
      const container = await create(using);
      containers.push(container);
      await container.start();
    });
    await Promise.all([...woken, ...started]);
    await other.ok('run', '-d', '--name', 'eight', 'lab');
  });
  await other.ok('rm', '-f', 'eight');
  for (const container of containers) await container.remove({ force: true });
  return ms;
}

async function medianOf(measure: () => Promise<number>, rounds = SLOW_ROUNDS): Promise<number> {
  const times: number[] = [];
  for (let round = 0; round < rounds; round += 1) times.push(await measure());
  return median(times);
}

test('measures mounts on another host', { timeout: 1_800_000 }, async () => {
  const other = await startProductHost({ name: 'idle-other' }, { ...NO_TRASH, ...SETTINGS });
  hosts.push(other);
  await joinCluster(other, await initCluster(host));
  if (hasLongFigures) {
    const { own } = await measureIdle();
    const fixed = { goal: 1.5, unit: '%', yardstick: 'fixed; no volumes' };
    atMost('host of a cluster: processor, plugin and etcd', own.cpu, fixed);
  }
  for (const name of EIGHT) await createVolume(host, name, { size: '100M' });
  const wake = await medianOf(() => wakeMs(other, 'idle-0'));
  atMost('mount on another host -> its VSM is awake', wake, { goal: 1000, unit: 'ms', yardstick: 'fixed' });
  // The mounts come first: the VSM would fall asleep during the yardstick.
  const mount = await medianOf(async () => {
    const ms = await timedMs(() => driverCall(other, 'Mount', { Name: 'idle-0', ID: 'bench' }));
    await driverCall(other, 'Unmount', { Name: 'idle-0', ID: 'bench' });
    return ms;
  }, QUICK_ROUNDS);
  const runMs = await medianOf(
    () => timedMs(() => other.ok('run', '-d', '--rm', 'lab', 'true')),
    QUICK_ROUNDS,
  );
  atMost('mount over iSCSI, VSM awake', mount, {
    goal: 1.5 * runMs,
    unit: 'ms',
    yardstick: `1.5 x docker run -d (${runMs.toFixed(0)} ms)`,
  });
  for (const areAsleep of [true, false]) {
    const ms = await medianOf(async () => {
      // A first start wakes the VSMs, which can fall asleep while the yardstick is measured.
      await (areAsleep ? untilAsleep(host, ...EIGHT) : startMs(other));
      return startMs(other);
    });
    const docker = await medianOf(() => plainStartMs(other, areAsleep));
    atMost(`eight volumes of another host, VSMs ${areAsleep ? 'asleep' : 'awake'}`, ms, {
      goal: 1.5 * docker,
      unit: 'ms',
      yardstick: `1.5 x Docker alone, for as many containers (${docker.toFixed(0)} ms)`,
    });
  }
});
