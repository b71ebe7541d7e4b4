/** The directories of a project in its backups. Host one has the project `shop`, with the volume `db`. */
import { once } from 'node:events';
import { setTimeout } from 'node:timers/promises';
import { afterEach, beforeEach, expect, it, onTestFinished, vi } from 'vitest';
import type { OperationRecord } from '../../../../../src/cluster/state/records.js';
import { PROJECT_LABEL } from '../../../../../src/docker/container-labels.js';
import { AppError } from '../../../../../src/errors.js';
import { identityOf, resticHostOf, tagsOf } from '../../../../../src/services/backups/format.js';
import { RepositoryError } from '../../../../../src/services/backups/restic/restic.js';
import { UntrustedLinkError } from '../../../../../src/dataplane/user-files/open-path.js';
import { WorkQueue } from '../../../../../src/lib/work-queue.js';
import type { Protection } from '../../../../../src/services/projects/model/state.js';
import {
  changeSummary,
  ProjectSummaries,
  type ProjectBackupSummary,
} from '../../../../../src/services/backups/projects/summaries.js';
import { chooseBackups } from '../../../../../src/services/backups/restore/choice.js';
import { withSummary } from '../../../../../src/services/backups/volume-fields.js';
import { updateVolume } from '../../../../../src/volumes/requests/update.js';
import { BackupCluster } from '../../../../fakes/services/backups/backup-cluster.js';
import { fakeRepository, recordRepository } from '../../../../fakes/services/backups/restic.js';
import { ctx } from '../../../../fakes/volume-host.js';
import { eventually } from '../../../../support/eventually.js';
import { furtherTest, sampleOf } from '../../../../support/exhaustive.js';
import { stub } from '../../../../support/stub.js';

const LIBRARY = '/srv/shop/library';
const PHOTOS = 'x'.repeat(20 * 2 ** 20);

beforeEach(() => {
  vi.useFakeTimers({ toFake: ['Date'] });
});

afterEach(() => {
  vi.useRealTimers();
});

async function start(
  options: Record<string, string>,
  labels: Record<string, string> = {},
): Promise<BackupCluster> {
  const cluster = await BackupCluster.start();
  await recordRepository(ctx, cluster.memory, cluster.plugin('one').deps.records, 'main');
  await cluster.create('one', 'db', 'rows', options);
  cluster.labels.set('app', { [PROJECT_LABEL]: 'shop', ...labels });
  cluster.files.set('/srv/shop/compose.yml', 'services: { app: {} }');
  cluster.binds.push(LIBRARY, '/var/run/docker.sock', '/etc/localtime:ro');
  cluster.restic.directories.set(LIBRARY, { '/content': 'photos' });
  await cluster.run('one', 'app', 'db');
  return cluster;
}

async function protect(cluster: BackupCluster, changes: Partial<Protection> = {}): Promise<void> {
  const { reports, tracker } = cluster.trackings.get('one')!;
  const protection = {
    since: new Date().toISOString(),
    options: {},
    kept: [],
    excluded: [],
    converted: [],
    ...changes,
  };
  await tracker.change(ctx, 'shop', (now) => ({ ...now, protection }));
  await eventually(() => {
    expect(reports.owners()[0]?.protection).toMatchObject(protection);
  });
}

async function checkOn(cluster: BackupCluster, ...days: string[]): Promise<void> {
  for (const day of days) {
    vi.setSystemTime(`${day}T01:00:00Z`);
    await cluster.checkSchedule('one', cluster.making('one').schedules);
  }
}

/** Writes the record of the project as root on another host could. */
async function forgeProtection(cluster: BackupCluster, protection: Protection | undefined): Promise<void> {
  const { projectRecords } = cluster.trackings.get('one')!;
  await projectRecords.change(ctx, 'shop', (now) => ({ ...now!, protection }));
}

const daysOf = (cluster: BackupCluster, type: string) =>
  cluster.restic.stored
    .filter(({ backup }) => backup.type === type)
    .map(({ backup }) => backup.time.slice(8, 10));

async function expectReported(cluster: BackupCluster, ...texts: string[]): Promise<void> {
  await eventually(() => {
    const { gaps = [], problems = [] } = cluster.trackings.get('two')!.reports.all()[0] ?? {};
    expect([...problems, ...gaps].map(({ what }) => what)).toEqual(
      texts.map((text) => expect.stringContaining(text) as string),
    );
  });
}

it('backs up the directories with the schedule of a volume, and lets them expire with it', async () => {
  const cluster = await start({ backup: 'daily:2' });
  await checkOn(cluster, '2026-03-01', '2026-03-01', '2026-03-02', '2026-03-03');
  for (const type of ['volume', 'directory', 'project'])
    expect(daysOf(cluster, type), type).toEqual(['02', '03']);
  expect(cluster.contents()).toContainEqual(expect.stringMatching(/^shop_library-\w{6}: photos$/));
  await expectReported(cluster);
});

const daysOfAll = (cluster: BackupCluster) =>
  ['volume', 'directory', 'project'].map((type) => daysOf(cluster, type).join(' '));
