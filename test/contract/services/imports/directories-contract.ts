/** What `Directories` must do for an import. See directories.test.ts for the adapters that pass it. */
import { beforeEach, describe, expect, it } from 'vitest';
import type { Ctx } from '../../../../src/context.js';
import type { CopyPair, Directories } from '../../../../src/services/imports/directories.js';

/** A host on which each directory has one file with a text, or no file if the text is empty. */
export interface DirectoriesUnderTest {
  readonly directories: Directories;
  /** Returns the directory of a local volume. Its parent exists. */
  pathOf(volume: string): string;
  /** The empty directory of the new volume. */
  readonly copy: string;
  /** Puts a new directory at a path. */
  make(directory: string, text: string): void;
  write(directory: string, text: string): void;
  /** Changes the text to upper case, but keeps the size and the time of its file. */
  changeUnnoticed(directory: string): void;
  /** Null if the directory does not exist. */
  read(directory: string): string | null;
}

export function describeDirectories(title: string, ctx: Ctx, start: () => DirectoriesUnderTest): void {
  describe(`Directories ${title}`, () => {
    let host: DirectoriesUnderTest;
    let directories: Directories;
    let from: string;
    let to: string;

    beforeEach(() => {
      host = start();
      ({ directories } = host);
      [from, to] = [host.pathOf('db'), host.pathOf('db-original')];
    });

    async function copyOf(text: string): Promise<CopyPair> {
      host.make(from, text);
      const { identity } = (await directories.inspect(ctx, from))!;
      const pair = { from: { directory: from, identity, volume: undefined }, to: host.copy };
      await directories.copy(ctx, pair, 'times', () => undefined);
      return pair;
    }
    const twice = (step: () => Promise<void>) => step().then(step);
    const both = () => ({ from: host.read(from), to: host.read(to) });

    it('tells a missing directory, an empty one and one with files apart', async () => {
      expect(await directories.inspect(ctx, from)).toBeNull();
      await expect(directories.measure(ctx, from)).rejects.toMatchObject({ code: 'not_found' });
      host.make(from, '');
      expect(await directories.inspect(ctx, from)).toMatchObject({ isEmpty: true, mounts: [] });
      host.write(from, 'rows');
      expect(await directories.inspect(ctx, from)).toMatchObject({ isEmpty: false });
      expect((await directories.measure(ctx, from)).bytes).toBeGreaterThanOrEqual('rows'.length);
    });

    it('finds and copies a change that keeps the size, and deletes what the origin no longer has', async () => {
      const pair = await copyOf('rows');
      expect(await directories.compare(ctx, pair, 'contents')).toBeNull();
      host.write(from, 'cols');
      expect(await directories.compare(ctx, pair, 'times')).not.toBeNull();
      expect(host.read(host.copy)).toBe('rows');
      await directories.copy(ctx, pair, 'times', () => undefined);
      expect(host.read(host.copy)).toBe('cols');
      host.write(from, '');
      expect(await directories.compare(ctx, pair, 'times')).not.toBeNull();
      await directories.copy(ctx, pair, 'times', () => undefined);
      expect(host.read(host.copy)).toBe('');
    });

    it('finds and copies a change that keeps the size and the time only by contents', async () => {
      const pair = await copyOf('rows');
      host.changeUnnoticed(from);
      expect(await directories.compare(ctx, pair, 'times')).toBeNull();
      expect(await directories.compare(ctx, pair, 'contents')).toBe('file');
      await directories.copy(ctx, pair, 'contents', () => undefined);
      expect(host.read(host.copy)).toBe('ROWS');
    });

    it('neither copies nor compares another directory in the place of the origin', async () => {
      const pair = await copyOf('rows');
      host.make(from, '');
      const notFound = { code: 'not_found' };
      await expect(directories.copy(ctx, pair, 'times', () => undefined)).rejects.toMatchObject(notFound);
      await expect(directories.compare(ctx, pair, 'times')).rejects.toMatchObject(notFound);
      expect(host.read(host.copy)).toBe('rows');
    });

    it('sets a directory aside and puts it back with its identity, also when each call is repeated', async () => {
      host.make(from, 'rows');
      host.make(to, '');
      const original = await directories.inspect(ctx, from);
      await directories.setAside(ctx, { from, to });
      await directories.setAside(ctx, { from, to });
      expect(both()).toEqual({ from: null, to: 'rows' });
      expect(await directories.inspect(ctx, to)).toEqual(original);
      expect(await directories.putBack(ctx, { from, to })).toBe(true);
      expect(await directories.putBack(ctx, { from, to })).toBe(true);
      expect(both()).toEqual({ from: 'rows', to: null });
    });

    it('compares the bytes of a file that has changed since a time, also if its size and time are the same', async () => {
      const pair = await copyOf('rows');
      const changedSince = Date.now() - 1000;
      expect(await directories.compare(ctx, pair, { changedSince })).toBeNull();
      host.changeUnnoticed(from);
      await directories.flush(ctx, from);
      expect(await directories.hasChanged(ctx, pair, changedSince)).toBe(true);
      expect(await directories.compare(ctx, pair, { changedSince })).not.toBeNull();
    });

    it('follows a directory that is set aside during a series, and takes no other one for it', async () => {
      const pair = await copyOf('rows');
      await directories.inSeries(ctx, { read: [from], written: [host.copy], renamed: from }, async () => {
        await directories.setAside(ctx, { from, to });
        host.make(from, 'other');
        host.write(to, 'last words');
        await expect(directories.compare(ctx, pair, 'times')).rejects.toMatchObject({ code: 'not_found' });
        await directories.copy(
          ctx,
          { ...pair, from: { ...pair.from, directory: to } },
          'times',
          () => undefined,
        );
      });
      expect(host.read(host.copy)).toBe('last words');
    });

    it('does the work of a series once, also if a directory is missing or the work fails', async () => {
      host.make(from, 'rows');
      for (const read of [[from], [from, to]]) {
        const found: unknown[] = [];
        const work = async () => {
          found.push(await directories.inspect(ctx, from));
          await directories.measure(ctx, to);
        };
        await expect(directories.inSeries(ctx, { read }, work)).rejects.toMatchObject({ code: 'not_found' });
        expect(found).toMatchObject([{ isEmpty: false }]);
      }
    });

    it('hides a directory, and puts another one in its place, also if each step is repeated', async () => {
      const [former, staging] = [`${from}.hidden/db`, `${from}.staging`];
      host.make(from, 'rows');
      await twice(() => directories.hide(ctx, { from, to: former }));
      expect([host.read(from), host.read(former)]).toEqual([null, 'rows']);
      host.make(from, '');
      await directories.hide(ctx, { from, to: former });
      expect([host.read(from), host.read(former)]).toEqual(['', 'rows']);
      await twice(() => directories.create(ctx, staging));
      host.write(staging, 'newer');
      await twice(() => directories.rename(ctx, { from: staging, to: from }));
      await directories.discard(ctx, former);
      expect([from, former, staging].map((one) => host.read(one))).toEqual(['newer', null, null]);
    });

    it('never replaces a directory that has files', async () => {
      host.make(from, 'new');
      host.make(to, 'old');
      await expect(directories.rename(ctx, { from, to })).rejects.toMatchObject({ code: 'conflict' });
      await expect(directories.setAside(ctx, { from, to })).rejects.toMatchObject({ code: 'conflict' });
      await expect(directories.putBack(ctx, { from, to })).rejects.toMatchObject({ code: 'conflict' });
      expect(both()).toEqual({ from: 'new', to: 'old' });
    });

    it.each([
      { from: 'rows', to: '' },
      { from: '', to: 'rows' },
    ])('puts the directory with the files back if the other one is empty: %j', async (texts) => {
      host.make(from, texts.from);
      host.make(to, texts.to);
      expect(await directories.putBack(ctx, { from, to })).toBe(true);
      expect(both()).toEqual({ from: 'rows', to: null });
    });

    it('says that it has put nothing back if neither directory exists', async () => {
      expect(await directories.putBack(ctx, { from, to })).toBe(false);
    });
  });
}
