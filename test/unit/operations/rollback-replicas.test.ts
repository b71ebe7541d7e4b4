/**
 * The host with the data changes nothing unless shared state says now that the rollback has the volume for
 * itself.
 */
import { beforeEach, describe, expect, it } from 'vitest';
import { OwnEvents } from '../../../src/docker/own-events.js';
import { AppError } from '../../../src/errors.js';
import { RollbackReplicas } from '../../../src/operations/rollback-replicas.js';
import type { Reservation } from '../../../src/cluster/state/records.js';
import { replicaOf } from '../../../src/volumes/records/volume.js';
import { ignore, labelOf } from '../../contract/snapshots-contract.js';
import { BareHost, DB, ID, SHARED_POOL, volumeIs } from '../../fakes/bare-host.js';
import { ctx } from '../../fakes/volume-host.js';
import { readyVolumeWith } from '../../fakes/volume.js';
import { mayAbandonLater } from '../../../src/operations/populating/populator.js';
import { SnapshotChanges } from '../../../src/volumes/snapshot-changes.js';

const rollback = { operation: 'back', volume: 'db', snapshot: 'good', keepAs: 'kept' };
const reservation: Reservation = { operation: 'back', kind: 'rollback', node: 'one', hold: 'exclusive' };

let host: BareHost;
let replicas: RollbackReplicas;

beforeEach(async () => {
  host = await BareHost.start();
  const { snapshots } = host.plane.pool;
  host.world.backing.set(ID, DB.replicas[0].sizeBytes);
  host.world.contents.set(ID, 'good');
  await snapshots.capture(ctx, replicaOf(DB), 'good', ignore);
  await snapshots.commit(ctx, replicaOf(DB), labelOf('good'));
  host.world.contents.set(ID, 'live');
  await host.write(volumeIs({ reservation }));
  replicas = new RollbackReplicas(host.deps, new SnapshotChanges(), new OwnEvents());
});

const content = () => host.world.contents.get(ID);

describe.each(['replace', 'wipe'] as const)('%s', (method) => {
  const call = (snapshot = 'good') => replicas[method](ctx, { ...rollback, snapshot }, ignore);

  it('lets the target close the data, and then changes it', async () => {
    host.world.hasWriter = () => true;
    host.deps.work.converge = () => {
      host.world.hasWriter = () => false;
      return Promise.resolve();
    };
    await call();
    expect(content()).not.toBe('live');
  });

  it.each([
    ['the exclusive hold has lapsed', volumeIs({ reservation: { ...reservation, hold: 'none' } })],
    ['another operation has the volume', volumeIs({ reservation: { ...reservation, operation: 'other' } })],
    ['the volume has moved', volumeIs({ reservation, replicas: readyVolumeWith({ node: 'two' }).replicas })],
  ])('changes nothing if %s', async (_why, records) => {
    await host.writeUnseen(records);
    await expect(call()).rejects.toMatchObject({ code: 'conflict' });
    expect(content()).toBe('live');
  });

  it('changes nothing while another host has the ID of this one', async () => {
    host.duplicate.host = 'clone';
    await expect(call()).rejects.toMatchObject({ code: 'conflict' });
    expect(content()).toBe('live');
  });

  it('changes nothing if the snapshot is gone', async () => {
    await expect(call('missing')).rejects.toMatchObject({ code: 'not_found' });
    expect(content()).toBe('live');
  });

  it('keeps what was written after the switch', async () => {
    await replicas.replace(ctx, rollback, ignore);
    host.world.contents.set(ID, 'later');
    await call();
    expect(content()).toBe('later');
  });
});

it('wipes nothing in a shared pool', async () => {
  const shared = readyVolumeWith({ node: null, controller: 'one', pool: SHARED_POOL });
  await host.write(volumeIs({ reservation, replicas: shared.replicas }));
  await replicas.wipe(ctx, rollback);
  expect(content()).toBe('live');
});

it('gives the pool a check that fails once the rollback has lost the volume', async () => {
  host.plane.pool.snapshots.rollBack = async (_ctx, _replica, { confirm }) => {
    await host.writeUnseen(volumeIs({}));
    await confirm?.();
    return 2;
  };
  await expect(replicas.replace(ctx, rollback, ignore)).rejects.toThrow('no longer has volume db');
});

describe('a failure of the switch', () => {
  const failure = new AppError('no_space', 'the pool is full');

  it('is final before the data has changed, also if an earlier rollback has kept data', async () => {
    const { snapshots } = host.plane.pool;
    await snapshots.capture(ctx, replicaOf(DB), 'earlier', ignore);
    await snapshots.commit(ctx, replicaOf(DB), { ...labelOf('earlier'), operation: 'other' });
    snapshots.rollBack = () => Promise.reject(failure);
    await expect(replicas.replace(ctx, rollback, ignore)).rejects.toMatchObject({ code: 'no_space' });
    expect(content()).toBe('live');
  });

  it('says that the data has changed, and the next call records the change', async () => {
    const { snapshots } = host.plane.pool;
    const rollBack = snapshots.rollBack.bind(snapshots);
    snapshots.rollBack = async (...call) => {
      await rollBack(...call);
      throw failure;
    };
    const error = await replicas.replace(ctx, rollback, ignore).catch((reason: unknown) => reason);
    expect(error).toMatchObject({ code: 'no_space', data: 'switched' });
    expect([mayAbandonLater(error), mayAbandonLater(failure)]).toEqual([true, false]);
    expect(content()).toBe('good');
    snapshots.rollBack = rollBack;
    await replicas.replace(ctx, rollback, ignore);
    expect((await host.volume())?.replicas).toMatchObject([{ generation: 2 }]);
  });
});

it('does not replace the data if another snapshot has the name under which it would keep it', async () => {
  const taken = { ...rollback, keepAs: 'good' };
  await expect(replicas.prepare(ctx, taken, ignore)).rejects.toMatchObject({ code: 'conflict' });
  await expect(replicas.wipe(ctx, taken)).rejects.toMatchObject({ code: 'conflict' });
  expect(content()).toBe('live');
});
