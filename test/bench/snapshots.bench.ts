/**
 * Measures snapshots, backups and the rollback of a project, on the host with the data. postgres.bench.ts and
 * copy.bench.ts have more figures.
 */
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest';
import { addLocalRepository, backUp } from '../support/backups.js';
import { withCli } from '../support/cli.js';
import { ComposeProject } from '../support/compose-project.js';
import type { LabHost } from '../support/lab.js';
import {
  cleanUp,
  createVolume,
  inside,
  NO_TRASH,
  startIdle,
  startProductHost,
  statusOf,
} from '../support/product.js';
import { heldMsOf, makeSharingPool, takeSnapshot } from '../support/snapshots.js';
import { atLeast, atMost, BULK_MIB, median, report, sized, timedMs } from './table.js';

const ROUNDS = sized(5, 1);
const DATA_MIB = sized(1024, 8);
let host: LabHost;

beforeAll(async () => {
  host = await startProductHost({ name: 'snapshot-bench', bootScript: withCli() }, NO_TRASH);
  await makeSharingPool(host, 'instant', '20G');
});

afterAll(async () => {
  await host.close();
  report('snapshots');
});

// Compares it with the update that it undoes.
test('measures the rollback of three services', async () => {
  onTestFinished(() => cleanUp(host));
  const shop = new ComposeProject(host, 'srv');
  const names = ['db', 'cache', 'web'].slice(0, sized(3, 1));
  const serviceOf = (name: string) => ({
    image: 'lab',
    environment: ['VERSION=${VERSION}'],
    volumes: [`${name}:/data`],
  });
  shop.write('docker-compose.yml', {
    services: Object.fromEntries(names.map((name) => [name, serviceOf(name)])),
    volumes: Object.fromEntries(
      names.map((name) => [
        name,
        { driver: 'openebs:latest', driver_opts: { size: '64M', pool: 'instant' } },
      ]),
    ),
  });
  const compose = (await shop.try('docker compose version')).code === 0 ? 'docker compose' : 'docker-compose';
  shop.write('.env', 'VERSION=1\n');
  await shop.run(`${compose} up -d; docker openebs project snapshot shop --yes`);
  const [updates, rollbacks]: [number[], number[]] = [[], []];
  for (let round = 0; round < sized(3, 1); round += 1) {
    shop.write('.env', 'VERSION=2\n');
    updates.push(await timedMs(() => shop.run(`${compose} up -d`)));
    rollbacks.push(await timedMs(() => shop.run('docker openebs project rollback shop')));
  }
  atMost('rollback of a project of three services', median(rollbacks), {
    unit: 'ms',
    goal: median(updates) + 3000,
    yardstick: `compose up, ${median(updates).toFixed(0)} ms, plus 3 s`,
  });
});

test('measures a snapshot that shares blocks', async () => {
  await createVolume(host, 'shared', { size: '10G', pool: 'instant' });
  await startIdle(host, 'shared', 'shared');
  await inside(host, 'shared', `dd if=/dev/urandom of=/data/file bs=1M count=${String(DATA_MIB)} conv=fsync`);
  const [total, held]: [number[], number[]] = [[], []];
  for (let round = 0; round < ROUNDS; round += 1) {
    const name = `s${String(round)}`;
    await inside(host, 'shared', 'date > /data/note');
    total.push(await timedMs(() => takeSnapshot(host, 'shared', name)));
    held.push(await heldMsOf(host, `shared@${name}`));
  }
  atMost('snapshot of a mounted 10 GiB volume', median(total), { goal: 200, unit: 'ms', yardstick: 'fixed' });
  atMost('writers held, fresh volume', median(held), { goal: 100, unit: 'ms', yardstick: 'fixed' });
});

test('measures a clone of the first of these snapshots', async () => {
  const times: number[] = [];
  for (let round = 0; round < ROUNDS; round += 1) {
    const name = `clone${String(round)}`;
    times.push(await timedMs(() => createVolume(host, name, { size: '10G', from: 'shared@s0' })));
    expect(await statusOf(host, name)).toMatchObject({ state: 'ready' });
  }
  atMost('clone of a snapshot of 10 GiB, ready to mount', median(times), {
    goal: 1000,
    unit: 'ms',
    yardstick: 'fixed',
  });
});

// Direct writes keep the files out of the page cache, which the snapshot could not use.
test('measures a backup beside plain restic', async () => {
  const fileMib = sized(64, 8);
  const files = BULK_MIB / fileMib;
  const repository = await addLocalRepository(host);
  await createVolume(host, 'saved', { size: '10G', pool: 'instant' });
  await startIdle(host, 'saved', 'saved');
  const write = `dd if=/dev/urandom of=/data/$n bs=1M count=${String(fileMib)} iflag=fullblock oflag=direct`;
  await inside(host, 'saved', `for n in $(seq ${String(files)}); do ${write}; done`);
  const directory = `/proc/${await host.ok('inspect', '--format', '{{.State.Pid}}', 'saved')}/root/data`;
  const ownMs = await timedMs(() => backUp(host, 'saved'));
  await repository.run('restic -r /var/lib/plain init');
  const plainMs = await timedMs(() => repository.run(`cd ${directory}; restic -r /var/lib/plain backup .`));
  const speed = (ms: number) => (BULK_MIB * 1000) / ms;
  atLeast('first backup of a volume in use', speed(ownMs), {
    unit: 'MiB/s',
    goal: 0.9 * speed(plainMs),
    yardstick: `90 % of plain restic (${speed(plainMs).toFixed(0)} MiB/s)`,
  });
  const storedBytes = async () => Number.parseInt(await repository.run('du -sb $RESTIC_REPOSITORY'));
  const before = await storedBytes();
  await backUp(host, 'saved');
  atMost('second backup of an unchanged volume: added', ((await storedBytes()) - before) / 1000, {
    goal: 1000,
    unit: 'kB',
    yardstick: 'fixed',
  });
});
