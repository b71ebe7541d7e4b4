/**
 * Counts what a clock cannot show on a fast disk and an empty host: the flushes of a commit, and the work for
 * a request on hosts with more and more projects.
 */
import { join } from 'node:path';
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest';
import { startApplicationHost } from '../support/applications.js';
import { openebsOk } from '../support/cli.js';
import { startDashboard } from '../support/dashboard.js';
import { waitFor } from '../support/exec.js';
import { countFlushes, type ModelDisk, mountModelDisk } from '../support/flushes.js';
import type { LabHost } from '../support/lab.js';
import { addProjects, projectNames } from '../support/many-projects.js';
import {
  askAdmin,
  createVolume,
  driverSocket,
  exchange,
  NO_TRASH,
  startIdle,
  startProductHost,
} from '../support/product.js';
import { PoolLab, typeOk, untilHealed } from '../support/replicated-pool.js';
import { POOLS } from '../support/snapshots.js';
import { count, COUNTING_ENGINE, type Counts } from './counts.js';
import { FLUSHES, WORK } from './figures.js';
import { atMost, hasLongFigures, isShort, median, report, sized } from './table.js';

const SIZES = isShort ? [1] : hasLongFigures ? [1, 10, 40] : [1, 10];
let host: LabHost;

beforeAll(async () => {
  host = await startApplicationHost('counts', NO_TRASH, undefined, (options, settings) =>
    startProductHost({ ...options, engineArgs: COUNTING_ENGINE }, settings),
  );
});

afterAll(async () => {
  await host.close();
  report('counts');
});

async function reportFlushes(on: LabHost, kind: keyof typeof FLUSHES, pool: string, disk: ModelDisk) {
  await createVolume(on, pool, { pool, size: '1G' });
  await startIdle(on, pool, pool);
  const data = `/proc/${await on.ok('inspect', '--format', '{{.State.Pid}}', pool)}/root/data`;
  for (const commit of ['overwrites', 'appends'] as const) {
    const countIn = (directory: string) =>
      countFlushes(on, disk, directory, commit, kind === 'replicated pool');
    const plain = await countIn(`${disk.directory}/directory`);
    // The regular work of the plugin, or of a file system, adds some flushes to one round now and then.
    const counts: number[] = [];
    for (let round = 0; round < sized(3, 1); round += 1) counts.push(await countIn(data));
    atMost(`flushes for a commit that ${commit}, ${kind}`, median(counts), {
      goal: FLUSHES[kind][commit],
      unit: '',
      yardstick: `fixed; a directory needs ${plain.toFixed(1)}`,
    });
  }
  await on.shellOk(`docker rm -f ${pool}; docker volume rm ${pool}`);
}

test('counts the flushes of a commit', async () => {
  const [ext4, xfs] = [await mountModelDisk(host, 'ext4'), await mountModelDisk(host, 'xfs')];
  await host.shellOk(`cd ${POOLS}; mkdir on-ext4 on-xfs
    mount --bind ${ext4.directory}/pool on-ext4; mount --bind ${xfs.directory}/pool on-xfs`);
  await openebsOk(host, `pool create in-image --directory ${ext4.directory}/image`);
  const pools = [
    ['pool on ext4', 'on-ext4', ext4],
    ['pool on XFS', 'on-xfs', xfs],
    ['pool in an image', 'in-image', ext4],
  ] as const;
  for (const [kind, pool, disk] of pools) await reportFlushes(host, kind, pool, disk);
});

test.runIf(hasLongFigures)('counts the flushes on one host of a replicated pool', async () => {
  const lab = new PoolLab({ settings: NO_TRASH });
  onTestFinished(() => lab.close());
  await lab.form();
  const disk = await mountModelDisk(lab.host(1), 'ext4');
  await typeOk(
    lab.host(1),
    `mkdir -p /var/lib/openebs/replicated; mount --bind ${disk.directory}/pool /var/lib/openebs/replicated
    docker openebs pool create safe --replicas 3 --size 4G`,
  );
  await untilHealed(lab.host(1));
  await reportFlushes(lab.host(1), 'replicated pool', 'safe', disk);
});

async function snapshotProject(): Promise<void> {
  const ended = () => host.log().match(/project snapshot.*operation ended/g)?.length ?? 0;
  const [before, socket] = [ended(), join(host.run, 'openebs/admin.sock')];
  const [status, text] = await exchange(socket, 'POST', '/v1/projects/snapshots', '{"project":"p1"}');
  expect(status, text).toBe(200);
  await waitFor('the snapshot has ended', () => ended() > before);
}

/** The dashboard reads everything again only after a change. */
async function countOverview(): Promise<Counts> {
  const dashboard = await startDashboard(host);
  const read = `curl -sf --noproxy '*' -H 'Authorization: Bearer ${dashboard.secret}' ${dashboard.origin}/api/overview`;
  return count(host, () => host.shellOk(read), snapshotProject).finally(() => dashboard.stop());
}

async function countRequests(size: number): Promise<Record<keyof typeof WORK, Counts>> {
  // Finding the socket calls the engine.
  const socket = await driverSocket(host);
  const ask = async (method: string, body: object) => {
    const [, text] = await exchange(socket, 'POST', `/VolumeDriver.${method}`, JSON.stringify(body));
    expect(JSON.parse(text)).toMatchObject({ Err: '' });
  };
  const volume = (round: number) => ({ Name: `of-${String(size)}-${String(round)}` });
  const call = (method: 'Mount' | 'Unmount') => () => ask(method, { ...volume(0), ID: 'bench' });
  // An unusual size, because the plugin inspects each foreign loop device of the machine that has it too.
  const create = await count(host, (round) =>
    ask('Create', { ...volume(round), Opts: { pool: 'instant', size: '1027M' } }),
  );
  await call('Mount')();
  return {
    create,
    mount: await count(host, call('Mount'), call('Unmount')),
    unmount: await count(host, call('Unmount'), (round) =>
      round === 0 ? Promise.resolve() : call('Mount')(),
    ),
    remove: await count(host, (round) => ask('Remove', volume(round))),
    'snapshot of a project': await count(host, snapshotProject),
    'snapshot ls of a project': await count(host, () => askAdmin(host, '/v1/project-snapshots?name=p1')),
    // The notifier reads the same.
    status: await count(host, () => openebsOk(host, 'status')),
    'project ls': await count(host, () => openebsOk(host, 'project ls')),
    'volume ls': await count(host, () => openebsOk(host, 'volume ls')),
    'dashboard after a change': await countOverview(),
  };
}

test('counts the work for each request', { timeout: 1_800_000 }, async () => {
  await openebsOk(host, 'pool create instant --size 8G');
  const bySize = [];
  for (const [index, size] of SIZES.entries()) {
    await addProjects(host, projectNames(size, SIZES[index - 1]), '-o backup=none -o snapshots=none');
    bySize.push(await countRequests(size));
  }
  for (const request of Object.keys(WORK) as (keyof typeof WORK)[])
    for (const kind of Object.keys(WORK[request]) as (keyof Counts)[]) {
      const found = bySize.map((counts) => counts[request][kind]);
      atMost(`${request}: ${kind}`, Math.max(...found), {
        goal: WORK[request][kind],
        unit: '',
        yardstick: `fixed; ${found.join(', ')} with ${SIZES.join(', ')} projects`,
      });
    }
});
