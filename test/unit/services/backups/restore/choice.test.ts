import { describe, expect, it } from 'vitest';
import type { Backup } from '../../../../../src/services/backups/format.js';
import {
  chooseBackups,
  newerBackups,
  type Selection,
  withoutForeignProjects,
} from '../../../../../src/services/backups/restore/choice.js';

const hour = (number: number) => Date.UTC(2026, 11, 24, number);

/** Its ID begins with the hour in two digits. */
function backup(name: string, at: number, fields: Partial<Backup> = {}): Backup {
  const id = String(at).padStart(2, '0').padEnd(64, 'a');
  const sizes = { sizeBytes: 1024, fileCount: 2, addedBytes: 0 };
  const time = new Date(hour(at)).toISOString();
  return { type: 'volume', name, lineage: 'first', run: id, kind: 'manual', id, time, ...sizes, ...fields };
}

function choose(backups: Backup[], selection: Partial<Selection>, lineage?: string, source = lineage) {
  const present = lineage === undefined ? undefined : { lineage, source };
  const inventory = { repository: 'main', backups, nowMs: hour(12), presentOf: () => present };
  const { volumes, projects, notes, problems } = chooseBackups(inventory, { ids: [], ...selection });
  return { hours: [...volumes, ...projects].map(({ id }) => Number(id.slice(0, 2))), notes, problems };
}

describe('a volume', () => {
  const all = [backup('shop_db', 1), backup('shop_db', 2), backup('other', 3), backup('shop_db', 4)];

  it('gets its newest backup, the newest up to a time, or the one with an ID', () => {
    expect(choose(all, { volume: 'shop_db' }).hours).toEqual([4]);
    expect(choose(all, { volume: 'shop_db', atMs: hour(3) }).hours).toEqual([2]);
    expect(choose(all, { volume: 'shop_db', ids: ['01a'] }).hours).toEqual([1]);
  });

  it('gets the backup of a failed run only with a note that names the last good one', () => {
    const failed = [...all, backup('shop_db', 5, { isOfFailedRun: true })];
    expect(choose(failed, { volume: 'shop_db' })).toMatchObject({
      hours: [5],
      notes: [expect.stringMatching(/a run that failed.* --at 04aaaaaa/)],
    });
    expect(choose(failed, { volume: 'shop_db', ids: ['04'] }).notes).toEqual([]);
  });

  it('is not misled by a clock that was ahead, or says so', () => {
    const scheduled = [backup('db', 2, { sequence: 8 }), backup('db', 99, { sequence: 7 })];
    expect(choose(scheduled, { volume: 'db' })).toMatchObject({ hours: [2], notes: [] });
    expect(choose([backup('db', 99)], { volume: 'db' }).notes).toEqual([
      expect.stringContaining('a clock is wrong'),
    ]);
  });

  it.each([
    [{ volume: 'db' }, 'no backup of volume "db": did you mean shop_db?'],
    [{ volume: 'shop_db', atMs: hour(0) }, 'the oldest one is from 2026-12-24T01:00:00Z'],
    [{ volume: 'shop_db', ids: ['03'] }, 'is no backup of what you restore'],
    [{ volume: 'shop_db', ids: ['0'] }, 'several IDs'],
    [{ project: 'shop' }, 'no backup of project "shop"'],
  ])('says what is wrong with %j', (selection, message) => {
    expect(() => choose(all, selection)).toThrow(message);
  });
});

describe('several volumes with one name', () => {
  const afterFire = [backup('db', 1), backup('web', 2), backup('db', 3, { lineage: 'empty', fileCount: 0 })];

  it('leave the choice to the user', () => {
    expect(() => choose(afterFire, { volume: 'db' })).toThrow(
      /--at 01aaaaaa .* 1 file\n.*--at 03aaaaaa .* 0 files/,
    );
    expect(choose(afterFire, { volume: 'db', ids: ['01'] }).hours).toEqual([1]);
    expect(choose(afterFire, { volume: 'db', atMs: hour(2) }).hours).toEqual([1]);
  });

  it('do not hold up the other volumes', () => {
    expect(choose(afterFire, {})).toMatchObject({
      hours: [2],
      problems: [expect.stringContaining('name db')],
    });
  });

  it('need no choice once the first one goes on, unless the present volume is the other one', () => {
    const later = [...afterFire, backup('db', 4)];
    const notes = [expect.stringContaining('another volume called db')];
    expect(choose(later, { volume: 'db' }, 'first')).toMatchObject({ hours: [4], notes });
    expect(() => choose(later, { volume: 'db' }, 'empty')).toThrow('2 different volumes');
  });
});

