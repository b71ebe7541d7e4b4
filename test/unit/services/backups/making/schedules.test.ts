/** Scheduled backups on two hosts in memory. Host one stores the volume `db`. The tests set the clock. */
import { afterEach, beforeEach, expect, it, onTestFinished, vi } from 'vitest';
import { changeBackupDefault, readBackupDefault } from '../../../../../src/services/backups/defaults.js';
import { identityOf, tagsOf, VOLUME_FILE } from '../../../../../src/services/backups/format.js';
import type { Removal } from '../../../../../src/services/backups/repositories/integrity.js';
import { knownAppendOnly } from '../../../../../src/services/backups/repositories/append-only.js';
import { RepositoryError } from '../../../../../src/services/backups/restic/restic.js';
import { repairRepository } from '../../../../../src/services/backups/cli/repair.js';
import type { AdminClient } from '../../../../../src/admin/client.js';
import type { CommandContext } from '../../../../../src/cli/command.js';
import { PROJECT_LABEL } from '../../../../../src/docker/container-labels.js';
import { backupHealthOf } from '../../../../../src/services/backups/backup-health.js';
import type { BackupDeps } from '../../../../../src/services/backups/deps.js';
import { updateVolume } from '../../../../../src/volumes/requests/update.js';
import { BackupCluster } from '../../../../fakes/services/backups/backup-cluster.js';
import {
  fakeRepositories,
  fakeRepository,
  recordRepository,
} from '../../../../fakes/services/backups/restic.js';
import { NODES } from '../../../../fakes/services/snapshots/snapshot-cluster.js';
import { ctx } from '../../../../fakes/volume-host.js';
import { eventually } from '../../../../support/eventually.js';
import { furtherTest } from '../../../../support/exhaustive.js';
import { stub } from '../../../../support/stub.js';
import { knownDefault } from '../../../../../src/services/backups/records.js';
import { backupFields, withSummary } from '../../../../../src/services/backups/volume-fields.js';

beforeEach(() => {
  vi.useFakeTimers({ toFake: ['Date'] });
});

afterEach(() => {
  vi.useRealTimers();
});

async function start(backup: string, size = '1G'): Promise<BackupCluster> {
  const cluster = await BackupCluster.start();
  await cluster.create('one', 'db', '', { backup, size });
  return cluster;
}

/**
 * Writes each day, such as `2026-03-01`, into the volume, and lets both hosts check their schedules on that
 * day.
 */
async function checkOn(cluster: BackupCluster, ...days: string[]): Promise<void> {
  for (const day of days) {
    vi.setSystemTime(`${day}T01:00:00Z`);
    await cluster.write('db', day);
    await Promise.all(NODES.map((node) => cluster.checkSchedule(node, cluster.making(node).schedules)));
  }
}

function skipRetryPause(): void {
  const now = performance.now.bind(performance);
  const later = vi.spyOn(performance, 'now').mockImplementation(() => now() + 3_600_000);
  onTestFinished(() => {
    later.mockRestore();
  });
}

const daysOf = (cluster: BackupCluster) => cluster.contents().map((text) => text.replace('db: ', ''));

async function update(cluster: BackupCluster, options: Record<string, string>): Promise<void> {
  await cluster.on('one', ({ deps }) => updateVolume(ctx, deps, 'db', options));
}

it('makes one backup a day, removes only scheduled ones beyond their number, and prunes', async () => {
  const cluster = await start('daily:2,weekly:2');
  await cluster.write('db', 'manual');
  await cluster.backUp('db');
  // 2 March is a Monday.
  await checkOn(cluster, '2026-03-01', '2026-03-01', '2026-03-02', '2026-03-03', '2026-03-04', '2026-03-05');
  expect(daysOf(cluster)).toEqual(['manual', '2026-03-01', '2026-03-02', '2026-03-04', '2026-03-05']);
  expect(cluster.restic.calls.slice(-2)).toEqual(['forget', 'prune']);
  const { backup } = cluster.restic.stored[2]!;
  expect(identityOf('db', tagsOf(backup))).toMatchObject({
    periods: ['daily', 'weekly'],
    sequence: 2,
    source: backup.lineage,
  });
});

