/**
 * Schedules and `volume update` on two hosts in memory. Host one stores the volume. The tests set the clock.
 */
import { afterEach, beforeEach, expect, it, onTestFinished, vi } from 'vitest';
import { volumeFindings } from '../../../../src/admin/status/volume-findings.js';
import type { Documents } from '../../../../src/admin/status/finding.js';
import { snapshotFindings } from '../../../../src/services/snapshots/status.js';
import { updateVolume } from '../../../../src/volumes/requests/update.js';
import { VolumeUse } from '../../../../src/volumes/space/volume-use.js';
import { COPY_BYTES_PER_MS } from '../../../fakes/snapshots.js';
import { UndoCluster } from '../../../fakes/services/snapshots/undo-cluster.js';
import { ctx } from '../../../fakes/volume-host.js';
import { stub } from '../../../support/stub.js';
import type { EventStreamStats } from '../../../../src/docker/event-stream.js';
import { createMetrics } from '../../../../src/registrator/metrics.js';
import { readingFrom } from '../../../../src/registrator/metric-group.js';
import { snapshotMetrics } from '../../../../src/services/snapshots/metrics.js';
import { snapshotFields } from '../../../../src/services/snapshots/volume-fields.js';

beforeEach(() => {
  vi.useFakeTimers({ toFake: ['Date'] });
});

afterEach(() => {
  vi.useRealTimers();
});

async function start(snapshots: string, size = '1G'): Promise<UndoCluster> {
  const cluster = await UndoCluster.start();
  await cluster.create('one', 'db', 'data', { snapshots, size });
  return cluster;
}

/** Lets both hosts check their schedules at each of these hours, such as `2026-03-01T22`. */
async function checkAt(cluster: UndoCluster, ...hours: string[]): Promise<void> {
  for (const hour of hours) {
    vi.setSystemTime(`${hour}:00:00Z`);
    for (const node of ['one', 'two'] as const)
      await cluster.checkSchedule(node, cluster.undo(node).schedules);
  }
}

/** Returns the snapshots of the volume; of those that are named by their time, only the day and the hour. */
async function snapshotsOf(cluster: UndoCluster): Promise<string[]> {
  return (await cluster.snapshotsOf('db')).map((name) => name.replace(/^(\d{8}-\d\d).*/, '$1'));
}

async function update(cluster: UndoCluster, options: Record<string, string>): Promise<void> {
  await cluster.on('two', ({ deps }) =>
    updateVolume(ctx, { ...deps, link: cluster.undo('two').link }, 'db', options),
  );
  await cluster.on('one', ({ deps }) => deps.records.fetch(ctx, 'db'));
}

function findingsOf(cluster: UndoCluster): string[] {
  const documents = stub<Documents>({
    cluster: stub<Documents['cluster']>({ node: 'one' }),
    nodes: stub<Documents['nodes']>({ nodes: [] }),
    volumes: { volumes: cluster.plugin('one').service.inspectAll() },
  });
  const found = [...volumeFindings(documents), ...snapshotFindings(documents.volumes.volumes)];
  return found.map(({ level, what }) => `${level}: ${what}`);
}

it('takes one snapshot an hour, and deletes only the scheduled ones beyond their number', async () => {
  const cluster = await start('hourly:2,daily:2');
  await cluster.snapshot('manual', 'db');
  await checkAt(cluster, '2026-03-01T22', '2026-03-01T22', '2026-03-01T23');
  await checkAt(cluster, '2026-03-02T00', '2026-03-02T01', '2026-03-02T02');
  expect(await snapshotsOf(cluster)).toEqual([
    'manual',
    '20260301-22',
    '20260302-00',
    '20260302-01',
    '20260302-02',
  ]);
});

