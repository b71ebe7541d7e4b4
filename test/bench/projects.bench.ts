/** Measures a host with 40 projects that have 31 snapshots each, and the memory of a plugin that ages. */
import { afterAll, beforeAll, expect, test } from 'vitest';
import { openEngine } from '../../src/docker/engine-call.js';
import { forEachConcurrently } from '../../src/lib/concurrently.js';
import { startApplicationHost } from '../support/applications.js';
import { openebsOk } from '../support/cli.js';
import { startDashboard } from '../support/dashboard.js';
import { sleep } from '../support/exec.js';
import type { LabHost } from '../support/lab.js';
import { addProjects, copySnapshots, projectNames } from '../support/many-projects.js';
import { createVolume, driverSocket, exchange } from '../support/product.js';
import { snapshotOk, takeSnapshot } from '../support/snapshots.js';
import { readProcesses } from './processes.js';
import { atMost, hasLongFigures, median, report, sized, timedMs } from './table.js';

const PROJECTS = projectNames(sized(40, 1));
/** The plugin returns unused memory within this time. */
const SETTLE_MS = sized(70_000, 0);
const MEASURE_MS = sized(60_000, 2500);
/** As the page does. */
const POLL_SECONDS = 2;
const LONG = { timeout: 3_600_000 };
let host: LabHost;

beforeAll(async () => {
  if (!hasLongFigures) return;
  host = await startApplicationHost('projects');
  await openebsOk(host, 'pool create instant');
});

afterAll(async () => {
  if (hasLongFigures) await host.close();
  report('projects');
});

async function medianMs(command: string): Promise<number> {
  const times: number[] = [];
  for (let round = 0; round < sized(15, 1); round += 1)
    times.push(await timedMs(() => openebsOk(host, command)));
  return median(times);
}

/** The median time for which Docker waits for the mount of a volume that was used before. */
async function mountMs(): Promise<number> {
  const socket = await driverSocket(host);
  const body = JSON.stringify({ Name: 'probe', ID: 'bench' });
  const call = async (method: string) => {
    const [, text] = await exchange(socket, 'POST', `/VolumeDriver.${method}`, body);
    expect(JSON.parse(text)).toMatchObject({ Err: '' });
  };
  await createVolume(host, 'probe', { pool: 'instant', size: '100M' });
  const times: number[] = [];
  for (let round = 0; round < sized(15, 1); round += 1) {
    times.push(await timedMs(() => call('Mount')));
    await call('Unmount');
    // The work that follows an unmount must not slow the next mount down.
    await sleep(sized(500, 0));
  }
  await openebsOk(host, 'volume rm --now probe');
  return median(times);
}

const pluginMb = () =>
  readProcesses(host).find(({ command }) => command.includes('dist/main.js'))!.residentMb;
const COMMANDS = ['status', 'project ls'];
const emptyMs: number[] = [];
let emptyMountMs = NaN;

test.runIf(hasLongFigures)('measures the commands on an empty host', async () => {
  await sleep(sized(25_000, 0));
  for (const command of COMMANDS) emptyMs.push(await medianMs(command));
  emptyMountMs = await mountMs();
});

test.runIf(hasLongFigures)('measures the memory after many starts and snapshots', LONG, async () => {
  const engine = openEngine(host.socket);
  const volumes = ['one', 'two'];
  for (const name of volumes) await createVolume(host, name, { pool: 'instant', size: '100M' });
  const age = async (snapshots: number) => {
    await forEachConcurrently(volumes, 2, async (volume) => {
      for (let round = 0; round < snapshots / 2; round += 1) {
        for (let start = 0; start < sized(10, 1); start += 1) {
          const HostConfig = { Binds: [`${volume}:/data`], NetworkMode: 'none' };
          const container = await engine.createContainer({ Image: 'lab', HostConfig });
          await container.start();
          await container.remove({ force: true });
        }
        await takeSnapshot(host, volume, 'last');
        await snapshotOk(host, `rm ${volume}@last`);
      }
    });
    await sleep(SETTLE_MS);
    return pluginMb();
  };
  const youngMb = await age(sized(20, 2));
  atMost('plugin memory after 2,000 container starts and 200 snapshots', await age(sized(180, 2)), {
    goal: 1.1 * youngMb,
    unit: 'MB',
    yardstick: `1.1 x that after the first tenth (${youngMb.toFixed(0)} MB)`,
  });
  await host.ok('volume', 'rm', ...volumes);
});

test.runIf(hasLongFigures)('measures the commands with 40 projects', LONG, async () => {
  await addProjects(host, PROJECTS, '-o backup=none -o snapshots=none');
  for (const project of PROJECTS) copySnapshots(host, project, sized(31, 2));
  await sleep(SETTLE_MS);
  expect(await openebsOk(host, 'status')).toContain('All is well');
  for (const [index, command] of COMMANDS.entries())
    atMost(`40 projects: ${command}`, await medianMs(command), {
      goal: 1.5 * emptyMs[index]!,
      unit: 'ms',
      yardstick: `1.5 x on an empty host (${emptyMs[index]!.toFixed(0)} ms)`,
    });
  atMost('40 projects: mount', await mountMs(), {
    goal: 1.5 * emptyMountMs,
    unit: 'ms',
    yardstick: `1.5 x on an empty host (${emptyMountMs.toFixed(0)} ms)`,
  });
});

test.runIf(hasLongFigures)('measures that host with an open dashboard', LONG, async () => {
  const { origin, secret } = await startDashboard(host);
  const read = `curl -sf --noproxy '*' -H 'Authorization: Bearer ${secret}' -o /dev/null -w '%{http_code}\\n' ${origin}/api/overview`;
  const page = host.spawn('sh', ['-c', `while :; do ${read}; sleep ${String(POLL_SECONDS)}; done`]);
  await sleep(SETTLE_MS);
  const before = new Map(readProcesses(host).map(({ ms, pid }) => [pid, ms]));
  await sleep(MEASURE_MS);
  const own = readProcesses(host).filter(
    ({ command, isOwn }) => isOwn || command.includes('openebs dashboard'),
  );
  const usedMs = own.reduce((sum, { ms, pid }) => sum + ms - (before.get(pid) ?? 0), 0);
  expect(page.output()).toMatch(/^(200\n)+$/);
  atMost('40 projects, dashboard open: processor', (100 * usedMs) / MEASURE_MS, {
    goal: 2,
    unit: '%',
    yardstick: 'fixed; plugin, etcd and dashboard',
  });
  atMost('40 projects, dashboard open: plugin memory', pluginMb(), {
    goal: 150,
    unit: 'MB',
    yardstick: 'fixed',
  });
});
