import { expect, it } from 'vitest';
import { adminClientOf } from '../../../../../src/admin/client.js';
import type { OperationMessage, VolumeMessage } from '../../../../../src/admin/messages.js';
import { parseSchedule } from '../../../../../src/lib/time-schedule.js';
import type { BackupMessage } from '../../../../../src/services/backups/admin-routes.js';
import { historyOf, listRuns } from '../../../../../src/services/backups/cli/dashboard/history.js';
import { dashboard } from '../../../../../src/services/backups/cli/dashboard/part.js';
import { backupsOf } from '../../../../../src/services/backups/cli/dashboard/schedules.js';
import { type ListedPlan, nextRunOf } from '../../../../../src/services/backups/plan-list.js';
import { labelsOf } from '../../../../support/remedy-buttons.js';
import { stub } from '../../../../support/stub.js';

const last = { id: '', repository: 'offsite', at: '2026-01-01T00:00:00Z' };
const daily = { schedule: 'daily:7', last };

it.each<[Partial<ListedPlan>, Partial<ListedPlan>, string]>([
  [{}, {}, 'warn: none'],
  [{ last }, { last }, 'warn: no schedule (last {age} ago)'],
  [{ last }, {}, 'warn: no schedule (1 of 2 volumes, {age} ago)'],
  [daily, { last }, 'warn: 1 of 2 volumes (last {age} ago)'],
  [{ schedule: 'daily:7' }, { schedule: 'daily:7' }, 'warn: daily (no backup yet)'],
  [daily, daily, 'good: daily (last {age} ago)'],
])('an application is as safe as its least protected volume: %j, %j', (one, other, expected) => {
  const plans = [one, other].map((plan, index) => ({
    name: String(index),
    schedule: '',
    nextAt: null,
    ...plan,
  }));
  const volumes = plans.map(({ name }) => stub<VolumeMessage>({ name, status: {} }));
  const { detail, text, tone = '' } = backupsOf(undefined, volumes, plans);
  expect(`${tone}: ${text}${detail === undefined ? '' : ` (${detail})`}`).toBe(expected);
});

it.each([
  ['none', undefined, null],
  ['daily:7', undefined, 'due'],
  ['daily:7', '2026-01-27T23:00:00Z', 'due'],
  ['hourly:2,daily:7', '2026-01-28T10:00:00Z', '2026-01-28T11:00:00.000Z'],
  ['daily:7', '2026-01-28T00:01:00Z', '2026-01-29T00:00:00.000Z'],
  ['weekly:4', '2026-01-26T00:01:00Z', '2026-02-02T00:00:00.000Z'],
  ['weekly:4,monthly:2', '2026-01-26T00:01:00Z', '2026-02-01T00:00:00.000Z'],
])('the next run of %s after %s is %s', (schedule, lastAt, expected) => {
  expect(nextRunOf(parseSchedule(schedule)!, lastAt, new Date('2026-01-28T10:30:00Z'))).toBe(expected);
});

it.each([
  [[], [], ['Protect without backups']],
  [[{ name: 'nas' }], [], []],
  [[], [{ name: 'shop', host: 'web1', isProtected: true }], []],
])('with the repositories %j and the plans %j, a project gets %j', async (repositories, projects, labels) => {
  const admin = adminClientOf(() => Promise.resolve({ repositories, projects, volumes: [] }));
  const documents = { cluster: { etcd: { usable: true }, node: 'a' }, nodes: { nodes: [] } };
  const { notesOnApplication } = await dashboard.readOverview!(admin, documents as never);
  const { runs } = notesOnApplication!(stub({ kind: 'project', name: 'shop', host: 'web1' }), []);
  expect(runs?.map(({ label }) => label)).toEqual(labels);
});

const backupOf = (id: string, type: BackupMessage['type'], name: string, run: string): BackupMessage => ({
  id,
  type,
  name,
  run,
  project: 'shop',
  repository: 'offsite',
  kind: 'manual',
  lineage: '',
  time: `2026-01-0${run}T00:00:00Z`,
  sizeBytes: 1024,
  addedBytes: 0,
  fileCount: 1,
  isKept: false,
  whyKept: [],
});
const backups = [
  backupOf('a', 'volume', 'db', '1'),
  backupOf('b', 'project', 'shop', '1'),
  backupOf('c', 'volume', 'db', '2'),
];

it('shows a run of a project once, and each backup of a volume in the timeline of that volume', () => {
  const pointsOf = (project?: string) =>
    historyOf({ backups, problems: [] }, { project, host: 'web1', volumes: ['db'] }).points;
  expect(pointsOf('shop')).toMatchObject([
    { name: 'b', details: 'manual, 2 KiB in offsite', withoutData: { commands: [] } },
    { name: 'c' },
  ]);
  expect(pointsOf()).toMatchObject([{ name: 'a' }, { name: 'c' }]);
});

it('has the failed runs in the history', () => {
  const failed = stub<OperationMessage>({
    kind: 'scheduled backup',
    subject: 'shop',
    state: 'failed',
    error: 'no route',
    createdAt: '2026-01-03T00:00:00Z',
  });
  const { rows } = listRuns({ backups, problems: [] }, [failed]);
  expect(rows.map((row) => `${row['Name']!.text} ${row['Result']!.text}`)).toEqual([
    'shop failed',
    'db succeeded',
    'shop succeeded',
  ]);
});

it.each([
  ['create db', undefined, ['Back up']],
  ['create --project shop', 'web2', ['Back up']],
  ['repo repair nas', undefined, ['Repair']],
  ['repo repair nas --remove-damaged', undefined, []],
  ['repo add NAME URL', undefined, []],
  ['release db', undefined, []],
])('has for the remedy "backup %s" on host %s the buttons %j', (words, host, labels) => {
  expect(labelsOf(`openebs backup ${words}`, host)).toEqual(labels);
});
