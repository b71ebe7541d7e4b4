import { expect, it } from 'vitest';
import { composeUp, createProjectVolume, protectShop } from '../../../fakes/compose-project.js';
import { BackupPlugins } from '../../../fakes/services/backups/backup-plugins.js';
import { ctx } from '../../../fakes/volume-host.js';

it('a restore ends the problem of a volume that an empty one has replaced', async () => {
  const hosts = await BackupPlugins.start();
  await protectShop(hosts, 'updates=none');
  await hosts.openebs('backup create -p shop');
  await hosts.follow(['docker', 'compose', '-p', 'shop', 'down']);
  await hosts.dockers.one.remove(ctx, 'volumes', 'db');
  await createProjectVolume(hosts, 'db');
  await composeUp(hosts, { mounts: ['db:/data'] });
  await hosts.openebs('project inspect shop');
  const codes = async () => (await hosts.findings()).map(({ code }) => code);
  expect(await codes()).toContain('volume-gone');
  await hosts.follow(['docker', 'stop', 'shop-app']);
  await hosts.openebs('backup restore db');
  expect(await codes()).not.toContain('volume-gone');
});