describe('a volume that was restored elsewhere', () => {
  const original = (at: number) => backup('db', at, { source: 'first' });
  const copy = (at: number) => backup('db', at, { source: 'copy' });

  it('is ambiguous if the original has gone on, or is still there', () => {
    const both = [original(1), copy(2), original(3), copy(4)];
    expect(() => choose(both, { volume: 'db' })).toThrow(/--at 03a.*\n.*--at 04a/);
    expect(() => choose([original(1), copy(2)], { volume: 'db' }, 'first')).toThrow('test copy');
    expect(choose(both, { volume: 'db' }, 'first', 'copy').hours).toEqual([4]);
  });

  it('takes the place of an original that has ended, and does not hide one that is newer', () => {
    const notes = [expect.stringContaining('another volume called db')];
    expect(choose([original(1), copy(2)], { volume: 'db' })).toMatchObject({ hours: [2], notes });
    expect(choose([original(1), copy(2), original(3)], { volume: 'db' }, 'first').hours).toEqual([3]);
    expect(choose([copy(2), original(3)], { volume: 'db' }).hours).toEqual([3]);
  });

  it('is one volume with its backups from before these named their source', () => {
    expect(choose([original(1), backup('db', 2), original(3)], { volume: 'db' }).hours).toEqual([3]);
  });

  it.each(['volume', 'directory'] as const)(
    'is not hidden by the old %s of a host that has returned',
    (type) => {
      const all = [original(1), copy(2), original(3)].map((one) => ({ ...one, type, project: 'shop' }));
      const chosenOn = (source: string | undefined, ids: string[] = []) => {
        const present = source === undefined ? undefined : { lineage: 'first', source };
        const here =
          type === 'volume'
            ? { presentOf: () => present }
            : { presentOf: () => undefined, presentProject: present };
        const inventory = { repository: 'main', backups: all, nowMs: hour(12), ...here };
        const { directories, volumes } = chooseBackups(inventory, { project: 'shop', ids });
        return [...volumes, ...directories].map(({ source }) => source);
      };
      for (const source of ['copy', undefined]) {
        expect(() => chosenOn(source)).toThrow(/outdated.*\n.*--at 03a.*\n.*--at 02aaaaaa/);
        expect(chosenOn(source, ['02aaaaaa'])).toEqual(['copy']);
      }
      expect(chosenOn('first')).toEqual(['first']);
    },
  );
});

describe('a project', () => {
  const run = (name: string, at: number) => [
    backup('db', at, { run: name, project: 'shop' }),
    backup('uploads', at + 1, { run: name, project: 'shop' }),
    backup('shop', at + 2, { run: name, project: 'shop', type: 'project' }),
  ];
  const all = [...run('monday', 1), ...run('tuesday', 4), backup('other', 7)];

  it('gets the volumes and the files of one run, also by a time within the run or by one of its IDs', () => {
    expect(choose(all, { project: 'shop' })).toEqual({ hours: [4, 5, 6], notes: [], problems: [] });
    expect(choose(all, { project: 'shop', atMs: hour(4) }).hours).toEqual([4, 5, 6]);
    expect(choose(all, { project: 'shop', ids: ['02'] }).hours).toEqual([1, 2, 3]);
  });

  it('gets the last files that were found, if a later run has none', () => {
    const down = run('friday', 8).map((one) => (one.type === 'project' ? { ...one, fileCount: 1 } : one));
    expect(choose([...all, ...down], { project: 'shop' }).hours).toEqual([8, 9, 6]);
  });

  it('gets the files of the run of its data, not later ones', () => {
    const later = backup('shop', 8, { project: 'shop', type: 'project' });
    expect(choose([...all, later], { project: 'shop' }).hours).toEqual([4, 5, 6]);
  });

  it('has a problem if a volume that exists has no backup of that time', () => {
    const added = [...all, backup('mail', 8, { project: 'shop' })];
    const selection = { project: 'shop', atMs: hour(6) };
    expect(choose(added, selection, 'first').problems).toEqual([expect.stringContaining('volume mail')]);
    expect(choose(added, selection)).toMatchObject({
      problems: [],
      notes: [expect.stringContaining('volume mail')],
    });
  });

  it('says if its volumes are of different times', () => {
    const { hours, notes } = choose([...all, backup('db', 8, { project: 'shop' })], { project: 'shop' });
    expect(hours).toEqual([8, 5, 6]);
    expect(notes).toEqual([expect.stringContaining('not backed up together')]);
  });

  it('leaves a volume alone that another project has now', () => {
    expect(choose([...all, backup('db', 8, { project: 'blog' })], { project: 'shop' }).hours).toEqual([5, 6]);
  });

  it('is not mistaken for a volume of its name', () => {
    expect(() => choose(all, { volume: 'shop' })).toThrow('no backup of volume');
  });
});

it('finds what another repository has of a later time, or has alone', () => {
  const own = [backup('db', 1), backup('db', 3), backup('web', 3)];
  const others = [backup('mail', 1), backup('web', 2), backup('db', 4)];
  const newer = (selection: Partial<Selection>) =>
    newerBackups(own, others, { ids: [], ...selection }).map(({ name }) => name);
  expect(newer({})).toEqual(['mail', 'db']);
  expect(newer({ atMs: hour(3) })).toEqual(['mail']);
  expect(newer({ volume: 'web' })).toEqual([]);
});

it('takes a whole project from the repository with the complete run, although the other has begun a later one', () => {
  const run = (at: number, ...names: string[]) =>
    names.map((name) =>
      backup(name, at, { project: 'shop', health: 'working', type: name === 'shop' ? 'project' : 'volume' }),
    );
  const complete = run(5, 'db', 'files', 'shop');
  const cutShort = [...run(1, 'db', 'files', 'shop'), ...run(6, 'db')];
  expect(newerBackups(complete, cutShort, { ids: [] })).toEqual([]);
  expect(newerBackups(complete, cutShort, { ids: [], project: 'shop' })).toEqual([]);
  expect(newerBackups(cutShort, complete, { ids: [] })).toEqual(complete);
});

describe('two projects with one name', () => {
  const directory = (at: number, lineage: string) =>
    backup('shop_data', at, { type: 'directory', project: 'shop', lineage });
  const restore = (all: Backup[]) =>
    choose([...withoutForeignProjects(all, 'shop', 'own')], { project: 'shop' });

  it('each get their own backups if they run side by side', () => {
    const all = [directory(1, 'other'), directory(2, 'own'), directory(3, 'other')];
    expect(withoutForeignProjects(all, 'shop', 'own')).toEqual([all[1]]);
  });

  it('make the user choose if the present one may be an empty successor', () => {
    expect(() => restore([directory(1, 'lost'), directory(2, 'own')])).toThrow('different volumes');
  });
});
