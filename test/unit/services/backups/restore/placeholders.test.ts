/** The restore of a project with an anonymous volume, with whole plugins in memory. */
import { expect, it } from 'vitest';
import { isPlaceholder, mountsOf } from '../../../../../src/docker/container-spec.js';
import { RepositoryError } from '../../../../../src/services/backups/restic/restic.js';
import { readProjectBackup } from '../../../../../src/services/backups/restore/descriptions.js';
import { composeUp } from '../../../../fakes/compose-project.js';
import { BackupPlugins } from '../../../../fakes/services/backups/backup-plugins.js';
import { fakeRepository, type StoredBackup } from '../../../../fakes/services/backups/restic.js';
import { fakeCompose } from '../../../../fakes/services/copies/copy-plugins.js';
import { ctx } from '../../../../fakes/volume-host.js';
import { furtherTest, sampleOf } from '../../../../support/exhaustive.js';

const [SAVED, NEWER] = ['a'.repeat(64), 'b'.repeat(64)];
const RESTORE = 'backup restore --project shop --yes';
const RESTORE_ALL = 'backup restore --all --yes';

const repositoryBySchedule = new Map<string, StoredBackup[]>();

/** Returns the backups of a lost cluster. The tests share one run of it for each schedule. */
async function lostBackups(schedule: string): Promise<StoredBackup[]> {
  if (!repositoryBySchedule.has(schedule)) {
    const lost = await BackupPlugins.start();
    await lost.create('one', SAVED, 'rows', {});
    await composeUp(lost, { mounts: [`${SAVED}:/data`], service: { volumes: ['/data'] } });
    await lost.openebs(`project protect shop -o backup=${schedule} -o backup-verify=none`);
    await lost.openebs('backup create --project shop --yes');
    repositoryBySchedule.set(schedule, lost.restic.stored);
  }
  return structuredClone(repositoryBySchedule.get(schedule)!);
}

/** Returns a new cluster that has only the repository of a lost one. */
async function afterLoss(schedule = 'none'): Promise<BackupPlugins> {
  const stored = await lostBackups(schedule);
  const fresh = await BackupPlugins.start();
  fresh.passHours(1);
  fresh.restic.stored = stored;
  fresh.dockers.one.images.set('sha256:own', {});
  // No file of the backup is there yet.
  Object.assign(fresh.disks.one, { access: () => Promise.resolve(false) });
  return fresh;
}

const appOf = ({ dockers }: BackupPlugins) => dockers.one.containers.get('shop-app')!;
const mountsIn = (hosts: BackupPlugins) =>
  mountsOf(appOf(hosts).spec).map(({ source, target }) => `${source}:${target}`);

/** Like Compose, it gives the new container the volumes of the one that it replaces. */
async function up(hosts: BackupPlugins): Promise<void> {
  const mounts = mountsIn(hosts);
  await hosts.dockers.one.remove(ctx, 'containers', 'shop-app');
  await composeUp(hosts, { mounts, service: { volumes: ['/data'] } });
}

async function startWithOtherVolumes(hosts: BackupPlugins): Promise<void> {
  for (const name of [NEWER, 'cache']) await hosts.create('one', name, 'newer', {});
  await composeUp(hosts, { mounts: [`${NEWER}:/data`, 'cache:/cache'], service: { volumes: ['/data'] } });
}

it.each(sampleOf([RESTORE, RESTORE_ALL]))(
  '"%s" leaves a container that Compose finds, and no file',
  async (command) => {
    const hosts = await afterLoss();
    expect(await hosts.openebs(command)).toContain('cd /srv/shop && docker compose up -d');
    expect([...hosts.disks.one.files.keys()]).toEqual(['/srv/shop/compose.yaml']);
    expect(mountsIn(hosts)).toEqual([`${SAVED}:/data`]);
    expect(appOf(hosts)).toMatchObject({ isRunning: false, imageId: 'sha256:own' });
    expect(appOf(hosts).spec.Labels).toMatchObject({
      'com.docker.compose.project': 'shop',
      'com.docker.compose.service': 'app',
      'com.docker.compose.container-number': '1',
      'com.docker.compose.oneoff': 'False',
      'com.docker.compose.config-hash': expect.any(String) as string,
    });
    const { id } = appOf(hosts);
    await hosts.openebs(command);
    expect(appOf(hosts).id).toBe(id);
  },
);

it('takes no placeholder for the project, and backs the project up when it runs', async () => {
  const hosts = await afterLoss('daily:2');
  await hosts.openebs(RESTORE_ALL);
  const backups = () => hosts.restic.stored.filter(({ backup }) => backup.type === 'project');
  const { length } = backups();
  await hosts.runSchedules('make a scheduled backup');
  expect(backups()).toHaveLength(length);

  await up(hosts);
  await hosts.openebs('project inspect shop');
  await hosts.runSchedules('make a scheduled backup');
  expect(backups().slice(length)).toMatchObject([{ backup: { health: 'working' } }]);
  expect(await hosts.openebs('snapshot ls --project shop')).not.toContain('update');
});

furtherTest('counts the backup that it has restored as the last one of the project', async () => {
  const hosts = await afterLoss();
  await hosts.openebs(RESTORE_ALL);
  await up(hosts);
  expect(await hosts.openebs('project inspect shop')).toMatch(/last backup .* in repository main/);
  expect(await hosts.openebs('status')).toMatch(/0 of 1 rehearsed; not rehearsed: shop$/m);
});

