import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import { AppError } from '../../../../../src/errors.js';
import { RepositoryError } from '../../../../../src/services/backups/restic/restic.js';
import { fakeRepository } from '../../../../fakes/services/backups/restic.js';
import { WatchCluster } from '../../../../fakes/services/backups/watch-cluster.js';
import { ctx } from '../../../../fakes/volume-host.js';

const GONE = expect.stringMatching(/^repository main: backups are gone: the last one of db/) as string;
const setClock = (time: string) => vi.setSystemTime(`2026-03-01T${time}:00Z`);

let cluster: WatchCluster;

beforeEach(async () => {
  vi.useFakeTimers({ toFake: ['Date'] });
  setClock('00:00');
  cluster = await WatchCluster.withVolume({ backup: 'weekly:4' });
  await cluster.backUp();
});

afterEach(() => {
  vi.useRealTimers();
  vi.restoreAllMocks();
});

async function findingsAt(time: string): Promise<string[]> {
  setClock(time);
  const due = cluster.watch('one').lostBackups.dueRun('main');
  await cluster.on('one', async () => due?.run(ctx, { failures: 0, failAlso: () => undefined }));
  return cluster.findings();
}

it('reports a backup that is gone, until there is a new one', async () => {
  expect(await findingsAt('01:00')).toEqual([]);
  cluster.restic.stored.length = 0;
  expect(await findingsAt('02:00')).toEqual([GONE]);
  await cluster.backUp();
  expect(await cluster.findings()).toEqual([]);
});

it('ends the report when the disk with the backup is back', async () => {
  const stored = cluster.restic.stored.splice(0);
  expect(await findingsAt('01:00')).toEqual([GONE]);
  cluster.restic.stored.push(...stored);
  expect(await findingsAt('02:00')).toEqual([]);
  expect(cluster.plugin('two').service.inspectAll()[0]?.status.lastBackupAt).toBeDefined();
});

it('concludes nothing from a server that does not answer', async () => {
  vi.spyOn(cluster.restic, 'listAll').mockRejectedValue(new AppError('unavailable', 'no answer'));
  await expect(findingsAt('01:00')).rejects.toThrow('no answer');
  expect(await cluster.findings()).toEqual([]);
});

it('does not take a backup for lost that ends during the listing', async () => {
  const listed = cluster.restic.stored.map(({ backup }) => backup);
  vi.spyOn(cluster.restic, 'listAll').mockImplementation(() => cluster.backUp().then(() => listed));
  expect(await findingsAt('01:00')).toEqual([]);
});

it('lists once an hour, only on the host with the volume, and not right after a backup', async () => {
  cluster.restic.calls.length = 0;
  for (const time of ['00:10', '01:00', '01:01', '01:59']) await findingsAt(time);
  expect(cluster.restic.calls).toEqual(['listAll']);
  expect(cluster.watch('two').lostBackups.dueRun('main')).toBeNull();
});

it('notices within a minute that a directory was wiped, and that it is back', async () => {
  const stored = cluster.restic.stored.splice(0);
  expect(await findingsAt('00:01')).toEqual([GONE]);
  cluster.restic.stored.push(...stored);
  expect(await findingsAt('00:02')).toEqual([]);
});

it('takes the backups for lost if another repository has replaced theirs on a server', async () => {
  cluster.repositories[0] = fakeRepository('main', { url: 'rest:http://127.0.0.1/main' });
  vi.spyOn(cluster.restic, 'listAll').mockRejectedValue(new RepositoryError('wrong password', 'no key fits'));
  expect(await findingsAt('01:00')).toEqual([GONE]);
});
