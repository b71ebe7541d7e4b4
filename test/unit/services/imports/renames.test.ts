/** The renames of users' directories, below a temporary directory that stands for the root of the host. */
import fs from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, expect, it } from 'vitest';
import { hidingPlaceOf, makeHidingPlace, renameDirectory } from '../../../../src/services/imports/renames.js';

const PLACE = '/var/lib/openebs-originals';
const pair = { from: '/srv/db', to: '/srv/other' };

let root: string;

beforeEach(() => {
  root = fs.mkdtempSync(join(tmpdir(), 'renames-'));
  for (const directory of ['var/lib', 'srv']) fs.mkdirSync(join(root, directory), { recursive: true });
});
afterEach(() => {
  fs.rmSync(root, { recursive: true });
});

/** Null stands for no directory. */
function make(directory: string, files: readonly string[] | null): void {
  if (files !== null) fs.mkdirSync(join(root, directory));
  for (const file of files ?? []) fs.writeFileSync(join(root, directory, file), '');
}

const filesIn = (directory: string) =>
  fs.existsSync(join(root, directory)) ? fs.readdirSync(join(root, directory)).toSorted() : null;

it('hides originals where only root can enter, and where git and backup programs skip them', async () => {
  expect(await hidingPlaceOf('/srv/db', root)).toBe(PLACE);
  expect(filesIn(PLACE)).toBeNull();
  await makeHidingPlace(PLACE, root);
  await makeHidingPlace(PLACE, root);
  expect(fs.statSync(join(root, PLACE)).mode & 0o777).toBe(0o700);
  expect(filesIn(PLACE)).toEqual(['.gitignore', 'CACHEDIR.TAG']);
});

it('hides an original at the top of its own file system', async () => {
  expect(await hidingPlaceOf('/proc/sys/kernel', '/')).toBe('/proc/.openebs-originals');
});

it('refuses a hiding place that others can enter, or that is a link', async () => {
  make(PLACE, []);
  fs.chmodSync(join(root, PLACE), 0o750);
  await expect(makeHidingPlace(PLACE, root)).rejects.toMatchObject({ code: 'conflict' });
  fs.chmodSync(join(root, PLACE), 0o700);
  fs.symlinkSync(join(root, PLACE), join(root, 'srv/link'));
  await expect(makeHidingPlace('/srv/link', root)).rejects.toMatchObject({ code: 'conflict' });
  expect(filesIn(PLACE)).toEqual([]);
});

it.each([
  { ifTaken: 'skip', from: ['rows'], to: null, after: [null, ['rows']] },
  { ifTaken: 'skip', from: [], to: ['rows'], after: [[], ['rows']] },
  { ifTaken: 'replace', from: ['rows'], to: [], after: [null, ['rows']] },
  { ifTaken: 'replace', from: null, to: ['rows'], after: [null, ['rows']] },
] as const)('renames $from to $to with $ifTaken', async ({ after, from, ifTaken, to }) => {
  make(pair.from, from);
  make(pair.to, to);
  await renameDirectory(pair, ifTaken, root);
  expect([filesIn(pair.from), filesIn(pair.to)]).toEqual(after);
});

it('replaces no files, and follows no link in a parent', async () => {
  make(pair.from, ['rows']);
  make(pair.to, ['new']);
  fs.symlinkSync(join(root, 'var'), join(root, 'srv/link'));
  for (const to of [pair.to, '/srv/link/db'])
    await expect(renameDirectory({ ...pair, to }, 'replace', root)).rejects.toMatchObject({
      code: 'conflict',
    });
  expect([filesIn(pair.from), filesIn(pair.to)]).toEqual([['rows'], ['new']]);
});

it('can still make the hiding place after the undo of an import that has hidden nothing', async () => {
  make(pair.from, ['rows']);
  await renameDirectory({ from: `${PLACE}/db`, to: pair.from }, 'replace', root);
  await makeHidingPlace(PLACE, root);
  expect(filesIn(pair.from)).toEqual(['rows']);
});
