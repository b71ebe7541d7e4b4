import { describe, expect, it } from 'vitest';
import type { AttachmentRecord, TargetRecord } from '../../../../src/cluster/state/records.js';
import { type ConvergeStep, planSteps, type ObservedVolume } from '../../../../src/volumes/converge/plan.js';
import type { WantedVolume } from '../../../../src/volumes/converge/wanted.js';
import { withActiveReplica } from '../../../../src/volumes/records/volume.js';
import { readyVolume } from '../../../fakes/volume.js';

const volume = readyVolume;
const creating = { ...volume, status: 'creating' } as const;
const target = { node: 'here' } as TargetRecord;
const ours = { node: 'here' } as AttachmentRecord;
const theirs = { node: 'there' } as AttachmentRecord;

/** The test fills in where the volume is, from the records. */
type Wanted = Omit<WantedVolume, 'isStoredHere' | 'isControlledHere' | 'isUsedHere'>;

const settled: Wanted = {
  volume,
  target,
  attachment: null,
  access: 'iscsi',
  mounted: false,
};
const idle: ObservedVolume = {
  hasData: true,
  target: { present: true, upToDate: true, released: false, canRecreate: 'no' },
  device: { present: false, usable: false, draining: false, superseded: false },
  detachable: true,
  mount: null,
};
const usable = { present: true, usable: true, draining: false, superseded: false };
const superseded = { ...usable, usable: false, superseded: true };
const mount = { current: true, readOnly: false };
const released = { present: true, upToDate: true, released: true, canRecreate: 'no' } as const;
/** On the host that stores the data and uses it without a target. */
const direct = { mounted: true, access: 'direct' } as const;
const attached = { attachment: ours, access: 'direct' } as const;

