/**
 * A host fences others, and corrects the attachment of a shared volume, only with what shared state says now.
 */
import { beforeEach, describe, expect, it, vi } from 'vitest';
import { LaterEpochError } from '../../../../src/dataplane/access/access.js';
import type { VolumeRecord } from '../../../../src/cluster/state/records.js';
import type { ConvergeSituation } from '../../../../src/volumes/converge/situation.js';
import { wantedOf } from '../../../../src/volumes/converge/wanted.js';
import { fencePreviousUser, recordLaterDevice } from '../../../../src/volumes/using/fencing.js';
import { attachmentIs, attachmentOf, BareHost, DB, SHARED_POOL, volumeIs } from '../../../fakes/bare-host.js';
import { ctx } from '../../../fakes/volume-host.js';
import { stub } from '../../../support/stub.js';

type Observed = ConvergeSituation['observed'];

const sharedVolumeIs = (changes: Partial<VolumeRecord>) =>
  volumeIs({
    replicas: [{ ...DB.replicas[0], node: null, controller: 'one', pool: SHARED_POOL }],
    ...changes,
  });
const ofThree = attachmentOf('three', 2);

let host: BareHost;

beforeEach(async () => {
  host = await BareHost.start();
  await host.write(sharedVolumeIs({ needsFence: true }), attachmentIs(attachmentOf('one')));
});

describe('a fence', () => {
  /** The epochs with which the pool was asked. */
  let epochs: number[];
  let whileFencing: () => Promise<void>;

  beforeEach(() => {
    epochs = [];
    whileFencing = () => Promise.resolve();
  });

  function fence(): Promise<void> {
    const access: typeof host.deps.access = {
      ...host.deps.access,
      fence(_ctx, { account }) {
        epochs.push(account.epoch);
        return epochs.length === 1 ? whileFencing() : Promise.resolve();
      },
    };
    return fencePreviousUser(ctx, { ...host.deps, access }, wantedOf(host.deps, 'db', 'shared')!);
  }

  it('is due until it has succeeded', async () => {
    whileFencing = () => Promise.reject(new Error('no answer'));
    await expect(fence()).rejects.toThrow('no answer');
    expect((await host.volume())?.needsFence).toBe(true);
    await fence();
    expect((await host.volume())?.needsFence).toBeUndefined();
  });

  it.each([
    ['another host has the attachment', attachmentIs(attachmentOf('three'))],
    ['this host has a later attachment', attachmentIs(attachmentOf('one', 2))],
    ['another volume has the name', sharedVolumeIs({ id: 'v222222222' })],
  ])('does not begin if %s', async (_what, records) => {
    await host.writeUnseen(records);
    await expect(fence()).rejects.toMatchObject({ code: 'unavailable' });
    expect(epochs).toEqual([]);
  });

  it('stays due for a host that has taken the volume meanwhile', async () => {
    whileFencing = () => host.write(sharedVolumeIs({ needsFence: true, epoch: 2 }), attachmentIs(ofThree));
    await fence();
    expect((await host.volume())?.needsFence).toBe(true);
  });

  it('overtakes a later epoch in the pool if its attachment is still valid', async () => {
    whileFencing = () => Promise.reject(new LaterEpochError('later', 7));
    await fence();
    expect(epochs).toEqual([1, 8]);
    expect(await host.attachment()).toMatchObject({ node: 'one', epoch: 8 });
  });

  it.each(['writeUnseen', 'race'] as const)(
    'never overtakes the host that has that epoch: %s',
    async (how) => {
      whileFencing = async () => {
        await host[how](attachmentIs(ofThree));
        throw new LaterEpochError('later', 2);
      };
      await expect(fence()).rejects.toMatchObject({ code: 'unavailable' });
      expect(epochs).toEqual([1]);
      expect(await host.attachment()).toMatchObject(ofThree);
    },
  );
});

describe('a device with a later epoch than the cache', () => {
  function record(): Promise<boolean> {
    const observed = stub<Observed>({ device: stub<Observed['device']>({ laterEpoch: 2 }) });
    return recordLaterDevice(ctx, host.deps, { wanted: wantedOf(host.deps, 'db', 'shared')!, observed });
  }

  it('gets its attachment back', async () => {
    expect(await record()).toBe(true);
    expect(await host.attachment()).toMatchObject({ node: 'one', epoch: 2 });
  });

  it.each([{ epoch: 2 }, { status: 'removing' }, { id: 'v222222222' }] as const)(
    'changes nothing if shared state says %j',
    async (change) => {
      await host.writeUnseen(sharedVolumeIs(change));
      expect(await record()).toBe(false);
    },
  );

  it('changes nothing before this process has read shared state', async () => {
    vi.spyOn(host.records, 'current', 'get').mockReturnValue(false);
    expect(await record()).toBe(false);
  });

  it('fails if another host attaches the volume first', async () => {
    host.race(attachmentIs(ofThree));
    await expect(record()).rejects.toMatchObject({ code: 'unavailable' });
  });
});