const lastIdOf = (cluster: BackupCluster, type: string) =>
  cluster.restic.stored.findLast(({ backup }) => backup.type === type)!.backup.id.slice(0, 8);

async function report(cluster: BackupCluster, changes: Partial<ProjectBackupSummary>): Promise<void> {
  const { cache } = cluster.plugin('one').deps.records;
  const summaries = new ProjectSummaries({ node: 'one', ownState: cluster.memory, cache });
  const [project] = cluster.trackings.get('one')!.reports.owners();
  await changeSummary(ctx, { node: 'one', summaries }, project!, (now) => ({ ...now, ...changes }));
}

it('keeps the whole run that was last rehearsed until a later one is, and all while a rehearsal fails', async () => {
  const cluster = await start({});
  await protect(cluster, { options: { backup: 'daily:2' } });
  const rehearse = () =>
    report(cluster, {
      lastProven: [lastIdOf(cluster, 'directory')],
      rehearsal: { at: new Date().toISOString(), seconds: 1 },
      rehearsalFailure: undefined,
    });
  await checkOn(cluster, '2026-03-01');
  await rehearse();
  await checkOn(cluster, '2026-03-02', '2026-03-03', '2026-03-04');
  expect(daysOfAll(cluster)).toEqual(Array(3).fill('01 03 04'));
  await report(cluster, { rehearsalFailure: { at: new Date().toISOString(), reason: 'unhealthy' } });
  await checkOn(cluster, '2026-03-05');
  expect(daysOfAll(cluster)).toEqual(Array(3).fill('01 03 04 05'));
  await rehearse();
  await checkOn(cluster, '2026-03-06', '2026-03-07');
  expect(daysOfAll(cluster)).toEqual(Array(3).fill('05 06 07'));
});

furtherTest(
  'lets the backups of a project expire that has never run in a rehearsal that nobody has asked for',
  async () => {
    const cluster = await start({});
    await protect(cluster, { options: { backup: 'daily:1' } });
    await report(cluster, { rehearsalFailure: { at: new Date().toISOString(), reason: 'no network' } });
    await checkOn(cluster, '2026-03-01', '2026-03-02');
    expect(daysOfAll(cluster)).toEqual(Array(3).fill('02'));
  },
);

it('keeps the directories of the run whose volume was last verified', async () => {
  const cluster = await start({ backup: 'daily:1' });
  await checkOn(cluster, '2026-03-01');
  const [volume, lastProven] = [(await cluster.read('db'))!, [lastIdOf(cluster, 'volume')]];
  await cluster.on('one', ({ deps }) =>
    deps.records.change(ctx, volume, (now) => withSummary(now, (summary) => ({ ...summary, lastProven }))),
  );
  await checkOn(cluster, '2026-03-02', '2026-03-03');
  expect(daysOfAll(cluster)).toEqual(Array(3).fill('01 03'));
});

furtherTest('reports that the old backups of a project without volumes cannot be removed', async () => {
  const cluster = await start({});
  await protect(cluster, { options: { backup: 'daily:1' }, excluded: ['db'] });
  cluster.restic.before = (method) => {
    if (method === 'forget') throw new RepositoryError('locked', 'it is locked');
  };
  await checkOn(cluster, '2026-03-01', '2026-03-02', '2026-03-03');
  await expectReported(cluster, 'the removal of its old backups has failed 2 times');
  cluster.restic.before = () => undefined;
  await checkOn(cluster, '2026-03-04');
  await expectReported(cluster);
});

/** Returns the day and the hour of each backup that a new host would restore, and its notes. */
function restoreOf({ restic }: BackupCluster, atMs?: number) {
  const backups = restic.stored.map(({ backup }) => backup);
  const inventory = { repository: 'main', backups, nowMs: Date.now(), presentOf: () => undefined };
  const { directories, notes, projects, volumes } = chooseBackups(inventory, { ids: [], atMs });
  return { times: [...volumes, ...directories, ...projects].map(({ time }) => time.slice(8, 13)), notes };
}

async function setBroken(cluster: BackupCluster, isBroken: boolean): Promise<void> {
  const failure = isBroken ? { containers: [{ name: 'app', fault: 'unhealthy' as const }] } : undefined;
  await cluster.trackings.get('one')!.projectRecords.change(ctx, 'shop', (now) => ({ ...now!, failure }));
}

async function checkAt(cluster: BackupCluster, time: string): Promise<void> {
  vi.setSystemTime(time);
  await cluster.checkSchedule('one', cluster.making('one').schedules);
}

