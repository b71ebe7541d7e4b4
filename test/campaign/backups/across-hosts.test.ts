/**
 * Backups of a volume that one host stores and another one uses, also if one of them or their network fails.
 */
import { join } from 'node:path';
import { afterEach, beforeAll, expect, test } from 'vitest';
import {
  addLocalRepository,
  backUp,
  expectNoBackupRemains,
  lastOperationEnded,
  type LocalRepository,
  untilUploading,
} from '../../support/backups.js';
import { openebs, openebsOk } from '../../support/cli.js';
import { killAt } from '../../support/crash.js';
import { waitFor } from '../../support/exec.js';
import { createVolume, inside, runOn, startIdle, statusOf, untilUsable } from '../../support/product.js';
import { type TwoHosts, useTwoHosts } from '../undo/two-hosts.js';

let hosts: TwoHosts;
let repository: LocalRepository;

useTwoHosts('backups', (started) => {
  hosts = started;
});

beforeAll(async () => {
  // Both hosts see this directory of the machine.
  const directory = join(hosts.other.dir, 'repository');
  repository = await addLocalRepository(hosts.other, directory);
  await openebsOk(hosts.storing, `backup repo update main --url ${directory}`);
});

afterEach(async () => {
  for (const host of [hosts.storing, hosts.other]) await expectNoBackupRemains(host);
});

test('the host with the data uploads, the other one dumps, and a move adds nothing to the next backup', async () => {
  const { other, storing } = hosts;
  await createVolume(storing, 'db', { size: '64M' });
  await startIdle(other, 'app', 'db', '--label=docker-volume-backup.archive-pre=echo dumped > /data/dump');
  await inside(other, 'app', 'head -c 5000000 /dev/urandom > /data/big');
  expect((await backUp(other, 'db')).backups[0]?.addedBytes).toBeGreaterThan(5e6);
  expect(await repository.run('restic dump --host db latest /data/dump')).toBe('dumped');

  await other.ok('rm', '-f', 'app');
  await openebsOk(other, `volume move db ${other.name} --restart`);
  expect((await backUp(storing, 'db')).backups[0]?.addedBytes).toBeLessThan(10_000);
});

test('a container that was stopped for the snapshot runs again after a kill of the other plugin', async () => {
  const { other, storing } = hosts;
  await createVolume(storing, 'stopped', { size: '64M' });
  await startIdle(
    other,
    'app',
    'stopped',
    '--stop-timeout=1',
    '--label=docker-volume-backup.stop-during-backup=true',
  );
  await inside(other, 'app', 'echo order > /data/note');
  await killAt(storing, 'before backup snapshot', () => openebs(other, 'backup create stopped --yes'));
  expect(await lastOperationEnded(other)).toMatchObject({ state: 'succeeded' });
  expect(await inside(other, 'app', 'cat /data/note')).toBe('order');
  expect(await repository.run('restic dump --host stopped latest /data/note')).toBe('order');
});

test('two commands at once both succeed', async () => {
  const { other, storing } = hosts;
  await createVolume(storing, 'twice', { size: '64M' });
  await runOn(other, 'twice', 'echo order > /data/note');
  for (const { backups } of await Promise.all([backUp(other, 'twice'), backUp(storing, 'twice')]))
    expect(await repository.run(`restic dump ${backups[0]!.id} /data/note`)).toBe('order');
});

test('a backup outlasts a cut network and a power failure during its upload', async () => {
  const { other, storing } = hosts;
  await createVolume(storing, 'slow', { size: '64M' });
  await runOn(storing, 'slow', 'head -c 20000000 /dev/urandom > /data/big; sync /data/big');
  await openebsOk(other, 'backup repo update main --limit-upload 10K');
  const command = openebs(storing, 'backup create slow --yes').catch(() => undefined);
  await untilUploading(storing);
  await storing.cut();
  await waitFor(
    'the host is unavailable',
    async () => (await statusOf(other, 'slow')).state === 'unavailable',
    { everyMs: 1000 },
  );
  await storing.mend();
  await untilUploading(storing);
  await openebsOk(other, 'backup repo update main --limit-upload 0');
  await storing.reboot();
  await untilUsable(storing);
  await command;
  expect(await lastOperationEnded(other)).toMatchObject({ state: 'succeeded' });
  expect(await repository.run('restic dump --host slow latest /data/big | wc -c')).toBe('20000000');
});