it('reads neither the repository nor shared state while nothing is due, also after a restart', async () => {
  const cluster = await start('daily:2');
  await checkOn(cluster, '2026-03-01');
  cluster.plugin('one').die();
  await cluster.restart('one');
  cluster.restic.calls.length = 0;
  const list = vi.spyOn(cluster.plugin('one').operations, 'running');
  await checkOn(cluster, '2026-03-01');
  expect(cluster.restic.calls).toEqual([]);
  expect(list.mock.calls).toEqual([]);
});

it('repeats a backup that was saved without its dump, and keeps only the good one', async () => {
  const cluster = await start('weekly:4');
  cluster.labels.set('app', { 'docker-volume-backup.archive-pre': 'dump' });
  await cluster.run('one', 'app', 'db');
  await checkOn(cluster, '2026-03-01');
  cluster.hasImage = false;
  await checkOn(cluster, '2026-03-02');
  cluster.hasImage = true;
  skipRetryPause();
  await checkOn(cluster, '2026-03-03', '2026-03-04');
  expect(daysOf(cluster)).toEqual(['2026-03-01', '2026-03-03']);
});

it('loses at most one backup for each new one if the clock jumps', async () => {
  const cluster = await start('daily:3');
  await checkOn(cluster, '2026-03-01', '2026-03-02', '2099-01-01', '2001-01-01');
  expect(daysOf(cluster)).toEqual(['2026-03-02', '2099-01-01', '2001-01-01']);
  await checkOn(cluster, '2026-03-03', '2026-03-04');
  expect(daysOf(cluster)).toEqual(['2001-01-01', '2026-03-03', '2026-03-04']);
});

it('never removes the backups of an earlier volume with the same name', async () => {
  const cluster = await start('daily:1');
  await checkOn(cluster, '2026-03-01');
  await cluster.on('one', ({ service }) => service.remove(ctx, 'db'));
  await cluster.create('one', 'db', '', { backup: 'daily:1' });
  await checkOn(cluster, '2026-03-02', '2026-03-03');
  expect(daysOf(cluster)).toEqual(['2026-03-01', '2026-03-03']);
});

it('does not take the backup of a restored copy for its own', async () => {
  const cluster = await start('daily:5');
  await checkOn(cluster, '2026-03-01');
  const first = cluster.restic.stored[0]!;
  const backup = {
    ...first.backup,
    id: 'copy',
    run: 'other',
    source: 'other',
    sequence: 2,
    time: '2026-03-02T00:00:00Z',
  };
  cluster.restic.stored.push({ ...first, backup });
  await checkOn(cluster, '2026-03-02');
  expect(daysOf(cluster).at(-1)).toBe('2026-03-02');
});

it('never removes the backups of the volume from which it was restored', async () => {
  const cluster = await start('daily:1');
  await checkOn(cluster, '2026-03-01');
  cluster.restic.stored = cluster.restic.stored.map((one) => ({
    ...one,
    backup: { ...one.backup, source: 'original' },
  }));
  await checkOn(cluster, '2026-03-02', '2026-03-03');
  expect(daysOf(cluster)).toEqual(['2026-03-01', '2026-03-03']);
});

it('removes nothing while a restore reads the repository', async () => {
  const cluster = await start('daily:1');
  await checkOn(cluster, '2026-03-01');
  const source = { repository: 'main', backup: cluster.restic.stored[0]!.backup, paths: [], queue: '' };
  const [ended] = await cluster.operations();
  const restore = { ...ended!, kind: 'restore', state: 'running', parameters: { source } } as const;
  const list = vi
    .spyOn(cluster.plugin('one').operations, 'running')
    .mockResolvedValue([{ ...restore, volumes: [] }]);
  await checkOn(cluster, '2026-03-02');
  expect(daysOf(cluster)).toEqual(['2026-03-01', '2026-03-02']);
  list.mockRestore();
  await checkOn(cluster, '2026-03-03');
  expect(daysOf(cluster)).toEqual(['2026-03-03']);
});