it.each([
  ['on the host with the data', 'one'],
  ['on another host', 'two'],
] as const)('keeps the last snapshot before a volume is emptied %s, until it is removed', async (_, user) => {
  const cluster = await start('hourly:1');
  await cluster.run(user, 'app', 'db');
  const { id } = cluster.plugin('one').deps.records.volume('db')!;
  const { dataBytes } = cluster.hosts[user].plane.world;
  dataBytes.set(id, 500_000);
  await checkAt(cluster, '2026-03-01T01', '2026-03-01T02');
  // The blocks of the deleted files stay allocated, as in a thick volume.
  dataBytes.set(id, 1000);
  await checkAt(cluster, '2026-03-01T03', '2026-03-01T04', '2026-03-01T05');
  expect(await snapshotsOf(cluster)).toEqual(['20260301-02', '20260301-03', '20260301-05']);
  const [kept = ''] = await cluster.snapshotsOf('db');
  expect(findingsOf(cluster)).toContain(
    `note: its files have shrunk from 488.28 KiB to 1000 bytes, so snapshot ${kept} does not expire`,
  );

  await cluster.on('two', ({ snapshots }) => snapshots.service.remove(ctx, 'db', kept));
  await checkAt(cluster, '2026-03-01T06');
  expect(await snapshotsOf(cluster)).toEqual(['20260301-06']);
  expect(findingsOf(cluster).join()).not.toContain('shrunk');
});

it('notices that a volume was emptied although it is no longer mounted', async () => {
  const cluster = await start('hourly:1');
  const { deps } = cluster.plugin('one');
  const { id } = deps.records.volume('db')!;
  const use = new VolumeUse({
    ...deps,
    readPools: () => Promise.resolve({}),
    readActivities: () => Promise.resolve(new Map()),
  });
  deps.use.measureOne = use.measureOne.bind(use);
  for (const [hour, bytes] of [
    ['01', 500_000],
    ['02', 1000],
    ['03', 1000],
  ] as const) {
    await cluster.run('one', `app-${hour}`, 'db');
    cluster.hosts.one.plane.world.dataBytes.set(id, bytes);
    await cluster.stop(`app-${hour}`);
    await checkAt(cluster, `2026-03-01T${hour}`);
  }
  expect(await snapshotsOf(cluster)).toEqual(['20260301-01', '20260301-02', '20260301-03']);
});

it('takes one snapshot after the host was off or the clock has jumped, in either direction', async () => {
  const cluster = await start('hourly:3');
  await checkAt(cluster, '2026-03-01T01', '2026-03-01T02');
  cluster.plugin('one').die();
  await cluster.restart('one');
  await checkAt(cluster, '2026-03-01T02', '2099-01-01T00');
  expect(await snapshotsOf(cluster)).toEqual(['20260301-01', '20260301-02', '20990101-00']);
  await checkAt(cluster, '2020-01-01T00');
  expect(await snapshotsOf(cluster)).toEqual(['20260301-02', '20990101-00', '20200101-00']);
});

it('calls neither shared state nor the data plane between two full hours', async () => {
  const cluster = await start('hourly:2');
  await checkAt(cluster, '2026-03-01T01');
  const { deps, operations, snapshots } = cluster.plugin('one');
  const calls = [
    vi.spyOn(operations, 'running'),
    vi.spyOn(snapshots.service, 'list'),
    vi.spyOn(deps.records, 'fetch'),
    vi.spyOn(deps.records, 'fetchRecord'),
  ];
  vi.setSystemTime('2026-03-01T01:59:00Z');
  await cluster.checkSchedule('one', cluster.undo('one').schedules);
  for (const call of calls) expect(call).not.toHaveBeenCalled();
});

it('skips rather than hold writers for seconds, says so, and goes on when it can', async () => {
  const cluster = await start('hourly:1', '10G');
  cluster.world.sharesBlocks = false;
  await checkAt(cluster, '2026-03-01T01');
  await cluster.run('one', 'app', 'db');
  await checkAt(cluster, '2026-03-01T02');
  expect(await snapshotsOf(cluster)).toEqual(['20260301-01']);
  expect(findingsOf(cluster)).toEqual([
    expect.stringMatching(
      /^wrong: its schedule skipped a snapshot at 2026-03-01T02.*could not write for about 41s/,
    ),
  ]);
  expect(cluster.events.at(-1)).toMatchObject({ action: 'skip', actorId: 'db' });
  const stream = stub<EventStreamStats>({ connects: 1 });
  const metrics = createMetrics(
    () => ({ healthy: true, stream }),
    [readingFrom(cluster.plugin('one').snapshots, snapshotMetrics)],
  );
  expect(await metrics.text()).toContain('openebs_volume_snapshot_skipped{volume="db"} 1');
  await cluster.stop('app');
  await checkAt(cluster, '2026-03-01T03');
  expect(await snapshotsOf(cluster)).toEqual(['20260301-03']);
  expect(findingsOf(cluster)).toEqual([]);
});

