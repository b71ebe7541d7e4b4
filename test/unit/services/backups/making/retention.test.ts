/**
 * Which backups expire. Each run is named by its day in March; a row says which backups the repository has,
 * and which of them stay.
 */
import { describe, expect, it } from 'vitest';
import type { Backup } from '../../../../../src/services/backups/format.js';
import {
  dropsOf,
  dueBackup,
  backupRetention,
  type FinishedRun,
  type Series,
} from '../../../../../src/services/backups/making/retention.js';
import { expiredOf } from '../../../../../src/lib/retention.js';
import { parseSchedule } from '../../../../../src/lib/time-schedule.js';

const MIB = 2 ** 20;
const FAILED = { isOfFailedRun: true } as const;
/** Only the description is left. */
const EMPTY = { sizeBytes: 236, fileCount: 1 };

const timeOf = (day: number) => new Date(Date.UTC(2026, 2, day)).toISOString();

function volume(name: string, day: number, fields: Partial<Backup> = {}): Backup {
  return {
    type: 'volume',
    name,
    id: `${name}${String(day)}`,
    lineage: name,
    source: name,
    run: String(day),
    kind: 'schedule',
    periods: ['daily'],
    sequence: day,
    due: timeOf(day),
    time: timeOf(day),
    sizeBytes: MIB,
    fileCount: 10,
    addedBytes: 0,
    ...fields,
  };
}

const db = (day: number, fields: Partial<Backup> = {}) => volume('db', day, fields);
const cache = (day: number) => volume('cache', day);
const files = (day: number, fields: Partial<Backup> = {}) =>
  volume('shop', day, { type: 'project', lineage: 'db', source: 'db', periods: undefined, ...fields });

const NO_PROOFS = { lastProven: [], hasFailed: false };

function scheduled(name: string, text: string, releasedUpTo = 0): Series {
  const origin = { name, lineage: name, source: name };
  return {
    type: 'volume',
    ...origin,
    schedule: parseSchedule(text)!,
    releasedUpTo,
    summary: {},
    proofs: NO_PROOFS,
  };
}

const ofShop = { lineage: 'shop-id', source: 'shop-id' };
const directory = (name: string, day: number, fields: Partial<Backup> = {}) =>
  volume(name, day, { type: 'directory', ...ofShop, ...fields });

function scheduledDirectory(name: string, text: string, summary: Series['summary'] = {}): Series {
  return { ...scheduled(name, text), type: 'directory', ...ofShop, summary };
}

/** The run of the last backup in the list has just ended. */
function staying(all: readonly Backup[], ...volumes: Series[]): string {
  const id = all.at(-1)!.run;
  const expired = expiredOf(backupRetention(all, volumes, [{ id }]));
  return all.flatMap((one) => (expired.includes(one) ? [] : one.id)).join(' ');
}

type Row = readonly [title: string, schedule: string, all: readonly Backup[], stay: string];

function check(_title: string, schedule: string, all: readonly Backup[], stay: string): void {
  expect(staying(all, scheduled('db', schedule))).toBe(stay);
}

describe('the backups of a volume', () => {
  const both = { periods: ['daily', 'weekly'] };
  it.each<Row>([
    ['the only one', 'daily:1', [db(1)], 'db1'],
    ['as many as the schedule says', 'daily:2', [db(1), db(2), db(3), db(4)], 'db3 db4'],
    ['one that another period keeps', 'daily:1,weekly:1', [db(2, both), db(3), db(4)], 'db2 db4'],
    ['one of a period that the schedule has lost', 'daily:1', [db(2, both), db(3), db(4)], 'db2 db4'],
    ['all, once the schedule has ended', 'none', [db(1), db(2)], 'db1 db2'],
    ['a manual one', 'daily:1', [db(1, { kind: 'manual' }), db(2), db(3)], 'db1 db3'],
    ['one of the original of a restored volume', 'daily:1', [db(1, { source: 'old' }), db(2)], 'db1 db2'],
    ['one of another series', 'daily:1', [db(1, { lineage: 'old' }), db(2)], 'db1 db2'],
    ['those of another volume', 'daily:1', [cache(1), cache(2), db(3)], 'cache1 cache2 db3'],
    ['the highest number, whatever the times', 'daily:1', [db(1, { sequence: 9 }), db(2)], 'db1'],
    ['the later one of a day', 'daily:2', [db(1), db(2), db(3, { due: timeOf(2) })], 'db1 db3'],
    [
      'none of an interrupted attempt',
      'daily:2',
      [db(1), db(2, { due: timeOf(3), sequence: 3 }), db(3)],
      'db1 db3',
    ],
    [
      'complete ones beside failed runs',
      'daily:2',
      [db(1), db(2, FAILED), db(3, FAILED), db(4)],
      'db1 db3 db4',
    ],
    [
      'a complete one of the day of a failed run',
      'daily:2',
      [db(1), db(2, { ...FAILED, due: timeOf(1) }), db(3)],
      'db1 db2 db3',
    ],
    [
      'no failed run that was repeated',
      'daily:2',
      [db(1), db(2, FAILED), db(3, { due: timeOf(2) })],
      'db1 db3',
    ],
  ])('stay: %s', check);
});