/** Host two runs the project `shop` with the volume `db`, and with `files`, which it stores itself. */
async function startShop(backup: string): Promise<BackupCluster> {
  const cluster = await start(backup);
  await cluster.create('two', 'files', 'pictures', { backup });
  for (const name of ['db', 'files']) {
    cluster.labels.set(name, { [PROJECT_LABEL]: 'shop' });
    await cluster.run('two', name, name);
  }
  cluster.files.set('/srv/shop/compose.yml', 'services: {}');
  return cluster;
}

furtherTest('comes to rest if the hosts of a project have different clocks', async () => {
  const cluster = await startShop('daily:3');
  const clocks = { one: '2026-03-01T01:00:00Z', two: '2026-03-02T02:00:00Z' };
  cluster.restic.now = () => new Date('2026-03-09');
  // All hosts of the test read one clock. So it shows the time of the host that asks, and another one when
  // the backup runs.
  const { operations } = cluster.plugin('two');
  const begin = operations.begin.bind(operations);
  vi.spyOn(operations, 'begin').mockImplementation((...words) => {
    vi.setSystemTime(clocks.two);
    return begin(...words);
  });
  const checkBoth = async () => {
    for (const node of NODES) {
      for (const name of ['db', 'files']) await cluster.on(node, ({ deps }) => deps.records.fetch(ctx, name));
      vi.setSystemTime(clocks[node]);
      await cluster.checkSchedule(node, cluster.making(node).schedules);
    }
  };
  await checkBoth();
  await checkBoth();
  cluster.restic.calls.length = 0;
  await checkBoth();
  expect(cluster.restic.calls).toEqual([]);
});

it('repeats a project whose files are missing, and counts that day once', async () => {
  const cluster = await startShop('daily:2');
  await checkOn(cluster, '2026-03-01');
  cluster.unreadable.add('/srv/shop/compose.yml');
  await checkOn(cluster, '2026-03-02');
  expect(cluster.reported.at(-1)).toContain('cannot read /srv/shop/compose.yml');
  cluster.unreadable.clear();
  skipRetryPause();
  await checkOn(cluster, '2026-03-02');
  const runs = Map.groupBy(cluster.restic.stored, ({ backup }) => backup.run);
  expect(Array.from(runs.values(), ({ length }) => length)).toEqual([3, 3]);
  expect(daysOf(cluster)).toEqual(expect.arrayContaining(['2026-03-01', '2026-03-02']));
});

it('does not repeat a failed project for each of its volumes, and separates them after two failures', async () => {
  const cluster = await start('daily:2');
  await cluster.create('one', 'files', 'pictures', { backup: 'daily:2' });
  for (const name of ['db', 'files']) {
    cluster.labels.set(name, { [PROJECT_LABEL]: 'shop' });
    await cluster.run('one', name, name);
  }
  cluster.files.set('/srv/shop/compose.yml', 'services: {}');
  cluster.restic.before = () => {
    throw new RepositoryError('unreachable', 'no answer');
  };
  await checkOn(cluster, '2026-03-01', '2026-03-01', '2026-03-02', '2026-03-03');
  const runs = (await cluster.operations()).filter(({ kind }) => kind === 'scheduled backup');
  expect(runs.map(({ volumes }) => volumes.length)).toEqual([2, 2, 1, 1]);
});

it('counts a backup once that a crash has made it repeat', async () => {
  const cluster = await start('daily:2');
  await checkOn(cluster, '2026-03-01');
  cluster.hosts.one.atPoint = (point) => point === 'after volume upload';
  void checkOn(cluster, '2026-03-02');
  await cluster.restart('one');
  expect(await cluster.ended((await cluster.operations()).at(-1)!)).toMatchObject({ state: 'succeeded' });
  expect(daysOf(cluster)).toEqual(['2026-03-01', '2026-03-02']);
});

