/** Host one is lost, host two restores its project `shop`, and host one returns with its containers. */
import { expect, it, vi } from 'vitest';
import type { BackupDeps } from '../../../../../src/services/backups/deps.js';
import { identityOf, resticHostOf, tagsOf } from '../../../../../src/services/backups/format.js';
import { ProjectSummaries } from '../../../../../src/services/backups/projects/summaries.js';
import { adoptProject } from '../../../../../src/services/backups/restore/project/protection.js';
import { plugin as projects } from '../../../../../src/services/projects/plugin.js';
import { composeUp, createProjectVolume } from '../../../../fakes/compose-project.js';
import { BackupPlugins } from '../../../../fakes/services/backups/backup-plugins.js';
import { fakeRepository } from '../../../../fakes/services/backups/restic.js';
import type { Node } from '../../../../fakes/services/snapshots/snapshot-cluster.js';
import { ctx } from '../../../../fakes/volume-host.js';
import { furtherTest, sampleOf } from '../../../../support/exhaustive.js';
import { stub } from '../../../../support/stub.js';

const MEDIA = '/srv/media';
const DIRECTORY = [`${MEDIA}:/media`];

async function start(mounts = DIRECTORY): Promise<BackupPlugins> {
  const hosts = await BackupPlugins.start();
  if (mounts !== DIRECTORY) await createProjectVolume(hosts, 'db');
  await composeUp(hosts, { mounts });
  hosts.restic.directories.set(MEDIA, { '/film': 'x'.repeat(100_000) });
  await hosts.openebs(`project protect shop --keep ${MEDIA} -o backup=daily:2 -o backup-verify=none`);
  await hosts.openebs('backup repo add main /mnt/main', 'two');
  expect(await backsUp(hosts)).toBe(true);
  return hosts;
}

/** Runs the last step of `backup restore --project`, and starts the project. */
async function restoreOn(node: Node, hosts: BackupPlugins): Promise<void> {
  hosts.passHours(1);
  const { backup } = hosts.restic.stored.findLast((one) => one.backup.type === 'project')!;
  const repository = fakeRepository('main');
  const deps = stub<BackupDeps>({
    projects: hosts.apiOf(node, projects),
    restic: hosts.restic,
    node,
    summaries: new ProjectSummaries({
      node,
      ownState: hosts.memory,
      cache: hosts.plugin(node).deps.records.cache,
    }),
    repositories: stub({ get: () => Promise.resolve(repository), known: () => [repository] }),
  });
  const request = { repository: 'main', backup, directory: '/srv/shop', isReturn: true };
  await hosts.on(node, () => adoptProject(ctx, deps, request));
  await composeUp(hosts, { node, mounts: DIRECTORY });
  await hosts.openebs('project inspect shop', node);
}

async function whileAway(node: Node, hosts: BackupPlugins, work: () => Promise<unknown>): Promise<void> {
  hosts.away.add(node);
  await work();
  hosts.away.delete(node);
}

async function down(node: Node, hosts: BackupPlugins): Promise<void> {
  await hosts.follow(['docker', 'compose', '-p', 'shop', 'down'], node);
  await hosts.on(node, () => hosts.apiOf(node, projects).inspect(ctx, 'shop'));
}

/** True if the schedule of that host changes the repository on the next day. */
async function backsUp(hosts: BackupPlugins, node: Node = 'one'): Promise<boolean> {
  const ids = () => hosts.restic.stored.map(({ backup }) => backup.id).join();
  const before = ids();
  hosts.passHours(24);
  await hosts.runSchedules('make a scheduled backup', node);
  return ids() !== before;
}

const ownersOf = (hosts: BackupPlugins) =>
  hosts
    .apiOf('one', projects)
    .owners()
    .map(({ node }) => node);

const whoBacksUp = async (hosts: BackupPlugins) => [await backsUp(hosts), await backsUp(hosts, 'two')];

