import { describe, expect, it } from 'vitest';
import {
  type Presence,
  withCover,
  withPresence,
} from '../../../../src/services/failover/protection/record-changes.js';
import type { FailoverRecord } from '../../../../src/services/failover/failover-record.js';

const facts = { name: 'shop', running: ['db', 'web'], volumes: ['data'] };
const presence: Presence = { ...facts, containers: ['1', '2'], unstarted: [], isInterrupted: false };
const cover = { standby: 'two', version: '0123456789abcdef', problems: [] };
const record: FailoverRecord = {
  schema: 1,
  ...facts,
  ...cover,
  node: 'one',
  observed: { node: 'one', containers: ['1', '2'] },
  number: 3,
  namesakes: [],
};
const writer = (node: string) => ({ node, isOfCluster: (other: string) => other !== 'removed' });
const seenBy = (node: string, change: Partial<Presence>, before: FailoverRecord | null = record) =>
  withPresence(before, { ...presence, ...change }, writer(node));

describe('what the host of a project records', () => {
  it('writes nothing while nothing changes', () => {
    expect(seenBy('one', {})).toBe(record);
    expect(withCover(record, presence, cover, 'one')).toBe(record);
  });

  it('begins without a standby, and only when a container runs', () => {
    expect(seenBy('one', {}, null)).toMatchObject({ node: 'one', standby: null, version: null });
    expect(seenBy('one', { running: [] }, null)).toBeNull();
  });

  it('follows a stop, but not one by an operation, nor a start that has failed', () => {
    expect(seenBy('one', { running: ['db'] })).toMatchObject({ ...cover, running: ['db'] });
    expect(seenBy('one', { running: ['db'], unstarted: ['web', 'never-ran'] })).toBe(record);
    expect(seenBy('one', { running: [], isInterrupted: true })).toBe(record);
  });

  it('lets no older bundle start after a container was replaced', () => {
    const after = seenBy('one', { containers: ['1', '3'] });
    expect(after).toMatchObject({ standby: 'two', version: null });
    expect(withCover(after, presence, cover, 'one')).toBe(after);
  });

  it('keeps the bundle valid for the containers that a takeover has made of it', () => {
    expect(seenBy('three', { containers: ['3', '4'] }, { ...record, node: 'three' })).toMatchObject(cover);
  });

  it('deletes only its own record', () => {
    expect(withPresence(record, null, writer('one'))).toBeNull();
    expect(withPresence(record, null, writer('three'))).toBe(record);
  });

  it('leaves the record to a takeover', () => {
    const takenOver: FailoverRecord = { ...record, takeover: { from: 'three', state: 'starting' } };
    expect(withPresence(takenOver, null, writer('one'))).toBe(takenOver);
    expect(withCover(takenOver, presence, { ...cover, standby: 'three' }, 'one')).toBe(takenOver);
    expect(withCover(record, presence, { ...cover, standby: 'four' }, 'three')).toBe(record);
  });
});

describe('a second project with the same name', () => {
  it('is noted while it runs, and does not get the record', () => {
    const after = seenBy('three', {});
    expect(after).toEqual({ ...record, namesakes: ['three'] });
    expect(seenBy('three', { running: [] }, after)).toEqual(record);
  });

  it.each([{ running: [] }, { node: 'removed', version: null }])('gets the record with %o', (change) => {
    const after = seenBy('three', {}, { ...record, ...change });
    expect(after).toMatchObject({ node: 'three', standby: null, version: null, number: 3 });
  });

  it('does not get the record that a standby is about to take from a removed host', () => {
    expect(seenBy('three', {}, { ...record, node: 'removed' })).toMatchObject({ node: 'removed' });
  });
});
