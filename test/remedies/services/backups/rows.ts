import { expect } from 'vitest';
import { RepositoryError, type Restic } from '../../../../src/services/backups/restic/restic.js';
import { composeUp, createProjectVolume, protectShop } from '../../../fakes/compose-project.js';
import { BackupPlugins } from '../../../fakes/services/backups/backup-plugins.js';
import type { Row } from '../../table.js';
import { backupKeys } from '../../../../src/services/backups/records.js';
import { ctx } from '../../../fakes/volume-host.js';

const DAILY = { backup: 'daily:7' };

async function startWithVolume(options: Record<string, string> = DAILY): Promise<BackupPlugins> {
  const hosts = await BackupPlugins.start();
  await hosts.create('one', 'db', 'data', options);
  await hosts.openebs('backup create db');
  return hosts;
}

async function startWithProject(...options: readonly string[]): Promise<BackupPlugins> {
  const hosts = await BackupPlugins.start();
  await protectShop(hosts, ...options);
  await hosts.openebs('backup create --project shop');
  return hosts;
}

/** Its only data is a directory that stays one. */
async function startWithDirectory(): Promise<BackupPlugins> {
  const hosts = await BackupPlugins.start();
  await composeUp(hosts, { mounts: ['/srv/media:/media'] });
  hosts.restic.directories.set('/srv/media', { '/film': 'x'.repeat(100_000) });
  await hosts.openebs('project protect shop --keep /srv/media -o backup-verify=none');
  await hosts.openebs('backup create --project shop');
  return hosts;
}

/** Lets a command fail in one call of restic. The repository works again afterwards. */
async function failOnce(
  hosts: BackupPlugins,
  method: keyof Restic,
  line: string,
): Promise<{ hosts: BackupPlugins }> {
  hosts.restic.before = (called) => {
    if (called === method) throw new RepositoryError('failed', 'the server has refused');
  };
  await expect(hosts.openebs(line)).rejects.toThrow('the server has refused');
  hosts.restic.before = () => undefined;
  return { hosts };
}

function later(hosts: BackupPlugins, hours: number): { hosts: BackupPlugins } {
  hosts.passHours(hours);
  return { hosts };
}

async function emptyRepository(hosts: BackupPlugins): Promise<{ hosts: BackupPlugins }> {
  hosts.restic.stored = [];
  hosts.passHours(1);
  await hosts.runSchedules('look for the last backups in a repository');
  return { hosts };
}

