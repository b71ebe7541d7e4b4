/**
 * The soak test of one host, a part of `make campaign PART=chance`. A database, writers of checksummed blocks
 * on each file system, and fio with verification run under random faults. After each fault, every workload
 * must make progress, and all data that it has acknowledged must be intact. At the end, the file systems must
 * be consistent, and no resource may have leaked.
 *
 * MINUTES sets the duration, and SEED repeats the faults of a run. FAULTS=WORD,WORD uses only faults with
 * such a word in their names.
 */
import { cpSync, mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, expect, test } from 'vitest';
import { openebsOk, withCli } from '../support/cli.js';
import { POOLS } from '../support/snapshots.js';
import { LONG_WAIT_MS, failure, sleep, waitFor } from '../support/exec.js';
import type { LabHost } from '../support/lab.js';
import { NO_TRASH, startProductHost, statusOf } from '../support/product.js';
import { startBlocks } from './blocks.js';
import { startDatabase } from './database.js';
import { churnFor } from './churn.js';
import { type Fault, faults, pool } from './faults.js';
import { type Figures, figuresOf, figureTable, leaks } from './figures.js';
import { type Growth, startGrowth } from './growth.js';
import { importSoakImage } from './image.js';
import { startLoad } from './load.js';
import { moveFaults } from './moves.js';
import { createRandom, pickByWeight } from '../support/random.js';
import { undoFaults } from './undo.js';
import { isRunning, type Workload } from './workload.js';

const minutes = Number(process.env['MINUTES'] ?? '20');
const seed = Number(process.env['SEED'] ?? String(Date.now() % 1_000_000));
const only = process.env['FAULTS']?.split(',');
const random = createRandom(seed);
const all = [...faults, ...undoFaults, ...moveFaults];
const chosen = only ? all.filter(({ name }) => only.some((part) => name.includes(part))) : all;
const results = 'build/soak';
const history: string[] = [];
const counts = new Map<string, number>();
/**
 * Containers that did not restart after a fault, so the test started them. Each entry also names the fault.
 */
const hands: string[] = [];
let host: LabHost;
let workloads: Workload[] = [];
/** Workloads that notice if the pool's space is not shared well. */
let growing: Growth[] = [];
/**
 * Workloads whose volumes are attached over iSCSI, like volumes of other hosts. The others are attached
 * directly.
 */
const remote = ['blocks-xfs', 'load'];

function tell(text: string): void {
  const line = `${new Date().toISOString()} ${text}`;
  history.push(line);
  process.stdout.write(`${line}\n`);
}

/**
 * Waits until the workload makes progress. If its container is not running after 90 s, starts it and reports
 * that.
 */
async function goesOn(workload: Workload, after: string): Promise<void> {
  const before = await workload.acked();
  const began = Date.now();
  let helped = false;
  await waitFor(
    `${workload.name} makes progress after the fault: ${after}`,
    async () => {
      if ((await workload.acked()) > before) return true;
      if (!helped && Date.now() - began > 90_000 && !(await isRunning(host, workload.name))) {
        helped = true;
        hands.push(`${workload.name} after ${after}`);
        const started = await host.docker('start', workload.name);
        const result = `exit code ${String(started.code)} ${started.stderr}`;
        tell(`${workload.name} is still not running 90 s after the fault: docker start, ${result}`);
      }
      return false;
    },
    { timeoutMs: LONG_WAIT_MS, everyMs: 500, ignoreErrors: true },
  );
}

/**
 * Returns the start time and restart count of each workload's container. Faults with `unnoticed` must not
 * change them.
 */
async function processesOf(): Promise<string> {
  const names = workloads.map(({ name }) => name);
  return host.ok('inspect', '--format', '{{.Name}} {{.State.StartedAt}} {{.RestartCount}}', ...names);
}

const refusedWrites = () => Promise.all(growing.map((workload) => workload.refused()));