it('keeps and restores the last backup of a working application, for up to a week', async () => {
  const cluster = await start({});
  await protect(cluster, { options: { backup: 'daily:1' } });
  await checkOn(cluster, '2026-03-01');
  await setBroken(cluster, true);
  await checkOn(cluster, '2026-03-02', '2026-03-03');
  expect(cluster.restic.stored.map(({ backup }) => backup.health).join(' ')).toBe(
    'working working working broken broken broken',
  );
  expect(restoreOf(cluster)).toEqual({
    times: Array(3).fill('01T01'),
    notes: [
      expect.stringMatching(`shop from 2026-03-03.*did not work.*--at ${lastIdOf(cluster, 'project')}`),
    ],
  });
  await checkOn(cluster, '2026-03-09');
  expect(restoreOf(cluster)).toEqual({
    times: Array(3).fill('09T01'),
    notes: [expect.stringMatching(/did not work.*shop from 2026-03-01/)],
  });
  await setBroken(cluster, false);
  await checkOn(cluster, '2026-03-10');
  expect(daysOfAll(cluster)).toEqual(Array(3).fill('10'));
});

it('follows a rollback with one backup, which marks those that are given up until the rollback is undone', async () => {
  const cluster = await start({});
  const { tracker } = cluster.trackings.get('one')!;
  await protect(cluster, { options: { backup: 'daily:3' } });
  await checkOn(cluster, '2026-03-01', '2026-03-02');
  vi.setSystemTime('2026-03-02T02:00:00Z');
  await tracker.noteRollback(ctx, 'shop', '2026-03-01T22:00:00Z');
  for (const minute of ['01', '02']) await checkAt(cluster, `2026-03-02T02:${minute}:00Z`);
  expect(daysOfAll(cluster)).toEqual(Array(3).fill('01 02 02'));
  expect(restoreOf(cluster)).toEqual({ times: Array(3).fill('02T02'), notes: [] });
  const beforeRollback = Date.parse('2026-03-02T01:30:00Z');
  expect(restoreOf(cluster, beforeRollback)).toEqual({
    times: Array(3).fill('01T01'),
    notes: [expect.stringContaining('was rolled back')],
  });
  await tracker.noteRollback(ctx, 'shop', '2026-03-02T01:59:00Z');
  await checkAt(cluster, '2026-03-02T02:30:00Z');
  expect(restoreOf(cluster, beforeRollback).notes).toEqual([]);
});

it('follows a move with one backup, which replaces that of the day', async () => {
  const cluster = await start({});
  await protect(cluster, { options: { backup: 'daily:3' } });
  await checkOn(cluster, '2026-03-01');
  await cluster.trackings.get('one')!.tracker.change(ctx, 'shop', (now) => ({ ...now, generation: 1 }));
  for (const time of ['02:00', '02:30']) await checkAt(cluster, `2026-03-01T${time}:00Z`);
  expect(cluster.restic.stored.map(({ backup }) => backup.time.slice(11, 16))).toEqual(
    Array(3).fill('02:00'),
  );
});

it.each(
  sampleOf([
    ['its directory', 2],
    ['its files', 3],
  ]),
)('restores no part of a run in which %s could not be saved', async (_, failing) => {
  const cluster = await start({});
  vi.setSystemTime('2026-03-01T01:00:00Z');
  await cluster.backUp('shop', { type: 'project' });
  vi.setSystemTime('2026-03-02T01:00:00Z');
  let uploads = 0;
  cluster.restic.before = (method) => {
    if (method === 'backup' && ++uploads === failing) throw new RepositoryError('full', 'it is full');
  };
  await expect(cluster.backUp('shop', { type: 'project' })).rejects.toThrow('it is full');
  expect(restoreOf(cluster)).toEqual({
    times: Array(3).fill('01T01'),
    notes: [expect.stringContaining('has failed in part')],
  });
});

it('dates a volume and the files by their snapshot, and a directory by its upload', async () => {
  const cluster = await start({});
  vi.setSystemTime('2026-03-01T01:00:00Z');
  cluster.restic.before = (method) => {
    if (method === 'backup') vi.setSystemTime('2026-03-01T02:00:00Z');
  };
  await cluster.backUp('shop', { type: 'project' });
  expect(restoreOf(cluster).times).toEqual(['01T01', '01T02', '01T01']);
});

async function backUpAt(cluster: BackupCluster, day: string) {
  vi.setSystemTime(`2026-03-${day}T01:00:00Z`);
  return cluster.backUp('shop', { type: 'project' });
}

it.each(sampleOf(['/srv', `${LIBRARY}/films`]))(
  'saves no directory while the disk at %s is absent, until the user accepts that',
  async (disk) => {
    const cluster = await start({});
    cluster.disk.disks.add(disk).add('/mnt/other');
    await backUpAt(cluster, '01');
    cluster.disk.disks.delete('/mnt/other');
    await backUpAt(cluster, '02');
    cluster.disk.disks.clear();
    for (const day of ['03', '04'])
      await expect(backUpAt(cluster, day)).rejects.toThrow(`no disk is mounted at ${disk},`);
    expect(restoreOf(cluster).times).toEqual(Array(3).fill('02T01'));
    await cluster.backUp('shop', { type: 'project', allowsMissingFiles: true });
    await backUpAt(cluster, '05');
    expect(daysOf(cluster, 'directory')).toEqual(['01', '02', '04', '05']);
  },
);