describe('the backups of two directories of a project', () => {
  const all = [1, 2, 3].flatMap((day) => [directory('uploads', day), directory('mail', day)]);
  const both = (schedule: string) => ['uploads', 'mail'].map((name) => scheduledDirectory(name, schedule));

  it('do not replace each other', () => {
    expect(staying(all, ...both('daily:7'))).toBe('uploads1 mail1 uploads2 mail2 uploads3 mail3');
  });

  it('are counted separately', () => {
    expect(staying(all, ...both('daily:2'))).toBe('uploads2 mail2 uploads3 mail3');
  });

  it('stay for the one that the run has left out', () => {
    expect(staying(all, scheduledDirectory('mail', 'daily:1'))).toBe('uploads1 uploads2 uploads3 mail3');
  });

  it.each<[string, Partial<Backup>]>([
    ['a directory of another project', { source: 'blog-id' }],
    ['a directory of another series', { lineage: 'old' }],
    ['a volume', { type: 'volume' }],
  ])('do not replace %s with the same name', (_what, fields) => {
    const withSameName = [directory('mail', 1, fields), directory('mail', 2)];
    expect(staying(withSameName, scheduledDirectory('mail', 'daily:1'))).toBe('mail1 mail2');
  });
});

describe('whether the backup of a day is due', () => {
  const isDue = (all: readonly Backup[], needsFiles: boolean, summary: Series['summary'] = {}) =>
    dueBackup(all, scheduledDirectory('mail', 'daily:7', summary), new Date(timeOf(2)), needsFiles) !== null;
  const today = directory('mail', 2, { project: 'shop' });

  it.each<[string, boolean, Backup[], boolean]>([
    ['only another directory has one', false, [directory('mail', 1), directory('uploads', 2)], true],
    ['its run has the files of the project', true, [today, files(2)], false],
    ['only another run has the files of the project', true, [files(1), today], true],
    ['it lacks files that it does not need', false, [today], false],
    ['it is of no project', true, [directory('mail', 2)], false],
  ])('if %s', (_when, needsFiles, all, expected) => {
    expect(isDue(all, needsFiles)).toBe(expected);
  });

  const failure = { at: timeOf(2), reason: 'the dump has failed' };
  const last = (id: string, day: number) => ({ id, repository: 'main', at: timeOf(day) });

  it.each<[string, Series['summary'], boolean]>([
    ['the first run has failed', { failure }, true],
    ['its run has failed', { failure, last: last('mail1', 1) }, true],
    ['a run after it has failed', { failure, last: last('mail2', 1) }, false],
    ['a manual backup has succeeded since', { failure, last: last('manual', 2) }, false],
  ])('if %s', (_when, summary, expected) => {
    expect(isDue([today], false, summary)).toBe(expected);
  });
});

describe('a sharp drop', () => {
  const emptied = [db(1), db(2), db(3, EMPTY), db(4, EMPTY), db(5, EMPTY)];
  it.each<Row>([
    ['in an emptied volume', 'daily:1', emptied, 'db2 db3 db5'],
    ['in a tiny volume', 'daily:1', [db(1, { sizeBytes: 270, fileCount: 2 }), db(2, EMPTY)], 'db1 db2'],
    [
      'before a retry on the same day',
      'daily:1',
      [db(1, FAILED), db(2, { ...EMPTY, due: timeOf(1) })],
      'db1 db2',
    ],
    [
      'that is complete, if a failed run follows it',
      'daily:1',
      [db(1), db(2, FAILED), db(3, EMPTY)],
      'db1 db2 db3',
    ],
    [
      'of each drop',
      'daily:1',
      [1, 3, 5].flatMap((day) => [db(day), db(day + 1, EMPTY)]),
      'db1 db2 db3 db4 db5 db6',
    ],
    ['after an interrupted attempt', 'daily:1', [db(1, { due: timeOf(2) }), db(2, EMPTY)], 'db1 db2'],
  ])('keeps the last backup %s', check);

  it('is reported until the user releases it, and a later one counts again', () => {
    const dropped = (all: readonly Backup[], releasedUpTo: number) =>
      dropsOf(all, scheduled('db', 'daily:1', releasedUpTo)).map(({ before }) => before.id);
    expect(dropped(emptied, 2)).toEqual(['db2']);
    expect(dropped(emptied, 3)).toEqual([]);
    expect(staying(emptied, scheduled('db', 'daily:1', 3))).toBe('db5');
    expect(dropped([...emptied, db(6), db(7, EMPTY)], 3)).toEqual(['db6']);
  });
});

