/**
 * Compares a volume in a Ceph pool with `qemu-img bench` on an equal RBD image, which uses no FUSE, loop
 * device or file system.
 */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, test } from 'vitest';
import { buildCephClient, installCephClient } from '../support/ceph-client.js';
import { addCephPool, type LabCeph, RBD_POOL, startCeph } from '../support/ceph.js';
import { openebsOk, withCli } from '../support/cli.js';
import { waitFor } from '../support/exec.js';
import type { LabHost } from '../support/lab.js';
import {
  createVolume,
  disablePlugin,
  driverCall,
  runOn,
  startIdle,
  startProductHost,
  statusOf,
  untilUsable,
} from '../support/product.js';
import { FILE_MIB, type Job, JOBS, writeFile } from './fio.js';
import { requestsPerSecond } from './qemu-img.js';
import { atMost, hasLongFigures, median, report, sized, timedMs } from './table.js';
import { compareInTurns } from './turns.js';

const MIB = 2 ** 20;
let ceph: LabCeph;
let host: LabHost;

beforeAll(async () => {
  ceph = await startCeph({ isDurable: true });
  host = await startProductHost({ name: 'ceph', bootScript: withCli() });
  await installCephClient(host);
});

afterAll(async () => {
  await host.close();
  await ceph.close();
  report('ceph');
});

async function call(method: string, Name: string): Promise<void> {
  const { Err } = await driverCall(host, method, { Name, ID: 'bench' });
  if (typeof Err === 'string' && Err !== '') throw new Error(`${method}: ${Err}`);
}

const initiatorOf = async (volume: string) => `openebs-initiator-${(await statusOf(host, volume)).id}`;

async function untilReleased(volume: string): Promise<void> {
  const initiator = await initiatorOf(volume);
  await waitFor('the initiator is gone', async () => (await host.docker('inspect', initiator)).code !== 0);
}

test('counts what a host without a Ceph pool runs', async () => {
  await createVolume(host, 'local');
  await runOn(host, 'local', 'true');
  const names = [
    await host.ok('ps', '-a', '--format', '{{.Names}}'),
    await host.ok('images', '--format', '{{.Repository}}'),
  ].flatMap((lines) => lines.split('\n'));
  const found = names.filter((name) => name.includes('ceph')).length;
  const expected = { goal: 0, unit: '', yardstick: 'fixed; the client is installed', of: names.length };
  atMost('Ceph: containers and images of a host without a Ceph pool', found, expected);
});

test('measures mounts', async () => {
  await addCephPool(ceph, [host]);
  const times = { 'first mount, with mkfs': [] as number[], 'later mount': [] as number[] };
  for (let round = 0; round < sized(3, 1); round += 1) {
    const name = `mount-${String(round)}`;
    await createVolume(host, name, { pool: 'ceph' });
    for (const list of Object.values(times)) {
      list.push(await timedMs(() => call('Mount', name)));
      await call('Unmount', name);
      await untilReleased(name);
    }
    await host.ok('volume', 'rm', name);
  }
  for (const [name, list] of Object.entries(times))
    atMost(`Ceph: ${name}`, median(list), { goal: 1000, unit: 'ms', yardstick: 'fixed' });
});

async function processesOf(container: string): Promise<string[]> {
  return (await host.ok('top', container, '-o', 'pid')).match(/\d+/g) ?? [];
}

/** The proportional memory of processes, in MB. */
async function memoryOf(pids: readonly string[]): Promise<number> {
  const rollups = await host.shellOk(`cat ${pids.map((pid) => `/proc/${pid}/smaps_rollup`).join(' ')}`);
  return [...rollups.matchAll(/^Pss: +(\d+)/gm)].reduce((sum, [, kb]) => sum + Number(kb) / 1024, 0);
}

/** Returns requests per second. Writes destroy the file system of the image. */
async function qemuBench(image: string, { rw, block, depth }: Job, requests: number): Promise<number> {
  const bytes = block === '4k' ? 4096 : MIB;
  const output = await host.ok(
    ...[
      'run',
      '--rm',
      '--network',
      'host',
      '-v',
      '/var/lib/ceph.conf:/ceph.conf',
      '--entrypoint',
      'qemu-img',
    ],
    // Without a cache, like the volume.
    ...[await buildCephClient(), 'bench', '-f', 'raw', '-t', 'none'],
    // With a step larger than an object, the requests spread like random ones.
    ...(block === '4k' ? ['-S', String(1031 * bytes)] : []),
    ...['-c', String(requests), '-d', String(depth), '-s', String(bytes)],
    ...(rw.includes('write') ? ['-w', '--pattern=165'] : []),
    `rbd:${RBD_POOL}/${image}:id=${ceph.login.user}:conf=/ceph.conf`,
  );
  return requestsPerSecond(output, requests);
}