it('reports a directory that a run by hand finds empty, and restores its files until the user releases them', async () => {
  const cluster = await start({ backup: 'daily:2' });
  cluster.restic.directories.set(LIBRARY, { '/content': 'x'.repeat(10_000) });
  await backUpAt(cluster, '01');
  cluster.restic.directories.set(LIBRARY, { '/.marker': '1' });
  expect((await backUpAt(cluster, '02')).notes).toEqual([expect.stringContaining('has shrunk')]);
  await expectReported(cluster, 'has shrunk');
  await checkOn(cluster, '2026-03-20');
  await expectReported(cluster, 'has shrunk');
  expect(restoreOf(cluster)).toEqual({
    times: ['20T01', '01T01', '20T01'],
    notes: Array(2).fill(expect.stringContaining('has lost its files')),
  });
  await cluster.making('one').service.releaseDirectories(ctx, 'shop', false);
  await checkOn(cluster, '2026-03-21');
  await expectReported(cluster);
  expect(restoreOf(cluster)).toEqual({ times: Array(3).fill('21T01'), notes: [] });
});

it('notices an emptied directory although the first run after the loss was cut short', async () => {
  const cluster = await start({});
  cluster.restic.directories.set(LIBRARY, { '/content': 'x'.repeat(10_000) });
  await backUpAt(cluster, '01');
  cluster.restic.directories.set(LIBRARY, { '/.marker': '1' });
  let uploads = 0;
  // The third one has the files of the project, which would name the loss.
  cluster.restic.before = (method) => {
    if (method === 'backup' && ++uploads === 3) throw new RepositoryError('full', 'it is full');
  };
  await expect(backUpAt(cluster, '02')).rejects.toThrow('it is full');
  expect((await backUpAt(cluster, '03')).notes).toEqual([expect.stringContaining('has shrunk')]);
  expect(restoreOf(cluster).times).toEqual(['03T01', '01T01', '03T01']);
  await cluster.making('one').service.releaseDirectories(ctx, 'shop', false);
  expect((await backUpAt(cluster, '04')).notes).toEqual([]);
  expect(restoreOf(cluster).times).toEqual(Array(3).fill('04T01'));
});

it('keeps the last backup before a disk went missing, until the user releases it', async () => {
  const cluster = await start({ backup: 'daily:1' });
  cluster.restic.directories.set(LIBRARY, { '/content': PHOTOS });
  await checkOn(cluster, '2026-03-01');
  cluster.restic.directories.set(LIBRARY, {});
  await checkOn(cluster, '2026-03-02', '2026-03-03', '2026-03-04');
  expect(daysOf(cluster, 'directory')).toContain('01');
  await expectReported(cluster, 'has shrunk from 20');
  await cluster.making('one').service.releaseDirectories(ctx, 'shop', false);
  await expectReported(cluster);
  await checkOn(cluster, '2026-03-05');
  expect(daysOf(cluster, 'directory')).toEqual(['05']);
});

it('fails if a pipe has taken the place of a directory, until the user accepts that', async () => {
  const cluster = await start({});
  await cluster.backUp('shop', { type: 'project' });
  cluster.scans.set(LIBRARY, { type: 'special' });
  await expect(cluster.backUp('shop', { type: 'project' })).rejects.toThrow(LIBRARY);
  await cluster.backUp('shop', { type: 'project', allowsMissingFiles: true });
  await cluster.backUp('shop', { type: 'project' });
  expect([daysOf(cluster, 'directory').length, daysOf(cluster, 'project').length]).toEqual([1, 3]);
});

it.each([LIBRARY, '/srv/shop/compose.yml'])(
  'saves only the volume while %s leads elsewhere, and each host says why',
  async (path) => {
    const cluster = await start({ backup: 'daily:2' });
    await protect(cluster);
    const { tracker } = cluster.trackings.get('one')!;
    const queued = vi.spyOn(WorkQueue.prototype, 'add');
    onTestFinished(() => {
      queued.mockRestore();
    });
    await tracker.checkPaths();
    expect(queued).not.toHaveBeenCalledWith('shop');
    cluster.disk.links.set(path, '/mnt/other');
    await tracker.checkPaths();
    expect(queued).toHaveBeenCalledWith('shop');
    await tracker.inspect(ctx, 'shop');
    await expectReported(cluster, `${path} now leads to /mnt/other`, 'has no backup yet');
    await expect(cluster.backUp('shop', { type: 'project' })).rejects.toThrow('project accept shop');
    expect(cluster.restic.stored.map(({ backup }) => backup.type)).toEqual(['volume']);
  },
);

it('does not read a directory whose link has changed during the backup', async () => {
  const cluster = await start({});
  cluster.restic.directories.set('/mnt/other', { '/content': 'secret' });
  cluster.restic.before = (method) => {
    if (method === 'backup') cluster.disk.links.set(LIBRARY, '/mnt/other');
  };
  await expect(cluster.backUp('shop', { type: 'project' })).rejects.toThrow('project accept shop');
  expect(daysOf(cluster, 'directory')).toEqual([]);
});

