/** `project clone --at` of a backup, with whole plugins in memory. */
import { expect, it, vi } from 'vitest';
import { composeUp, protectShop } from '../../../../fakes/compose-project.js';
import { BackupPlugins } from '../../../../fakes/services/backups/backup-plugins.js';
import { fakeCompose } from '../../../../fakes/services/copies/copy-plugins.js';
import { furtherTest } from '../../../../support/exhaustive.js';

const NO_ROOM = 'too little free space for a temporary copy';

async function start(): Promise<{ cluster: BackupPlugins; id: string }> {
  const cluster = await BackupPlugins.start();
  await protectShop(cluster);
  await cluster.openebs('backup create --project shop');
  return {
    cluster,
    id: cluster.restic.stored.findLast(({ backup }) => backup.type === 'project')!.backup.id,
  };
}

it('takes a snapshot for a time if one is of that day, and otherwise a backup', async () => {
  const { cluster, id } = await start();
  const sourceAt = async (at: string) =>
    /shop \((\w+ \S+)/.exec(await cluster.openebs(`project clone shop --dry-run --at ${at}`))![1];
  expect(await sourceAt('0s')).toMatch(/^snapshot /);
  expect(await sourceAt(id.slice(0, 8))).toBe(`backup ${id.slice(0, 8)}`);
  cluster.passHours(48);
  await cluster.openebs('backup create --project shop');
  expect(await sourceAt('0s')).toMatch(/^backup /);
  await expect(sourceAt('30d')).rejects.toThrow('no such snapshot, and no such backup');
});

it('asks before it starts containers that this host no longer has', async () => {
  const { cluster, id } = await start();
  const clone = ['docker', 'openebs', 'project', 'clone', 'shop', '--at', id.slice(0, 8)];
  await composeUp(cluster, { mounts: ['db:/data'], image: 'app:2' });
  await expect(cluster.follow(clone, 'one', 'n')).rejects.toThrow(
    /come from its backup[^]*nothing was started/,
  );
  expect(await cluster.openebs('volume ls -q')).toBe('db\n');
});

it('restores into a directory of the pool, which goes with the copy', async () => {
  const { cluster } = await start();
  fakeCompose();
  const { files } = cluster.disks.one;
  const before = [...files.keys()];
  await cluster.openebs('project clone shop --as old --repo main');
  const restored = [...cluster.restic.directories.keys()].filter((one) => one.includes('/copy-'));
  expect(restored).toEqual([expect.stringMatching(/\/pools\/default\/copy-\w{8}\/data-0$/)]);
  expect(files.get('/srv/old/compose.yaml')).toContain(`source: ${restored[0]!}\n`);
  expect(await cluster.openebs('volume ls -q')).toBe('db\n');
  await cluster.openebs('project rm old');
  expect([...files.keys()]).toEqual(before);
});

it('needs no room for the holes of a volume', async () => {
  const { cluster } = await start();
  fakeCompose();
  for (const { backup } of cluster.restic.stored)
    if (backup.type === 'volume') Object.assign(backup, { sizeBytes: 2 ** 50 });
  await cluster.openebs('project clone shop --as old --repo main');
  expect([...cluster.restic.directories.keys()].filter((one) => one.includes('/copy-'))).toHaveLength(1);
});

furtherTest('estimates by the backup alone if the disk of a volume is lost', async () => {
  const { cluster } = await start();
  fakeCompose();
  vi.spyOn(cluster.hosts.one.plane.pool, 'allocatedBytes').mockRejectedValue(new Error('input/output error'));
  await cluster.openebs('project clone shop --as old --repo main');
  for (const { backup } of cluster.restic.stored)
    if (backup.type === 'volume') Object.assign(backup, { sizeBytes: 2 ** 50 });
  await expect(cluster.openebs('project clone shop --as large --repo main')).rejects.toThrow(NO_ROOM);
});

furtherTest('needs no room for the holes of a directory', async () => {
  const { cluster } = await start();
  fakeCompose();
  await composeUp(cluster, { mounts: ['db:/data', '/srv/images:/images'] });
  const cloneWith = async (holeBytes: number) => {
    cluster.scans.set('/srv/images', { database: 'PG_VERSION', holeBytes });
    await cluster.openebs('backup create --project shop --yes');
    for (const { backup } of cluster.restic.stored)
      if (backup.type === 'directory') Object.assign(backup, { sizeBytes: 2 ** 50 });
    await cluster.openebs('project clone shop --as old --repo main');
  };
  await expect(cloneWith(0)).rejects.toThrow(NO_ROOM);
  await cloneWith(2 ** 50);
});
