/**
 * What `Restic` must do. restic.test.ts runs it with the fake, and campaign/backups/restic-contract.test.ts
 * with the real program.
 */
import { beforeEach, describe, expect, it } from 'vitest';
import { type BackupIdentity, DIRECTORY_FILE, VOLUME_FILE } from '../../../../src/services/backups/format.js';
import {
  type Repository,
  RepositoryError,
  type Restic,
} from '../../../../src/services/backups/restic/restic.js';
import type { Ctx } from '../../../../src/context.js';
import type { FakeFiles } from '../../../fakes/services/backups/restic.js';

/** An empty repository, and the directory of a volume. */
export interface ResticUnderTest {
  readonly restic: Restic;
  readonly repository: Repository;
  readonly dataDirectory: string;
  /** Replaces all files of the volume. Each gets the same time. */
  write(files: FakeFiles): void;
  read(): FakeFiles;
  /** Lets the repository lose what the last backup has added. */
  damageLastBackup(): void;
}

const FILES = { '/top': 'one', '/logs/a': 'two', '/logs/old/b': 'three', '/logs*/c': 'four' };
const IDENTITY: BackupIdentity = {
  type: 'volume',
  name: 'db',
  lineage: 'v111111111',
  run: 'op1',
  upload: '0123456789abcdef',
  kind: 'schedule',
  project: 'shop',
  periods: ['daily', 'weekly'],
  sequence: 7,
  due: '2026-01-02T03:04:05.000Z',
  source: 'v222222222',
};

