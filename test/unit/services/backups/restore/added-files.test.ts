/** Whoever has the password adds snapshots to a repository, so that a restore misses the real backups. */
import { describe, expect, it, vi } from 'vitest';
import type { Backup, ProjectDescription } from '../../../../../src/services/backups/format.js';
import { RepositoryError } from '../../../../../src/services/backups/restic/restic.js';
import { chooseBackups, type Selection } from '../../../../../src/services/backups/restore/choice.js';
import { findCandidates } from '../../../../../src/services/backups/restore/candidates.js';
import { fakeRepository, FakeRestic } from '../../../../fakes/services/backups/restic.js';
import { ctx } from '../../../../fakes/volume-host.js';

/** Its ID is the word, filled with zeros. */
function backup(word: string, name: string, hour: number, fields: Partial<Backup> = {}): Backup {
  const time = new Date(Date.UTC(2026, 11, 24, hour)).toISOString();
  const sizes = { sizeBytes: 1024, fileCount: 2, addedBytes: 0 };
  const identity = { type: 'volume', name, lineage: name, run: 'monday', kind: 'manual' } as const;
  return { ...identity, project: 'shop', id: word.padEnd(64, '0'), time, ...sizes, ...fields };
}

const db = backup('db', 'db', 1);
const uploads = backup('uploads', 'uploads', 2, { type: 'directory' });
const files = backup('files', 'shop', 3, { type: 'project' });
const real = [db, uploads, files];
const forge = (original: Backup, fields: Partial<Backup> = {}) => ({
  ...backup(`forged-${original.name}`, original.name, 9, { type: original.type }),
  ...fields,
});
const marked = (one: Backup): Backup => ({ ...one, incomplete: 'marked' });

const description: ProjectDescription = {
  schema: 1,
  name: 'shop',
  host: 'web1',
  configuration: {
    source: { directory: '/srv/shop', files: [], envFiles: [] },
    files: [],
    services: null,
    volumes: ['db', 'mail'],
  },
  images: [],
  volumes: ['db'],
  backups: [db.id, uploads.id],
};

function repositoryWith(backups: readonly Backup[], fields: Partial<ProjectDescription> = {}): FakeRestic {
  const restic = new FakeRestic();
  const saved = { '/openebs/project.json': JSON.stringify({ ...description, ...fields }) };
  restic.stored = backups.map((one) => ({ repository: 'main', backup: one, data: {}, files: saved }));
  return restic;
}

async function choose(repository: readonly Backup[] | FakeRestic, wanted: Partial<Selection>) {
  const restic = repository instanceof FakeRestic ? repository : repositoryWith(repository);
  const selection = { ids: [], ...wanted };
  const { backups, ids } = await findCandidates(ctx, restic, fakeRepository(), selection);
  const inventory = { repository: 'main', backups, nowMs: Date.UTC(2027, 0), presentOf: () => undefined };
  const { directories, notes, problems, projects, volumes } = chooseBackups(inventory, { ...selection, ids });
  const words = [...volumes, ...directories, ...projects].map(({ id }) => id.replace(/0+$/, ''));
  return { words: words.join(' '), notes, problems };
}

describe.each<[string, Backup[]]>([
  ['marks', real.map(marked)],
  ['newer copies', [...real, ...real.map((one) => forge(one))]],
  ['copies with the same time', [...real, ...real.map((one) => forge(one, { time: one.time }))]],
  ['a later run', [...real, ...real.map((one) => forge(one, { run: 'later', sequence: 99 }))]],
  ['a run in the future', [...real, ...real.map((one) => forge(one, { time: '9999-01-01T00:00:00.000Z' }))]],
  ['an older lineage', [...real, forge(db, { lineage: 'other', time: '2020-01-01T00:00:00.000Z' })]],
  ['another type', [...real, forge(db, { type: 'directory' }), forge(uploads, { type: 'volume' })]],
  ['another project', [...real, forge(db, { project: 'blog' })]],
  ['further volumes', [...real, backup('extra', 'extra', 9), backup('rival', 'extra', 9, { lineage: 'x' })]],
])('in spite of %s', (_title, all) => {
  it('the ID of a volume restores that backup', async () => {
    expect(await choose(all, { volume: 'db', ids: ['db'] })).toMatchObject({ words: 'db', problems: [] });
  });

  it("the ID of a project's files restores the backups that were made with them", async () => {
    expect(await choose(all, { project: 'shop', ids: ['files'] })).toMatchObject({
      words: 'db uploads files',
      problems: [],
    });
  });
});

