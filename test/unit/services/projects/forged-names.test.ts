/**
 * Another host can write the files in a volume that this one has mounted. So the name of a project must not
 * lead there: the plugin would take these files for its own definition and state.
 */
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it, onTestFinished, vi } from 'vitest';
import { keys } from '../../../../src/cluster/state/keys.js';
import { PROJECT_LABEL } from '../../../../src/docker/container-labels.js';
import { WorkQueue } from '../../../../src/lib/work-queue.js';
import { projectListRecord } from '../../../../src/services/projects/hosts/records.js';
import { ProjectStore } from '../../../../src/services/projects/store.js';
import { BackupCluster } from '../../../fakes/services/backups/backup-cluster.js';
import { ctx } from '../../../fakes/volume-host.js';

it('copies no file of the host into a volume that the record of a project names', async () => {
  const cluster = await BackupCluster.start();
  await cluster.create('one', 'db', 'rows');
  cluster.labels.set('app', { [PROJECT_LABEL]: 'shop' });
  cluster.files.set('/srv/shop/compose.yml', 'services: { app: {} }').set('/etc/shadow', 'root: secret');
  await cluster.run('one', 'app', 'db');
  const { projectRecords, tracker } = cluster.trackings.get('one')!;
  const { definition, state } = (await tracker.inspect(ctx, 'shop'))!;

  const name = '../volume';
  const volume = join(cluster.hosts.one.directory, 'volume');
  const source = { directory: '/etc', files: ['/etc/shadow'], envFiles: [] };
  const planted = JSON.stringify({ ...definition, deployment: { ...definition.deployment, source } });
  mkdirSync(volume);
  writeFileSync(join(volume, 'definition.json'), planted);
  writeFileSync(join(volume, 'state.json'), JSON.stringify(state));
  const own = projectRecords.known()[0]!;
  const places = own.places.map((place) => ({ ...place, source: 'removed' }));
  const key = `${keys.root}projects/one`;
  const value = projectListRecord.encode({ schema: 1, node: 'one', projects: [{ ...own, name, places }] });
  await cluster.memory.transact(ctx, { if: [], then: [{ put: key, value }] });
  await cluster.plugin('one').deps.records.cache.refresh(ctx, key);

  const add = vi.spyOn(WorkQueue.prototype, 'add');
  onTestFinished(() => {
    add.mockRestore();
  });
  tracker.check();
  for (const [queued] of [...add.mock.calls]) await tracker.inspect(ctx, queued);
  expect(readFileSync(join(volume, 'definition.json'), 'utf8')).not.toContain(btoa('root: secret'));
  expect(projectRecords.known().map((one) => one.name)).not.toContain(name);
});

it.each(['../volume', 'shop/', '..', ''])('has no files for a project "%s"', async (name) => {
  const files = new ProjectStore('/missing/projects');
  const state = { id: 'a'.repeat(32), lineage: 'a'.repeat(32), databases: {} };
  const uses = [
    () => files.findDefinition(name),
    () => files.findState(name),
    () => files.list(name),
    () => files.forget(name),
    () => files.saveState(name, state),
  ];
  for (const use of uses)
    await expect(Promise.resolve().then<unknown>(use)).rejects.toMatchObject({ code: 'invalid_argument' });
});
