/**
 * What keeps the data of `db` in the trash of host one, each guard against the records that it is there for.
 */
import { setImmediate } from 'node:timers/promises';
import { beforeEach, describe, expect, it, vi } from 'vitest';
import { LostDataError } from '../../../../src/dataplane/pools/pool.js';
import { keys } from '../../../../src/cluster/state/keys.js';
import { records, type VolumeRecord } from '../../../../src/cluster/state/records.js';
import { replicaOf } from '../../../../src/volumes/records/volume.js';
import { TrashService } from '../../../../src/volumes/trash/trash-service.js';
import { BareHost, DB, ID, volumeIs, volumeIsInTrash, type Writes } from '../../../fakes/bare-host.js';
import { ctx } from '../../../fakes/volume-host.js';

const restored: Writes = { ...volumeIs({}), [keys.deletedVolume(ID)]: null, [keys.target(ID)]: '{}' };
const replicasOn = (node: string): VolumeRecord['replicas'] => [{ ...DB.replicas[0], node }];

let host: BareHost;
let isBeingTakenDown: boolean;

/** @param keepMs what the label of the data says; the setting of this host is 0 */
function putInTrash(keepMs?: number): void {
  const label = records.volume.encode({ ...DB, keepMs });
  host.world.trash.set(ID, { sizeBytes: 2 ** 30, deletedAtMs: 0, label });
}

const tidy = () => host.deps.trash.tidy(ctx);
const reclaim = () => host.deps.trash.reclaim(ctx, 'default', { bytesOn: () => 1, why: 'it is full' });
const hasData = () => host.world.trash.has(ID);
const recordInTrash = () => host.records.trash.fetch(ctx, ID);

beforeEach(async () => {
  isBeingTakenDown = false;
  host = await BareHost.start({ trashKeepMs: 0, isBeingTakenDown: () => isBeingTakenDown });
  await host.write(volumeIsInTrash());
  putInTrash();
});

describe.each([
  ['whose time is over', tidy],
  ['whose space is needed', reclaim],
])('data %s', (_which, purge) => {
  it('is purged', async () => {
    await purge();
    expect(hasData()).toBe(false);
  });

  it('stays if a restore is written just before the mark', async () => {
    host.race(restored);
    await purge();
    expect(hasData()).toBe(true);
  });

  it('stays if older records bring the volume back after the mark', async () => {
    const { trash } = host.records;
    const markPurging = trash.markPurging.bind(trash);
    vi.spyOn(trash, 'markPurging').mockImplementation(async (...all) => {
      const isMarked = await markPurging(...all);
      await host.write(restored);
      return isMarked;
    });
    await purge();
    expect(hasData()).toBe(true);
  });

  it('goes without the record of a volume that another host has in its trash', async () => {
    await host.write(volumeIsInTrash({ replicas: replicasOn('two') }));
    await purge();
    expect(hasData()).toBe(false);
    expect(await recordInTrash()).toMatchObject({ deletion: { isPurging: false } });
  });
});

describe('the regular check', () => {
  it.each<[string, () => unknown]>([
    [
      'the cache is from before the start',
      () => vi.spyOn(host.records, 'current', 'get').mockReturnValue(false),
    ],
    ['another host has the ID of this one', () => (host.duplicate.host = 'clone')],
    ['the cluster is being taken down', () => (isBeingTakenDown = true)],
    ['etcd is unavailable', () => vi.spyOn(host.state, 'transact').mockRejectedValue(new Error('no answer'))],
  ])('purges nothing while %s', async (_when, cause) => {
    cause();
    await tidy();
    expect(hasData()).toBe(true);
  });

  it('spares a volume that was restored and removed again since it has listed the trash', async () => {
    const listed = await host.plane.pool.listTrash();
    vi.spyOn(host.plane.pool, 'listTrash').mockResolvedValue(listed);
    putInTrash(3_600_000);
    await tidy();
    expect(hasData()).toBe(true);
  });

  it('leaves the time of a shared volume to its controller', async () => {
    await host.write(volumeIsInTrash({ replicas: [{ ...DB.replicas[0], node: null, controller: 'two' }] }));
    await tidy();
    expect(hasData()).toBe(true);
  });

  it.each([
    ['stays while that host is in the cluster', 'two', '2000', true],
    ['stays after that host has left, because it may return', 'left', '2999', true],
    ['goes when that host has left and the time is over', 'left', '2000', false],
  ])('finds that the record of data on another host %s', async (_what, node, year, isKept) => {
    host.world.trash.clear();
    const expiresAt = `${year}-01-01T00:00:00.000Z`;
    await host.write(volumeIsInTrash({ replicas: replicasOn(node) }, { expiresAt }));
    await tidy();
    expect((await recordInTrash()) !== null).toBe(isKept);
  });

  it('keeps the record of data that a list has missed', async () => {
    vi.spyOn(host.plane.pool, 'listTrash').mockResolvedValue([]);
    await tidy();
    expect(await recordInTrash()).not.toBeNull();
  });
});

describe('a deletion for good', () => {
  const remove = (nameOrId: string, now: boolean) =>
    new TrashService(host.deps).remove(ctx, nameOrId, { now });

  it('needs --now', async () => {
    await expect(remove(ID, false)).rejects.toMatchObject({ code: 'not_found' });
    expect(hasData()).toBe(true);
  });

  it('fails if a restore is faster', async () => {
    host.race(restored);
    await expect(remove(ID, true)).rejects.toThrow('another host is changing its records');
    expect(hasData()).toBe(true);
  });

  it('spares a new volume that gets the name while the command waits', async () => {
    await host.write(restored);
    const { locks } = host.deps.work;
    const run = locks.run.bind(locks);
    vi.spyOn(locks, 'run').mockImplementationOnce(async (...all) => {
      await host.write(volumeIs({ id: 'v222222222' }), {
        [keys.node('two')]: null,
        [keys.node('three')]: null,
      });
      return run(...all);
    });
    await remove('db', true);
    expect(await host.volume()).toMatchObject({ status: 'ready' });
  });
});

it('lets no restore take data out while its purge runs', async () => {
  const { pool } = host.plane;
  const purge = pool.purge.bind(pool);
  let takingOut: Promise<unknown> = Promise.resolve();
  vi.spyOn(pool, 'purge').mockImplementation(async (replica) => {
    takingOut = host.deps.trash.takeOut(ctx, replicaOf(DB)).catch((reason: unknown) => reason);
    await setImmediate();
    await purge(replica);
  });
  await tidy();
  expect(await takingOut).toBeInstanceOf(LostDataError);
});
