import { expect, it } from 'vitest';
import type { VolumeRecord } from '../../../../src/cluster/state/records.js';
import { decodeDescription, encodeDescription } from '../../../../src/volumes/adoption/description.js';
import { type AdoptionFacts, judgeFound, type Verdict } from '../../../../src/volumes/adoption/verdict.js';
import { withActiveReplica } from '../../../../src/volumes/records/volume.js';
import { readyVolumeWith } from '../../../fakes/volume.js';

const origin = { id: 'c1', createdAt: 'then', incarnation: 1 };
const recovered = { ...origin, incarnation: 2 };
const foreign = { id: 'c2', createdAt: 'now', incarnation: 0 };
const volume = readyVolumeWith({ node: 'here' });
const on = (node: string | null, more: Partial<VolumeRecord> = {}) => ({
  ...withActiveReplica(volume, { node }),
  ...more,
});
const nothingKnown: AdoptionFacts = {
  node: 'here',
  origin: recovered,
  recorded: null,
  isHostOfCluster: false,
  fitsRecord: true,
  isInTrash: false,
  wasGivenUp: false,
  isNameTaken: false,
  hasCopy: false,
  hasNameConflict: false,
  isRequested: false,
};
const reservation = { operation: 'o1', kind: 'move', node: 'other', hold: 'none' } as const;

it.each<[string, Partial<AdoptionFacts>, Verdict]>([
  ['a recovery has lost it', {}, 'insert'],
  ['it comes from another cluster', { origin: foreign }, 'insert'],
  [
    'its cluster has lost all records, and kept its ID',
    { origin: { ...origin, createdAt: 'now' } },
    'insert',
  ],
  ['a new etcd has no record of a cluster yet', { origin: null }, 'insert'],
  ['the same records lack it', { origin }, 'removed'],
  ['it was given up after a recovery', { wasGivenUp: true }, 'removed'],
  ['a cluster that it had left has given it up', { origin: foreign, wasGivenUp: true }, 'insert'],
  ['a user wants it back', { origin, wasGivenUp: true, isRequested: true }, 'insert'],
  [
    'etcd is from before a recovery',
    { origin: { ...origin, incarnation: 0 }, isRequested: true },
    'oldRecords',
  ],
  ['its name is taken', { isNameTaken: true }, 'nameTaken'],
  ['the name that a user wants is taken', { isNameTaken: true, isRequested: true }, 'nameTaken'],
  ['two found volumes have its name', { hasNameConflict: true }, 'nameTaken'],
  ['a user chooses one of these two', { hasNameConflict: true, isRequested: true }, 'insert'],
  ['two pools have it', { hasCopy: true, isRequested: true }, 'copied'],
  ['the trash has its record', { isInTrash: true, isRequested: true }, 'recorded'],
  ['its record is unreadable', { recorded: 'unreadable', isRequested: true }, 'recorded'],
  ['this host stores it', { recorded: volume }, 'recorded'],
  ['another host stores it', { recorded: on('other'), isHostOfCluster: true, isRequested: true }, 'owned'],
  ['it has moved to Ceph', { recorded: on(null) }, 'owned'],
  ['its host was removed', { origin, recorded: on('other'), isNameTaken: true }, 'relocate'],
  ['its host was removed, and this is an old copy', { recorded: on('other'), fitsRecord: false }, 'outdated'],
  ['its host was removed, and two pools have it', { recorded: on('other'), hasCopy: true }, 'copied'],
  ['its host was removed during its removal', { recorded: on('other', { status: 'removing' }) }, 'owned'],
  ['its host was removed during an operation', { recorded: on('other', { reservation }) }, 'owned'],
  [
    'its new host was removed in a move',
    { recorded: withActiveReplica(on('other'), { state: 'cutover' }) },
    'owned',
  ],
])('if %s', (_what, facts, verdict) => {
  expect(judgeFound({ origin, volume }, { ...nothingKnown, ...facts })).toBe(verdict);
});

it.each([recovered, foreign])('never takes back a volume whose removal had begun: %j', (now) => {
  const found = { origin, volume: on('here', { status: 'removing' }) };
  expect(judgeFound(found, { ...nothingKnown, origin: now })).toBe('removed');
});

it('describes a volume with the fields of services, and without its user', () => {
  const text = encodeDescription({ origin, volume: { ...volume, backup: 'daily:7' } });
  const used = { ...volume, backup: 'daily:7', epoch: 9, reservation, nonce: 'n' };
  expect(encodeDescription({ origin, volume: used })).toBe(text);
  expect(decodeDescription(text, volume.id)).toMatchObject({ origin, volume: { backup: 'daily:7' } });
  expect([decodeDescription(text, 'vother0000'), decodeDescription('{', volume.id)]).toEqual([null, null]);
  expect(() => decodeDescription('{"schema":99}', volume.id)).toThrow('newer version');
});