test('measures the memory', async () => {
  await createVolume(host, 'idle', { pool: 'ceph' });
  await startIdle(host, 'idle', 'idle');
  // Each query to Ceph starts a program for a moment. What stays is the role, and its child with the program
  // that follows the monitors.
  const idle = await waitFor('the client runs no query', async () => {
    const pids = await processesOf('openebs-ceph');
    return pids.length === 3 && pids;
  });
  const client = await memoryOf(idle);
  const volume = await memoryOf(await processesOf(await initiatorOf('idle')));
  const yardstick = `fixed; the client alone, between queries, ${client.toFixed(0)} MB`;
  atMost('Ceph: memory of the client and of one mounted volume', client + volume, {
    goal: 80,
    unit: 'MB',
    yardstick,
  });
  await host.ok('rm', '-f', 'idle');
});

test('measures reads and writes', async () => {
  const settings = `[global]\nmon_host = ${ceph.monitors}\nkey = ${ceph.login.secret}\nkeyring = /dev/null\n`;
  writeFileSync(join(host.lib, 'ceph.conf'), settings);
  const size = `${String(FILE_MIB + 128)}M`;
  await createVolume(host, 'io', { pool: 'ceph', size });
  await startIdle(host, 'fio', 'io');
  await writeFile(host, 'fio');
  await createVolume(host, 'direct', { pool: 'ceph', size });
  const image = `openebs-${(await statusOf(host, 'direct')).id}`;
  // Ceph answers reads of unwritten parts faster.
  await ceph.rbd('bench', image, '--io-type=write', '--io-size=4M', `--io-total=${size}`);
  await compareInTurns(JOBS, {
    host,
    rounds: sized(7, 1),
    rowOf: (job) => `Ceph: ${job}`,
    yardstick: 'qemu-img bench',
    runYardstick: (job, requests) => qemuBench(image, job, requests),
  });
  await host.ok('rm', '-f', 'fio');
  await untilReleased('io');
  await openebsOk(host, 'volume rm --now io direct');
});

/** Takes a volume in the pool of the host through the commands that its users have. */
async function liveLocally(name: string): Promise<void> {
  await createVolume(host, name, { size: '64M' });
  await runOn(host, name, 'echo data >/data/file');
  for (const words of [
    `snapshot create ${name} one`,
    `snapshot rollback ${name}@one --yes`,
    `snapshot ls ${name}`,
  ])
    await openebsOk(host, words);
  for (const words of [
    `resize ${name} 128M`,
    `rm ${name}`,
    'ls',
    'ls --deleted',
    `restore ${name}`,
    `rm --now ${name}`,
  ])
    await openebsOk(host, `volume ${words}`);
}

async function restartAndMount(): Promise<void> {
  await disablePlugin(host);
  await host.ok('plugin', 'enable', 'openebs');
  await untilUsable(host);
  await runOn(host, 'local', 'true');
}

async function timeOtherPool(): Promise<Record<string, number>> {
  const [lives, starts]: [number[], number[]] = [[], []];
  for (let round = 0; round < sized(3, 1); round += 1) lives.push(await timedMs(() => liveLocally('other')));
  for (let round = 0; round < sized(3, 1); round += 1) starts.push(await timedMs(restartAndMount));
  // The slowest, because the plugin may wait for Ceph only once.
  return {
    'life of a volume in another pool': Math.max(...lives),
    'start of the plugin -> first mount in another pool': Math.max(...starts),
  };
}

test.runIf(hasLongFigures)('measures other volumes while Ceph is unreachable', async () => {
  await startIdle(host, 'stuck', 'idle');
  const before = await timeOtherPool();
  await ceph.cut(host);
  await host.ok(
    'exec',
    '-d',
    'stuck',
    'dd',
    'if=/dev/zero',
    'of=/data/file',
    'bs=1M',
    'count=8',
    'conv=fsync',
  );
  const during = await timeOtherPool().finally(() => ceph.mend(host));
  for (const [name, usualMs] of Object.entries(before))
    atMost(`Ceph is unreachable: ${name}`, during[name] ?? NaN, {
      goal: 1.5 * usualMs,
      unit: 'ms',
      yardstick: `1.5 x while Ceph answers (${usualMs.toFixed(0)} ms)`,
    });
  await host.ok('rm', '-f', 'stuck');
});