it('reports a database that it reads while it runs, on each host and in a notification', async () => {
  const cluster = await start({ backup: 'daily:2' });
  cluster.scans.set(LIBRARY, { database: 'PG_VERSION' });
  await checkOn(cluster, '2026-03-01');
  await expectReported(cluster, `backups read the database in ${LIBRARY} while it runs`);
});

it('reports no gap to a user who has asked for no protection', async () => {
  const cluster = await start({});
  cluster.scans.set(LIBRARY, { database: 'PG_VERSION' });
  const { notes } = await cluster.backUp('shop', { type: 'project' });
  expect(notes).toEqual([expect.stringContaining('gap: backups read the database')]);
  await expectReported(cluster);
});

it('stops the database of a protected project only while it reads that, also if the upload fails', async () => {
  const cluster = await start({});
  cluster.scans.set(LIBRARY, { database: 'PG_VERSION' });
  await protect(cluster);
  const app = () => cluster.engines.one.containers.get('app')?.isRunning;
  const runsDuringUploads: unknown[] = [];
  cluster.restic.before = (method) => {
    if (method !== 'backup') return;
    runsDuringUploads.push(app());
    if (runsDuringUploads.length === 5) throw new RepositoryError('full', 'the repository is full');
  };
  await cluster.backUp('shop', { type: 'project' });
  await expect(cluster.backUp('shop', { type: 'project' })).rejects.toThrow(
    `not ${LIBRARY}: the repository is full`,
  );
  expect([...runsDuringUploads, app()]).toEqual([true, false, true, true, false, true, true]);
});

it('gives the volumes of a protected project its schedule, and leaves out what the user has excluded', async () => {
  const cluster = await start({});
  await protect(cluster, { options: { backup: 'daily:1' }, excluded: [LIBRARY] });
  await checkOn(cluster, '2026-03-01', '2026-03-02');
  expect(cluster.contents()).toEqual(['db: rows', 'shop: project']);
  await protect(cluster, { options: { backup: 'daily:2' } });
  await checkOn(cluster, '2026-03-03');
  expect([daysOf(cluster, 'volume'), daysOf(cluster, 'directory')]).toEqual([['02', '03'], ['03']]);
});

it('backs a directory up on the same day on which protect has stopped leaving it out', async () => {
  const cluster = await start({});
  vi.setSystemTime('2026-03-01T00:30:00Z');
  await protect(cluster, { options: { backup: 'daily:7' }, excluded: [LIBRARY] });
  await checkOn(cluster, '2026-03-01');
  vi.setSystemTime('2026-03-01T02:00:00Z');
  await protect(cluster, { options: { backup: 'daily:7' } });
  await cluster.checkSchedule('one', cluster.making('one').schedules);
  expect([daysOf(cluster, 'volume'), daysOf(cluster, 'directory')]).toEqual([['01'], ['01']]);
});

it('backs up and reports a protected project whose only volume is left out', async () => {
  const cluster = await start({});
  vi.setSystemTime('2026-03-01T00:30:00Z');
  await protect(cluster, { options: { backup: 'daily:1' }, excluded: ['db'] });
  await checkOn(cluster, '2026-03-01', '2026-03-02');
  expect(['volume', 'directory', 'project'].map((type) => daysOf(cluster, type))).toEqual([
    [],
    ['02'],
    ['02'],
  ]);
  await expectReported(cluster);
  vi.setSystemTime('2026-03-04T01:00:00Z');
  await expectReported(cluster, 'its daily backup is overdue');
});

it('lets the label of a service leave a directory out, but not that of its image', async () => {
  const cluster = await start({}, { 'openebs.exclude': '/bound0/' });
  await cluster.backUp('shop', { type: 'project' });
  expect(daysOf(cluster, 'directory')).toEqual([]);
  cluster.imageLabels['openebs.exclude'] = '/bound0/';
  await cluster.backUp('shop', { type: 'project' });
  expect(daysOf(cluster, 'directory')).toHaveLength(1);
});

it('still has the files and the directories after the containers and the files are gone', async () => {
  const cluster = await start({});
  await cluster.backUp('shop', { type: 'project' });
  await eventually(() => {
    expect(cluster.trackings.get('one')!.reports.owners()).toHaveLength(1);
  });
  cluster.engines.one.containers.clear();
  cluster.files.clear();
  cluster.restic.stored = [];
  const { notes } = await cluster.backUp('shop', { type: 'project' });
  expect(notes).toEqual([expect.stringContaining('/srv/shop/compose.yml no longer exists')]);
  expect(cluster.restic.stored.map(({ backup }) => backup.type)).toEqual(['volume', 'directory', 'project']);
  expect(cluster.restic.stored[2]?.files).toHaveProperty(['/files/srv/shop/compose.yml']);
});

it('takes no schedule from a forged record of the project', async () => {
  const cluster = await start({});
  await cluster.trackings.get('one')!.tracker.inspect(ctx, 'shop');
  await forgeProtection(cluster, { since: '', options: {}, kept: [], excluded: [], converted: [] });
  await checkOn(cluster, '2026-03-01');
  expect(cluster.restic.stored).toEqual([]);
});