export const rows: Row[] = [
  {
    code: 'backup-no-repository',
    when: 'after "project protect"',
    remedies: ['backup repo add NAME URL', 'project protect shop -o backup=none'],
    async make() {
      const hosts = await BackupPlugins.startWithoutRepository();
      await protectShop(hosts);
      return { hosts, blanks: { NAME: 'nas', URL: '/mnt/nas' } };
    },
  },
  {
    code: 'backup-failed',
    when: 'of a volume',
    remedies: ['backup create db', 'volume update db -o backup=none'],
    make: async () => failOnce(await startWithVolume(), 'backup', 'backup create db'),
  },
  {
    code: 'backup-failed',
    when: 'of a project',
    remedies: ['backup create --project shop'],
    make: async () => failOnce(await startWithProject(), 'backup', 'backup create --project shop'),
  },
  {
    code: 'backup-failed',
    when: 'of a project without volumes',
    remedies: ['backup create --project shop'],
    make: async () => failOnce(await startWithDirectory(), 'backup', 'backup create --project shop'),
  },
  {
    code: 'backup-overdue',
    when: 'of a volume',
    remedies: ['backup create db'],
    make: async () => later(await startWithVolume(), 48),
  },
  {
    code: 'backup-overdue',
    when: 'of a project',
    remedies: ['backup create --project shop'],
    make: async () => later(await startWithProject(), 48),
  },
  {
    code: 'backup-lost',
    when: 'of a volume',
    remedies: ['backup create db'],
    make: async () => emptyRepository(await startWithVolume()),
  },
  {
    code: 'backup-lost',
    when: 'of a project without volumes',
    remedies: ['backup create --project shop'],
    make: async () => emptyRepository(await startWithDirectory()),
  },
  {
    code: 'backup-kept',
    when: 'after a volume was emptied',
    remedies: ['backup release db'],
    async make() {
      const hosts = await BackupPlugins.start();
      await hosts.create('one', 'db', '', { backup: 'daily:1' });
      for (const content of ['x'.repeat(100_000), 'x']) {
        await hosts.write('db', content);
        hosts.passHours(24);
        await hosts.runSchedules();
      }
      return { hosts };
    },
  },
  {
    code: 'backup-kept',
    when: 'after a directory was emptied',
    remedies: ['backup release --project shop'],
    async make() {
      const hosts = await startWithDirectory();
      for (const content of ['x'.repeat(100_000), 'x']) {
        hosts.restic.directories.set('/srv/media', { '/film': content });
        hosts.passHours(24);
        await hosts.runSchedules();
      }
      return { hosts };
    },
  },
  {
    code: 'backup-schedule-missing',
    when: 'in a project whose other volume has one',
    remedies: ['project protect shop', 'volume update files -o backup=none'],
    async make() {
      const hosts = await BackupPlugins.start();
      await createProjectVolume(hosts, 'db', { options: DAILY });
      await createProjectVolume(hosts, 'files');
      await composeUp(hosts, { mounts: ['db:/data', 'files:/files'] });
      return { hosts };
    },
  },
  {
    code: 'backup-schedule-missing',
    when: 'after the restore of a volume with the default schedule',
    remedies: ['backup default backup=daily:7', 'volume update db -o backup=daily:7'],
    async make() {
      const hosts = await BackupPlugins.start();
      await hosts.openebs('backup default backup=daily:7');
      await hosts.create('one', 'db', 'data');
      await hosts.openebs('backup create db');
      await hosts.on('one', ({ service }) => service.remove(ctx, 'db'));
      await hosts.memory.transact(ctx, { if: [], then: [{ delete: backupKeys.backupDefault }] });
      await hosts.openebs('backup restore db');
      return { hosts };
    },
  },
  {
    code: 'verification-failed',
    when: 'of a volume',
    remedies: ['backup verify db'],
    make: async () => failOnce(await startWithVolume(), 'restore', 'backup verify db'),
  },
  {
    code: 'verification-failed',
    when: 'of a project',
    remedies: ['backup verify --project shop', 'project protect shop -o backup-verify=none'],
    async make(remedy) {
      const hosts = await startWithProject('backup-verify=weekly');
      await failOnce(hosts, 'restore', 'backup verify --project shop');
      return { hosts, leavesNote: remedy.endsWith('none') };
    },
  },
  {
    code: 'verification-overdue',
    when: 'of a volume',
    remedies: ['backup verify db'],
    make: async () => later(await startWithVolume({ backup: 'monthly:2', 'backup-verify': 'daily' }), 48),
  },
  {
    code: 'verification-overdue',
    when: 'of a project',
    remedies: ['backup verify --project shop'],
    make: async () => later(await startWithProject('backup=monthly:2', 'backup-verify=daily'), 48),
  },
  {
    code: 'repository-damaged',
    when: 'after a scheduled backup has found it',
    remedies: ['backup repo repair main'],
    async make() {
      const hosts = await startWithVolume();
      hosts.restic.damaged.add(hosts.restic.stored[0]!.backup.id);
      hosts.passHours(24);
      await hosts.runSchedules();
      // The repair finds all data again, as after a damaged index.
      hosts.restic.before = (method) => {
        if (method === 'repair') hosts.restic.damaged.clear();
      };
      return { hosts };
    },
  },
  {
    code: 'host-removed',
    when: 'with a backup of its volume',
    remedies: ['backup restore db'],
    async make() {
      const hosts = await BackupPlugins.start();
      await hosts.create('two', 'db', 'data');
      await hosts.openebs('backup create db');
      await hosts.lose('two');
      await hosts.openebs('host rm --force two');
      return { hosts };
    },
  },
  {
    code: 'gap-borrowed-volume',
    when: 'with the volume of a renamed project',
    remedies: ['volume update old_db -o backup=daily:7', 'project protect shop --exclude old_db'],
    async make() {
      const hosts = await startWithProject('updates=none');
      await createProjectVolume(hosts, 'old_db', { name: 'old' });
      await composeUp(hosts, { mounts: ['db:/data', 'old_db:/old'] });
      return { hosts };
    },
  },
  {
    code: 'gap-running-database',
    when: 'in a directory of a project with a schedule',
    remedies: ['project protect shop'],
    async make() {
      const hosts = await BackupPlugins.start();
      await createProjectVolume(hosts, 'db', { options: DAILY });
      await composeUp(hosts, { mounts: ['db:/data', '/srv/shop/postgres:/postgres'] });
      hosts.scans.set('/srv/shop/postgres', { database: 'PG_VERSION' });
      await hosts.openebs('backup create --project shop');
      return { hosts };
    },
  },
  { code: 'backup-slow', test: 'undo/long-holds.test.ts' },
];
