/** Which of several hosts with a record of one project is its host. */
import { expect, it } from 'vitest';
import { newestOf, ownerOf, type ProjectRecord } from '../../../../src/services/projects/hosts/records.js';
import type { Place } from '../../../../src/services/projects/model/place.js';
import type { Protection } from '../../../../src/services/projects/model/state.js';
import type { VolumeRecords } from '../../../../src/volumes/records/volume-records.js';
import { stub } from '../../../support/stub.js';

function recordOn(node: string, more: Partial<ProjectRecord> = {}): ProjectRecord {
  return { node, name: 'shop', id: 'id', lineage: 'id', hasContainers: true, places: [], ...more };
}

const hostOf = (record: ProjectRecord, ...others: ProjectRecord[]) =>
  (ownerOf(stub<VolumeRecords>({}), record, [record, ...others]) ?? record).node;

it('is the one that has adopted a project without volumes last', () => {
  const later = [recordOn('three', { generation: 2 }), recordOn('two', { generation: 1 })];
  expect(hostOf(recordOn('one'), ...later)).toBe('three');
  expect(newestOf([recordOn('one'), ...later])?.node).toBe('three');
});

it('does not depend on a volume that no container mounts', () => {
  const places = [stub<Place>({ kind: 'volume', source: 'shop_old', mounts: [] })];
  expect(hostOf(recordOn('one', { places }), recordOn('two', { generation: 1 }))).toBe('two');
});

it('is not one that has lost the containers of the project again', () => {
  expect(hostOf(recordOn('one'), recordOn('two', { generation: 1, hasContainers: false }))).toBe('one');
});

it('is not the target of a move, if another host has taken over from its source', () => {
  const target = recordOn('two', { generation: 1, hasContainers: false });
  const standby = recordOn('three', { generation: 1 });
  expect([hostOf(target, standby), hostOf(standby, target)]).toEqual(['three', 'three']);
});

it('is not its own earlier record', () => {
  const record = recordOn('one', { hasContainers: false });
  expect(ownerOf(stub<VolumeRecords>({}), record, [recordOn('one')])).toBeUndefined();
});

it('is the one that has taken a project with volumes over, unless only the returned host uses them', () => {
  const places = ['db', 'cache'].map((source) => stub<Place>({ kind: 'volume', source, mounts: [stub({})] }));
  const protection = stub<Protection>({ since: '' });
  const returned = recordOn('one', { places, protection });
  const restored = recordOn('two', {
    places,
    protection,
    id: 'new',
    restoredAloneAt: '2026-12-24T00:00:00.000Z',
  });
  const hostsIf = (users: Record<string, string>) => {
    const records = stub<VolumeRecords>({
      readableVolume: (name) => stub({ name, lastUse: undefined }),
      usedBy: ({ name }) => users[name] ?? null,
    });
    return [returned, restored].map((one) => (ownerOf(records, one, [returned, restored]) ?? one).node);
  };
  expect(hostsIf({})).toEqual(['two', 'two']);
  expect(hostsIf({ db: 'two', cache: 'one' })).toEqual(['two', 'two']);
  expect(hostsIf({ db: 'one' })).toEqual(['one', 'one']);
});

it('is the one that has restored the project, once the returned host has removed its containers', () => {
  const since = (day: string) => ({
    protection: stub<Protection>({ since: `2026-12-${day}T00:00:00.000Z` }),
  });
  const [returned, restored] = [recordOn('one', since('01')), recordOn('two', { id: 'new', ...since('24') })];
  const down = (record: ProjectRecord) => ({ ...record, hasContainers: false });
  expect([hostOf(returned, restored), hostOf(restored, returned)]).toEqual(['one', 'two']);
  expect([hostOf(down(returned), restored), hostOf(down(returned), down(restored))]).toEqual(['two', 'two']);
  expect(hostOf(down(restored), returned)).toBe('two');
  expect(hostOf(down(returned), { ...restored, lineage: 'new' })).toBe('one');
});

it('is the one that runs a later restore, also if the former host had once restored it alone', () => {
  const [earlier, later] = ['2026-12-01T00:00:00.000Z', '2026-12-24T00:00:00.000Z'];
  const protection = stub<Protection>({ since: earlier });
  const former = recordOn('one', { protection, hasContainers: false, restoredAloneAt: earlier });
  const restored = recordOn('two', { id: 'new', protection: stub<Protection>({ since: later }) });
  expect([hostOf(former, restored), hostOf(restored, former)]).toEqual(['two', 'two']);
  const down = { ...restored, hasContainers: false };
  expect([hostOf(former, down), hostOf(down, former)]).toEqual(['two', 'two']);
  expect(hostOf({ ...former, restoredAloneAt: '2026-12-31T00:00:00.000Z' }, restored)).toBe('one');
});