it("follows the cluster's default, unless the volume has an option of its own", async () => {
  const cluster = await start('default');
  const deps = stub<BackupDeps>({ state: cluster.memory, repositories: fakeRepositories() });
  await checkOn(cluster, '2026-03-01');
  for (const wrong of [{ backup: 'often' }, { size: '1G' }, { 'backup-repo': 'other' }])
    await expect(changeBackupDefault(ctx, deps, wrong)).rejects.toThrow(/often|size|other/);
  expect(await readBackupDefault(ctx, deps)).toEqual({ backup: 'none' });
  expect(await changeBackupDefault(ctx, deps, { backup: 'weekly:4,daily:7' })).toEqual({
    backup: 'daily:7,weekly:4',
  });
  await eventually(() => {
    expect(knownDefault(cluster.plugin('one').deps.records)).not.toBeNull();
  });
  await checkOn(cluster, '2026-03-02');
  await update(cluster, { backup: 'none' });
  await checkOn(cluster, '2026-03-03');
  expect(daysOf(cluster)).toEqual(['2026-03-02']);
  expect(cluster.restic.stored[0]?.files[VOLUME_FILE]).toContain('"backup": "daily:7,weekly:4"');
  await update(cluster, { backup: 'daily:1' });
  await checkOn(cluster, '2026-03-04');
  await update(cluster, { backup: 'default' });
  await checkOn(cluster, '2026-03-05');
  expect(daysOf(cluster)).toEqual(['2026-03-02', '2026-03-04', '2026-03-05']);
});

it('reports once that there is no repository, and begins as soon as there is one', async () => {
  const cluster = await start('daily:2');
  cluster.repositories.pop();
  await checkOn(cluster, '2026-03-01', '2026-03-01');
  expect(cluster.reported).toEqual([expect.stringContaining('failed db: there is no backup repository')]);
  cluster.repositories.push(fakeRepository());
  await checkOn(cluster, '2026-03-01');
  expect(daysOf(cluster)).toEqual(['2026-03-01']);
});

it('stops no container for a repository that does not answer', async () => {
  const cluster = await start('daily:2');
  cluster.labels.set('app', { 'docker-volume-backup.stop-during-backup': 'true' });
  await cluster.run('one', 'app', 'db');
  cluster.restic.before = () => {
    throw new RepositoryError('unreachable', 'no answer');
  };
  await checkOn(cluster, '2026-03-01', '2026-03-01');
  expect(cluster.actions).toEqual([]);
  expect(cluster.reported).toEqual(['failed db: no answer']);
});

it('fails with the remedy if a copy would hold the writers for too long', async () => {
  const cluster = await start('daily:2', '100G');
  cluster.world.sharesBlocks = false;
  await cluster.run('one', 'app', 'db');
  await checkOn(cluster, '2026-03-01');
  expect(cluster.reported).toEqual([
    expect.stringMatching(
      /^failed db: .*more than 30 s.*BACKUP_MAX_HOLD.*volume move db --pool instant --restart/,
    ),
  ]);
});

it('backs up to an append-only repository, and shows that old backups stay until it removes one', async () => {
  const cluster = await start('daily:1');
  cluster.restic.before = (method) => {
    if (method === 'forget') throw new RepositoryError('append-only', 'it is append-only');
  };
  await checkOn(cluster, '2026-03-01', '2026-03-02');
  expect(cluster.reported).toEqual(['ok db', 'ok db']);
  expect((await cluster.operations()).at(-1)).toMatchObject({
    state: 'succeeded',
    remarks: ['old backups stay: it is append-only'],
  });
  expect(cluster.retentions).toEqual([null, null]);
  const { records } = cluster.plugin('two').deps;
  await recordRepository(ctx, cluster.memory, records, 'other');
  await recordRepository(ctx, cluster.memory, records, 'main');
  expect(knownAppendOnly(records)).toEqual([{ name: 'main', backups: 2 }]);
  cluster.restic.before = () => undefined;
  await checkOn(cluster, '2026-03-03');
  await eventually(() => {
    expect(knownAppendOnly(records)).toEqual([]);
  });
});

