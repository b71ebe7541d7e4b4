/** The project `shop` has nine small volumes, and a daily backup of which one stays. */
import { expect, it, vi } from 'vitest';
import { RepositoryError } from '../../../../../src/services/backups/restic/restic.js';
import { sharedPrefixOf } from '../../../../../src/services/backups/restic/shared-snapshots.js';
import { summaryOf } from '../../../../../src/services/backups/volume-fields.js';
import { composeUp, createProjectVolume } from '../../../../fakes/compose-project.js';
import { BackupPlugins } from '../../../../fakes/services/backups/backup-plugins.js';
import { furtherTest } from '../../../../support/exhaustive.js';

const NAMES = Array.from({ length: 9 }, (_, index) => `part${String(index)}`);

async function start(): Promise<BackupPlugins> {
  const hosts = await BackupPlugins.start();
  for (const name of NAMES) {
    await createProjectVolume(hosts, name, { options: { backup: 'daily:1' } });
    await hosts.write(name, name);
  }
  await composeUp(hosts, { mounts: NAMES.map((name) => `${name}:/${name}`) });
  return hosts;
}

/** Returns the content of the volumes in each snapshot of restic. */
function snapshotsOf({ restic }: BackupPlugins): string[] {
  const volumes = restic.stored.filter(({ backup }) => backup.type === 'volume');
  const snapshots = Map.groupBy(volumes, ({ backup: { id } }) => sharedPrefixOf(id) ?? id).values();
  return Array.from(snapshots, (parts) =>
    parts
      .map(({ data }) => data['/content'])
      .toSorted()
      .join(' '),
  );
}

it('saves them with one start of restic, and removes the old ones', async () => {
  const hosts = await start();
  for (let day = 0; day < 2; day += 1) {
    await hosts.runSchedules('make a scheduled backup');
    hosts.passHours(24);
  }
  expect(snapshotsOf(hosts)).toEqual([NAMES.join(' ')]);
  const backups = hosts.restic.stored.map(({ backup }) => backup).filter(({ type }) => type === 'volume');
  expect(backups.map(({ sequence }) => sequence)).toEqual(NAMES.map(() => 2));
  for (const { id, name } of backups) expect(summaryOf((await hosts.read(name))!).last?.id, name).toBe(id);
});

it('keeps giving a volume its own snapshot once it has one, which plain restic takes for its latest', async () => {
  const hosts = await start();
  await hosts.openebs('backup create part0');
  await hosts.openebs('backup create --project shop');
  expect(snapshotsOf(hosts)).toEqual(['part0', NAMES.slice(1).join(' '), 'part0']);
});

furtherTest('saves them one by one if they fail together', async () => {
  const hosts = await start();
  vi.spyOn(hosts.restic, 'backupTogether').mockRejectedValue(new RepositoryError('failed', 'it has crashed'));
  await hosts.openebs('backup create --project shop');
  expect(snapshotsOf(hosts).toSorted()).toEqual(NAMES);
});
