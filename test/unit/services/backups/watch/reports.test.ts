/**
 * What `status`, the metrics and the URLs learn about backups. The tests set the clock, and ask the host
 * without the data.
 */
import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import { backupFindings } from '../../../../../src/services/backups/findings.js';
import { backupsLine } from '../../../../../src/services/backups/status.js';
import type { EventStreamStats } from '../../../../../src/docker/event-stream.js';
import { createMetrics } from '../../../../../src/registrator/metrics.js';
import { backupHealthOfAll } from '../../../../../src/services/backups/backup-health.js';
import { startPingServer } from '../../../../fakes/ping-server.js';
import { ctx } from '../../../../fakes/volume-host.js';
import { WatchCluster } from '../../../../fakes/services/backups/watch-cluster.js';
import { stub } from '../../../../support/stub.js';
import { readingFrom } from '../../../../../src/registrator/metric-group.js';
import { backupMetrics } from '../../../../../src/services/backups/metrics.js';
import { backupKeys, backupDefaultRecord } from '../../../../../src/services/backups/records.js';

const setClock = (time: string) => vi.setSystemTime(`2026-03-${time}:00Z`);

beforeEach(() => {
  vi.useFakeTimers({ toFake: ['Date'] });
  setClock('01T00:00');
});

afterEach(() => {
  vi.useRealTimers();
});

function findingsAt(cluster: WatchCluster, time: string): Promise<string[]> {
  setClock(time);
  return cluster.findings();
}

async function metricsOf(cluster: WatchCluster): Promise<string[]> {
  await cluster.findings();
  const backups = backupHealthOfAll(cluster.plugin('two').deps.records);
  const stream = stub<EventStreamStats>({ connects: 1 });
  const text = await createMetrics(
    () => ({ healthy: true, stream }),
    [readingFrom({ health: () => backups }, backupMetrics)],
  ).text();
  return text.split('\n').filter((line) => line.startsWith('openebs_volume_'));
}

it.each([
  ['hourly:2,daily:7', '01T02:00', '01T02:01'],
  ['daily:7,weekly:4', '02T06:00', '02T06:01'],
  ['weekly:4', '09T00:00', '09T00:01'],
])('calls a backup of %s overdue after %s, also if its host is dead', async (backup, inTime, late) => {
  const cluster = await WatchCluster.withVolume({ backup });
  await cluster.backUp();
  cluster.plugin('one').die();
  expect(await findingsAt(cluster, inTime)).toEqual([]);
  expect(await findingsAt(cluster, late)).toEqual([
    expect.stringMatching(/^volume db: its \w+ backup is overdue: the last one is from 2026-03-01T00:00/),
  ]);
});

it('expects the first backup soon after a schedule begins, and none without one', async () => {
  const cluster = await WatchCluster.withVolume();
  expect(await findingsAt(cluster, '10T00:00')).toEqual([]);
  expect(await metricsOf(cluster)).toEqual([]);
  await cluster.update({ backup: 'daily:7' });
  expect(await findingsAt(cluster, '10T06:00')).toEqual([]);
  expect(await findingsAt(cluster, '10T06:01')).toEqual([
    'volume db: its daily backup is overdue: there has been none yet',
  ]);
  expect(await metricsOf(cluster)).toEqual([
    'openebs_volume_last_backup_time_seconds{volume="db"} 0',
    'openebs_volume_last_verification_time_seconds{volume="db"} 0',
    'openebs_volume_backup_failed{volume="db"} 0',
    'openebs_volume_backup_overdue{volume="db"} 1',
  ]);
});

it("expects backups and verifications by the cluster's default, and lists volumes if that is damaged", async () => {
  const cluster = await WatchCluster.withVolume();
  const setDefault = async (value: string) => {
    await cluster.memory.transact(ctx, { if: [], then: [{ put: backupKeys.backupDefault, value }] });
  };
  await cluster.backUp();
  const options = { backupSchedule: 'daily:7', backupRepository: '', backupVerification: 'weekly' } as const;
  await setDefault(backupDefaultRecord.encode({ schema: 1, ...options, since: new Date().toISOString() }));
  setClock('03T00:00');
  await expect
    .poll(() => cluster.findings())
    .toEqual([
      expect.stringContaining('its daily backup is overdue'),
      'volume db: the weekly verification of its backup is overdue: there has been none yet',
    ]);
  await setDefault('damaged');
  await expect.poll(() => cluster.findings()).toEqual([]);
});

