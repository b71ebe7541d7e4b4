/** Measures the calls of the driver, and volumes over iSCSI. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest';
import { writeSpec } from '../../src/dataplane/roles/role-directory.js';
import { execOk, sleep, waitFor } from '../support/exec.js';
import type { LabHost } from '../support/lab.js';
import { addManyVolumes } from '../support/many-volumes.js';
import {
  createVolume,
  driverSocket,
  exchange,
  NO_TRASH,
  startIdle,
  startProductHost,
  statusOf,
} from '../support/product.js';
import { FILE_MIB, type Job, JOBS, writeBuffered, writeFile } from './fio.js';
import { delayConnections } from './latency.js';
import { requestsPerSecond } from './qemu-img.js';
import { atLeast, atMost, median, percentile, report, sized, timedMs } from './table.js';
import { compareInTurns } from './turns.js';

const ROUNDS = sized(9, 1);
const MANY = sized(1000, 50);
const MIB = 2 ** 20;
const { reference: image } = JSON.parse(readFileSync('build/image.json', 'utf8')) as { reference: string };
let host: LabHost;
let socket: string;
let runMs: number;

async function call(method: string, body: unknown): Promise<void> {
  const [, text] = await exchange(socket, 'POST', `/VolumeDriver.${method}`, JSON.stringify(body));
  const { Err } = JSON.parse(text) as { Err?: string };
  if (Err) throw new Error(`${method}: ${Err}`);
}

async function medianOf(operation: (round: number) => Promise<unknown>): Promise<number> {
  const times: number[] = [];
  for (let round = 0; round < ROUNDS; round += 1) times.push(await timedMs(() => operation(round)));
  return median(times);
}

async function pluginRssMb(): Promise<number> {
  const pid = await host.pluginPid();
  const status = await host.shellOk(`grep VmRSS /proc/${String(pid)}/status`);
  return Number(/(\d+) kB/.exec(status)?.[1]) / 1024;
}

beforeAll(async () => {
  host = await startProductHost({ name: 'bench' }, NO_TRASH);
  socket = await driverSocket(host);
  // On a busy machine, etcd needs longer to start than a create waits.
  await createVolume(host, 'first');
  await host.ok('run', '--rm', '--network', 'none', '-v', 'first:/data', 'lab', 'true');
  await host.ok('volume', 'rm', 'first');
});

afterAll(async () => {
  await host.close();
  report('main');
});

test('measures the start of the plugin', () => {
  const starts = [...host.log().matchAll(/startMs\\":(\d+)/g)].map((match) => Number(match[1]) / 1000);
  expect(starts.length).toBeGreaterThan(0);
  atMost('plugin process start -> socket listening', median(starts), {
    goal: 0.5,
    unit: 's',
    yardstick: 'fixed',
  });
});

test('measures the start of the command "docker openebs"', async () => {
  const nodeMs = await medianOf(() => execOk(process.execPath, ['--eval', '0']));
  for (const [what, program] of [
    ['script', 'build/docker-openebs'],
    ['single executable', 'build/docker-openebs-static'],
  ] as const)
    atMost(`docker openebs --help, ${what}`, await medianOf(() => execOk(program, ['--help'])), {
      goal: 100,
      unit: 'ms',
      yardstick: `fixed; Node alone ${nodeMs.toFixed(0)} ms`,
    });
});

test('measures creating, mounting and removing volumes', async () => {
  const names: string[] = [];
  runMs = await medianOf(async (round) => {
    names.push(
      await host.ok('run', '-d', '--network', 'none', '--name', `run${String(round)}`, 'lab', 'true'),
    );
  });
  await host.ok('rm', '-f', ...names);
  const volume = (round: number) => `bench-${String(round)}`;
  const Opts = { size: '1G' };
  const mount = (round: number) => call('Mount', { Name: volume(round), ID: 'bench' });
  const unmount = (round: number) => call('Unmount', { Name: volume(round), ID: 'bench' });
  const create = await medianOf((round) => call('Create', { Name: volume(round), Opts }));
  const firstMount = await medianOf(mount);
  const unmountMs = await medianOf(unmount);
  const laterMount = await medianOf(mount);
  for (let round = 0; round < ROUNDS; round += 1) await unmount(round);
  const remove = await medianOf((round) => call('Remove', { Name: volume(round) }));
  const yardstick = (factor: number) => `${String(factor)} x docker run -d (${runMs.toFixed(0)} ms)`;
  const row = (name: string, value: number, factor: number) => {
    atMost(name, value, { goal: factor * runMs, unit: 'ms', yardstick: yardstick(factor) });
  };
  row('create, ready to mount', create, 2);
  row('first mount', firstMount, 0.6);
  row('later mount', laterMount, 0.4);
  row('unmount', unmountMs, 1.5);
  row('remove', remove, 1.5);
  atMost('plugin memory, right after these calls', await pluginRssMb(), {
    goal: 160,
    unit: 'MB',
    yardstick: 'fixed; it returns unused memory only after 20 idle seconds',
  });
});

const yardstickIqn = 'iqn.2016-09.com.openebs:yardstick';
/** qemu-img logs in with this initiator name if it gets a URL. */
const yardstickInitiator = 'iqn.2008-11.org.linux-kvm';

/**
 * Starts a second target for qemu-img, which uses iSCSI and tgtd, but no FUSE, loop device or file system.
 */
