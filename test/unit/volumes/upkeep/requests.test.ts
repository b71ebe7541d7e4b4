import { expect, it } from 'vitest';
import type { AttachmentRecord, TargetRecord } from '../../../../src/state/records.js';
import { newAttachmentRecord } from '../../../../src/volumes/records/volume.js';
import { newTargetRecord, newVolumeRecord } from '../../../../src/volumes/service/creation.js';
import { Requests } from '../../../../src/volumes/upkeep/requests.js';
import { defaultOptions } from '../../../fakes/volume.js';

const volume = newVolumeRecord('db', defaultOptions, 'a');
const asleep = {
  ...newTargetRecord(volume, { node: 'a', address: '10.0.0.1', port: 13260 }),
  isAsleep: true,
};
const awake = { ...asleep, isAsleep: false };
const attached = newAttachmentRecord(volume, 'b');
const admitted = { ...attached, admitted: true };

it.each<[string, boolean, TargetRecord, AttachmentRecord | null]>([
  ['the target has admitted the host', false, asleep, admitted],
  ['the target is awake', false, awake, attached],
  ['the target is awake at another port', true, { ...awake, port: 13261 }, attached],
  ['another host was admitted', true, asleep, { ...admitted, node: 'c' }],
  ['the account has another password', true, asleep, { ...admitted, chapSecret: 'other' }],
  ['the volume is free', true, awake, null],
  ['the same records were restored', true, asleep, attached],
])('after an attachment, %s: asks for work: %s', (_what, expected, target, attachment) => {
  let now: { target: TargetRecord; attachment: AttachmentRecord | null } = {
    target: asleep,
    attachment: attached,
  };
  const requests = new Requests({
    volume: () => volume,
    target: () => now.target,
    attachment: () => now.attachment,
  });
  expect(requests.hasChanged('db')).toBe(true);
  now = { target, attachment };
  expect(requests.hasChanged('db')).toBe(expected);
});
