/** Verifications on two hosts in memory. test/campaign/backups/verify.test.ts damages a real repository. */
import { once } from 'node:events';
import { afterEach, describe, expect, it, vi } from 'vitest';
import { RepositoryError } from '../../../../../src/services/backups/restic/restic.js';
import { poolForTemporaryCopy } from '../../../../../src/services/backups/watch/verification-space.js';
import type { FailPoint } from '../../../../../src/lib/fail-points.js';
import { DISK_BYTES } from '../../../../fakes/pool.js';
import { ctx } from '../../../../fakes/volume-host.js';
import { WatchCluster } from '../../../../fakes/services/backups/watch-cluster.js';
import { backupFields } from '../../../../../src/services/backups/volume-fields.js';
import { sampleOf } from '../../../../support/exhaustive.js';

const GIB = 2 ** 30;

afterEach(() => {
  vi.useRealTimers();
});

async function start(options: Record<string, string> = {}): Promise<WatchCluster> {
  const cluster = await WatchCluster.withVolume(options);
  await cluster.backUp();
  return cluster;
}

async function expectNothingLeft(cluster: WatchCluster): Promise<void> {
  const { backing, mounts, trash } = cluster.world;
  expect(await cluster.volumeNames()).toEqual(['db']);
  expect(backing.size).toBe(1);
  expect(trash.size).toBe(0);
  expect(mounts.size).toBe(0);
}

/** Resolves when the next restore has begun. That restore ends only when it is aborted. */
function untilRestoring({ restic }: WatchCluster): Promise<void> {
  return new Promise((reached) => {
    restic.before = async (method, { signal }) => {
      if (method !== 'restore') return;
      reached();
      if (!signal.aborted) await once(signal, 'abort');
    };
  });
}

it('restores the last backup with a comparison, and records that', async () => {
  const cluster = await start();
  const { id } = await cluster.backUp('db', 'newer');
  const restore = vi.spyOn(cluster.restic, 'restore');
  const { state, node, remarks } = await cluster.verify();
  expect(state).toBe('succeeded');
  expect(node).toBe('one');
  expect(remarks.join('; ')).toEqual(expect.stringContaining(id.slice(0, 8)));
  expect(restore.mock.calls.map(([, , request]) => request)).toMatchObject([{ id, verifies: true }]);
  expect(backupFields.of((await cluster.read('db'))!).backups).toMatchObject({
    verifiedAt: expect.any(String) as string,
    lastProven: [id.slice(0, 8)],
  });
  expect(cluster.events.at(-1)).toMatchObject({ type: 'backup', action: 'verify', actorId: 'db' });
  await expectNothingLeft(cluster);
});

it('leaves the volume free, lets nobody use the temporary one, and counts a cancellation as no failure', async () => {
  const cluster = await start();
  const restoring = untilRestoring(cluster);
  const { id } = await cluster.beginVerification();
  await restoring;
  expect((await cluster.beginVerification()).id).toBe(id);
  await cluster.snapshot('meanwhile', 'db');
  expect(await cluster.read(`verify-${id}`)).toMatchObject({
    wantedBytes: 2 * GIB,
    fs: 'xfs',
    provision: 'thin',
    backupSchedule: 'none',
    snapshotSchedule: '',
  });
  await expect(cluster.run('one', 'intruder', `verify-${id}`)).rejects.toThrow('is incomplete');
  await cluster.on('two', ({ operations }) => operations.cancel(ctx, id));
  expect((await cluster.ended({ id })).state).toBe('canceled');
  expect(await cluster.findings()).toEqual([]);
  await expectNothingLeft(cluster);
});

it('runs on another host on request, and begins nothing for a wrong one', async () => {
  const cluster = await start();
  await expect(cluster.verify({ node: 'three' })).rejects.toThrow('there is no host three');
  await expect(cluster.verify({ pool: 'absent' })).rejects.toThrow('absent');
  await expect(cluster.verify({ volume: 'web' })).rejects.toThrow('volume web does not exist');
  expect(await cluster.operations()).toEqual([]);
  expect(await cluster.verify({ node: 'two' })).toMatchObject({ state: 'succeeded', node: 'two' });
});

it.each(['check', 'restore'])(
  'reports damage that the %s finds, until a verification passes',
  async (finder) => {
    const cluster = await start();
    cluster.restic.before = (method) => {
      if (method === finder) throw new RepositoryError('damaged', 'repository main is damaged');
    };
    expect((await cluster.verify()).state).toBe('failed');
    await expectNothingLeft(cluster);
    await cluster.backUp();
    expect(await cluster.findings()).toEqual([
      expect.stringMatching(
        /^volume db: the verification of its backup failed at .*: repository main is damaged$/,
      ),
    ]);
    cluster.restic.before = () => undefined;
    await cluster.verify();
    expect(await cluster.findings()).toEqual([]);
  },
);

it('passes if retention has removed the backup during the restore', async () => {
  const cluster = await start();
  cluster.restic.before = async (method) => {
    if (method !== 'restore') return;
    cluster.restic.before = () => undefined;
    await cluster.backUp();
    cluster.restic.stored.shift();
    throw new RepositoryError('damaged', 'a pack is missing');
  };
  expect((await cluster.verify()).state).toBe('succeeded');
  await expectNothingLeft(cluster);
});

it.each(['check', 'restore'])(
  'waits for a prune that disturbs the %s, and then passes',
  async (disturbed) => {
    const cluster = await start();
    const { restic } = cluster;
    restic.before = (method) => {
      if (method === disturbed && !restic.isLocked) throw new RepositoryError('damaged', 'a pack is missing');
    };
    expect((await cluster.verify()).state).toBe('succeeded');
  },
);