describe('an ID', () => {
  it.each(['too many backups', 'failed'] as const)('works without the list: %s', async (problem) => {
    const restic = repositoryWith(real);
    const listAll = restic.listAll.bind(restic);
    vi.spyOn(restic, 'listAll').mockImplementation((caller, repository, ids = []) =>
      ids.length > 0
        ? listAll(caller, repository, ids)
        : Promise.reject(new RepositoryError(problem, 'no list')),
    );
    expect((await choose(restic, { project: 'shop', ids: ['files'] })).words).toBe('db uploads files');
    await expect(choose(restic, { project: 'shop' })).rejects.toMatchObject({ problem });
  });

  it("of a volume wins over the one that the project's files name", async () => {
    const earlier = backup('earlier', 'db', 0, { run: 'sunday' });
    for (const ids of [
      ['files', 'earlier'],
      ['earlier', 'files'],
    ])
      expect((await choose([earlier, ...real], { project: 'shop', ids })).words).toBe(
        'earlier uploads files',
      );
  });

  it('does not guess between two backups of a volume that claim its run', async () => {
    const choice = choose([...real, forge(uploads)], { project: 'shop', ids: ['db'] });
    await expect(choice).rejects.toMatchObject({ code: 'conflict' });
    await expect(choice).rejects.toThrow(new RegExp(`${uploads.id}[^]*${forge(uploads).id}`));
    const ofFiles = choose([...real, forge(files)], { project: 'shop', ids: ['db'] });
    await expect(ofFiles).rejects.toMatchObject({ code: 'conflict' });
  });

  it('that begins two IDs is rejected with both in full', async () => {
    const twin = forge(db, { id: 'db'.padEnd(64, '1') });
    await expect(choose([db, twin], { volume: 'db', ids: ['db'] })).rejects.toThrow(`${db.id}, ${twin.id}`);
    expect((await choose([db, twin], { volume: 'db', ids: [db.id] })).words).toBe('db');
  });

  it('says which volume of the project it does not cover', async () => {
    const mail = backup('mail', 'mail', 0, { run: 'sunday' });
    const { notes, words } = await choose([mail, ...real], { project: 'shop', ids: ['files'] });
    expect(words).toBe('db mail uploads files');
    expect(notes).toContainEqual(expect.stringContaining('no ID names a backup of mail'));
  });

  it.each([1, 2])("of a project's files ignores %i backups that only claim its run", async (count) => {
    const mail = backup('mail', 'mail', 0, { run: 'sunday' });
    const forged = [backup('first', 'mail', 0), backup('second', 'mail', 0)].slice(0, count);
    const { notes, words } = await choose([...forged, mail, ...real], { project: 'shop', ids: ['files'] });
    expect(words).toBe('db mail uploads files');
    expect(notes).toContainEqual(expect.stringContaining('no ID names a backup of mail'));
  });

  it.each([
    ['is left out', { kind: 'volume', isLeftOut: true }],
    ['belongs to another project', { kind: 'borrowed volume', isLeftOut: false }],
  ] as const)("of a project's files restores no volume that %s", async (_title, fields) => {
    const place = { source: 'mail', key: 'mail', mounts: [], stopsForBackup: false, ...fields };
    const all = [...real, backup('mail', 'mail', 9, { run: 'later' })];
    const { words } = await choose(repositoryWith(all, { places: [place] }), {
      project: 'shop',
      ids: ['files'],
    });
    expect(words).toBe('db uploads files');
  });

  it('of a project without Compose files wins over a backup that has some', async () => {
    const all = [db, uploads, { ...files, fileCount: 1 }, forge(files, { run: 'later' })];
    expect((await choose(all, { project: 'shop', ids: ['files'] })).words).toBe('db uploads files');
  });

  it('restores a backup that lacks files only if it names that one, and warns', async () => {
    const all = [db, { ...uploads, incomplete: 'lacks files' as const }];
    expect((await choose(all, { project: 'shop', ids: ['db'] })).words).toBe('db');
    expect(await choose(all, { volume: 'uploads', ids: ['uploads'] })).toMatchObject({
      words: 'uploads',
      notes: [expect.stringContaining('lacks files')],
    });
  });
});

describe('without an ID, a restore skips marked backups', () => {
  const ALL: unknown = expect.stringContaining('backup ls --all');

  it('and says so if one is newer than its choice', async () => {
    const earlier = backup('earlier', 'db', 0, { run: 'sunday' });
    expect(await choose([earlier, marked(db)], { volume: 'db' })).toEqual({
      words: 'earlier',
      notes: [ALL],
      problems: [],
    });
    expect((await choose([marked(earlier), db], { volume: 'db' })).notes).toEqual([]);
    const atMs = Date.parse(earlier.time);
    expect((await choose([earlier, marked(db)], { volume: 'db', atMs })).notes).toEqual([]);
  });

  it('and fails if a volume has no other', async () => {
    await expect(choose([marked(db)], { volume: 'db' })).rejects.toThrow('backup ls --all');
    expect(await choose([marked(db), uploads], {})).toMatchObject({ words: 'uploads', problems: [ALL] });
  });
});