it('keeps the schedule that root has set, although a forged record has none', async () => {
  const cluster = await start({});
  await protect(cluster);
  await forgeProtection(cluster, undefined);
  await checkOn(cluster, '2026-03-01');
  expect(daysOf(cluster, 'project')).toEqual(['01']);
});

it('reads a directory by its real path, and leaves out the state directory if a link leads into it', async () => {
  const cluster = await start({});
  cluster.disk.links.set(LIBRARY, '/disk').set('/var/lib/openebs', '/disk/state');
  cluster.restic.directories.set('/disk', { '/content': 'photos' });
  const backup = vi.spyOn(cluster.restic, 'backup');
  await cluster.backUp('shop', { type: 'project' });
  const [live] = backup.mock.calls.flatMap(([, , request]) => request.live ?? []);
  expect(live?.mount.source).toBe('/disk');
  expect(live?.excludes).toContain('/data/state');
});

it('leaves out a volume that is mounted in a directory, and the originals of converted ones', async () => {
  const cluster = await start({});
  const path = `${LIBRARY}/rows`;
  const mount = { volume: 'rows', id: 'vother12345', project: 'blog', path, named: path };
  await cluster.on('one', ({ pathMounts }) => pathMounts.add(ctx, mount));
  const backup = vi.spyOn(cluster.restic, 'backup');
  await cluster.backUp('shop', { type: 'project' });
  const [live] = backup.mock.calls.flatMap(([, , request]) => request.live ?? []);
  expect(live?.excludes).toEqual(expect.arrayContaining(['/data/rows', '.openebs-originals']));
});

it('names the repository, and no Compose file, if a container may have made the link to it', async () => {
  const cluster = await start({});
  const realPathOf = cluster.disk.realPathOf.bind(cluster.disk);
  await cluster.backUp('shop', { type: 'project' });
  const untrusted = new UntrustedLinkError({ link: '/mnt/backups', mount: '/mnt', owner: 0n });
  vi.spyOn(cluster.disk, 'realPathOf').mockImplementation((caller, file) =>
    /^\/(srv\/shop|var\/lib)/.test(file) ? realPathOf(caller, file) : Promise.reject(untrusted),
  );
  await expect(cluster.backUp('shop', { type: 'project' })).rejects.toThrow(
    /repository main.*\/mnt\/backups.*mount \/mnt read-only/,
  );
});

it.each([
  ['no', '/srv/shop'],
  ['a', LIBRARY],
])(
  'takes %s file from elsewhere that only an edit names, if containers write to %s',
  async (takes, writable) => {
    const cluster = await start({});
    cluster.disk.writable.push(writable);
    await cluster.backUp('shop', { type: 'project' });
    cluster.files.set('/etc/shadow', 'root').set('/srv/shop/new.env', 'A=1');
    cluster.files.set('/srv/shop/compose.yml', 'services: { app: { env_file: [/etc/shadow, new.env] } }');
    const { notes } = await cluster.backUp('shop', { type: 'project' });
    expect(notes).toEqual(takes === 'no' ? [expect.stringContaining('gap: no backup has /etc/shadow')] : []);
  },
);

it('tells any host why the backups stay, in the repository of the schedule and in another', async () => {
  const cluster = await start({ backup: 'daily:2' });
  await checkOn(cluster, '2026-03-01', '2026-03-02');
  const all = cluster.restic.stored.map(({ backup }) => backup);
  const reasonsIn = (repository: string, type: string) =>
    [...cluster.making('two').service.retentionOf(fakeRepository(repository), all)]
      .filter(([backup]) => backup.type === type)
      .map(([, reasons]) => reasons.join(', '));
  for (const type of ['volume', 'directory']) {
    expect(reasonsIn('main', type)).toEqual(['daily 2 of 2', 'newest, daily 1 of 2']);
    expect(reasonsIn('other', type)).toEqual(['no schedule applies to it', 'no schedule applies to it']);
  }
  expect(reasonsIn('main', 'project')).toEqual([
    'belongs to a backup of data',
    'newest, belongs to a backup of data',
  ]);
});

it.each([
  ['project restore', 'shop', []],
  ['project unprotect', 'shop', []],
  ['project restore', 'blog', ['01']],
])('during a %s of %s, makes the scheduled backups %j', async (kind, project, days) => {
  const cluster = await start({ backup: 'daily:2' });
  await protect(cluster);
  const { operations } = cluster.plugin('one');
  const restore = stub<OperationRecord>({
    id: 'restore',
    kind,
    node: 'one',
    volumes: [],
    parameters: { projects: [project] },
  });
  const [running, awaitEnd] = [operations.running.bind(operations), operations.awaitEnd.bind(operations)];
  operations.running = async (caller) => [...(await running(caller)), restore];
  operations.awaitEnd = (caller, id) => (id === restore.id ? Promise.resolve(restore) : awaitEnd(caller, id));
  await checkOn(cluster, '2026-03-01');
  expect(daysOf(cluster, 'directory')).toEqual(days);
});

