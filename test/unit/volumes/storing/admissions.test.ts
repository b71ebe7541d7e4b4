/**
 * The host with the data corrects an attachment from what its target knows, but never against newer records.
 */
import { beforeEach, describe, expect, it, vi } from 'vitest';
import type { ConvergeSituation } from '../../../../src/volumes/converge/situation.js';
import { wantedOf } from '../../../../src/volumes/converge/wanted.js';
import { replaceAttachment, restoreAttachment } from '../../../../src/volumes/storing/admissions.js';
import { attachmentIs, attachmentOf, BareHost, volumeIs } from '../../../fakes/bare-host.js';
import { ctx } from '../../../fakes/volume-host.js';
import { stub } from '../../../support/stub.js';

type Observed = ConvergeSituation['observed'];

let host: BareHost;

beforeEach(async () => {
  host = await BareHost.start();
});

const wanted = () => wantedOf(host.deps, 'db', 'iscsi')!;

describe('the attachment that a target serves', () => {
  function restore(served = attachmentOf('two', 2)): Promise<boolean> {
    host.plane.targets.readAdmission = () => Promise.resolve(served);
    return restoreAttachment(ctx, host.deps, wanted());
  }

  it('replaces an attachment with the same epoch and another secret', async () => {
    await host.write(attachmentIs(attachmentOf('three')));
    const served = attachmentOf('two');
    expect(await restore(served)).toBe(true);
    expect(await host.attachment()).toMatchObject({ node: 'two', chapSecret: served.chapSecret });
  });

  it('is not recorded again after its release', async () => {
    expect(await restore(attachmentOf('two'))).toBe(false);
  });

  it.each([{ epoch: 3 }, { status: 'removing' }, { id: 'v222222222' }] as const)(
    'is not recorded if shared state says %j',
    async (change) => {
      await host.writeUnseen(volumeIs(change));
      expect(await restore()).toBe(false);
      expect(await host.attachment()).toBeNull();
    },
  );

  it('is not recorded for a host that has left the cluster', async () => {
    expect(await restore(attachmentOf('removed', 2))).toBe(false);
  });

  it('stops the convergence if only the cache knows its epoch', async () => {
    await host.write(volumeIs({ epoch: 2 }));
    await host.writeUnseen(volumeIs({ epoch: 1 }));
    await expect(restore()).rejects.toThrow('has not received all of them yet');
  });

  it('stops the convergence if it cannot be recorded', async () => {
    host.race(attachmentIs(attachmentOf('three', 2)));
    await expect(restore(attachmentOf('one', 2))).rejects.toMatchObject({ code: 'unavailable' });
  });

  it('without etcd, stops the convergence unless it belongs to this host', async () => {
    vi.spyOn(host.records, 'current', 'get').mockReturnValue(false);
    host.records.fetch = () => Promise.reject(new Error('no etcd'));
    await expect(restore()).rejects.toThrow('no etcd');
    expect(await restore(attachmentOf('one', 2))).toBe(false);
  });
});

describe('an attachment whose last writes may be lost', () => {
  function replace(): Promise<void> {
    const observed = stub<Observed>({ target: stub<Observed['target']>({ lostEpoch: 1 }) });
    return replaceAttachment(ctx, host.records, { wanted: wanted(), observed });
  }

  beforeEach(() => host.write(attachmentIs(attachmentOf('two'))));

  it('gets the next epoch', async () => {
    await replace();
    expect(await host.attachment()).toMatchObject({ node: 'two', epoch: 2 });
  });

  it('does not concern a later attachment', async () => {
    const later = attachmentOf('three', 2);
    await host.writeUnseen(volumeIs({ epoch: 2 }), attachmentIs(later));
    await replace();
    expect(await host.attachment()).toMatchObject(later);
  });

  it('does not count as replaced if the records change first', async () => {
    host.race(volumeIs({ formatted: false }));
    await expect(replace()).rejects.toMatchObject({ code: 'unavailable' });
  });
});
