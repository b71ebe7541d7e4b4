/** When a host must not take the attachment of a volume, with etcd and without it. */
import { beforeEach, describe, expect, it, vi } from 'vitest';
import type { DeviceSpec } from '../../../../src/dataplane/access/access.js';
import type { TargetObservation } from '../../../../src/dataplane/vsm/targets.js';
import { AppError } from '../../../../src/errors.js';
import { keys } from '../../../../src/cluster/state/keys.js';
import type { AttachmentRecord } from '../../../../src/cluster/state/records.js';
import { wantedOf } from '../../../../src/volumes/converge/wanted.js';
import {
  acquireAttachment,
  acquireDirectAttachment,
  recordDirectAttachment,
} from '../../../../src/volumes/using/attach.js';
import { attachmentIs, attachmentOf, BareHost, DB, ID, volumeIs } from '../../../fakes/bare-host.js';
import { ctx } from '../../../fakes/volume-host.js';
import { readyVolumeWith } from '../../../fakes/volume.js';
import { stub } from '../../../support/stub.js';

let host: BareHost;

beforeEach(async () => {
  host = await BareHost.start({ failoverAfterMs: 30_000 });
});

const user = async () => (await host.attachment())?.node;

describe('a takeover', () => {
  /** Ends the call when it begins its second attempt. */
  function tryOnce(): Promise<void> {
    const stopping = new AbortController();
    const fetch = host.records.fetch.bind(host.records);
    let attempts = 0;
    host.records.fetch = (caller, name) => {
      if (++attempts === 2) stopping.abort();
      return fetch(caller, name);
    };
    return acquireAttachment({ ...ctx, signal: stopping.signal }, host.deps, 'db');
  }

  beforeEach(() => host.write(attachmentIs(attachmentOf('two'))));

  it('waits for FAILOVER_AFTER', async () => {
    host.unavailableMs.set('two', 29_999);
    await expect(tryOnce()).rejects.toThrow();
    expect(await user()).toBe('two');
    host.unavailableMs.set('two', 30_000);
    await acquireAttachment(ctx, host.deps, 'db');
    expect(await user()).toBe('one');
  });

  it('does not count as done if the user is back first', async () => {
    host.unavailableMs.set('two', 30_000);
    host.race({ [keys.alive('two')]: '{}' });
    await expect(tryOnce()).rejects.toThrow();
    expect(await user()).toBe('two');
  });

  it('is refused while another host has the ID of this one', async () => {
    host.unavailableMs.set('two', 30_000);
    host.duplicate.host = 'clone';
    await expect(acquireAttachment(ctx, host.deps, 'db')).rejects.toMatchObject({ code: 'conflict' });
    expect(await user()).toBe('two');
  });
});

it.each([
  { isReleased: true, onlyFrom: undefined, epoch: 1 },
  { isReleased: false, onlyFrom: undefined, epoch: 2 },
  { isReleased: true, onlyFrom: '10.0.0.2', epoch: 2 },
])('the last account is used again only if no other host can know it: %j', async (row) => {
  const last = { ...attachmentOf('one'), onlyFrom: row.onlyFrom };
  host.plane.targets.readAdmission = () => Promise.resolve(last);
  await acquireDirectAttachment(ctx, host.deps, wantedOf(host.deps, 'db', 'direct')!, row.isReleased);
  expect(await host.attachment()).toMatchObject({ node: 'one', epoch: row.epoch });
});

describe('an attachment without etcd', () => {
  let lastAdmitted: AttachmentRecord | null;
  let specHash: string;
  let failure: AppError;

  beforeEach(() => {
    [lastAdmitted, specHash] = [attachmentOf('one', 4), 'hash'];
    failure = new AppError('unavailable', 'no etcd');
    host.plane.targets.readAdmission = () => Promise.resolve(lastAdmitted);
    host.plane.targets.observe = () => Promise.resolve(stub<TargetObservation>({ specHash }));
    host.records.attach = () => Promise.reject(failure);
  });

  const attach = () => acquireDirectAttachment(ctx, host.deps, wantedOf(host.deps, 'db', 'direct')!, false);

  it('gets an epoch above that of the records and that of the target', async () => {
    await attach();
    expect(host.records.attachment(ID)).toMatchObject({ node: 'one', epoch: 5 });
  });

  describe.each([true, false])('if this process has read shared state before (%s)', (isCurrent) => {
    it.each<[string, () => unknown]>([
      ['another host was the last user', () => (lastAdmitted = attachmentOf('two'))],
      ['the target has no spec that names its last user', () => ([lastAdmitted, specHash] = [null, ''])],
      ['another host has the ID of this one', () => (host.duplicate.host = 'clone')],
      [
        'an operation holds the volume exclusively',
        () =>
          host.write(
            volumeIs({ reservation: { operation: 'move', kind: 'move', node: 'one', hold: 'exclusive' } }),
          ),
      ],
      [
        'the cache has the attachment of another host',
        () => {
          host.records.fetch = () => Promise.reject(failure);
          return host.write(attachmentIs(attachmentOf('two')));
        },
      ],
    ])('is refused if %s', async (_why, cause) => {
      vi.spyOn(host.records, 'current', 'get').mockReturnValue(isCurrent);
      await cause();
      await expect(attach()).rejects.toThrow();
      expect(host.records.usedBy(DB)).not.toBe('one');
    });
  });

  it('is refused if etcd has answered with a refusal', async () => {
    failure = new AppError('in_use', 'another host was faster');
    await expect(attach()).rejects.toThrow('another host was faster');
  });
});

describe('a device on this host replaces the attachment of another host', () => {
  const attachDevice = (kind: DeviceSpec['kind']) =>
    host.world.devices.set(
      ID,
      stub<DeviceSpec & { device: string }>({ kind, device: '/dev/fake', account: attachmentOf('one') }),
    );

  beforeEach(() => host.write(attachmentIs(attachmentOf('two'))));

  it.each([
    ['direct', 'one'],
    ['iscsi', 'two'],
  ] as const)('only if it has the lock of the file: %s', async (kind, expected) => {
    attachDevice(kind);
    await recordDirectAttachment(ctx, host.deps, DB);
    expect(await user()).toBe(expected);
  });

  it('not if the data has moved to that host', async () => {
    attachDevice('direct');
    const { replicas } = readyVolumeWith({ node: 'two' });
    await host.write(volumeIs({ replicas }));
    await recordDirectAttachment(ctx, host.deps, { ...DB, replicas });
    expect(await user()).toBe('two');
  });

  it('not for another volume with the same name', async () => {
    attachDevice('direct');
    await host.writeUnseen(volumeIs({ id: 'v222222222' }));
    await recordDirectAttachment(ctx, host.deps, DB);
    expect(await host.memory.get(ctx, keys.attachment('v222222222'))).toBeNull();
  });
});