it('leaves the volume of a protected project to that, until the user gives it a schedule of its own', async () => {
  const cluster = await start({});
  const { schedules } = cluster.making('one');
  const dueOn = (time: string) => {
    vi.setSystemTime(time);
    return schedules.subjects().filter((key) => schedules.dueRun(key) !== null);
  };
  await protect(cluster, { options: { backup: 'daily:2' } });
  await checkOn(cluster, '2026-03-01');
  expect(dueOn('2026-03-02T01:00:00Z')).toEqual(['project shop']);
  await cluster.on('one', ({ deps }) => updateVolume(ctx, deps, 'db', { backup: 'hourly:2' }));
  expect(dueOn('2026-03-01T02:00:00Z')).toEqual(['volume db']);
});

it('backs up the other volumes of a protected project separately after two failures', async () => {
  const cluster = await start({});
  await cluster.create('one', 'files', 'pictures');
  cluster.labels.set('web', { [PROJECT_LABEL]: 'shop' });
  await cluster.run('one', 'web', 'files');
  await protect(cluster, { options: { backup: 'daily:2' } });
  const backUp = cluster.restic.backup.bind(cluster.restic);
  vi.spyOn(cluster.restic, 'backup').mockImplementation((caller, repository, request) =>
    request.identity.name === 'db'
      ? Promise.reject(new RepositoryError('incomplete', 'db is unreadable'))
      : backUp(caller, repository, request),
  );
  await checkOn(cluster, '2026-03-01', '2026-03-02', '2026-03-03');
  expect(daysOfAll(cluster)).toEqual(Array(3).fill('03'));
  expect(cluster.reported.slice(-2)).toEqual(['failed db: db is unreadable', 'ok files']);
});

const SETTINGS = ['/srv/shop/a', '/srv/shop/b', '/srv/shop/c'];

/** The library is large. */
async function startWithSettings(): Promise<BackupCluster> {
  const cluster = await start({ backup: 'daily:1' });
  cluster.scans.set(LIBRARY, { bytes: 2 ** 30 });
  cluster.binds.push(...SETTINGS);
  for (const one of SETTINGS) cluster.restic.directories.set(one, { '/content': one.repeat(1000) });
  return cluster;
}

const daysOfSettings = ({ restic }: BackupCluster) =>
  restic.stored
    .flatMap(
      ({ backup: { name, time } }) => /^shop_([abc])-/.exec(name)?.[1]?.concat(time.slice(8, 10)) ?? [],
    )
    .join(' ');

it('gives a directory with large holes its own snapshot, whose tags say how large they are', async () => {
  const cluster = await startWithSettings();
  cluster.scans.set(LIBRARY, { bytes: 4096, holeBytes: 2 ** 30 });
  cluster.scans.set('/srv/shop/a', { holeBytes: 2 ** 27 });
  await checkOn(cluster, '2026-03-01');
  const listed = cluster.restic.stored.map(({ backup }) => identityOf(resticHostOf(backup), tagsOf(backup)));
  expect(listed.flatMap((one) => one?.holeBytes ?? [])).toEqual([2 ** 30]);
});

furtherTest('counts no holes for a directory in a place below it that the user has excluded', async () => {
  const cluster = await start({});
  cluster.binds.push(`${LIBRARY}/disks`);
  await cluster.run('one', 'app', 'db');
  await protect(cluster, { options: { backup: 'daily:1' }, excluded: [`${LIBRARY}/disks`] });
  await checkOn(cluster, '2026-03-01');
  expect(cluster.excludedFromScan).toContain(`${LIBRARY}/disks`);
});

it('saves small directories with one start of restic, and removes them only together', async () => {
  const cluster = await startWithSettings();
  await checkOn(cluster, '2026-03-01');
  const calls = cluster.restic.calls.slice(0, 5);
  expect(calls.toSorted()).toEqual(['backup', 'backup', 'backup', 'backupTogether', 'list']);
  await checkOn(cluster, '2026-03-02');
  expect(daysOfSettings(cluster)).toBe('a02 b02 c02');
  cluster.restic.directories.set('/srv/shop/b', {});
  await checkOn(cluster, '2026-03-03');
  await expectReported(cluster, 'shop_b');
  expect(daysOfSettings(cluster)).toBe('a02 b02 c02 a03 b03 c03');
  expect(cluster.retentions).toEqual([null, null, null]);
});

it('saves the other small directories if one of them cannot be read', async () => {
  const cluster = await startWithSettings();
  const backUp = cluster.restic.backup.bind(cluster.restic);
  const unreadable = new RepositoryError('incomplete', 'a file is unreadable');
  vi.spyOn(cluster.restic, 'backupTogether').mockRejectedValue(unreadable);
  vi.spyOn(cluster.restic, 'backup').mockImplementation((caller, repository, request) =>
    request.identity.name.startsWith('shop_b-')
      ? Promise.reject(unreadable)
      : backUp(caller, repository, request),
  );
  await checkOn(cluster, '2026-03-01');
  expect(daysOfSettings(cluster)).toBe('a01 c01');
  expect(cluster.reported).toEqual([expect.stringContaining('not /srv/shop/b: a file is unreadable')]);
});

