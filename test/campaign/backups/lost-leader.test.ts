/** A backup in a cluster that loses the leader of its etcd, and whose server fails. */
import { afterAll, beforeAll, expect, test } from 'vitest';
import { addRepository, type BackupServer, startSftpServer } from '../../support/backup-servers.js';
import {
  addLocalRepository,
  backUp,
  expectNoBackupRemains,
  lastOperationEnded,
  untilUploading,
} from '../../support/backups.js';
import { openebs, openebsOk, withCli } from '../../support/cli.js';
import { waitFor } from '../../support/exec.js';
import { closeAll, initCluster, joinCluster, waitForVoters } from '../../support/forming.js';
import type { LabHost } from '../../support/lab.js';
import { killed, leaderAmong } from '../../support/member-faults.js';
import { askAdmin, createVolume, runOn, startProductHost } from '../../support/product.js';

const hosts: LabHost[] = [];
/** Stores the volumes, and runs the server. */
let host: LabHost;
let server: BackupServer;

beforeAll(async () => {
  for (const name of ['web1', 'web2', 'web3'])
    hosts.push(await startProductHost({ name, bootScript: withCli() }));
  const [first, ...others] = hosts as [LabHost, ...LabHost[]];
  const token = await initCluster(first);
  for (const other of others) await joinCluster(other, token);
  await waitForVoters(first, 3);
  host = first;
});

afterAll(() => closeAll(hosts));

async function createFilled(name: string): Promise<void> {
  await createVolume(host, name, { size: '64M' });
  await runOn(host, name, 'head -c 3000000 /dev/urandom > /data/file');
}

test('a restore and an import go on when the leader is killed', async () => {
  await addLocalRepository(host);
  const fill = 'head -c 20M /dev/urandom > /data/file; sha256sum /data/file > /data/sum';
  await createVolume(host, 'saved', { size: '64M' });
  for (const name of ['saved', 'imported']) await runOn(host, name, fill);
  await backUp(host, 'saved');
  const commands = {
    restored: 'backup restore saved --as restored',
    imported: 'volume import imported -o size=64M',
  };
  for (const [name, words] of Object.entries(commands)) {
    const leader = await leaderAmong(hosts);
    const command = openebs(host, words);
    await waitFor('it runs', async () => (await askAdmin(host, '/v1/operations')).includes('"running"'));
    await killed.begin(leader);
    expect(await command).toMatchObject({ code: 0 });
    await runOn(host, name, 'sha256sum -c /data/sum');
    await waitForVoters(host, 3);
  }
  await openebsOk(host, 'backup repo rm main --yes');
});

test('the loss of the leader during an upload does not fail it', async () => {
  const leader = await leaderAmong(hosts);
  host = hosts.find((one) => one !== leader)!;
  server = await startSftpServer(host);
  await addRepository(host, 'box', server);
  await createFilled('db');
  await openebsOk(host, 'backup repo update box --limit-upload 100K');
  const command = openebs(host, 'backup create db --yes');
  await untilUploading(host);
  await leader.powerOff();
  expect(await lastOperationEnded(host)).toMatchObject({ state: 'succeeded' });
  expect(await command).toMatchObject({ code: 0 });
  await openebsOk(host, 'backup verify db');
});

test('the loss of the server during an upload fails it visibly, and the next backup ends the warning', async () => {
  await createFilled('files');
  await openebsOk(host, 'backup repo update box --limit-upload 10K');
  const command = openebs(host, 'backup create files --yes');
  await untilUploading(host);
  await waitFor('restic has logged in', async () =>
    (await openebsOk(host, 'operation ls')).includes('uploading files'),
  );
  // Each session has a process of its own, which outlives the server.
  await Promise.all([server.stop(), host.shell('pkill sshd')]);
  expect((await command).stderr).toContain('repository box is unreachable');
  expect((await openebs(host, 'status')).stdout).toMatch(/volume files.*its backup failed/);
  await expectNoBackupRemains(host);
  await server.start();
  await openebsOk(host, 'backup repo update box --limit-upload 0');
  await backUp(host, 'files');
  expect((await openebs(host, 'status')).stdout).not.toContain('its backup failed');
});
