/** Which places of a protected project are gaps. */
import { expect, it } from 'vitest';
import type { ProjectRecord } from '../../../../src/services/projects/hosts/records.js';
import type { Place } from '../../../../src/services/projects/model/place.js';
import type { Protection } from '../../../../src/services/projects/model/state.js';
import { ProjectReports } from '../../../../src/services/projects/reports.js';
import { snapshotFields } from '../../../../src/services/snapshots/volume-fields.js';
import type { DeletedVolume, TrashRecords } from '../../../../src/volumes/records/trash-records.js';
import type { VolumeRecord } from '../../../../src/cluster/state/records.js';
import { readyVolume } from '../../../fakes/volume.js';
import { stub } from '../../../support/stub.js';

const protection = stub<Protection>({ options: {}, converted: [], kept: [] });
const noTrash = stub<TrashRecords>({ named: () => [] });
const mounts = [{ service: 'app', target: '/data', isReadOnly: false }];
const borrowed: Place = {
  kind: 'borrowed volume',
  source: 'data',
  key: 'data',
  mounts,
  isLeftOut: false,
  stopsForBackup: false,
};

function recordOf(name: string, place: Place, more: Partial<ProjectRecord> = { protection }): ProjectRecord {
  return { node: 'one', name, id: name, lineage: name, hasContainers: true, places: [place], ...more };
}

const owned: Place = { ...borrowed, kind: 'volume' };

it.each<[string, Place, ProjectRecord[], string[]]>([
  ['a volume of a project that no longer exists', borrowed, [], ['it writes to volume data']],
  [
    'a volume of an unprotected project',
    borrowed,
    [recordOf('old', owned, {})],
    ['it writes to volume data'],
  ],
  ['a volume of a protected project', borrowed, [recordOf('old', owned)], []],
  ['a volume that it only reads', { ...borrowed, mounts: [{ ...mounts[0]!, isReadOnly: true }] }, [], []],
  ['a volume that the user has left out', { ...borrowed, isLeftOut: true }, [], []],
  ['a volume of another driver', { ...borrowed, kind: 'foreign volume' }, [], ['no backup has volume data']],
])('reports on %s', (_, place, others, expected) => {
  const shop = recordOf('shop', place);
  const reports = new ProjectReports(
    stub({ trash: noTrash, nodeName: (node) => node }),
    stub({ known: () => [shop, ...others] }),
  );
  expect(reports.reportOn(shop).gaps.map(({ what }) => what.split(',')[0])).toEqual(expected);
});

it.each([
  ['daily:2', 1600, []],
  ['daily:2', 1700, ['each scheduled snapshot needs to hold writers for about 3.4 s']],
  ['none', 1700, []],
])('sums up the copies of its two volumes: %s, %i ms each', (snapshots, ms, expected) => {
  const places = ['db', 'mail'].map((source) => ({ ...owned, source }));
  const shop = recordOf('shop', owned, {
    places,
    protection: { ...protection, options: { snapshots }, converted: [] },
  });
  const readableVolume = (name: string) =>
    snapshotFields.with({ ...readyVolume, name }, { copyHold: { pool: 'default', ms } });
  const reports = new ProjectReports(
    stub({ trash: noTrash, nodeName: (node) => node, readableVolume, usedBy: () => 'one' }),
    stub({ known: () => [shop] }),
  );
  expect(reports.reportOn(shop).problems.map(({ what }) => what.split(',')[0])).toEqual(expected);
});

it.each([
  ['one', []],
  ['another', ['host one has a stray copy']],
])('calls containers a stray copy unless their host removes them: host %s does', (evicted, expected) => {
  const [former, present] = [recordOf('shop', owned, {}), recordOf('shop', owned, { node: 'two' })];
  const reports = new ProjectReports(
    stub({
      trash: noTrash,
      nodeName: (node) => node,
      readableVolume: () => readyVolume,
      usedBy: () => 'two',
    }),
    stub({ known: () => [former, present] }),
  );
  reports.extensions.push({ failover: stub({ isEvictedFrom: (_, node) => node === evicted }) });
  expect(reports.reportOn(former).problems.map(({ what }) => what.split(':')[0])).toEqual(expected);
});

const local: Place = { ...borrowed, kind: 'local volume' };

function codesOf(shop: ProjectRecord, former?: Partial<VolumeRecord>, replaces?: string): string[] {
  const lastUse = { node: 'one', number: 1, after: 0, since: '' };
  const volume = { ...readyVolume, id: 'former', name: 'data', lastUse, ...former };
  const deleted = stub<DeletedVolume>({ volume, deletion: stub({ isPurging: false, expiresAt: '' }) });
  const reports = new ProjectReports(
    stub({
      nodeName: (node) => node,
      isOfCluster: () => true,
      usedBy: () => 'one',
      readableVolume: () => ({ ...readyVolume, replaces }),
      trash: stub({ named: () => (former ? [deleted] : []) }),
    }),
    stub({ known: () => [shop] }),
  );
  const { gaps, problems } = reports.reportOn(shop);
  return [...problems, ...gaps].map(({ code }) => code);
}

const converted = { protection: { ...protection, converted: ['data'] } };
const elsewhere = { lastUse: { node: 'two', number: 1, after: 0, since: '' } };

it.each<[string, Parameters<typeof codesOf>, string[]]>([
  ['was created empty', [recordOf('shop', owned, {}), {}, 'former'], ['volume-replaced']],
  ['was restored or imported', [recordOf('shop', owned, {}), {}], []],
  [
    'was created empty, and no container exists',
    [recordOf('shop', owned, { hasContainers: false }), {}, 'former'],
    [],
  ],
  ['is a local one', [recordOf('shop', local, {}), {}], ['volume-replaced']],
  [
    'is a local one in place of a converted one',
    [recordOf('shop', local, converted), {}],
    ['volume-replaced'],
  ],
  ['is the copy that unprotect has made', [recordOf('shop', local, {}), { isExported: true }], []],
  ['is a local one of another host', [recordOf('shop', local, {}), elsewhere], []],
])('judges a volume with the name of one in the trash that %s', (_case, state, expected) => {
  expect(codesOf(...state)).toEqual(expected);
});

it('advises no restore once the converted volume has left the trash', () => {
  expect(codesOf(recordOf('shop', local, converted))).toEqual(['gap-replaced-volume']);
});

it.each<[string, Partial<Protection>, string[]]>([
  ['protect has not seen', {}, ['gap-new-database']],
  ['protect could not convert', { unconverted: ['data'] }, []],
  ['the user keeps as it is', { kept: ['data'] }, []],
])('judges a database without undo that %s', (_case, answers, expected) => {
  const place = { ...local, database: 'PG_VERSION', stopsForBackup: true };
  expect(codesOf(recordOf('shop', place, { protection: { ...protection, ...answers } }))).toEqual(expected);
});