furtherTest('follows the rollback of a project that has only the schedule of its volume, once', async () => {
  const cluster = await start({ backup: 'daily:3' });
  await checkOn(cluster, '2026-03-01', '2026-03-02');
  vi.setSystemTime('2026-03-02T02:00:00Z');
  await cluster.trackings.get('one')!.tracker.noteRollback(ctx, 'shop', '2026-03-01T22:00:00Z');
  for (const minute of ['01', '02']) await checkAt(cluster, `2026-03-02T02:${minute}:00Z`);
  expect(daysOfAll(cluster)).toEqual(Array(3).fill('01 02 02'));
  expect(restoreOf(cluster)).toEqual({ times: Array(3).fill('02T02'), notes: [] });
});

it.each([
  ['working', {}],
  ['broken', { Health: { Status: 'unhealthy', FailingStreak: 3 } }],
])('says of a project without protection that it is %s', async (health, state) => {
  const cluster = await start({});
  cluster.containerState = state;
  await cluster.backUp('shop', { type: 'project' });
  expect(cluster.restic.stored.map(({ backup }) => backup.health)).toEqual(Array(3).fill(health));
});

furtherTest('restores the files of all of 40 directories that were emptied at once', async () => {
  const cluster = await start({});
  const many = Array.from({ length: 40 }, (_, index) => `/srv/shop/data${String(index)}`);
  cluster.binds.splice(0, 1, ...many);
  for (const one of many) cluster.restic.directories.set(one, { '/content': 'x'.repeat(10_000) });
  await backUpAt(cluster, '01');
  cluster.restic.directories.clear();
  await backUpAt(cluster, '02');
  expect(restoreOf(cluster).times.filter((time) => time === '01T01')).toHaveLength(40);
  const { backup: files } = cluster.restic.stored.at(-1)!;
  expect(identityOf('project-shop', tagsOf(files))?.moreEmptied).toEqual(files.moreEmptied);
});

/** Returns the directories that restic has read at the same time, when most were. */
async function mostAtOnce(cluster: BackupCluster): Promise<string[]> {
  const backUp = cluster.restic.backup.bind(cluster.restic);
  const running = new Set<string>();
  let most: string[] = [];
  vi.spyOn(cluster.restic, 'backup').mockImplementation(async (caller, repository, request) => {
    const source = request.live?.mount.source ?? 'other';
    running.add(source);
    if (running.size > most.length) most = [...running].toSorted();
    await setTimeout(300);
    running.delete(source);
    return backUp(caller, repository, request);
  });
  await cluster.backUp('shop', { type: 'project' });
  return most;
}

it('uploads a small directory beside the large ones, which are queued', async () => {
  const cluster = await start({});
  cluster.binds.push('/srv/shop/films', '/srv/shop/a');
  for (const large of [LIBRARY, '/srv/shop/films']) cluster.scans.set(large, { bytes: 2 ** 30 });
  expect(await mostAtOnce(cluster)).toEqual(['/srv/shop/a', expect.stringMatching(/films|library/)]);
});

it('uploads one directory at a time to a repository with a limit', async () => {
  const cluster = await start({});
  cluster.binds.push('/srv/shop/a');
  cluster.repositories[0] = fakeRepository('main', { uploadLimit: 2 ** 20 });
  expect(await mostAtOnce(cluster)).toHaveLength(1);
});

it('removes the backups of all uploads that were interrupted together', async () => {
  const cluster = await start({});
  cluster.binds.push('/srv/shop/a');
  const backUp = cluster.restic.backup.bind(cluster.restic);
  let saved = 0;
  vi.spyOn(cluster.restic, 'backup').mockImplementation(async (caller, repository, request) => {
    const backup = await backUp(caller, repository, request);
    if (request.live === undefined) return backup;
    saved += 1;
    await eventually(() => {
      expect(saved).toBe(2);
    });
    throw new AppError('canceled', 'another host has canceled it');
  });
  await expect(cluster.backUp('shop', { type: 'project' })).rejects.toThrow('canceled');
  expect(saved).toBe(2);
  expect(daysOf(cluster, 'directory')).toEqual([]);
});

it('ends the other uploads when one is killed, and tries again with one at a time', async () => {
  const cluster = await start({});
  cluster.binds.push('/srv/shop/a');
  const backUp = cluster.restic.backup.bind(cluster.restic);
  const steps: string[] = [];
  vi.spyOn(cluster.restic, 'backup').mockImplementation(async (caller, repository, request) => {
    if (request.live === undefined) return backUp(caller, repository, request);
    const count = steps.push('begins');
    if (count === 1) await once(caller.signal, 'abort');
    await setTimeout(50);
    steps.push('ends');
    if (count <= 2) throw new AppError('unavailable', 'the container was stopped or killed');
    return backUp(caller, repository, request);
  });
  await cluster.backUp('shop', { type: 'project' });
  expect(steps.join(' ')).toBe('begins begins ends ends begins ends begins ends');
  expect(daysOf(cluster, 'directory')).toHaveLength(2);
});