it('replaces a container with another volume only when that is stopped, and keeps its other volumes', async () => {
  const hosts = await afterLoss();
  await startWithOtherVolumes(hosts);
  await expect(hosts.openebs(RESTORE)).rejects.toThrow('stop shop-app first');
  expect(await hosts.openebs('volume ls -q')).not.toContain(SAVED);
  await hosts.follow(['docker', 'stop', 'shop-app']);
  const printed = await hosts.openebs(RESTORE);
  expect(printed.match(/had at .* stays in volume \w+/g)).toEqual([`had at /data stays in volume ${NEWER}`]);
  expect(mountsIn(hosts)).toEqual(['cache:/cache', `${SAVED}:/data`]);
  expect(await hosts.openebs('volume ls -q')).toContain(NEWER);
});

it('replaces no container if the download has failed', async () => {
  const hosts = await BackupPlugins.start();
  const docker = hosts.dockers.one;
  docker.images.set('sha256:own', {});
  await docker.create(ctx, 'volumes', SAVED, {});
  hosts.restic.directories.set(SAVED, { '/file': 'rows' });
  await composeUp(hosts, { mounts: [`${SAVED}:/data`], service: { volumes: ['/data'] } });
  await hosts.openebs('project protect shop -o backup=daily:2 -o backup-verify=none');
  await hosts.follow(['docker', 'stop', 'shop-app']);
  const { id } = appOf(hosts);
  hosts.restic.before = (method) => {
    if (method === 'restore') throw new RepositoryError('damaged', 'a pack is missing');
  };
  await expect(hosts.openebs(RESTORE)).rejects.toThrow('a pack is missing');
  expect(appOf(hosts).id).toBe(id);
  expect(mountsIn(hosts)).toEqual([`${SAVED}:/data`]);
});

it('changes no container with --all', async () => {
  const hosts = await afterLoss();
  await startWithOtherVolumes(hosts);
  await hosts.follow(['docker', 'stop', 'shop-app']);
  expect(await hosts.openebs(RESTORE_ALL)).toContain('container shop-app stays as it is');
  expect(isPlaceholder(appOf(hosts).spec)).toBe(false);
});

it('gives a service no volume of another project', async () => {
  const hosts = await afterLoss();
  await hosts.openebs(`backup restore ${SAVED}`);
  await composeUp(hosts, { name: 'blog', mounts: [`${SAVED}:/data`] });
  expect(await hosts.openebs(RESTORE_ALL)).toContain('another project has it');
  expect(hosts.dockers.one.containers.has('shop-app')).toBe(false);
});

furtherTest('writes the files, but gives no advice to start, if it cannot create the container', async () => {
  const hosts = await afterLoss();
  hosts.dockers.one.images.clear();
  const printed = await hosts.openebs(RESTORE_ALL).catch(String);
  expect(printed).toContain('would start without its anonymous volumes');
  expect(printed).not.toContain('to start project');
  expect(hosts.disks.one.files.has('/srv/shop/compose.yaml')).toBe(true);
  hosts.dockers.one.images.set('sha256:own', {});
  await hosts.openebs(RESTORE_ALL);
  expect(mountsIn(hosts)).toEqual([`${SAVED}:/data`]);
});

it('has a backup and a placeholder for the local anonymous volume of each replica', async () => {
  const hosts = await BackupPlugins.start();
  const docker = hosts.dockers.one;
  for (const name of [SAVED, NEWER]) {
    await docker.create(ctx, 'volumes', name, {});
    hosts.restic.directories.set(name, { '/file': name });
  }
  // The backups are numbered by the names of the volumes, and not by the replicas.
  await composeUp(hosts, { mounts: [`${NEWER}:/data`], service: { volumes: ['/data'] } });
  const { Image, Labels } = appOf(hosts).spec;
  await docker.createAsUser(ctx, 'containers', 'shop-app-2', {
    Image,
    Labels: { ...Labels, 'com.docker.compose.container-number': '2' },
    HostConfig: { Binds: [`${SAVED}:/data`] },
  });
  await hosts.openebs('project protect shop -o backup=daily:2 -o backup-verify=none');
  const backups = hosts.restic.stored.map(({ backup }) => backup);
  const backup = backups.find(({ type }) => type === 'project')!;
  const open = { restic: hosts.restic, repository: fakeRepository(), backup };
  const { placeholders } = await readProjectBackup(ctx, open);
  const volumes = placeholders.flatMap(({ mounts }) => mounts.map(({ volume }) => volume));
  expect(placeholders.map(({ number }) => number)).toEqual(['1', '2']);
  const names = backups.filter(({ type }) => type === 'directory').map(({ name }) => name);
  expect(names.toSorted()).toEqual(volumes.toSorted());

  // A copy takes the data of the first replica.
  fakeCompose();
  await hosts.openebs('project clone shop --as old --repo main');
  const copied = [...hosts.restic.directories].filter(([directory]) => directory.includes('/copy-'));
  expect(copied.map(([, files]) => files['/file'])).toEqual([NEWER]);
});

it('refuses a rollback until a placeholder is replaced', async () => {
  const hosts = await afterLoss();
  await hosts.openebs(RESTORE);
  await up(hosts);
  await hosts.openebs('snapshot create --project shop mine --yes');
  await hosts.follow(['docker', 'compose', '-p', 'shop', 'down']);
  await hosts.openebs(RESTORE);
  const rollBack = () => hosts.openebs('snapshot rollback --project shop --at mine --yes --dry-run');
  await expect(rollBack()).rejects.toThrow('first run "docker compose up -d"');
  await up(hosts);
  expect(await rollBack()).toContain('mine');
});
