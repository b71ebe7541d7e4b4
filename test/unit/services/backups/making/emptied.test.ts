/** The volume `db` belongs to no project, and loses its files. */
import { expect, it } from 'vitest';
import { BackupPlugins } from '../../../../fakes/services/backups/backup-plugins.js';
import { furtherTest } from '../../../../support/exhaustive.js';

const ROWS = 'x'.repeat(100_000);

async function start(): Promise<BackupPlugins> {
  const hosts = await BackupPlugins.start();
  await hosts.create('one', 'db', ROWS);
  await hosts.openebs('backup create db');
  await hosts.write('db', 'new');
  hosts.passHours(1);
  return hosts;
}

const keptOf = async (hosts: BackupPlugins) =>
  (await hosts.findings()).filter(({ code }) => code === 'backup-kept');

async function restored(hosts: BackupPlugins): Promise<string | undefined> {
  const plan = await hosts.openebs('backup restore db --as copy --dry-run');
  const taken = hosts.restic.stored.find(({ backup }) =>
    new RegExp(`^${backup.id.slice(0, 8)}`, 'm').test(plan),
  );
  return taken?.data['/content'];
}

it('says so in each backup by hand, and restores the files, until the user releases them', async () => {
  const hosts = await start();
  for (let round = 0; round < 2; round += 1)
    expect(await hosts.openebs('backup create db')).toMatch(/db has shrunk .*backup release db$/m);
  expect(await hosts.openebs('backup ls db')).toContain('emptied');
  expect(await keptOf(hosts)).toHaveLength(1);
  expect(await restored(hosts)).toBe(ROWS);

  await hosts.openebs('backup release db');
  hosts.passHours(1);
  expect(await hosts.openebs('backup create db')).not.toContain('shrunk');
  expect([await keptOf(hosts), await restored(hosts)]).toEqual([[], 'new']);
});

it('says so by schedule, although only a backup by hand has the files', async () => {
  const hosts = await start();
  await hosts.openebs('volume update db -o backup=daily:1');
  for (let day = 0; day < 2; day += 1) {
    await hosts.runSchedules('make a scheduled backup');
    expect(await keptOf(hosts)).toHaveLength(1);
    hosts.passHours(24);
  }
  expect(await restored(hosts)).toBe(ROWS);
});

furtherTest('takes the newest backup again when the files are back', async () => {
  const hosts = await start();
  await hosts.openebs('backup create db');
  await hosts.write('db', `${ROWS}y`);
  hosts.passHours(1);
  expect(await hosts.openebs('backup create db')).not.toContain('shrunk');
  expect(await restored(hosts)).toBe(`${ROWS}y`);
});

furtherTest('says nothing about a queue', async () => {
  const hosts = await start();
  await hosts.openebs('backup release db --always');
  expect(await hosts.openebs('backup create db')).not.toContain('shrunk');
  expect(await restored(hosts)).toBe('new');
});
