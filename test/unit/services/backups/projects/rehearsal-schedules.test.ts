/** When a project is rehearsed by its schedule, and what users hear of its rehearsals. */
import { describe, expect, it } from 'vitest';
import type { Operations } from '../../../../../src/operations/operations.js';
import type { ScheduledAttempt } from '../../../../../src/operations/schedules.js';
import type { OperationRecord } from '../../../../../src/cluster/state/records.js';
import { createProjectExtension } from '../../../../../src/services/backups/projects/extension.js';
import { ProofSchedules } from '../../../../../src/services/backups/watch/proof-schedules.js';
import type { RehearsalRequest } from '../../../../../src/services/backups/projects/rehearsal.js';
import type {
  ProjectBackupSummary,
  ProjectSummaries,
} from '../../../../../src/services/backups/projects/summaries.js';
import { backupKeys } from '../../../../../src/services/backups/records.js';
import { repositoryRecord } from '../../../../../src/services/backups/repositories/repository-record.js';
import { projectsLine } from '../../../../../src/services/backups/status.js';
import type { ProjectRecord } from '../../../../../src/services/projects/hosts/records.js';
import type { VolumeRecords } from '../../../../../src/volumes/records/volume-records.js';
import { fakeRepository } from '../../../../fakes/services/backups/restic.js';
import { ctx } from '../../../../fakes/volume-host.js';
import { stub } from '../../../../support/stub.js';

const [NOW, LONG_AGO] = [new Date().toISOString(), '2020-01-01T00:00:00Z'];
const last = { id: 'a', repository: 'main', at: NOW };
const rehearsal = { at: NOW, seconds: 20 };

const shop: ProjectRecord = {
  node: 'one',
  name: 'shop',
  id: 'id',
  lineage: 'id',
  hasContainers: true,
  places: [],
  protection: {
    since: LONG_AGO,
    options: { 'backup-verify': 'monthly', backup: 'none' },
    kept: [],
    excluded: [],
    converted: [],
  },
};

function depsWith(summary: Partial<ProjectBackupSummary>) {
  return {
    records: stub<VolumeRecords>({
      volumes: () => [],
      cache: stub<VolumeRecords['cache']>({ get: () => null, list: () => [] }),
    }),
    summaries: stub<ProjectSummaries>({ known: () => [{ node: 'one', name: 'shop', id: 'id', ...summary }] }),
    rejectUnlessAllowed: () => Promise.resolve(),
  };
}

it.each<[string, Partial<ProjectBackupSummary>, boolean, RegExp]>([
  ['without a backup', {}, false, /^$/],
  ['with a current rehearsal', { last, rehearsal }, false, /^$/],
  ['that was never rehearsed', { last }, true, /^its monthly rehearsal is overdue/],
  ['with an old rehearsal', { last, rehearsal: { ...rehearsal, at: LONG_AGO } }, true, /overdue/],
  [
    'after a failure',
    { last, rehearsal, rehearsalFailure: { at: LONG_AGO, reason: 'unhealthy' } },
    true,
    /^its rehearsal failed.*unhealthy$/,
  ],
])('follows the schedule of a project %s', async (_, summary, isDue, problem) => {
  const deps = depsWith(summary);
  const begun: RehearsalRequest[] = [];
  const operation = stub<OperationRecord>({ id: 'op', state: 'succeeded' });
  const schedules = new ProofSchedules(
    stub({
      ...deps,
      projects: stub({ protectedHere: () => [shop] }),
      operations: stub<Operations>({ awaitEnd: () => Promise.resolve(operation) }),
    }),
    stub({}),
    stub({
      begin(_ctx, request) {
        begun.push(request);
        return Promise.resolve(operation);
      },
    }),
  );
  for (const name of schedules.subjects()) await schedules.dueRun(name)?.run(ctx, stub<ScheduledAttempt>({}));
  expect(begun).toEqual(isDue ? [{ project: 'shop' }] : []);
  const { problems } = createProjectExtension(deps).reportOn!(shop);
  expect(problems.map(({ what }) => what).join('\n')).toMatch(problem);
});