describe('a plan', () => {
  it.each<[what: string, wanted: Partial<Wanted>, observed: Partial<ObservedVolume>, steps: ConvergeStep[]]>([
    ['nothing if the state is as requested', {}, {}, []],
    [
      'the mount before the sleep of its target',
      { ...direct, ...attached },
      { target: { ...released, sleep: 'due' }, device: usable },
      ['mountFileSystem'],
    ],
    [
      'the sleep of the target of a mounted volume',
      { ...direct, ...attached },
      { target: { ...released, sleep: 'due' }, device: usable, mount },
      ['sleepTarget'],
    ],
    [
      'a running target for a volume that a user creates',
      { volume: creating },
      { hasSleep: true },
      ['updateTarget', 'markReady'],
    ],
    [
      'a sleeping target for a clone',
      { volume: { ...creating, from: 'db' } },
      { hasSleep: true },
      ['createTargetAsleep', 'markReady'],
    ],
    [
      'a sleeping target for a volume that an import fills',
      { volume: { ...creating, populating: { operation: 'one', kind: 'import', node: 'here' } } },
      { hasSleep: true, hasData: false },
      ['createReplica', 'createTargetAsleep', 'markReady'],
    ],
    [
      'a running target for a clone if targets never sleep',
      { volume: { ...creating, from: 'db' } },
      {},
      ['updateTarget', 'markReady'],
    ],
    [
      'no sleep for the target of a volume whose data is lost',
      {},
      { hasData: false, target: { ...released, sleep: 'due' } },
      [],
    ],
    [
      'all steps of a direct mount',
      direct,
      {},
      ['acquireAttachment', 'updateTarget', 'attachDevice', 'mountFileSystem'],
    ],
    [
      'all steps of a direct mount, and mkfs for an unformatted volume',
      { ...direct, volume: { ...volume, formatted: false } },
      {},
      ['acquireAttachment', 'updateTarget', 'attachDevice', 'formatIfBlank', 'mountFileSystem'],
    ],
    [
      'only the claim if another node has the volume attached',
      { ...direct, attachment: theirs },
      {},
      ['acquireAttachment'],
    ],
    ['only the claim if a device remains', direct, { device: usable }, ['acquireAttachment']],
    ['only the claim if a mount remains', direct, { mount }, ['acquireAttachment']],
    [
      'only the claim if the target must be recreated',
      direct,
      { target: { ...released, canRecreate: 'when unused' } },
      ['acquireAttachment'],
    ],
    [
      'all steps to release a direct mount',
      attached,
      { target: released, device: usable, mount },
      ['unmountFileSystem', 'detachDevice', 'releaseAttachment'],
    ],
    [
      'only the unmount of a volume that is attached over iSCSI',
      { attachment: ours },
      { target: released, device: usable, mount },
      ['unmountFileSystem'],
    ],
    [
      'only the unmount while a target uses the data',
      attached,
      { device: usable, mount },
      ['unmountFileSystem'],
    ],
    ['only the unmount without a device', attached, { target: released, mount }, ['unmountFileSystem']],
    [
      'only the unmount if another node has the volume attached',
      { ...attached, attachment: theirs },
      { target: released, device: usable, mount },
      ['unmountFileSystem'],
    ],
    [
      'only the unmount if no node has the volume attached',
      { access: 'direct' },
      { target: released, device: usable, mount },
      ['unmountFileSystem'],
    ],
    [
      'only the release of the attachment if the target does not use the data',
      attached,
      { target: released },
      ['releaseAttachment'],
    ],
    [
      'only the release of the attachment if another node stores the volume',
      { attachment: ours, target: { node: 'there' } as TargetRecord },
      {},
      ['releaseAttachment'],
    ],
    [
      'all steps to create a volume',
      { volume: { ...volume, status: 'creating' } },
      { hasData: false },
      ['createReplica', 'updateTarget', 'markReady'],
    ],
    [
      'no empty data for a volume that is made from existing data',
      { volume: { ...volume, status: 'creating', from: 'other' } },
      { hasData: false },
      ['updateTarget', 'markReady'],
    ],
    [
      'the decision of the pool if a restored volume has data in the trash and in its place',
      { volume: withActiveReplica(volume, { state: 'restoring' }) },
      { isInTrash: true },
      ['restoreReplica'],
    ],
    [
      'the unmount of a file system that the kernel has made read-only',
      { ...direct, ...attached },
      { target: released, device: usable, mount: { ...mount, readOnly: true } },
      ['unmountFileSystem'],
    ],
    [
      'the unmount from a device that is cut off',
      { ...direct, ...attached },
      { target: released, device: { ...usable, isCutOff: true }, mount },
      ['unmountFileSystem'],
    ],
    [
      'the remaining steps of an interrupted create',
      { volume: { ...volume, status: 'creating' } },
      {},
      ['updateTarget', 'markReady'],
    ],
    [
      'nothing for a new volume that another node stores',
      { volume: { ...volume, status: 'creating' }, target: { node: 'there' } as TargetRecord },
      { hasData: false },
      [],
    ],
    [
      'the start of a missing target',
      {},
      { target: { present: false, upToDate: false, released: false, canRecreate: 'no' } },
      ['updateTarget'],
    ],
    [
      'no new backing file for a ready volume that lost its backing file',
      {},
      {
        hasData: false,
        target: { present: false, upToDate: false, released: false, canRecreate: 'no' },
      },
      ['updateTarget'],
    ],
    [
      'the replacement of a target with an older image if the volume is not attached',
      {},
      { target: { present: true, upToDate: true, released: false, canRecreate: 'when unused' } },
      ['recreateTarget'],
    ],
    [
      'the replacement of a target with an older image before the next attach',
      { mounted: true, attachment: ours },
      { target: { present: true, upToDate: false, released: false, canRecreate: 'when unused' } },
      ['recreateTarget'],
    ],
    [
      'no replacement of a target with an older image while a device exists, even without a session',
      { mounted: true, attachment: ours },
      {
        target: { present: true, upToDate: true, released: false, canRecreate: 'when unused' },
        device: usable,
        mount,
      },
      [],
    ],
    [
      'no replacement of a target with an older image while another node has the volume attached',
      { attachment: theirs },
      { target: { present: true, upToDate: true, released: false, canRecreate: 'when unused' } },
      [],
    ],
    [
      'the replacement of a target that the engine lost, even while a device uses it',
      { mounted: true, attachment: ours },
      {
        target: { present: true, upToDate: true, released: false, canRecreate: 'at once' },
        device: usable,
        mount,
      },
      ['recreateTarget'],
    ],
    [
      'the replacement of a target that the engine lost, even while another node uses it',
      { attachment: theirs },
      { target: { present: true, upToDate: true, released: false, canRecreate: 'at once' } },
      ['recreateTarget'],
    ],
    ['the attachment first', { mounted: true }, {}, ['acquireAttachment']],
    [
      'the claim of a volume that another node has attached: the claim itself fails',
      { mounted: true, attachment: theirs },
      {},
      ['acquireAttachment'],
    ],
    [
      'the admission before the device',
      { mounted: true, attachment: ours },
      { target: { present: true, upToDate: false, released: false, canRecreate: 'no' } },
      ['updateTarget'],
    ],
    ['the attach after the claim', { mounted: true, attachment: ours }, {}, ['attachDevice']],
    [
      'the mount after the attach',
      { mounted: true, attachment: ours },
      { device: usable },
      ['mountFileSystem'],
    ],
    [
      'mkfs before the first mount only',
      { mounted: true, attachment: ours, volume: { ...volume, formatted: false } },
      { device: usable },
      ['formatIfBlank', 'mountFileSystem'],
    ],
    ['nothing for a working mount', { mounted: true, attachment: ours }, { device: usable, mount }, []],
    [
      'the unmount of a dead mount before a new mount',
      { mounted: true, attachment: ours },
      { device: usable, mount: { ...mount, current: false } },
      ['unmountFileSystem'],
    ],
    [
      'first the removal of a superseded device, even if it is mounted',
      { mounted: true, attachment: theirs },
      { device: superseded, mount },
      ['fenceDevice'],
    ],
    [
      'the removal of a superseded device that is not mounted',
      { attachment: theirs },
      { device: superseded },
      ['fenceDevice'],
    ],
    [
      'the removal of a superseded device even while the engine starts',
      { attachment: theirs },
      { device: superseded, mount, detachable: false },
      ['fenceDevice'],
    ],
    [
      'the removal of a superseded device if the volume is being removed',
      { volume: { ...volume, status: 'removing' }, target: { node: 'there' } as TargetRecord },
      { device: superseded },
      ['fenceDevice'],
    ],
    [
      'a new attachment for the node that uses the volume if its writes are lost',
      { attachment: theirs },
      { target: { ...idle.target, upToDate: false, lostEpoch: 1 } },
      ['replaceAttachment'],
    ],
    [
      'the unmount after a superseded device was removed',
      { attachment: theirs },
      { mount: { ...mount, current: false } },
      ['unmountFileSystem'],
    ],
    [
      'the unmount from a stopping device',
      { mounted: true, attachment: ours },
      { device: { present: true, usable: false, draining: true, superseded: false }, mount },
      ['unmountFileSystem'],
    ],
    [
      'the unmount first when the volume is released',
      { attachment: ours },
      { device: usable, mount },
      ['unmountFileSystem'],
    ],
    ['the detach after the unmount', { attachment: ours }, { device: usable }, ['detachDevice']],
    [
      'the end of the admission and the release of the attachment after the detach',
      { attachment: ours },
      {},
      ['admitNobody', 'releaseAttachment'],
    ],
    [
      'only the attachment if the backing file is lost, because no target can run',
      { attachment: ours },
      { hasData: false, target: { ...idle.target, upToDate: false } },
      ['releaseAttachment'],
    ],
    ['no detach while the engine stops', { attachment: ours }, { device: usable, detachable: false }, []],
    ['no release of the attachment while the engine stops', { attachment: ours }, { detachable: false }, []],
    [
      'the detach first when the volume is removed',
      { volume: { ...volume, status: 'removing' }, attachment: ours },
      { device: usable },
      ['detachDevice'],
    ],
    [
      'the stop of the target after the detach when the volume is removed',
      { volume: { ...volume, status: 'removing' } },
      {},
      ['removeTarget'],
    ],
    [
      'the deletion of data and records after the stop of the target',
      { volume: { ...volume, status: 'removing' } },
      { target: { present: false, upToDate: false, released: false, canRecreate: 'no' } },
      ['deleteReplica', 'deleteRecords'],
    ],
    [
      'the deletion of data even without a file, because its directory may remain',
      { volume: { ...volume, status: 'removing' } },
      {
        target: { present: false, upToDate: false, released: false, canRecreate: 'no' },
        hasData: false,
      },
      ['deleteReplica', 'deleteRecords'],
    ],
    [
      'no deletion of data on a node that does not store it',
      { volume: { ...volume, status: 'removing' }, target: { node: 'there' } as TargetRecord },
      {},
      [],
    ],
  ])('contains %s', (_what, wanted, observed, steps) => {
    const records = { ...settled, ...wanted };
    const isStoredHere = records.target?.node === 'here';
    const isUsedHere = records.attachment?.node === 'here';
    const wantedHere = { ...records, isStoredHere, isControlledHere: isStoredHere, isUsedHere };
    expect(planSteps(wantedHere, { ...idle, ...observed })).toEqual(steps);
  });
});
