import { expect, it } from 'vitest';
import { adminClientOf } from '../../../../../src/admin/client.js';
import type { VolumeMessage } from '../../../../../src/admin/messages.js';
import type { Documents } from '../../../../../src/admin/status/finding.js';
import type { History } from '../../../../../src/cli/dashboard/messages.js';
import { dashboard } from '../../../../../src/services/projects/cli/dashboard.js';
import { aliveNode } from '../../../../support/messages.js';
import { stub } from '../../../../support/stub.js';

const snapshotOf = (name: string, kind: string, version: string, blockers: string[] = []) => ({
  name,
  kind,
  version,
  blockers,
  images: [`shop:${version}`],
  leftBehind: [],
  usable: blockers.length === 0 ? 'yes' : 'no',
});
const snapshots = [
  snapshotOf('old', 'schedule', '1', ['its image is gone']),
  snapshotOf('first', 'schedule', '1'),
  snapshotOf('kept', 'rollback', '2'),
  { ...snapshotOf('second', 'update', '1'), update: { services: ['web'], isLate: false } },
  { ...snapshotOf('late', 'update', '3'), update: { services: ['web'], isLate: true } },
];
const answers: Record<string, unknown> = {
  '/v1/nodes': { nodes: [aliveNode('b', 'web2')] },
  '/v1/inventory': { hosts: [{ node: 'b', containers: [{ project: 'shop', image: 'shop:4' }] }] },
  '/v1/snapshots': {
    snapshots: [{ name: 'first', project: 'shop' }, { name: 'own' }].map((one) => ({
      ...one,
      volume: 'db',
      allocatedBytes: 0,
    })),
  },
};

function readHistory(forward: () => Promise<unknown>): Promise<History> {
  const admin = adminClientOf(({ path }) =>
    path === '/v1/project-requests' ? forward() : Promise.resolve(answers[path]),
  );
  return dashboard.createApi!(admin)['GET /api/snapshots']!({
    project: 'shop',
    host: 'web2',
    volumes: 'db',
  }) as Promise<History>;
}

it('lists each snapshot of a project once, marks its updates, and offers no command that would be refused', async () => {
  const project = { name: 'shop', containers: ['web'], version: '4', snapshots };
  const { points } = await readHistory(() => Promise.resolve({ project }));
  expect(points.map(({ label, wayBack }) => `${label}: ${wayBack.commands.flat().join(' ')}`)).toEqual([
    'Snapshot: ',
    'Snapshot: openebs snapshot rollback --project shop --at first',
    'Before rollback: openebs snapshot rollback --project shop --at kept',
    'Before update: openebs snapshot rollback --project shop --at second',
    'During update: openebs snapshot rollback --project shop --at late',
    'Snapshot: openebs snapshot rollback db --at own --restart',
  ]);
  expect(points.slice(0, -1).map(({ details }) => details)).toEqual([
    'schedule',
    'schedule, updated later: shop:1 → shop:2',
    'shop:2',
    'shop:1 → shop:3',
    'shop:3 → shop:4; the new containers may have written to its data already',
  ]);
});

it('promises no data for an update whose snapshot has failed', async () => {
  const update = { services: ['web'], isLate: true, failure: 'the pool is full' };
  const failed = { ...snapshotOf('failed', 'update', '1'), update };
  const project = { name: 'shop', containers: ['web'], version: '4', snapshots: [failed] };
  const { points } = await readHistory(() => Promise.resolve({ project }));
  expect(points[0]?.wayBack.text).toContain('restores no data');
});

it('says why it cannot ask the host of a project, and offers no rollback of a part of it', async () => {
  const { points, problems } = await readHistory(() => Promise.reject(new Error('CLUSTER_API is off')));
  expect(problems).toEqual(['only host web2 has the snapshots of project shop, and CLUSTER_API is off']);
  expect(points).toMatchObject([{ name: 'own' }]);
});

it('says which data of a project has no undo', async () => {
  const report = {
    name: 'shop',
    host: 'web2',
    snapshotSchedule: 'daily:3',
    placesWithoutUndo: ['/srv/photos'],
    problems: [],
  };
  const admin = adminClientOf(() => Promise.resolve({ projects: [report] }));
  const part = await dashboard.readOverview!(admin, stub<Documents>({}));
  const notes = part.notesOnApplication!({ ...report, kind: 'project' }, [
    stub<VolumeMessage>({ status: {} }),
  ]);
  expect(notes.safeguards).toMatchObject({ Undo: { text: 'daily, without /srv/photos', tone: 'warn' } });
});

it('calls the undo failed for a project of another host, but not for its namesake', async () => {
  const report = { name: 'shop', undoesUpdates: true, placesWithoutUndo: [], problems: [] };
  const failed = { ...report, host: 'web2', problems: [{ code: 'update-without-snapshot' }] };
  const projects = [{ ...report, host: 'web1' }, failed];
  const admin = adminClientOf(() => Promise.resolve({ host: 'web1', projects }));
  const part = await dashboard.readOverview!(admin, stub<Documents>({}));
  expect(
    projects.map((one) => part.notesOnApplication!({ ...one, kind: 'project' }, []).safeguards),
  ).toMatchObject([{ Undo: { text: 'updates' } }, { Undo: { text: 'failed' } }]);
});