/** An error in the status disappears when its cause is gone. */
async function untilWithoutErrors(after: string): Promise<void> {
  for (const { name } of workloads) {
    let error = '';
    await waitFor(
      `the status of ${name} has no error after the fault: ${after}`,
      async () => (error = (await statusOf(host, name)).error) === '',
      { everyMs: 1000, ignoreErrors: true },
    ).catch((reason: unknown) => {
      throw new Error(`${String(reason)}: ${error}`);
    });
  }
}

function victimsOf(fault: Fault): string[] {
  if (fault.remote === true) return remote;
  const names = workloads.map(({ name }) => name);
  return fault.hitsBlocks === true ? names.filter((name) => name.startsWith('blocks-')) : names;
}

async function strike(fault: Fault, volume: string): Promise<void> {
  const before = fault.unnoticed === true ? await processesOf() : '';
  const refused = await refusedWrites();
  await fault.run(host, volume, random);
  await Promise.all(workloads.map((workload) => goesOn(workload, `${fault.name} (${volume})`)));
  if (fault.unnoticed === true) expect(await processesOf(), `after ${fault.name} (${volume})`).toBe(before);
  if (fault.fillsPool !== true)
    expect(await refusedWrites(), `writes refused because of ${fault.name}`).toEqual(refused);
  await untilWithoutErrors(fault.name);
  for (const workload of workloads) await workload.check();
}

async function keepEvidence(reason: unknown): Promise<void> {
  mkdirSync(results, { recursive: true });
  writeFileSync(join(results, 'engine.log'), host.log());
  const asked = ['ps -a', 'volume ls', 'plugin ls'].map(async (command) => {
    const { stdout, stderr } = await host.docker(...command.split(' '));
    return `$ docker ${command}\n${stdout}${stderr}`;
  });
  for (const { name } of workloads) {
    const { stdout, stderr } = await host.docker('logs', '--tail', '40', name);
    asked.push(Promise.resolve(`$ docker logs ${name}\n${stdout}${stderr}`));
    const status = await host.docker('volume', 'inspect', name);
    asked.push(Promise.resolve(`$ docker volume inspect ${name}\n${status.stdout}${status.stderr}`));
  }
  const shell = await host.shell('cat /proc/1/mountinfo; losetup -l; ps -ef').catch(() => null);
  writeFileSync(
    join(results, 'state.txt'),
    [String(reason), ...(await Promise.all(asked)), shell?.stdout ?? ''].join('\n\n'),
  );
  cpSync(join(host.lib, 'openebs/containers'), join(results, 'containers'), {
    recursive: true,
    filter: (path) => !/secret|ctl$/.test(path),
  });
  tell(`the logs and the state of the host are in ${results}`);
}

/** Checks the file systems of all volumes. No container may use the volumes any more. */
async function checkFileSystems(): Promise<void> {
  for (const { name } of workloads) {
    const status = await waitFor(
      `${name} is detached`,
      async () => {
        const now = await statusOf(host, name);
        return now.attachedTo === '' && now;
      },
      { ignoreErrors: true },
    );
    const file = `${POOLS}/*/${status.id}/disk.img`;
    const check = {
      ext4: ['e2fsck', '-fn', file],
      xfs: ['xfs_repair', '-n', '-f', file],
    }[status.fs];
    const result = await host.shell((check ?? []).join(' '));
    expect(result.code, `${name}: ${failure('the file system check', result)}`).toBe(0);
  }
  tell('all file systems are consistent');
}

afterAll(async () => {
  await Promise.all(workloads.map((workload) => workload.close()));
  await host.close();
});

