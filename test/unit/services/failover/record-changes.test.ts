import { describe, expect, it } from 'vitest';
import {
  type LocalProject,
  removedProjectOf,
  withAssignment,
  withLocalProject,
  withRequestedFailover,
  withSettledStops,
} from '../../../../src/services/failover/standby/record-changes.js';
import type { FailoverRecord } from '../../../../src/services/failover/failover-record.js';

const facts = { name: 'shop', running: ['db', 'web'], volumes: ['data'] };
const local: LocalProject = {
  ...facts,
  containers: ['1', '2'],
  names: facts.running,
  addresses: [],
  unstarted: [],
  lastingStops: facts.running,
  isInterrupted: false,
};
const assignment = { standby: 'two', version: '0123456789abcdef', problems: [] };
const record: FailoverRecord = {
  schema: 1,
  ...facts,
  ...assignment,
  node: 'one',
  observed: { node: 'one', containers: ['1', '2'] },
  number: 3,
  nameConflicts: [],
};
/** @param user the host that uses the volume */
const writer = (node: string, user: string | null = null) => ({
  node,
  isOfCluster: (other: string) => other !== 'removed',
  isAvailable: (other: string) => !['removed', 'down'].includes(other),
  userOf: () => user,
});
const seenBy = (node: string, change: Partial<LocalProject>, before: FailoverRecord | null = record) =>
  withLocalProject(before, { ...local, ...change }, writer(node));