it('reports a prune that fails, and tries it again on the same day', async () => {
  const cluster = await start('hourly:1');
  const checkAt = (hour: string) => {
    vi.setSystemTime(`2026-03-01T${hour}:00:00Z`);
    return cluster.checkSchedule('one', cluster.making('one').schedules);
  };
  cluster.restic.before = (method) => {
    if (method === 'prune') throw new RepositoryError('damaged', 'it is damaged');
  };
  for (const hour of ['01', '02', '03']) await checkAt(hour);
  cluster.restic.before = () => undefined;
  await checkAt('04');
  expect(cluster.retentions).toEqual([null, 'it is damaged', 'it is damaged', null]);
});

it('backs up the volumes of a project together, with its files, and removes them together', async () => {
  const cluster = await start('daily:1');
  await cluster.create('two', 'files', 'pictures', { backup: 'daily:1' });
  await cluster.create('two', 'cache', '');
  for (const name of ['db', 'files', 'cache']) {
    cluster.labels.set(name, { [PROJECT_LABEL]: 'shop' });
    await cluster.run('two', name, name);
  }
  cluster.files.set('/srv/shop/compose.yml', 'services: {}');
  await checkOn(cluster, '2026-03-01', '2026-03-02');
  expect(cluster.contents().toSorted()).toEqual(['db: 2026-03-02', 'files: pictures', 'shop: project']);
  expect(new Set(cluster.restic.stored.map(({ backup }) => backup.run)).size).toBe(1);
  expect(cluster.restic.stored.at(-1)?.files).toHaveProperty(['/files/srv/shop/compose.yml']);
});

it('keeps the files of a project that is down, and still counts its external volume as a part of it', async () => {
  const cluster = await start('daily:1');
  cluster.labels.set('app', { [PROJECT_LABEL]: 'shop' });
  await cluster.run('one', 'app', 'db');
  cluster.files.set('/srv/shop/compose.yml', 'services: { app: {} }');
  await checkOn(cluster, '2026-03-01');
  cluster.labels.set('app', {});
  await checkOn(cluster, '2026-03-02');
  expect(cluster.contents()).toEqual(['db: 2026-03-02', 'shop: project']);
  expect(cluster.restic.stored[1]?.files).toHaveProperty(['/files/srv/shop/compose.yml']);
  expect(cluster.restic.stored.map(({ backup }) => backup.project)).toEqual(['shop', 'shop']);
  cluster.labels.set('app', { [PROJECT_LABEL]: 'shop' });
  await checkOn(cluster, '2026-03-03');
  expect(cluster.contents()).toEqual(['db: 2026-03-03', 'shop: project']);
});

async function problemsOf(cluster: BackupCluster): Promise<string[]> {
  const { problems } = backupHealthOf(cluster.plugin('one').deps.records, (await cluster.read('db'))!);
  return problems.map(({ code, what }) => `${code}: ${what}`);
}

it('keeps and reports the backup from before a volume has shrunk, until the user releases it', async () => {
  const cluster = await start('daily:1');
  const release = (isForGood: boolean) =>
    cluster.on('one', () => cluster.making('one').service.release(ctx, 'db', isForGood));
  const checkFullOn = async (day: string) => {
    vi.setSystemTime(`${day}T01:00:00Z`);
    await cluster.write('db', 'x'.repeat(8192));
    await cluster.checkSchedule('one', cluster.making('one').schedules);
    return cluster.restic.stored.at(-1)!;
  };
  const full = await checkFullOn('2026-03-01');
  await checkOn(cluster, '2026-03-02', '2026-03-03');
  const text = `shrunk from 8 KiB to 10 bytes, so backup ${full.backup.id.slice(0, 8)}`;
  expect(cluster.restic.stored).toContain(full);
  expect(await problemsOf(cluster)).toEqual([expect.stringContaining(text)]);
  await release(false);
  expect(await problemsOf(cluster)).toEqual([]);
  const refilled = await checkFullOn('2026-03-04');
  expect(cluster.restic.stored).toEqual([refilled]);
  await release(true);
  await checkOn(cluster, '2026-03-05');
  expect(daysOf(cluster)).toEqual(['2026-03-05']);
  expect(await problemsOf(cluster)).toEqual([]);
});

