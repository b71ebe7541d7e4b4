/** What volumes cost while nothing happens, and how long a container waits for volumes of another host. */
import { readdirSync, readFileSync } from 'node:fs';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { attempt } from '../../src/lib/attempt.js';
import { eachOf } from '../../src/lib/each-of.js';
import { sleep, waitFor } from '../support/exec.js';
import { closeAll, initCluster, joinCluster } from '../support/forming.js';
import type { LabHost } from '../support/lab.js';
import { createVolume, driverCall, startProductHost, statusOf } from '../support/product.js';
import { untilAsleep } from '../support/sleep.js';
import { atMost, median, report, sized, timedMs } from './table.js';

const VOLUMES = Array.from({ length: sized(100, 2) }, (_, index) => `idle-${String(index)}`);
const EIGHT = VOLUMES.slice(0, 8);
/** The Docker engine and Node return unused memory after some minutes. */
const SETTLE_MS = sized(150_000, 0);
const MEASURE_MS = sized(60_000, 100);
const ROUNDS = sized(5, 1);
const SETTINGS = { VSM_IDLE: `${String(sized(10, 1))}s` };
const hosts: LabHost[] = [];
let host: LabHost;

beforeAll(async () => {
  hosts.push((host = await startProductHost({ name: 'idle' }, SETTINGS)));
  await waitFor('the first volume is created', () => createVolume(host, 'first').then(() => true));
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

/** Processor time includes that of children which have ended. Memory leaves out mapped files, which the kernel drops at any time. */
function readProcess(pid: number) {
  const read = (file: string) => readFileSync(`/proc/${String(pid)}/${file}`, 'utf8');
  const threads = readdirSync(`/proc/${String(pid)}/task`);
  const ownMs = threads.reduce((sum, id) => sum + parseInt(read(`task/${id}/schedstat`)) / 1e6, 0);
  const [user = 0, system = 0] = (read('stat').split(') ')[1] ?? '').split(' ').slice(13, 15).map(Number);
  const name = read('comm').trim();
  // Node calls its process MainThread.
  const isOwn = /^(MainThread|etcd|openebs-.*)$/.test(name);
  return {
    pid,
    name,
    isOwn,
    ms: ownMs + 10 * (user + system),
    mb: Number(/Pss_Anon: +(\d+)/.exec(read('smaps_rollup'))?.[1]) / 1024,
  };
}

/** Containers and the plugin have process namespaces of their own, below that of the host. */
function withDescendants(pids: readonly number[]): number[] {
  const all = new Set(pids);
  for (const pid of all)
    for (const id of attempt(() => readdirSync(`/proc/${String(pid)}/task`)) ?? []) {
      const children = attempt(() => readFileSync(`/proc/${String(pid)}/task/${id}/children`, 'utf8')) ?? '';
      for (const child of children.match(/\d+/g) ?? []) all.add(Number(child));
    }
  return [...all];
}

/** `own`: of the plugin and its containers. `all`: also of the engine. */
async function measureIdle(): Promise<Record<'own' | 'all', Use>> {
  const readAll = () =>
    withDescendants(host.processes()).flatMap((pid) => attempt(() => readProcess(pid)) ?? []);
  await sleep(SETTLE_MS);
  const before = new Map(readAll().map(({ pid, ms }) => [pid, ms]));
  await sleep(MEASURE_MS);
  const after = readAll();
  expect(after.map(({ name }) => name)).toEqual(expect.arrayContaining(['MainThread', 'etcd', 'dockerd']));
  const useOf = (some: typeof after): Use => ({
    cpu: (100 * some.reduce((sum, { pid, ms }) => sum + ms - (before.get(pid) ?? 0), 0)) / MEASURE_MS,
    mb: some.reduce((sum, { mb }) => sum + (mb || 0), 0),
  });
  return { own: useOf(after.filter(({ isOwn }) => isOwn)), all: useOf(after) };
}

test('measures a host with a hundred idle volumes', { timeout: 1_800_000 }, async () => {
  // One container runs in each measurement, so that its own processes do not count.
  const run = (...binds: string[]) =>
    host.ok('run', '-d', '--name', 'user', '--network', 'none', ...binds, 'lab');
  await run();
  const none = await measureIdle();
  atMost('no volumes: processor, plugin and etcd', none.own.cpu, { bar: 1.5, unit: '%', yardstick: 'fixed' });
  const compare = async (what: string) => {
    const { all } = await measureIdle();
    const yardstick = `fixed; beyond a host without volumes (${none.all.cpu.toFixed(2)} %, ${none.all.mb.toFixed(0)} MB)`;
    atMost(`${what}: processor`, all.cpu - none.all.cpu, { bar: 0.5, unit: '%', yardstick });
    atMost(`${what}: memory`, all.mb - none.all.mb, { bar: 20, unit: 'MB', yardstick });
  };
  await eachOf(VOLUMES, 2, (name) => createVolume(host, name, { size: '100M' }));
  await untilAsleep(host, ...VOLUMES);
  await compare('100 idle volumes');
  await host.ok('rm', '-f', 'user');
  await run(...VOLUMES.flatMap((name) => ['-v', `${name}:/${name}`]));
  await compare('100 mounted idle volumes');
  const status = await host.shellOk(`grep VmRSS /proc/${String(await host.pluginPid())}/status`);
  const mb = Number(/(\d+) kB/.exec(status)?.[1]) / 1024;
  atMost('plugin memory after these volumes and their events', mb, {
    bar: 120,
    unit: 'MB',
    yardstick: 'fixed',
  });
  await host.ok('rm', '-f', 'user');
});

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

async function startMs(on: LabHost, areAsleep: boolean): Promise<number> {
  const binds = EIGHT.flatMap((volume) => ['-v', `${volume}:/${volume}`]);
  if (areAsleep) await untilAsleep(host, ...EIGHT);
  const ms = await timedMs(() => on.ok('run', '-d', '--name', 'eight', ...binds, 'lab'));
  await on.ok('rm', '-f', 'eight');
  await waitFor('the volumes are free', async () => {
    const attached = await host.ok('volume', 'inspect', '-f', '{{.Status.attachedTo}}', ...EIGHT);
    return attached === '';
  });
  return ms;
}

async function medianOf(measure: () => Promise<number>): Promise<number> {
  const times: number[] = [];
  for (let round = 0; round < ROUNDS; round += 1) times.push(await measure());
  return median(times);
}

test('measures mounts on another host', { timeout: 1_800_000 }, async () => {
  const other = await startProductHost({ name: 'idle-other' }, SETTINGS);
  hosts.push(other);
  await joinCluster(other, await initCluster(host));
  const isReachable = async () => (await statusOf(other, 'idle-1')).target.startsWith(host.address);
  await waitFor('the targets have the address of their host', isReachable);
  const wake = await medianOf(() => wakeMs(other, 'idle-0'));
  atMost('mount on another host -> its VSM is awake', wake, { bar: 1000, unit: 'ms', yardstick: 'fixed' });
  const runMs = await medianOf(() => timedMs(() => other.ok('run', '-d', '--rm', 'lab', 'true')));
  const mount = await medianOf(async () => {
    const ms = await timedMs(() => driverCall(other, 'Mount', { Name: 'idle-0', ID: 'bench' }));
    await driverCall(other, 'Unmount', { Name: 'idle-0', ID: 'bench' });
    return ms;
  });
  atMost('mount over iSCSI, VSM awake', mount, {
    bar: 1.5 * runMs,
    unit: 'ms',
    yardstick: `1.5 x docker run -d (${runMs.toFixed(0)} ms)`,
  });
  const local = await medianOf(() => startMs(host, true));
  const expected = {
    bar: 2 * local,
    unit: 'ms',
    yardstick: `2 x on their own host (${local.toFixed(0)} ms)`,
  };
  atMost('eight volumes of another host, VSMs asleep', await medianOf(() => startMs(other, true)), expected);
  atMost('eight volumes of another host, VSMs awake', await medianOf(() => startMs(other, false)), expected);
  const { own } = await measureIdle();
  atMost('host of a cluster: processor, plugin and etcd', own.cpu, {
    bar: 1.5,
    unit: '%',
    yardstick: 'fixed; 100 idle volumes',
  });
});