describe('what the host of a project records', () => {
  it('writes nothing while nothing changes', () => {
    expect(seenBy('one', {})).toBe(record);
    expect(withAssignment(record, local, assignment, 'one')).toBe(record);
  });

  it('begins without a standby, and only when a container runs', () => {
    expect(seenBy('one', {}, null)).toMatchObject({ node: 'one', standby: null, version: null });
    expect(seenBy('one', { running: [] }, null)).toBeNull();
  });

  it('follows a stop, but not one by an operation, nor a start that has failed', () => {
    expect(seenBy('one', { running: ['db'] })).toMatchObject({ ...assignment, running: ['db'] });
    expect(seenBy('one', { running: ['db'], unstarted: ['web', 'never-ran'] })).toBe(record);
    expect(seenBy('one', { running: [], isInterrupted: true })).toBe(record);
  });

  it('counts a stop only when it has lasted, or at a clean shutdown', () => {
    const restarting = seenBy('one', { running: ['db'], lastingStops: [] })!;
    expect(restarting).toMatchObject({ ...assignment, running: ['db', 'web'], stopped: ['web'] });
    expect(withSettledStops(restarting).running).toEqual(['db']);
    expect(seenBy('one', {}, restarting)).toEqual(record);
  });

  it('lets a user start a stopped project', () => {
    const stopped = seenBy('one', { running: [] })!;
    expect(stopped.running).toEqual([]);
    expect(withRequestedFailover(stopped)).toMatchObject({ ...facts, ...assignment, isRequested: true });
  });

  it('keeps the last version between `down` and `up`, and deletes the record if no `up` follows', () => {
    const removed = removedProjectOf(record);
    const down = withLocalProject(record, removed, writer('one'));
    expect(down).toMatchObject({ ...facts, version: null, former: { version: assignment.version } });
    expect(withLocalProject(down, { ...removed, lastingStops: facts.running }, writer('one'))).toBeNull();
  });

  it('withdraws the version as soon as a rollback has stopped a container', () => {
    const after = seenBy('one', { running: [], lastingStops: [], isRollingBack: true });
    expect(after).toMatchObject({ version: null, former: { version: assignment.version } });
  });

  it('keeps the version after a prune of a container that had ended', () => {
    const before = { ...record, observed: { node: 'one', containers: ['0', '1', '2'] } };
    expect(seenBy('one', {}, before)).toEqual(record);
  });

  it('keeps the last version for the command if the project gets a problem', () => {
    const none = { standby: null, version: null, problems: ['it has a local volume'] };
    const sentAt = '2027-01-01T00:00:00.000Z';
    const after = withAssignment({ ...record, sentAt }, local, none, 'one');
    expect(after?.former).toMatchObject({ standby: 'two', version: assignment.version, sentAt });
  });

  it('remembers the former addresses, also after a move', () => {
    const at = (last: number) => [{ container: 'db', network: 'proxy', address: `10.210.0.${String(last)}` }];
    const stopped = seenBy('one', { running: [], lastingStops: [] }, { ...record, addresses: at(5) });
    expect(seenBy('three', { addresses: at(6) }, stopped)).toMatchObject({
      node: 'three',
      addresses: at(6),
      formerAddresses: at(5),
      former: { standby: 'two' },
    });
  });

  it('lets no older bundle start after a container was replaced', () => {
    const after = seenBy('one', { containers: ['1', '3'] });
    expect(after).toMatchObject({ standby: 'two', version: null });
    expect(withAssignment(after, local, assignment, 'one')).toBe(after);
  });

  it('keeps the last complete version through an update, until a standby has the new one', () => {
    const former = { standby: 'two', version: assignment.version, running: ['db', 'web'] };
    const stopped = seenBy('one', { containers: ['1', '2', '3'], running: [] });
    const updated = { ...local, containers: ['3', '4'] };
    const started = seenBy('one', updated, stopped);
    const none = { standby: null, version: null, problems: ['host two is unavailable'] };
    expect(withAssignment(started, updated, none, 'one')).toMatchObject({ version: null, former });
    const next = { ...assignment, version: 'f'.repeat(16) };
    expect(withAssignment(started, updated, next, 'one')?.former).toBeUndefined();
    expect(withRequestedFailover(stopped!)).toMatchObject(former);
    expect(seenBy('one', updated, withRequestedFailover(started!))).toMatchObject({ version: null, former });
  });

  it('keeps the bundle valid for the containers that a takeover has made of it', () => {
    expect(seenBy('three', { containers: ['3', '4'] }, { ...record, node: 'three' })).toMatchObject(
      assignment,
    );
  });

  it('deletes only its own record', () => {
    expect(withLocalProject(record, null, writer('one'))).toBeNull();
    expect(withLocalProject(record, null, writer('three'))).toBe(record);
  });

  it('leaves the record to a takeover', () => {
    const takenOver: FailoverRecord = { ...record, takeover: { from: 'three', state: 'starting' } };
    expect(withLocalProject(takenOver, null, writer('one'))).toBe(takenOver);
    expect(withAssignment(takenOver, local, { ...assignment, standby: 'three' }, 'one')).toBe(takenOver);
    expect(withAssignment(record, local, { ...assignment, standby: 'four' }, 'three')).toBe(record);
  });
});

describe('a second project with the same name', () => {
  it('is noted while it runs, and does not get the record', () => {
    const after = seenBy('three', { volumes: ['other'] });
    expect(after).toEqual({ ...record, nameConflicts: ['three'] });
    expect(seenBy('three', { running: [] }, after)).toEqual(record);
  });

  it('is a stray copy if it names the same volumes, unless its host uses them', () => {
    const usedBy = (user: string | null, before = record) =>
      withLocalProject(before, local, writer('three', user));
    for (const user of ['one', null]) expect(usedBy(user)).toMatchObject({ node: 'one', strays: ['three'] });
    expect(usedBy('three')).toMatchObject({ node: 'three', version: null });
    expect(usedBy('three', { ...record, node: 'down' })).toMatchObject({ node: 'down' });
  });

  it.each([{ running: [] }, { node: 'removed', version: null }])('gets the record with %o', (change) => {
    const after = seenBy('three', {}, { ...record, ...change });
    expect(after).toMatchObject({ node: 'three', standby: null, version: null, number: 3 });
  });

  it('does not get the record that a standby is about to take from a removed host', () => {
    expect(seenBy('three', {}, { ...record, node: 'removed' })).toMatchObject({ node: 'removed' });
  });
});
