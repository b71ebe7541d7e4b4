/** The rows of this service in unit/operations/interruptions.test.ts. Host one stores `db`. */
import { mkdtempSync, readdirSync, realpathSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, onTestFinished } from 'vitest';
import { BackupCluster } from '../../../fakes/services/backups/backup-cluster.js';
import { RestoreCluster } from '../../../fakes/services/backups/restore-cluster.js';
import { WatchCluster } from '../../../fakes/services/backups/watch-cluster.js';
import { eventually } from '../../../support/eventually.js';
import { type Row, sceneOf } from '../../../support/interruptions.js';
import {
  filesIn,
  RESTORE_SHOP,
  RESTORED_SHOP,
  saveShop,
} from '../../../fakes/services/backups/saved-shop.js';

async function startBackups(options: Record<string, string> = {}): Promise<BackupCluster> {
  const cluster = await BackupCluster.start();
  await cluster.create('one', 'db', 'data', options);
  cluster.labels.set('app', { 'docker-volume-backup.stop-during-backup': 'true' });
  return cluster;
}

async function startRestores(): Promise<RestoreCluster> {
  const cluster = await RestoreCluster.start();
  await cluster.create('one', 'db', 'newer');
  await cluster.backUp({ name: 'db' });
  return cluster;
}

export const rows: Row[] = [
  {
    kind: 'backup',
    async prepare() {
      const cluster = await startBackups();
      return sceneOf(cluster, { node: 'two', complete: ['data'], begin: () => cluster.begin('db') });
    },
  },
  {
    kind: 'scheduled backup',
    async prepare() {
      const cluster = await startBackups({ backup: 'daily:2' });
      const begin = () => cluster.checkSchedule('one', cluster.making('one').schedules);
      return sceneOf(cluster, { node: 'one', complete: ['data'], begin });
    },
  },
  {
    kind: 'restore',
    async prepare() {
      const cluster = await startRestores();
      const begin = () => cluster.beginRestore('db --restart');
      return sceneOf(cluster, { node: 'one', complete: ['saved', 'newer'], begin });
    },
  },
  {
    kind: 'project restore',
    async prepare() {
      const cluster = await startRestores();
      const shop = await saveShop(cluster);
      const begin = () => cluster.beginRestore(RESTORE_SHOP);
      return {
        ...(await sceneOf(cluster, { node: 'one', complete: ['newer'], begin })),
        async followAdvice() {
          const own = (await cluster.operations()).find(({ kind }) => kind === 'project restore');
          if (own?.state === 'canceled') {
            expect(['newer', 'saved']).toContain(filesIn(shop)['data/file']);
            expect(filesIn(shop)['data/cache/file']).toBe('newer');
            return;
          }
          expect(own).toMatchObject({ state: 'succeeded' });
          expect(filesIn(shop)).toEqual(RESTORED_SHOP);
          expect(readdirSync(shop).filter((name) => name.includes('openebs-restore'))).toEqual([]);
          for (const volume of ['rows', 'uploads']) expect(await cluster.contentOf(volume)).toBe('saved');
          await eventually(() => {
            expect(cluster.seenAt(join(shop, 'uploads'))).toBe('saved');
          });
          expect(cluster.adopted).toContain('shop');
        },
      };
    },
  },
  {
    kind: 'extraction',
    async prepare() {
      const cluster = await startRestores();
      const directory = realpathSync(mkdtempSync(join(tmpdir(), 'restore-')));
      onTestFinished(() => {
        rmSync(directory, { recursive: true });
      });
      const begin = () => cluster.beginRestore(`db --to ${directory}/new`);
      return sceneOf(cluster, { node: 'one', complete: ['newer'], begin });
    },
  },
  {
    kind: 'rehearsal',
    async prepare() {
      const cluster = await WatchCluster.withVolume();
      const specs = { web: { HostConfig: { Binds: ['db:/data'] } } };
      cluster.defineProject(specs);
      await cluster.backUpProject(specs);
      return sceneOf(cluster, { node: 'one', complete: ['data'], begin: () => cluster.beginRehearsal() });
    },
  },
  {
    kind: 'backup clone',
    async prepare() {
      const cluster = await WatchCluster.withVolume();
      await cluster.backUpProject({ web: { HostConfig: { Binds: ['db:/data'] } } });
      return sceneOf(cluster, { node: 'one', complete: ['data'], begin: () => cluster.beginClone() });
    },
  },
  {
    kind: 'verification',
    async prepare() {
      const cluster = await WatchCluster.withVolume();
      await cluster.backUp();
      return sceneOf(cluster, { node: 'one', complete: ['data'], begin: () => cluster.beginVerification() });
    },
  },
];
