/** The cluster cannot restore the backups of a removed repository, so they no longer count. */
import { expect, it } from 'vitest';
import { composeUp, createProjectVolume, protectShop } from '../../../fakes/compose-project.js';
import { BackupPlugins } from '../../../fakes/services/backups/backup-plugins.js';
import { furtherTest } from '../../../support/exhaustive.js';

it('a project waits for its first backup again if another repository has replaced its own', async () => {
  const hosts = await BackupPlugins.start();
  const codes = async () => (await hosts.findings()).map(({ code }) => code);
  await protectShop(hosts);
  await hosts.openebs('backup create --project shop');
  expect(await codes()).not.toContain('backup-pending');
  const name = (await hosts.openebs('backup repo ls --quiet')).trim();
  await hosts.openebs(`backup repo rm ${name} --force --yes`);
  await hosts.openebs(`backup repo add ${name} /mnt/other`);
  expect(await codes()).toContain('backup-pending');
  expect(await hosts.openebs('project inspect shop')).not.toContain('last backup');
});

furtherTest(
  'the project of a host that is down has no last backup once its repository is removed',
  async () => {
    const hosts = await BackupPlugins.start();
    await hosts.openebs('backup repo update main --url /mnt/main', 'two');
    await createProjectVolume(hosts, 'db', { node: 'two' });
    await composeUp(hosts, { node: 'two', mounts: ['db:/data'] });
    await hosts.openebs('backup create --project shop', 'two');
    await hosts.lose('two');
    expect(await hosts.openebs('status --verbose').catch(String)).toContain('not rehearsed: shop');
    await hosts.openebs('backup repo rm main --force --yes');
    expect(await hosts.openebs('status --verbose').catch(String)).toContain('no backup: shop');
  },
);
