/** Clones and schedules on two hosts, with each file system and with Compose. */
import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test } from 'vitest';
import { openebs, openebsOk } from '../../support/cli.js';
import { arm, disarm, hasFired, killAt } from '../../support/crash.js';
import { waitFor } from '../../support/exec.js';
import type { LabHost } from '../../support/lab.js';
import { createVolume, inside, runOn, startIdle, statusOf, untilUsable } from '../../support/product.js';
import { checkedMib, seed } from '../../support/resize.js';
import { snapshotsOf } from '../../support/snapshots.js';
import { useTwoHosts } from './two-hosts.js';

let storing: LabHost;
let other: LabHost;
useTwoHosts('clones', (hosts) => ({ storing, other } = hosts));

const clone = (host: LabHost, name: string, ...options: string[]) =>
  host.ok('volume', 'create', '-d', 'openebs', ...options.flatMap((option) => ['-o', option]), name);

test.each(['ext4', 'xfs'])('a clone of a mounted %s works beside it, and outlives it', async (fs) => {
  await createVolume(storing, fs, { size: '300M', fs });
  await startIdle(storing, 'app', fs);
  await inside(storing, 'app', 'echo one > /data/v');
  await clone(other, 'copy', `from=${fs}`);
  await inside(storing, 'app', 'echo two > /data/v');
  expect(await runOn(storing, 'copy', 'cat /data/v; echo three > /data/v')).toBe('one');
  expect(await inside(storing, 'app', 'cat /data/v')).toBe('two');
  expect(await snapshotsOf(other, fs)).toEqual([]);
  await storing.ok('rm', '-f', 'app');
  await openebsOk(other, `volume rm --now ${fs}`);
  expect(await runOn(other, 'copy', 'cat /data/v')).toBe('three');
  expect(await statusOf(other, 'copy')).toMatchObject({
    state: 'ready',
    fs,
    from: fs,
    host: 'clones-storing',
  });
});

test('a clone of a snapshot can be larger, and gives one file back', async () => {
  await createVolume(storing, 'files', { size: '100M' });
  await seed(storing, 'files');
  await openebsOk(other, 'snapshot create files monday');
  await runOn(storing, 'files', 'rm /data/seed');
  await expect(clone(other, 'old', 'from=files@sunday')).rejects.toThrow(
    'volume files has no snapshot sunday',
  );
  await clone(storing, 'old', 'from=files@monday', 'size=500M');
  await storing.ok(
    'run',
    '--rm',
    '-v',
    'old:/from:ro',
    '-v',
    'files:/to',
    'lab',
    'cp',
    '-a',
    '/from/seed',
    '/to/',
  );
  expect(await checkedMib(storing, 'files')).toBeLessThan(100);
  await startIdle(storing, 'app', 'old');
  await waitFor('the file system has grown', async () => (await checkedMib(storing, 'old')) > 400);
});

test('a clone gets its data although the plugin is killed before the copy', async () => {
  await createVolume(storing, 'source', { size: '100M' });
  await seed(storing, 'source');
  await killAt(storing, 'before clone: copying the data', () => clone(other, 'late', 'from=source'));
  await waitFor('the clone is ready', async () => (await statusOf(other, 'late')).state === 'ready');
  await checkedMib(other, 'late');
  expect(await snapshotsOf(other, 'source')).toEqual([]);
});

test('a clone whose copy outlasts its create gets its data, although its origin moves to the trash', async () => {
  await createVolume(storing, 'large', { size: '100M' });
  await seed(storing, 'large');
  arm(storing, { action: 'wait', point: 'before clone: copying the data' });
  await clone(other, 'slow', 'from=large');
  await waitFor('the copy is about to begin', () => hasFired(storing));
  expect(await statusOf(other, 'slow')).toMatchObject({ state: 'creating', error: '' });
  await storing.ok('volume', 'rm', 'large');
  disarm(storing);
  await checkedMib(storing, 'slow');
});

test('Compose keeps a clone after its origin is gone and its schedule has changed, and the schedule runs', async () => {
  await createVolume(storing, 'template', { size: '100M' });
  await runOn(storing, 'template', 'echo one > /data/v');
  const directory = join(other.dir, 'shop');
  mkdirSync(directory);
  const file = {
    version: '3',
    services: { app: { image: 'lab', container_name: 'app', network_mode: 'none', volumes: ['db:/data'] } },
    volumes: { db: { driver: 'openebs:latest', driver_opts: { from: 'template', snapshots: 'weekly:2' } } },
  };
  writeFileSync(join(directory, 'docker-compose.yml'), JSON.stringify(file));
  const up = async () => {
    const { code, stderr } = await other.compose(directory, 'up', '-d');
    expect(code, stderr).toBe(0);
  };
  await up();
  await inside(other, 'app', 'echo two >> /data/v');
  await openebsOk(other, 'volume rm --now template');
  await openebsOk(other, 'volume update shop_db -o snapshots=monthly:3');
  expect((await openebs(other, 'volume update shop_db -o fs=xfs')).stderr).toContain('cannot be changed');
  await other.ok('rm', '-f', 'app');
  await up();
  expect(await inside(other, 'app', 'cat /data/v')).toBe('one\ntwo');
  expect(await statusOf(storing, 'shop_db')).toMatchObject({ snapshotSchedule: 'monthly:3' });
  const isMonthly = async () =>
    (await snapshotsOf(other, 'shop_db')).some(({ periods }) => periods?.includes('monthly'));
  await waitFor('the schedule has taken a snapshot', isMonthly);
});

test('after a power failure, a clone has what only the journal of its origin has', async () => {
  const fileSystems = ['ext4', 'xfs'];
  for (const fs of fileSystems) {
    await createVolume(storing, `crashed-${fs}`, { fs, size: '300M' });
    await startIdle(storing, fs, `crashed-${fs}`);
  }
  for (const fs of fileSystems) await inside(storing, fs, 'echo synced > /data/note; sync /data/note');
  await storing.reboot();
  await untilUsable(storing);
  for (const fs of fileSystems) {
    await clone(storing, `copy-${fs}`, `from=crashed-${fs}`);
    expect(await runOn(storing, `copy-${fs}`, 'cat /data/note'), fs).toBe('synced');
  }
});