async function startYardstick(): Promise<void> {
  const directory = join(host.lib, 'yardstick');
  const lines = Object.entries({
    volume: 'yardstick',
    iqn: yardstickIqn,
    address: '127.0.0.1',
    port: '33260',
    size: String(FILE_MIB * MIB),
    file: 'disk.img',
    admit: `${yardstickInitiator} bench secret`,
    drain: '1',
  });
  await writeSpec(directory, { lines, secrets: { secret: 'bench-secret' } }, 'bec4');
  await host.shellOk(
    `dd if=/dev/urandom of=/var/lib/yardstick/disk.img bs=1M count=${String(FILE_MIB)} 2>/dev/null`,
  );
  const binds = ['-v', '/var/lib/yardstick:/spec', '-v', '/var/lib/yardstick:/pool'];
  await host.ok('run', '-d', '--name', 'yardstick', '--network', 'host', ...binds, image, 'target');
  await waitFor('the target of the yardstick is ready', async () =>
    (await host.ok('logs', 'yardstick')).includes('target: ready'),
  );
}

/** Returns requests per second. */
async function qemuBench({ rw, block, depth }: Job, requests: number): Promise<number> {
  // `qemu-img bench` needs the password in the URL. Only this bench uses the account.
  const lun = `iscsi://bench%bench-secret@127.0.0.1:33260/${yardstickIqn}/1`;
  const output = await host.ok(
    ...['run', '--rm', '--network', 'host', '-v', '/var/lib/yardstick:/spec', '--entrypoint', 'qemu-img'],
    ...[image, 'bench', '-f', 'raw'],
    // With a step larger than the block, the accesses are not sequential.
    ...(block === '4k' ? ['-S', '68k'] : []),
    ...[
      '-c',
      String(requests),
      '-d',
      String(depth),
      '-s',
      block,
      ...(rw.includes('write') ? ['-w'] : []),
      lun,
    ],
  );
  return requestsPerSecond(output, requests);
}

function compareWithQemu(jobs: readonly Job[], condition = ''): Promise<void> {
  return compareInTurns(jobs, {
    host,
    rounds: ROUNDS,
    rowOf: (job) => `iSCSI: ${job}${condition}`,
    yardstick: 'qemu-img bench',
    runYardstick: qemuBench,
  });
}

test('measures reads and writes over iSCSI', async () => {
  await createVolume(host, 'data', { size: '4G', access: 'iscsi' });
  await startIdle(host, 'fio', 'data');
  await writeFile(host, 'fio');
  await startYardstick();
  await compareWithQemu(JOBS);
  const [ours, plain]: [number[], number[]] = [[], []];
  for (let round = 0; round < sized(5, 1); round += 1) {
    // The root of the container is a plain directory of the host.
    plain.push(await writeBuffered(host, 'fio', `/buffered${String(round)}`));
    ours.push(await writeBuffered(host, 'fio', `/data/buffered${String(round)}`));
  }
  atLeast('buffered writes by iSCSI, 300 MiB and fsync', median(ours), {
    goal: median(plain) / 4,
    unit: 'MiB/s',
    yardstick: `a quarter of a plain directory (${median(plain).toFixed(0)})`,
  });
  await host.ok('rm', '-f', 'fio');
});

test('measures iSCSI on a network with latency', async () => {
  await waitFor(
    'the initiator is gone',
    async () => (await host.ok('ps', '-aqf', 'name=openebs-initiator')) === '',
  );
  const network = await delayConnections(host, [(await statusOf(host, 'data')).target, '127.0.0.1:33260']);
  await startIdle(host, 'fio', 'data');
  const jobs: Job[] = [
    { rw: 'randread', block: '4k', depth: 32 },
    { rw: 'randwrite', block: '4k', depth: 1 },
  ];
  for (const ms of [1, 10]) {
    await network.setLatency(ms);
    await compareWithQemu(jobs, `, ${String(ms)} ms of latency`);
  }
  expect(network.usedEndpoints()).toHaveLength(2);
  await host.ok('rm', '-f', 'fio', 'yardstick');
});

test('measures lookups of a thousand volumes while etcd is paused', async () => {
  await addManyVolumes(host, 'data', 'elsewhere', MANY);
  await waitFor(
    'the plugin lists all volumes',
    async () => {
      const [, text] = await exchange(socket, 'POST', '/VolumeDriver.List', '{}');
      return (JSON.parse(text) as { Volumes: unknown[] }).Volumes.length > MANY;
    },
    { ignoreErrors: true },
  );
  // The plugin would restart an etcd that was killed, in the middle of the calls.
  await host.ok('pause', 'openebs-etcd');
  onTestFinished(async () => {
    await host.ok('unpause', 'openebs-etcd');
  });
  const calls: [method: string, count: number, body: (round: number) => unknown][] = [
    ['Get', sized(500, 20), (round) => ({ Name: `many-${String(round % MANY)}` })],
    ['List', sized(300, 20), () => ({})],
    ['Capabilities', sized(500, 20), () => ({})],
  ];
  for (const [method, count, body] of calls) {
    // One busy second would decide the p99 of all calls, but only that of one batch.
    const batches = Array.from({ length: ROUNDS }, () => new Array<number>());
    for (const times of batches)
      for (let round = 0; round < count; round += 1)
        times.push(await timedMs(() => call(method, body(round))));
    const name = `${method}, 1,000 volumes, etcd paused, p99`;
    atMost(name, median(batches.map((times) => percentile(times, 0.99))), {
      goal: method === 'List' ? 25 : 5,
      unit: 'ms',
      yardstick: `fixed; median ${median(batches.flat()).toFixed(2)} ms, including the connection`,
    });
  }
  // Right after these calls, it depends on when V8 has last collected. The plugin does that by itself
  // (lib/return-memory.ts), although it now retries the registration of each volume.
  await sleep(sized(90_000, 0));
  atMost('plugin memory, 1,000 volumes', await pluginRssMb(), { goal: 200, unit: 'MB', yardstick: 'fixed' });
});