it.each([
  ['nothing', undefined, NOW],
  ['an older backup', LONG_AGO, NOW],
  ['a newer backup', '2999-01-01T00:00:00Z', '2999-01-01T00:00:00Z'],
])('knows the newest backup of a project that has moved to a host that knew %s', async (_, at, expected) => {
  const deps = depsWith({ last });
  let own: ProjectBackupSummary | undefined =
    at === undefined ? at : { name: 'shop', id: 'id', last: { ...last, at } };
  const change: ProjectSummaries['change'] = (_ctx, _name, changed) => Promise.resolve((own = changed(own)));
  const summaries = stub<ProjectSummaries>({ known: () => deps.summaries.known(), change });
  await createProjectExtension({ ...deps, summaries }).takeOver?.(ctx, 'shop', 'one');
  expect(own?.last?.at).toBe(expected);
});

it('says which projects were not rehearsed whole', () => {
  const partial = { last, rehearsal: { ...rehearsal, skipped: ['db'] } };
  const { facts } = createProjectExtension(depsWith(partial)).reportOn!(shop);
  expect(Object.fromEntries(facts)['last rehearsal']).toMatch(/after 20 s, without db$/);
  expect(
    projectsLine([
      { name: 'shop', ...partial },
      { name: 'mail', last, rehearsal },
      { name: 'blog', last },
      { name: 'wiki' },
    ]),
  ).toBe('2 of 4 rehearsed; only in part: shop; not rehearsed: blog; no backup: wiki');
});

it('reports a protected project while there is no repository, unless the user needs no backup', () => {
  const problemsWith = (options: Record<string, string>) =>
    createProjectExtension(depsWith({})).reportOn!({ ...shop, protection: { ...shop.protection!, options } })
      .problems;
  expect(problemsWith({})).toMatchObject([{ what: expect.stringMatching(/^it has no backup/) as string }]);
  expect(problemsWith({ backup: 'none' })).toEqual([]);
});

describe('without the option backup-verify', () => {
  const repositories = [
    { key: `${backupKeys.repositories}main`, value: repositoryRecord.encode(fakeRepository()) },
  ];
  const lacksRoom = { at: NOW, reason: 'too little free space', lacksRoom: true };

  it.each<[string, string, Partial<ProjectBackupSummary>, boolean, (boolean | undefined)[]]>([
    ['is not rehearsed in the month of its protection', NOW, { last }, false, []],
    ['is rehearsed in a later month, and is never overdue', LONG_AGO, { last }, true, []],
    ['has only a note if there is no room', LONG_AGO, { last, rehearsalFailure: lacksRoom }, false, [true]],
    [
      'has only a note if none has ever worked',
      LONG_AGO,
      { last, rehearsalFailure: { at: NOW, reason: '' } },
      false,
      [true],
    ],
    [
      'has a problem if one fails after another has worked',
      LONG_AGO,
      { last, rehearsal: { at: LONG_AGO, seconds: 1 }, rehearsalFailure: { at: NOW, reason: '' } },
      false,
      [false],
    ],
  ])('a project %s', (_, since, summary, isDue, areNotes) => {
    const project = { ...shop, protection: { ...shop.protection!, since, options: {} } };
    const cache = stub<VolumeRecords['cache']>({
      get: () => null,
      list: () => repositories.map((one) => stub(one)),
    });
    const deps = { ...depsWith(summary), records: stub<VolumeRecords>({ cache }) };
    const schedules = new ProofSchedules(
      stub({ ...deps, projects: stub({ protectedHere: () => [project] }) }),
      stub({}),
      stub({}),
    );
    expect(schedules.dueRun('project shop') !== null).toBe(isDue);
    expect(
      createProjectExtension(deps).reportOn!(project).problems.map(({ level }) => level === 'note'),
    ).toEqual(areNotes);
  });
});

it.each([
  ['has none yet', {}, ['the first backup of shop']],
  ['has one', { last }, []],
])('lets status wait for the backup of a protected project that %s', (_, summary, expected) => {
  const protection = { ...shop.protection!, since: NOW, options: { backup: 'daily:2' } };
  const repository = {
    key: `${backupKeys.repositories}main`,
    value: repositoryRecord.encode(fakeRepository()),
  };
  const cache = stub<VolumeRecords['cache']>({ get: () => null, list: () => [stub(repository)] });
  const deps = { ...depsWith(summary), records: stub<VolumeRecords>({ cache }) };
  const { problems } = createProjectExtension(deps).reportOn!({ ...shop, protection });
  expect(problems.flatMap(({ awaited }) => awaited ?? [])).toEqual(expected);
});