/** Returns a function that gives the volume this hold, and lets its host check it a while later. */
function watchHolds(cluster: UndoCluster): (holdMs: number) => Promise<void> {
  const now = performance.now.bind(performance);
  let skippedMs = 0;
  const later = vi.spyOn(performance, 'now').mockImplementation(() => now() + skippedMs);
  onTestFinished(() => {
    later.mockRestore();
  });
  return async (holdMs) => {
    const cost = { isInstant: false, copyBytes: holdMs * COPY_BYTES_PER_MS, holdMs: 1, usualHoldMs: holdMs };
    vi.spyOn(cluster.hosts.one.plane.pool.snapshots, 'estimate').mockResolvedValue(cost);
    skippedMs += 300_000;
    await cluster.on('one', () => cluster.undo('one').holds.checkAll());
  };
}

it('warns at two thirds of the limit, and ends that only if the hold is clearly shorter', async () => {
  const cluster = await start('hourly:1');
  cluster.world.sharesBlocks = false;
  await cluster.run('one', 'app', 'db');
  const check = watchHolds(cluster);
  const warnings: boolean[] = [];
  for (const holdMs of [600, 680, 650, 690, 600, 500, 650]) {
    await check(holdMs);
    warnings.push(findingsOf(cluster).length > 0);
  }
  expect(warnings).toEqual([false, true, true, true, true, false, false]);
  await check(800);
  expect(snapshotFindings(cluster.plugin('one').service.inspectAll())).toMatchObject([
    {
      level: 'wrong',
      what: expect.stringContaining('about 0.8 s, and will fail beyond the limit of 1 s') as string,
      todo: expect.stringContaining('docker openebs volume move db --pool instant --restart') as string,
    },
  ]);
  await update(cluster, { snapshots: 'none' });
  expect(findingsOf(cluster)).toEqual([]);
});

it('keeps the warning during a restart of the containers, but not for a volume that stays unused', async () => {
  const cluster = await start('hourly:1');
  cluster.world.sharesBlocks = false;
  await cluster.run('one', 'app', 'db');
  const check = watchHolds(cluster);
  await check(800);
  await cluster.stop('app');
  await check(800);
  expect(findingsOf(cluster)).toHaveLength(1);
  await check(800);
  expect(findingsOf(cluster)).toEqual([]);
});

it.each([
  ['cures fragments before it takes a snapshot', 300, []],
  ['names the fragments if the pool cannot cure them', 1500, [/db is fragmented.*make the pool larger/]],
])('%s', async (_, curedMs, findings) => {
  const cluster = await start('hourly:1');
  await cluster.run('one', 'app', 'db');
  const { snapshots } = cluster.hosts.one.plane.pool;
  const cost = { isInstant: true, copyBytes: 0, holdMs: 2000, isFragmented: true };
  vi.spyOn(snapshots, 'estimate').mockImplementation(() => Promise.resolve({ ...cost }));
  snapshots.defragment = () => {
    cost.holdMs = curedMs;
    return Promise.resolve('ended');
  };
  await checkAt(cluster, '2026-03-01T01');
  expect(findingsOf(cluster)).toEqual(findings.map((text) => expect.stringMatching(text) as string));
  expect(await snapshotsOf(cluster)).toHaveLength(1 - findings.length);
});

it('skips rather than fill a pool, and deletes nothing to make room', async () => {
  const cluster = await start('hourly:1');
  await checkAt(cluster, '2026-03-01T01');
  cluster.world.fullPool = true;
  await checkAt(cluster, '2026-03-01T02');
  expect(await snapshotsOf(cluster)).toEqual(['20260301-01']);
  expect(snapshotFields.of((await cluster.read('db'))!).snapshotSkip?.reason).toContain('pool default');
  await update(cluster, { snapshots: 'none' });
  expect(snapshotFields.of((await cluster.read('db'))!).snapshotSkip).toBeUndefined();
});

