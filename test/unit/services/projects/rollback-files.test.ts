import { execFileSync } from 'node:child_process';
import * as fs from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, expect, it } from 'vitest';
import type { SavedFile } from '../../../../src/dataplane/user-files/shapes.js';
import { restoreHere } from '../../../../src/services/projects/rollback/files.js';
import { localRules } from '../../../../src/dataplane/user-files/open-path.js';
import { readSavedFile } from '../../../../src/dataplane/user-files/saved-files.js';
import { realDisk } from '../../../fakes/real-disk.js';
import { ctx } from '../../../fakes/volume-host.js';

let directory: string;
const at = (name: string) => join(directory, name);
const write = (name: string, text = '') => {
  fs.writeFileSync(at(name), text);
};

const readFiles = (paths: readonly string[]) =>
  Promise.all(paths.map(async (file) => (await readSavedFile(file, 2 ** 21, localRules()))!));
const restore = async (files: SavedFile[], newer?: SavedFile[]) =>
  restoreHere(ctx, realDisk(), { files, newer: newer ?? (await readFiles(files.map(({ path }) => path))) });
const ALL_WELL = { problems: [], setAside: [] };

beforeEach(() => {
  directory = fs.realpathSync(fs.mkdtempSync(join(tmpdir(), 'project-')));
});
afterEach(() => {
  fs.rmSync(directory, { recursive: true });
});

it('restores content, mode and deleted directories, and deletes what did not exist', async () => {
  fs.mkdirSync(at('conf'));
  for (const name of ['same', 'edited', 'conf/deleted']) write(name, `old ${name}`);
  fs.chmodSync(at('edited'), 0o640);
  const saved = await readFiles(['same', 'edited', 'conf/deleted', 'added', 'never'].map(at));
  fs.rmSync(at('conf'), { recursive: true });
  for (const name of ['edited', 'added']) write(name, 'new');
  fs.chmodSync(at('edited'), 0o666);
  expect(await restore(saved)).toEqual(ALL_WELL);
  expect(await readFiles(saved.map(({ path }) => path))).toEqual(saved);
});

it('writes through a link that is still the same, and never through another one', async () => {
  for (const name of ['real', 'plain', 'victim']) write(name, name);
  fs.symlinkSync('real', at('link'));
  const saved = await readFiles([at('plain'), at('link')]);
  write('real', 'new');
  fs.rmSync(at('plain'));
  fs.symlinkSync('victim', at('plain'));
  const { problems } = await restore(saved);
  expect(problems).toEqual([expect.stringContaining('a symbolic link has changed')]);
  expect(['real', 'victim'].map((name) => fs.readFileSync(at(name), 'utf8'))).toEqual(['real', 'victim']);
  expect(fs.readlinkSync(at('link'))).toBe('real');
});

it('deletes a link that the update has added, but nothing behind a link', async () => {
  for (const name of ['conf', 'etc']) fs.mkdirSync(at(name));
  write('etc/passwd');
  const saved = await readFiles([at('conf/passwd'), at('.env')]);
  fs.rmdirSync(at('conf'));
  fs.symlinkSync('etc', at('conf'));
  fs.symlinkSync('etc/passwd', at('.env'));
  expect(await restore(saved)).toEqual({
    setAside: [],
    problems: [expect.stringContaining('a symbolic link has changed')],
  });
  expect(fs.readdirSync(directory).toSorted()).toEqual(['conf', 'etc']);
  expect(fs.readdirSync(at('etc'))).toEqual(['passwd']);
});

it('gives a deleted directory its owner and mode, because they may be all that protects a password', async () => {
  fs.mkdirSync(at('deep/private'), { recursive: true });
  write('deep/private/db.env');
  const uid = process.getuid?.() === 0 ? 1234 : fs.statSync(directory).uid;
  fs.chownSync(at('deep/private'), uid, -1);
  fs.chmodSync(at('deep/private'), 0o700);
  const saved = await readFiles([at('deep/private/db.env')]);
  fs.rmSync(at('deep'), { recursive: true });
  await restore(saved);
  expect(fs.statSync(at('deep/private'))).toMatchObject({ uid, mode: fs.constants.S_IFDIR | 0o700 });
});

it('replaces the empty directory that Docker creates for a mounted file that is missing', async () => {
  write('.env', 'old');
  const saved = await readFiles([at('.env')]);
  fs.rmSync(at('.env'));
  fs.mkdirSync(at('.env'));
  expect(await restore(saved)).toEqual(ALL_WELL);
  expect(fs.readFileSync(at('.env'), 'utf8')).toBe('old');
});

it('leaves pipes and directories alone', async () => {
  execFileSync('mkfifo', [at('pipe')]);
  fs.mkdirSync(at('.env'));
  expect(await restore(await readFiles([at('pipe'), at('.env')]))).toEqual(ALL_WELL);
  expect(fs.readdirSync(directory).toSorted()).toEqual(['.env', 'pipe']);
});

it('sets a version aside that no snapshot has, and has nothing to do when it is repeated', async () => {
  const paths = ['added', 'edited', 'kept'].map(at);
  for (const name of ['edited', 'kept']) write(name, 'old');
  const saved = await readFiles(paths);
  for (const name of ['edited', 'kept']) write(name, 'new');
  const newer = await readFiles(paths);
  for (const name of ['added', 'edited']) write(name, `latest ${name}`);
  expect(await restore(saved, newer)).toEqual({ problems: [], setAside: paths.slice(0, 2) });
  expect(await restore(saved, newer)).toEqual(ALL_WELL);
  const found = fs.readdirSync(directory).toSorted();
  expect(found.map((name) => [name.replace(/-[\d-]+$/, ''), fs.readFileSync(at(name), 'utf8')])).toEqual([
    ['added.before-restore', 'latest added'],
    ['edited', 'old'],
    ['edited.before-restore', 'latest edited'],
    ['kept', 'old'],
  ]);
});

it('replaces a hard link, and leaves its other name as it is', async () => {
  for (const name of ['.env', 'victim']) write(name, name);
  const saved = await readFiles([at('.env')]);
  fs.rmSync(at('.env'));
  fs.linkSync(at('victim'), at('.env'));
  await restore(saved);
  expect(['.env', 'victim'].map((name) => fs.readFileSync(at(name), 'utf8'))).toEqual(['.env', 'victim']);
});