async function startHost(): Promise<void> {
  // Creates the pool's disk at the first boot, and mounts it at every boot.
  const disk = '/var/lib/pool.img';
  const bootScript = `${withCli()}
    [ -e ${disk} ] || { truncate -s 40G ${disk}; mkfs.ext4 -q ${disk}; }
    mkdir -p ${pool}; mount -o loop ${disk} ${pool}`;
  host = await startProductHost({ name: 'soak', bootScript }, { ...NO_TRASH, VSM_IDLE: '5s' });
  await openebsOk(host, 'pool create instant --size 3G');
  await importSoakImage(host);
  const idle = 'trap "exit 0" TERM; sleep 1000000 & wait';
  // `docker system prune` deletes unused images: two idle containers keep the images of the workloads in use.
  for (const image of ['lab', 'soak']) {
    const how = ['--restart', 'always', '--name', `keep-${image}`, '--network', 'none'];
    await host.ok('run', '-d', ...how, image, 'sh', '-c', idle);
  }
  await churnFor(host, 0);
}

async function startWorkloads(): Promise<void> {
  growing = [
    await startGrowth(host, 'growth-ext4', { size: '100G' }),
    await startGrowth(host, 'growth-xfs', { size: '10G', fs: 'xfs' }),
  ];
  workloads = [
    ...growing,
    await startDatabase(host, 'database'),
    await startBlocks(host, 'blocks-ext4', { size: '400M' }),
    await startBlocks(host, 'blocks-xfs', { size: '400M', fs: 'xfs', access: 'iscsi' }),
    await startBlocks(host, 'blocks-shared', { size: '400M', pool: 'instant' }),
    await startLoad(host, 'load', { size: '400M', access: 'iscsi' }),
  ];
}

/**
 * Stops all workloads and checks the file systems. Then checks all data again, through new devices and
 * mounts.
 */
async function finish(): Promise<void> {
  const acked = await Promise.all(workloads.map(async (one) => `${one.name} ${String(await one.acked())}`));
  tell(`acknowledged before the final check: ${acked.join(', ')}`);
  await Promise.all(workloads.map((workload) => workload.close()));
  await Promise.all(workloads.map(({ name }) => host.ok('stop', '-t', '60', name)));
  await checkFileSystems();
  for (const { name } of workloads) await host.ok('start', name);
  for (const workload of workloads) await workload.check();
  for (const { name } of workloads) await host.ok('rm', '-f', name);
  for (const { name } of workloads) await host.ok('volume', 'rm', name);
}

function report(before: Figures, after: Figures): void {
  mkdirSync(results, { recursive: true });
  const figures = { seed, minutes, faults: Object.fromEntries(counts), startedByHand: hands, before, after };
  writeFileSync(join(results, 'soak.json'), `${JSON.stringify(figures, null, 2)}\n`);
  writeFileSync(join(results, 'history.txt'), `${history.join('\n')}\n`);
  process.stdout.write(`${figureTable(before, after)}\n`);
  process.stdout.write(`containers started by the test: ${hands.length === 0 ? 'none' : hands.join('; ')}\n`);
}

test(`no acknowledged data is lost in ${String(minutes)} minutes of faults (seed ${String(seed)})`, async () => {
  await startHost();
  const rest = await figuresOf(host);
  let after: Figures = rest;
  tell(`seed ${String(seed)}, ${String(minutes)} minutes`);
  await startWorkloads();
  try {
    const until = Date.now() + minutes * 60_000;
    for (let round = 1; Date.now() < until; round += 1) {
      const fault = pickByWeight(random, chosen);
      const names = victimsOf(fault);
      const volume = names[random.below(names.length)] ?? '';
      tell(`${String(round)}: ${fault.name} (${volume})`);
      counts.set(fault.name, (counts.get(fault.name) ?? 0) + 1);
      await Promise.all([churnFor(host, round), strike(fault, volume)]);
      await sleep(random.below(2000));
    }
    await finish();
    let grown: string[] = [];
    await waitFor(
      'all resources are released',
      async () => {
        after = await figuresOf(host);
        grown = leaks(rest, after);
        return grown.length === 0;
      },
      { everyMs: 2000, ignoreErrors: true },
    ).catch(() => undefined);
    expect(grown).toEqual([]);
  } catch (reason) {
    await keepEvidence(reason);
    throw reason;
  } finally {
    report(rest, after);
  }
});