it('lets a removal wait for a scheduled snapshot that has just begun', async () => {
  const cluster = await start('hourly:1');
  const removal = Promise.withResolvers<undefined>();
  cluster.hosts.one.atPoint = (point) => {
    if (point === 'before snapshot capture')
      cluster
        .on('one', ({ service }) => service.remove(ctx, 'db'))
        .then(() => {
          removal.resolve(undefined);
        }, removal.reject);
    return false;
  };
  await Promise.all([checkAt(cluster, '2026-03-01T01'), removal.promise]);
  expect(await cluster.read('db')).toBeNull();
});

it('follows an update from another host, and keeps the snapshots when the schedule ends', async () => {
  const cluster = await start('');
  await checkAt(cluster, '2026-03-01T01');
  await update(cluster, { snapshots: 'hourly:3' });
  await checkAt(cluster, '2026-03-01T01', '2026-03-01T02', '2026-03-01T03');
  await update(cluster, { snapshots: 'hourly:2' });
  await checkAt(cluster, '2026-03-01T03');
  expect(await snapshotsOf(cluster)).toEqual(['20260301-02', '20260301-03']);
  await update(cluster, { snapshots: 'none', autogrow: '5G' });
  await checkAt(cluster, '2026-03-01T04');
  expect(await snapshotsOf(cluster)).toEqual(['20260301-02', '20260301-03']);
  expect(await cluster.read('db')).toMatchObject({ snapshotSchedule: '', autogrowBytes: 5 * 2 ** 30 });
});

it.each([true, false])(
  'refuses a schedule whose copies would hold the writers for long; in use: %s',
  async (isUsed) => {
    const cluster = await start('', '1G');
    cluster.world.sharesBlocks = false;
    if (isUsed) await cluster.run('two', 'app', 'db');
    await expect(update(cluster, { snapshots: 'daily:7', autogrow: '5G' })).rejects.toThrow(
      /would take no snapshot of volume db.*about 5s.*volume move db --pool instant --restart/,
    );
    expect(await cluster.read('db')).toMatchObject({ snapshotSchedule: '', autogrowBytes: 0 });
    cluster.world.sharesBlocks = true;
    await update(cluster, { snapshots: 'daily:7' });
  },
);

it('accepts a schedule for little data in a pool that copies, and runs it', async () => {
  const cluster = await start('', '200M');
  cluster.world.sharesBlocks = false;
  await cluster.run('two', 'app', 'db');
  await update(cluster, { snapshots: 'hourly:1' });
  await checkAt(cluster, '2026-03-01T01');
  expect(await snapshotsOf(cluster)).toEqual(['20260301-01']);
});

it('in a full pool, refuses a schedule that keeps more, and accepts one that keeps less', async () => {
  const cluster = await start('hourly:3');
  cluster.world.fullPool = true;
  for (const snapshots of ['hourly:4', 'hourly:1,daily:1'])
    await expect(update(cluster, { snapshots })).rejects.toMatchObject({ code: 'no_space' });
  for (const snapshots of ['hourly:3', 'hourly:2']) await update(cluster, { snapshots });
});

it('accepts a schedule while the host with the data is unavailable', async () => {
  const cluster = await start('');
  cluster.plugin('one').die();
  cluster.away.add('one');
  await cluster.on('two', ({ deps }) =>
    updateVolume(ctx, { ...deps, link: cluster.undo('two').link }, 'db', { snapshots: 'daily:1' }),
  );
  expect(await cluster.read('db')).toMatchObject({ snapshotSchedule: 'daily:1' });
});

it.each<[Record<string, string>, string]>([
  [{ snapshots: 'daily:1', fs: 'xfs' }, 'option "fs" cannot be changed; allowed: autogrow, snapshots'],
  [{ size: '2G' }, 'use "docker openebs volume resize"'],
  [{ snapshots: 'daily' }, 'option snapshots: "daily" is not allowed'],
  [{ autogrow: '500M' }, 'at least the size of the volume'],
])('refuses the update %j, and changes nothing', async (options, error) => {
  const cluster = await start('hourly:2');
  const before = await cluster.read('db');
  await expect(update(cluster, options)).rejects.toThrow(error);
  expect(await cluster.read('db')).toEqual(before);
});
