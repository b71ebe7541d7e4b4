/** Backups of a volume that one host stores and another one uses. */
import { join } from 'node:path';
import { expect, test } from 'vitest';
import { addLocalRepository, backUp, expectNoBackupRemains } from '../../support/backups.js';
import { openebsOk } from '../../support/cli.js';
import { createVolume, inside, startIdle } from '../../support/product.js';
import { type TwoHosts, useTwoHosts } from '../undo/two-hosts.js';

let hosts: TwoHosts;

useTwoHosts('backups', (started) => {
  hosts = started;
});

test('the host with the data uploads, the other one dumps, and a move adds nothing to the next backup', async () => {
  const { other, storing } = hosts;
  // Both hosts see this directory of the machine.
  const repository = await addLocalRepository(other, join(other.dir, 'repository'));
  await createVolume(storing, 'db', { size: '64M' });
  await startIdle(other, 'app', 'db', '--label=docker-volume-backup.archive-pre=echo dumped > /data/dump');
  await inside(other, 'app', 'head -c 5000000 /dev/urandom > /data/big');
  expect((await backUp(other, 'db')).backups[0]?.addedBytes).toBeGreaterThan(5e6);
  expect(await repository.run('restic dump --host db latest /data/dump')).toBe('dumped');

  await other.ok('rm', '-f', 'app');
  await openebsOk(other, `volume move db ${other.name} --restart`);
  expect((await backUp(storing, 'db')).backups[0]?.addedBytes).toBeLessThan(10_000);
  for (const host of [storing, other]) await expectNoBackupRemains(host);
});