describe('the files of a project', () => {
  const fewer = { fileCount: 9 };
  it.each<Row>([
    [
      'go with their run',
      'daily:2',
      [db(1), files(1), db(2), files(2), db(3), files(3)],
      'db2 shop2 db3 shop3',
    ],
    [
      'of an earlier version go too',
      'daily:1',
      [db(1), files(1, { source: undefined }), db(2), files(2)],
      'db2 shop2',
    ],
    ['stay while the project is down', 'daily:1', [db(1), files(1), db(2)], 'shop1 db2'],
    ['go once it runs again', 'daily:1', [files(1), db(2), db(3), files(3)], 'db3 shop3'],
    [
      'stay while none are found',
      'daily:1',
      [files(1), db(2), files(2, EMPTY), db(3), files(3, EMPTY)],
      'shop1 db3 shop3',
    ],
    [
      'stay once if later ones are fewer',
      'daily:1',
      [files(1), files(2), db(3), files(3, fewer)],
      'shop2 db3 shop3',
    ],
    [
      'stay if later ones are cut short',
      'daily:1',
      [files(1), db(2), files(2, { sizeBytes: 900 })],
      'shop1 db2 shop2',
    ],
    [
      'stay if the volume joins another project',
      'daily:1',
      [files(1), db(2), files(2, { name: 'blog' })],
      'shop1 db2 shop2',
    ],
    [
      'stay if only another project has as many since',
      'daily:1',
      [files(1), files(2, { name: 'blog' }), db(3), files(3, fewer)],
      'shop1 shop2 db3 shop3',
    ],
    [
      'of a manual backup stay',
      'daily:1',
      [files(1, { kind: 'manual' }), db(2), files(2)],
      'shop1 db2 shop2',
    ],
    [
      'of another cluster stay',
      'daily:1',
      [files(1, { source: 'other' }), db(2), files(2)],
      'shop1 db2 shop2',
    ],
    [
      'stay with the backup before a drop',
      'daily:1',
      [db(1), files(1), db(2, EMPTY), files(2)],
      'db1 shop1 db2 shop2',
    ],
  ])('%s', check);

  it('of another cluster stay, also when a backup of this one expires', () => {
    const all = [files(1, { source: 'other' }), db(2), files(2), db(3), files(3)];
    expect(staying(all, scheduled('db', 'daily:1'))).toBe('shop1 db3 shop3');
  });

  it('go if they are empty, although nothing replaces them', () => {
    expect(staying([files(1, EMPTY), db(2)], scheduled('db', 'daily:1'))).toBe('db2');
  });

  it('without any data replace only the earlier ones of that project', () => {
    const all = [
      files(1, { source: 'other' }),
      files(2, { source: undefined }),
      files(3, ofShop),
      files(4, ofShop),
    ];
    const expired = (project?: FinishedRun['project']) =>
      expiredOf(backupRetention(all, [], [{ id: '4', project }])).map(({ id }) => id);
    expect(expired({ id: ofShop.source, proofs: NO_PROOFS })).toEqual(['shop3']);
    expect(expired({ id: ofShop.source, proofs: { ...NO_PROOFS, lastProven: ['shop3'] } })).toEqual([]);
    expect(expired()).toEqual([]);
  });

  it('stay, like the database, when the backup of the cache from the same run expires', () => {
    const all = [1, 2, 3].flatMap((day) => [db(day), cache(day), files(day)]);
    const stay = 'db1 shop1 db2 shop2 db3 cache3 shop3';
    expect(staying(all, scheduled('db', 'daily:30'), scheduled('cache', 'daily:1'))).toBe(stay);
    expect(staying(all, scheduled('cache', 'daily:1'))).toBe(stay);
  });
});

it('says why each backup stays', () => {
  const all = [
    db(1, { kind: 'manual' }),
    db(2, { periods: ['daily', 'monthly'] }),
    db(3),
    cache(3),
    db(4),
    files(4),
    db(5, { periods: ['daily', 'weekly'], ...EMPTY }),
  ];
  const retention = backupRetention(all, [scheduled('db', 'daily:2,weekly:4')], []);
  expect(Object.fromEntries(Array.from(retention, ([{ id }, reasons]) => [id, reasons]))).toEqual({
    db1: ['never expires'],
    db2: ['monthly is not in the schedule'],
    db3: [],
    cache3: ['no schedule applies to it'],
    db4: ['daily 2 of 2', 'around a drop in size'],
    shop4: ['belongs to a backup of data', 'no later backup replaces it'],
    db5: ['newest', 'daily 1 of 2', 'weekly 1 of 4', 'around a drop in size'],
  });
});