it('does not trust a backup from the future', async () => {
  const cluster = await WatchCluster.withVolume({ backup: 'daily:7' });
  setClock('31T00:00');
  await cluster.backUp();
  expect(await findingsAt(cluster, '03T00:00')).toEqual([expect.stringContaining('a clock is or was wrong')]);
});

it.each([
  [undefined, 'backup create db'],
  ['shop', 'backup create --project shop'],
])('after a failure with the project %s, advises %s', async (project, command) => {
  const cluster = await WatchCluster.withVolume();
  await cluster.failBackup('the repository is full', 'db', project);
  expect(await cluster.findings()).toHaveLength(1);
  const [finding] = backupFindings(cluster.plugin('two').service.inspectAll());
  expect(finding?.todo).toContain(command);
});

it('reports a failure until a backup succeeds, or the user ends the schedule', async () => {
  const cluster = await WatchCluster.withVolume({ backup: 'daily:7' });
  setClock('02T00:00');
  await cluster.backUp();
  setClock('05T00:00');
  await cluster.failBackup('the repository is full');
  await cluster.update({ backup: 'daily:8' });
  expect(await findingsAt(cluster, '06T00:00')).toEqual([
    'volume db: its backup failed at 2026-03-05T00:00:00.000Z: the repository is full',
  ]);
  expect(await metricsOf(cluster)).toEqual(
    expect.arrayContaining([
      `openebs_volume_last_backup_time_seconds{volume="db"} ${String(Date.UTC(2026, 2, 2) / 1e3)}`,
      'openebs_volume_backup_failed{volume="db"} 1',
    ]),
  );
  await cluster.backUp();
  expect(await cluster.findings()).toEqual([]);
  await cluster.failBackup('again');
  await cluster.update({ backup: 'none' });
  expect(await cluster.findings()).toEqual([]);
  expect(cluster.events.map(({ action }) => action)).toEqual(['create', 'fail', 'create', 'fail']);
});

it('reports old backups that stay from the second failure in a row, until a removal succeeds', async () => {
  const cluster = await WatchCluster.withVolume({ backup: 'daily:7' });
  const volumes = [(await cluster.read('db'))!];
  const findingsAfter = async (failure: string | null) => {
    await cluster.backUp();
    await cluster.on('one', () => cluster.watch('one').reports.retentionEnded(ctx, volumes, failure));
    return cluster.findings();
  };
  expect(await findingsAfter('locked')).toEqual([]);
  expect(await findingsAfter('locked')).toEqual([
    expect.stringMatching(/^volume db: the removal of its old backups has failed 2 times, .*: locked$/),
  ]);
  expect(await findingsAfter(null)).toEqual([]);
  expect(await findingsAfter('locked')).toEqual([]);
});

it('counts a restored backup as the last one unless there is a newer one, and gives a clone none', async () => {
  const cluster = await WatchCluster.withVolume();
  const volume = (await cluster.read('db'))!;
  for (const at of ['2026-02-28T19:00:00Z', '2026-02-01T00:00:00Z']) {
    const restored = { volume, backup: { id: 'a', repository: 'main', at } };
    await cluster.on('one', () => cluster.watch('one').reports.restored(ctx, restored));
  }
  await cluster.on('one', ({ service }) => service.create(ctx, 'copy', { from: 'db' }));
  expect(backupsLine(cluster.plugin('one').service.inspectAll(), Date.now())).toBe(
    'of 1 volume, at most 5 h old; none of copy',
  );
});

it('announces successes, and leaves failures to the notifier', async () => {
  const cluster = await WatchCluster.withVolume();
  await cluster.create('one', 'wiki', 'pages');
  const server = await startPingServer();
  await cluster.notifications.set(ctx, {
    kind: 'healthchecks',
    url: `${server.url}/id`,
    isForFailuresOnly: false,
  });
  setClock('02T00:00');
  await cluster.failBackup('no room', 'wiki');
  await cluster.backUp('db');
  await cluster.backUp('wiki');
  await cluster.verify();
  for (const one of await cluster.notifications.receivers(ctx))
    await cluster.notifications.sendBacklog(ctx, one);
  expect(server.calls.slice(1).flatMap(({ body }) => body.split('\n'))).toEqual([
    'The backup of db has succeeded.',
    'The backup of wiki has succeeded.',
    'The verification of the backup of db has succeeded.',
  ]);
});