export function describeRestic(title: string, ctx: Ctx, start: () => Promise<ResticUnderTest>): void {
  describe(`restic ${title}`, () => {
    let world: ResticUnderTest;
    let restic: Restic;
    let repository: Repository;
    let dataDirectory: string;

    beforeEach(async () => {
      world = await start();
      ({ restic, repository, dataDirectory } = world);
    });

    function backUp(data: FakeFiles) {
      world.write(data);
      const files = [{ path: VOLUME_FILE, content: '{"name":"db"}' }];
      return restic.backup(ctx, repository, { identity: IDENTITY, dataDirectory, files });
    }
    const listIds = async () => (await restic.list(ctx, repository)).map(({ id }) => id);

    it('lists each backup with all of its identity, the oldest first', async () => {
      const made = [await backUp(FILES), await backUp({})];
      const listed = await restic.list(ctx, repository);
      expect(listed).toMatchObject(made.map(({ id, sizeBytes }) => ({ ...IDENTITY, id, sizeBytes })));
      expect(listed[0]!.sizeBytes - listed[1]!.sizeBytes).toBe(Object.values(FILES).join('').length);
      expect(listed[0]!.fileCount - listed[1]!.fileCount).toBe(Object.keys(FILES).length);
    });

    it('dates a backup by its snapshot, and lists the state of its project', async () => {
      const takenAt = '2026-01-02T03:04:05.678Z';
      const identity = {
        ...IDENTITY,
        takenAt,
        health: 'broken',
        formerBytes: 12,
        rolledBack: `${takenAt}/${takenAt}`,
      } as const;
      world.write(FILES);
      const made = await restic.backup(ctx, repository, { identity, dataDirectory, files: [] });
      const expected = { ...identity, time: takenAt };
      expect([made, ...(await restic.list(ctx, repository))]).toMatchObject([expected, expected]);
    });

    it('lists all backups, or only those whose IDs begin as it is told', async () => {
      const [first, second, third] = [await backUp(FILES), await backUp({}), await backUp(FILES)];
      const idsOf = async (ids?: string[]) =>
        (await restic.listAll(ctx, repository, ids)).map(({ id }) => id);
      expect(await idsOf()).toEqual([first.id, second.id, third.id]);
      expect(await idsOf([third.id, 'f'.repeat(64), first.id.slice(0, 8)])).toEqual([first.id, third.id]);
    });

    it('restores files whatever their size and time say, and deletes others only on request', async () => {
      const { id } = await backUp(FILES);
      world.write({ '/top': 'ONE', '/new': 'five' });
      await restic.restore(ctx, repository, { id, dataDirectory });
      expect(world.read()).toEqual({ ...FILES, '/new': 'five' });
      await restic.restore(ctx, repository, { id, dataDirectory, deletesOthers: true, verifies: true });
      expect(world.read()).toEqual(FILES);
    });

    it('restores and deletes only below the chosen paths, which are no patterns', async () => {
      const { id } = await backUp(FILES);
      world.write({ '/top': 'newer', '/logs/a': 'newer', '/logs/new': 'kept', '/logs*/new': 'deleted' });
      await restic.restore(ctx, repository, { id, dataDirectory, paths: ['/logs*'], deletesOthers: true });
      expect(world.read()).toEqual({
        '/top': 'newer',
        '/logs/a': 'newer',
        '/logs/new': 'kept',
        '/logs*/c': 'four',
      });
    });

    it('changes nothing without a path, or for a backup that does not exist', async () => {
      const { id } = await backUp(FILES);
      const request = { id, dataDirectory, deletesOthers: true };
      await expect(restic.restore(ctx, repository, { ...request, paths: [] })).rejects.toMatchObject({
        code: 'invalid_argument',
      });
      await expect(restic.restore(ctx, repository, { ...request, id: 'f'.repeat(64) })).rejects.toThrow(
        RepositoryError,
      );
      expect(world.read()).toEqual(FILES);
    });

    it('reads a file up to a limit, and lists the chosen files with what is directly in them', async () => {
      const { id } = await backUp(FILES);
      const read = (path: string, maxBytes: number) =>
        restic.readFile(ctx, repository, { id, path, maxBytes });
      expect(await read(VOLUME_FILE, 100)).toBe('{"name":"db"}');
      await expect(read(VOLUME_FILE, 5)).rejects.toThrow(RepositoryError);
      await expect(read('/openebs/missing', 100)).rejects.toThrow(RepositoryError);
      const entries = await restic.listFiles(ctx, repository, id, ['/logs', '/top', '/missing']);
      expect(entries.toSorted((one, other) => (one.path < other.path ? -1 : 1))).toEqual([
        { path: '/logs', type: 'dir', sizeBytes: 0 },
        { path: '/logs/a', type: 'file', sizeBytes: 3 },
        { path: '/logs/old', type: 'dir', sizeBytes: 0 },
        { path: '/top', type: 'file', sizeBytes: 3 },
      ]);
    });

    it('finds paths in the backups that it is given, and takes them literally', async () => {
      const [first, second] = [await backUp(FILES), await backUp({ '/top': 'newer' })];
      await backUp(FILES);
      const paths = ['/data/top', '/data/logs', '/data/t*'];
      const found = await restic.find(ctx, repository, { ids: [first.id, second.id], paths });
      expect(
        found.map(({ id, path, sizeBytes, type }) => [id, path, type, sizeBytes].join(' ')).toSorted(),
      ).toEqual(
        [
          `${first.id} /data/logs dir 0`,
          `${first.id} /data/top file 3`,
          `${second.id} /data/top file 5`,
        ].toSorted(),
      );
    });

    it('finds lost data also with its cache, names the damaged backup, and deletes none', async () => {
      const [intact, damaged] = [await backUp(FILES), await backUp({ '/top': 'newer' })];
      const check = () => restic.check(ctx, repository, { readsData: false, usesCache: true, locks: false });
      world.damageLastBackup();
      await expect(check()).rejects.toMatchObject({ problem: 'damaged' });
      expect(await restic.repair(ctx, repository)).toEqual([damaged.id.slice(0, 8)]);
      expect(await listIds()).toEqual([intact.id, damaged.id]);
      await restic.forget(ctx, repository, [damaged.id.slice(0, 8)]);
      await check();
    });

    /** The name of the first begins that of the second. */
    function backUpTogether() {
      world.write(FILES);
      const parts = ['app', 'app-2'].map((name, index) => ({
        identity: { ...IDENTITY, type: 'directory', name, sequence: index + 1 } as const,
        live: {
          mount: { source: dataDirectory, target: '/data', isReadOnly: true },
          excludes: index === 0 ? [] : ['/data/logs\\*', 'o*d'],
        },
        files: [{ path: DIRECTORY_FILE, content: name }],
      }));
      return restic.backupTogether(ctx, repository, { parts });
    }

    it('lists, reads and restores each backup of a shared snapshot by itself', async () => {
      const made = await backUpTogether();
      const [first, second] = [made[0]!.id, made[1]!.id];
      expect(await restic.list(ctx, repository)).toMatchObject(
        made.map((one) => ({ ...one, time: expect.any(String) as string })),
      );
      expect(made).toMatchObject([
        { ...IDENTITY, type: 'directory', name: 'app', sequence: 1, sizeBytes: 15, fileCount: 5 },
        { ...IDENTITY, type: 'directory', name: 'app-2', sequence: 2, sizeBytes: 6, fileCount: 3 },
      ]);
      expect(await restic.listAll(ctx, repository, [second])).toMatchObject([{ id: second }]);
      const description = { id: second, path: DIRECTORY_FILE, maxBytes: 100 };
      expect(await restic.readFile(ctx, repository, description)).toBe('app-2');
      const entries = await restic.listFiles(ctx, repository, second, ['/']);
      expect(entries.map(({ path }) => path).toSorted()).toEqual(['/logs', '/top']);
      const found = await restic.find(ctx, repository, {
        ids: [second],
        paths: ['/data/top', '/data/logs*'],
      });
      expect(found).toMatchObject([{ id: second, path: '/data/top', sizeBytes: 3 }]);
      await restic.restore(ctx, repository, { id: second, dataDirectory, deletesOthers: true });
      expect(world.read()).toEqual({ '/top': 'one', '/logs/a': 'two' });
      world.write({ '/new': 'five' });
      await restic.restore(ctx, repository, {
        id: first,
        dataDirectory,
        paths: ['/logs*'],
        deletesOthers: true,
        verifies: true,
      });
      expect(world.read()).toEqual({ '/new': 'five', '/logs*/c': 'four' });
    });

    it('gives each volume of a shared snapshot its own origin', async () => {
      world.write(FILES);
      const takenAt = '2026-01-02T03:04:05.678Z';
      const parts = ['db', 'db-2'].map((name, index) => ({
        identity: {
          ...IDENTITY,
          name,
          lineage: `l${name}`,
          source: `s${name}`,
          sequence: index + 1,
          takenAt,
        },
        dataDirectory,
        files: [{ path: VOLUME_FILE, content: name }],
      }));
      const made = await restic.backupTogether(ctx, repository, { parts });
      const expected = parts.map(({ identity }) => ({
        ...identity,
        time: takenAt,
        sizeBytes: 15,
        fileCount: 5,
      }));
      expect([made, await restic.list(ctx, repository)]).toMatchObject([expected, expected]);
      const { id } = made[1]!;
      expect(await restic.readFile(ctx, repository, { id, path: VOLUME_FILE, maxBytes: 100 })).toBe('db-2');
      world.write({ '/new': 'five' });
      await restic.restore(ctx, repository, { id, dataDirectory, deletesOthers: true, verifies: true });
      expect(world.read()).toEqual(FILES);
    });

    it('removes and invalidates the backups of a shared snapshot only together', async () => {
      const idsOf = async () => (await backUpTogether()).map(({ id }) => id);
      const [first, second, third] = [await idsOf(), await idsOf(), await idsOf()];
      await expect(restic.forget(ctx, repository, [...first, second[0]!])).rejects.toThrow(
        'shares its restic',
      );
      expect(await listIds()).toHaveLength(6);
      await restic.forget(ctx, repository, first);
      expect(await restic.invalidate(ctx, repository, third[1]!)).toBe(true);
      expect(await listIds()).toEqual(second);
    });

    it('removes only the backups that it is given, and a prune leaves the others complete', async () => {
      const [first, kept, third] = [await backUp(FILES), await backUp(FILES), await backUp({})];
      await restic.forget(ctx, repository, []);
      await restic.forget(ctx, repository, [first.id]);
      expect(await restic.invalidate(ctx, repository, third.id)).toBe(true);
      await restic.prune(ctx, repository);
      await restic.awaitUnlocked(ctx, repository);
      expect(await listIds()).toEqual([kept.id]);
      await restic.check(ctx, repository, { readsData: true, locks: true });
      await restic.restore(ctx, repository, { id: kept.id, dataDirectory });
      expect(world.read()).toEqual(FILES);
    });
  });
}