it('reports the damage of a repository that is too full for a lock', async () => {
  const cluster = await start();
  const { restic } = cluster;
  restic.before = () => {
    throw restic.isLocked
      ? new RepositoryError('full', 'it is full')
      : new RepositoryError('damaged', 'it is damaged');
  };
  expect((await cluster.verify()).error).toBe('it is damaged');
});

it('takes no older backup for the last one if that is lost', async () => {
  const cluster = await start();
  await cluster.backUp();
  cluster.restic.stored.pop();
  expect((await cluster.verify()).error).toMatch(/^repository main has lost the last backup of volume db/);
});

it('takes no newer backup of another volume for the last one either', async () => {
  const cluster = await start();
  const lost = cluster.restic.stored.pop()!;
  const backup = {
    ...lost.backup,
    id: 'f'.repeat(64),
    lineage: 'v222222222',
    time: '2100-01-01T00:00:00.000Z',
  };
  cluster.restic.stored.push({ ...lost, backup });
  expect((await cluster.verify()).error).toContain('has lost the last backup of volume db');
});

describe('the space of the pool', () => {
  it.each([
    ['default', 'a growing image on the same disk', 50 * GIB, 52 * GIB],
    ['instant', 'a growing image on a larger disk', 900 * GIB, 10 * GIB],
    ['instant', 'a device', 0, 10 * GIB],
  ])('is taken from pool %s if the pool "instant" is %s', async (expected, _, growthBytes, defaultBytes) => {
    const poolWith = (name: string, space: { freeBytes: number; growthBytes?: number }) => ({
      name,
      disk: () => Promise.resolve({ id: name, sizeBytes: 1000 * GIB, rootFreeBytes: 0, ...space }),
    });
    const own = poolWith('instant', { freeBytes: growthBytes + 4 * GIB, growthBytes });
    expect(await poolForTemporaryCopy(own, poolWith('default', { freeBytes: defaultBytes }))).toBe(expected);
  });

  it('is not touched for a backup that needs more than half of it', async () => {
    const cluster = await start({ size: '4G' });
    Object.assign(cluster.restic.stored[0]!.backup, { sizeBytes: 2 * GIB });
    cluster.hosts.two.plane.world.otherBytes = DISK_BYTES - 5 * GIB;
    expect((await cluster.verify({ node: 'two' })).error).toMatch(/^pool default on host two has too little/);
    expect(cluster.restic.calls).not.toContain('restore');
  });

  it('is given back when half of it is gone during the restore', async () => {
    const cluster = await start();
    const restoring = untilRestoring(cluster);
    const begun = await cluster.beginVerification();
    await restoring;
    cluster.world.otherBytes = 0.6 * DISK_BYTES;
    expect((await cluster.ended(begun)).error).toMatch(/^pool default on host one has too little free space/);
    await expectNothingLeft(cluster);
  });
});

it.each(
  sampleOf<FailPoint>([
    'after verification: checking the repository',
    'after populating has created its volume',
    'after verification: restoring and comparing',
    'after populating was undone',
    'after verification: finishing',
  ]),
)('goes on after a crash %s', async (point) => {
  const cluster = await start();
  cluster.hosts.one.atPoint = (reached) => reached === point;
  const begun = await cluster.beginVerification();
  await cluster.restart('one');
  expect(await cluster.ended(begun)).toMatchObject({ state: 'succeeded', error: '' });
  await expectNothingLeft(cluster);
});

describe('the schedule', () => {
  /** Lets both hosts check at each of these hours, and returns those at which a verification has run. */
  async function runsAt(cluster: WatchCluster, ...hours: string[]): Promise<string[]> {
    const before = (await cluster.operations()).length;
    vi.useFakeTimers({ toFake: ['Date'] });
    for (const hour of hours) {
      vi.setSystemTime(`2030-04-${hour}:00:00Z`);
      for (const node of ['one', 'two'] as const)
        await cluster.checkSchedule(node, cluster.watch(node).schedules);
    }
    return (await cluster.operations()).slice(before).map(({ createdAt }) => createdAt.slice(8, 13));
  }

  it('verifies once in each period, and after a failure at least once a day', async () => {
    const cluster = await start({ 'backup-verify': 'weekly' });
    expect(await runsAt(cluster, '01T00', '01T01', '07T23', '08T00')).toEqual(['01T00', '08T00']);
    const stored = cluster.restic.stored.splice(0);
    expect(await runsAt(cluster, '15T00', '15T23', '16T00')).toEqual(['15T00', '16T00']);
    cluster.restic.stored = stored;
    expect(await runsAt(cluster, '17T00', '18T00')).toEqual(['17T00']);
    await cluster.update({ 'backup-verify': 'none' });
    expect(await runsAt(cluster, '29T00')).toEqual([]);
  });

  it('repeats a verification that has failed by hand, but not at once', async () => {
    const cluster = await start({ 'backup-verify': 'weekly' });
    expect(await runsAt(cluster, '01T00', '01T00')).toEqual(['01T00']);
    cluster.restic.stored.length = 0;
    vi.setSystemTime('2030-04-01T00:55:00Z');
    await cluster.verify();
    expect(await runsAt(cluster, '01T01', '01T02')).toEqual(['01T02']);
  });

  it('waits for the first backup, and fails visibly without a repository', async () => {
    const cluster = await WatchCluster.withVolume({ 'backup-verify': 'daily' });
    expect(await runsAt(cluster, '01T00')).toEqual([]);
    expect(await cluster.findings()).toEqual([]);
    await cluster.backUp();
    cluster.repositories.length = 0;
    await runsAt(cluster, '01T01');
    expect(await cluster.findings()).toEqual([
      expect.stringContaining('there is no backup repository "main"'),
    ]);
  });
});
