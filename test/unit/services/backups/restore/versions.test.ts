/** `backup find` with whole plugins in memory. The snapshots of volumes need a lab host. */
import { expect, it } from 'vitest';
import { composeUp } from '../../../../fakes/compose-project.js';
import { BackupPlugins } from '../../../../fakes/services/backups/backup-plugins.js';

async function find(cluster: BackupPlugins, path: string): Promise<string[]> {
  const printed = await cluster.openebs(`backup find --project shop --path ${path} --format json`);
  const rows = printed.split('\n').filter((line) => line.startsWith('{'));
  return rows
    .map((row) => JSON.parse(row) as { source: string; sizeBytes: number })
    .map(({ sizeBytes, source }) => `${source} ${String(sizeBytes)}`);
}

it('lists a file in each run of each repository, also if the newest lacks it', async () => {
  const cluster = await BackupPlugins.start();
  await cluster.openebs('backup repo add other /mnt/other');
  await composeUp(cluster, { mounts: ['/srv/shop/uploads:/uploads'] });
  const runs = [
    ['main', { '/a/file': '1' }, 'A=1'],
    ['other', { '/a/file': '22' }, 'A=22'],
    ['main', { '/other': '' }, 'A=333'],
  ] as const;
  for (const [repository, files, env] of runs) {
    cluster.restic.directories.set('/srv/shop/uploads', files);
    cluster.disks.one.files.set('/srv/shop/.env', env);
    await cluster.openebs(`backup create --project shop --repo ${repository} --yes`);
    cluster.passHours(1);
  }
  for (const path of ['uploads/a/file', '/uploads/a/file', 'app:/uploads/a/file'])
    expect(await find(cluster, path)).toEqual(['backup 2', 'backup 1']);
  expect(await find(cluster, '.env')).toEqual(['backup 5', 'backup 4', 'backup 3']);
  await expect(find(cluster, 'uploads/never')).rejects.toThrow('in no snapshot or backup of shop');
});
