/** `backup restore --all` with whole plugins in memory: the set-up, several repositories, and the host. */
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { once } from 'node:events';
import { beforeAll, expect, it, vi } from 'vitest';
import { KnownVolumes } from '../../../../../src/volumes/records/known-volumes.js';
import { buildRestic } from '../../../../../src/services/backups/restic/build.js';
import { RepositoryError } from '../../../../../src/services/backups/restic/restic.js';
import type { RepositorySetup } from '../../../../../src/services/backups/restic/setup.js';
import { BackupPlugins } from '../../../../fakes/services/backups/backup-plugins.js';
import type { StoredBackup } from '../../../../fakes/services/backups/restic.js';
import { furtherTest, sampleOf } from '../../../../support/exhaustive.js';

const webhook = createServer((_request, response) => response.end());
let server: string;
let lostBackups: StoredBackup[] | undefined;

beforeAll(async () => {
  await once(webhook.listen(0, '127.0.0.1'), 'listening');
  server = `127.0.0.1:${String((webhook.address() as AddressInfo).port)}`;
  return () => {
    webhook.close().closeAllConnections();
  };
});

async function backUpLostCluster(): Promise<StoredBackup[]> {
  const lost = await BackupPlugins.startWithoutRepository();
  for (const name of ['cloud', 'main']) await lost.openebs(`backup repo add ${name} /mnt/${name}`);
  await lost.follow('docker openebs notify add webhook'.split(' '), 'one', `http://${server}/token`);
  for (const name of ['old', 'far', 'db']) {
    await lost.create('one', name, name, {});
    await lost.openebs(`backup create ${name} --yes --repo ${name === 'db' ? 'main' : 'cloud'}`);
    lost.passHours(1);
  }
  await lost.dockers.one.removePluginVolume('old');
  await lost.openebs('backup default backup=daily:3');
  await lost.openebs('backup create db --yes --repo main');
  return lost.restic.stored;
}

/** Returns a new cluster that has only the repository `main` of a lost one, which runs once for all tests. */
async function afterLoss(): Promise<BackupPlugins> {
  lostBackups ??= await backUpLostCluster();
  const fresh = await BackupPlugins.start();
  fresh.passHours(4);
  fresh.restic.stored = structuredClone(lostBackups).map((one) => ({
    ...one,
    files: Object.fromEntries(
      Object.entries(one.files).map(([path, text]) => [
        path,
        text.replaceAll('"cluster": "test"', '"cluster": "lost"'),
      ]),
    ),
  }));
  return fresh;
}

const namesIn = async (cluster: BackupPlugins, list: string) =>
  (await cluster.openebs(`${list} ls -q`)).trim().split('\n');

it('brings the set-up, and the volumes of all repositories that were not deleted', async () => {
  const cluster = await afterLoss();
  const plan = await cluster.openebs('backup restore --all --dry-run');
  expect(plan).toMatch(/repository cloud +\/mnt\/cloud \(the default\)/);
  expect(plan).toContain(server);
  expect(plan).not.toContain('token');
  expect(await namesIn(cluster, 'backup repo')).toEqual(['main']);

  expect(await cluster.openebs('backup restore --all')).toContain('volume old is not restored');
  expect(await namesIn(cluster, 'backup repo')).toEqual(['cloud', 'main']);
  expect(await cluster.openebs('backup default')).toContain('daily:3');
  expect(await cluster.openebs('notify ls')).toContain(server);
  expect((await namesIn(cluster, 'volume')).toSorted()).toEqual(['db', 'far']);
  expect(await cluster.openebs('backup restore --all')).not.toContain('SET-UP');
});

it('brings only the data if root does not want the set-up', async () => {
  const cluster = await afterLoss();
  const printed = await cluster.follow('docker openebs backup restore --all'.split(' '), 'one', 'n');
  expect(printed).toContain('the set-up of the former hosts is not restored');
  expect(await namesIn(cluster, 'backup repo')).toEqual(['main']);
  expect(await cluster.openebs('notify ls')).not.toContain(server);
  expect(await namesIn(cluster, 'volume')).toEqual(['db']);
});

it.each(
  sampleOf([
    ['offers the set-up', 1, ['cloud', 'main'], 'SET-UP'],
    ['only names the set-up a month', 720, ['main'], 'the former hosts had more set-up'],
  ]),
)('%s after the new cluster has made backups', async (_, hours, repositories, text) => {
  const cluster = await afterLoss();
  await cluster.openebs('backup restore db');
  for (let count = 0; count < 2; count += 1) await cluster.openebs('backup create db --yes');
  cluster.passHours(hours);
  expect(await cluster.openebs('backup restore --all')).toContain(text);
  expect(await namesIn(cluster, 'backup repo')).toEqual(repositories);
});

furtherTest('says that it cannot read the set-up', async () => {
  const cluster = await afterLoss();
  const readFile = vi.spyOn(cluster.restic, 'readFile');
  readFile.mockRejectedValueOnce(new RepositoryError('failed', 'no answer'));
  expect(await cluster.openebs('backup restore --all')).toContain(
    'set-up of the former hosts cannot be read',
  );
});

it('replaces no schedule that the new cluster has', async () => {
  const cluster = await afterLoss();
  await cluster.openebs('backup default backup=weekly:2');
  await cluster.openebs('backup restore --all');
  expect(await cluster.openebs('backup default')).toContain('weekly:2');
});

it.each([
  ['the host that the scheduler chooses', true, 'two'],
  ['this host if the chosen one lacks the repository', false, 'one'],
])('restores a volume on %s', async (_, isEverywhere, host) => {
  const cluster = await BackupPlugins.start();
  await cluster.create('one', 'db', 'rows', {});
  await cluster.openebs('backup create db --yes');
  vi.spyOn(KnownVolumes.prototype, 'defaultPlacement').mockReturnValue('strategy=spread');
  const { setup } = vi.mocked(buildRestic).mock.results[0]!.value as { setup: RepositorySetup };
  if (!isEverywhere) setup.identify = () => Promise.reject(new RepositoryError('missing', 'no directory'));
  await cluster.openebs('backup restore db --as copy');
  expect(await cluster.openebs('volume ls')).toMatch(new RegExp(`^copy .* ${host} `, 'm'));
});

it('asks before it forgets the password of a repository, also with --force', async () => {
  const cluster = await BackupPlugins.start();
  const removal = cluster.follow('docker openebs backup repo rm main --force'.split(' '), 'one', 'n');
  await expect(removal).rejects.toThrow('Do you have the password');
  expect(await namesIn(cluster, 'backup repo')).toEqual(['main']);
});