furtherTest('announces each drop, and keeps the record of a volume small', async () => {
  const cluster = await start('daily:1');
  for (const month of [1, 2, 3, 4, 5, 6]) {
    vi.setSystemTime(`2026-0${String(month)}-01T01:00:00Z`);
    await cluster.write('db', 'x'.repeat(8192));
    await cluster.checkSchedule('one', cluster.making('one').schedules);
    await checkOn(cluster, `2026-0${String(month)}-02`);
  }
  const drops = backupFields.of((await cluster.read('db'))!).backups?.drops;
  expect(drops?.map(({ after }) => after.sequence)).toEqual([2, 4, 6, 8, 12]);
  expect(cluster.restic.stored.length).toBe(12);
});

function runRepair(cluster: BackupCluster, removeDamaged: boolean, force = false) {
  const answer = (_path: string, { removal }: { removal: Removal }) =>
    cluster.on('one', () => cluster.integrities.get('one')!.repair(ctx, 'main', removal));
  // The cast: each path has its own type of message.
  const admin = stub<AdminClient>({ post: answer as never });
  return repairRepository(
    { names: ['main'], options: { removeDamaged, force } },
    stub<CommandContext>({ admin }),
  );
}

it('removes the damaged last backup of a volume only by force, also if another volume with its name has a later one', async () => {
  const cluster = await start('none');
  for (const text of ['lost', 'other']) {
    await cluster.write('db', text);
    await cluster.backUp('db');
  }
  const first = cluster.restic.stored[0]!;
  cluster.restic.stored[0] = { ...first, backup: { ...first.backup, lineage: 'former' } };
  cluster.restic.damaged.add(first.backup.id);
  const { exitCode, notes } = await runRepair(cluster, true);
  expect(exitCode).toBe(1);
  expect(daysOf(cluster)).toEqual(['lost', 'other']);
  expect(notes?.join()).not.toContain('--remove-damaged');
  await runRepair(cluster, true, true);
  expect(daysOf(cluster)).toEqual(['other']);
});

it('reports a damaged repository, and removes nothing until the advice of the repair is followed', async () => {
  const cluster = await start('daily:1');
  const repair = (removeDamaged: boolean) => runRepair(cluster, removeDamaged);
  await checkOn(cluster, '2026-03-01');
  cluster.restic.before = (method) => {
    if (method === 'check') cluster.restic.damaged.add(cluster.restic.stored[1]!.backup.id);
  };
  await checkOn(cluster, '2026-03-02');
  cluster.restic.before = () => undefined;
  expect(daysOf(cluster)).toEqual(['2026-03-01', '2026-03-02']);
  expect(cluster.restic.isLocked).toBe(true);
  expect(await problemsOf(cluster)).toEqual(['repository-damaged: repository main is damaged']);
  const first = await repair(false);
  expect(first.exitCode).toBe(1);
  expect(first.notes?.join()).toEqual(expect.stringContaining('backup create db'));
  expect(first.notes?.join()).not.toContain('--remove-damaged');
  await cluster.write('db', 'manual');
  await cluster.backUp('db');
  expect((await repair(false)).notes?.at(-1)).toContain('--remove-damaged');
  expect(daysOf(cluster)).toHaveLength(3);
  await repair(true);
  expect(daysOf(cluster)).toEqual(['2026-03-01', 'manual']);
  expect(await problemsOf(cluster)).toEqual([]);
});

it('removes nothing if the check cannot run, or while a verification has failed', async () => {
  const cluster = await start('daily:1');
  cluster.restic.before = (method) => {
    if (method === 'check') throw new RepositoryError('unreachable', 'no answer');
  };
  await checkOn(cluster, '2026-03-01', '2026-03-02');
  expect(cluster.retentions).toEqual(['no answer', 'no answer']);
  cluster.restic.before = () => undefined;
  const verifyFailure = { at: '2026-03-02T02:00:00Z', reason: 'it is damaged' };
  const volume = (await cluster.read('db'))!;
  await cluster.on('one', ({ deps }) =>
    deps.records.change(ctx, volume, (now) => withSummary(now, (summary) => ({ ...summary, verifyFailure }))),
  );
  await checkOn(cluster, '2026-03-03');
  expect(daysOf(cluster)).toHaveLength(3);
});