/** Both hosts share one state in memory, so only the number differs. */
function setIncarnation(hosts: BackupPlugins, node: Node, incarnation: number): void {
  vi.spyOn(hosts.plugin(node).deps.records, 'incarnation').mockReturnValue(incarnation);
}

it('makes and removes no backup of what the survivor has restored, and says why', async () => {
  const hosts = await start();
  await whileAway('one', hosts, () => restoreOn('two', hosts));
  expect(await whoBacksUp(hosts)).toEqual([false, true]);
  await expect(hosts.openebs('backup create -p shop')).rejects.toThrow('host two has restored project shop');
  await hosts.openebs('backup create -p shop', 'two');
  const stray = async () => (await hosts.findings()).find(({ code }) => code === 'project-stray-copy');
  const { remedies, todo, what } = (await stray())!;
  expect(what).toContain('the copy on host one gets no backups');
  expect(todo).toContain('only a test, run this on host two instead');
  expect(remedies).toMatchObject([{ host: 'one', command: 'docker compose -p shop down'.split(' ') }]);
  await down('one', hosts);
  expect(await stray()).toBeUndefined();
  expect(ownersOf(hosts)).toEqual(['two']);
});

furtherTest(
  'goes on with its backups if the user removes the containers of the survivor instead',
  async () => {
    const hosts = await start();
    await whileAway('one', hosts, () => restoreOn('two', hosts));
    await down('two', hosts);
    expect(await backsUp(hosts)).toBe(true);
    await hosts.openebs('backup create -p shop');
  },
);

furtherTest('takes the project back when the survivor is lost in turn', async () => {
  const hosts = await start();
  await whileAway('one', hosts, () => restoreOn('two', hosts));
  await down('one', hosts);
  await whileAway('two', hosts, () => restoreOn('one', hosts));
  expect(await whoBacksUp(hosts)).toEqual([true, false]);
  await down('one', hosts);
  await down('two', hosts);
  expect(ownersOf(hosts)).toEqual(['one']);
});

it('a test of the restore beside the running original ends no backups', async () => {
  const hosts = await start();
  await restoreOn('two', hosts);
  expect(await backsUp(hosts)).toBe(true);
  await hosts.openebs('backup create -p shop');
});

it.each(
  sampleOf([
    ['a directory', DIRECTORY, 'backup create -p shop'],
    ['a volume', ['db:/data', ...DIRECTORY], 'backup create db'],
  ]),
)('learns from the repository of a recovery that it has missed, with %s', async (_, mounts, create) => {
  const hosts = await start(mounts);
  await hosts.create('one', 'notes', 'data', {});
  // These backups stand for those of the survivor.
  setIncarnation(hosts, 'one', 1);
  expect(await backsUp(hosts)).toBe(true);
  for (const { backup } of hosts.restic.stored.slice(-1 - mounts.length))
    expect(identityOf(resticHostOf(backup), tagsOf(backup))?.recovered).toEqual({
      cluster: 'test',
      incarnation: 1,
    });
  hosts.away.add('two');
  expect(await backsUp(hosts)).toBe(true);

  setIncarnation(hosts, 'one', 0);
  expect(await backsUp(hosts)).toBe(false);
  const refusal = /another host has recovered this cluster.*Connect this host to two/;
  expect((await hosts.findings()).map(({ what }) => what).join()).toMatch(refusal);
  await expect(hosts.openebs(create)).rejects.toThrow(refusal);
  await hosts.openebs('backup create notes');

  await hosts.lose('two');
  await hosts.openebs('host rm --force two');
  expect(await backsUp(hosts)).toBe(true);
});

furtherTest('forgets a recovery once it has made newer backups, also while a host is missing', async () => {
  const hosts = await start();
  setIncarnation(hosts, 'one', 1);
  hosts.passHours(1);
  // Retention keeps this one.
  await hosts.openebs('backup create -p shop');
  setIncarnation(hosts, 'one', 0);
  expect(await backsUp(hosts)).toBe(true);
  hosts.away.add('two');
  expect(await backsUp(hosts)).toBe(true);
});
