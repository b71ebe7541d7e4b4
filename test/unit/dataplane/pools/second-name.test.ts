/**
 * The second name of a backing file on a host that uses its own volume, and what happens to it after the last
 * use.
 */
import {
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { beforeEach, expect, it, onTestFinished } from 'vitest';
import { createHostPaths, type HostPaths } from '../../../../src/dataplane/host-paths.js';
import {
  holdFile,
  identifyBacking,
  isUsedBy,
  markOutdated,
  rejectReplaced,
  releaseFile,
  removeSecondName,
} from '../../../../src/dataplane/pools/file/identity.js';
import { backingFile } from '../../../../src/dataplane/pools/file/layout.js';
import { findInTrash, moveToTrash } from '../../../../src/dataplane/pools/file/trash.js';

const replica = { pool: 'default', volumeId: 'v111111111' };

let paths: HostPaths;
let file: string;
/** The second name of the file that containers use, and its identity. */
let used: string;
let identity: string;

beforeEach(async () => {
  const root = mkdtempSync(join(tmpdir(), 'names-'));
  onTestFinished(() => {
    rmSync(root, { recursive: true });
  });
  paths = createHostPaths(root, '/mnt');
  file = paths.view(backingFile(paths, replica));
  mkdirSync(dirname(file), { recursive: true });
  writeFileSync(file, 'rows');
  used = await holdFile(paths, replica);
  identity = (await identifyBacking(paths, replica))!;
});

function replaceFile(): void {
  writeFileSync(`${file}.new`, 'backup');
  renameSync(`${file}.new`, file);
}

/** Puts a copy in the place of the directory, and returns where the original is. */
function replaceDirectory(): string {
  const aside = `${dirname(file)}.aside`;
  renameSync(dirname(file), aside);
  mkdirSync(dirname(file));
  writeFileSync(file, 'backup');
  return aside;
}

it('ends with the last use', async () => {
  expect(await isUsedBy(paths, replica, identity)).toBe(true);
  await rejectReplaced(paths, replica, identity);
  await releaseFile(paths, replica, identity);
  expect(readdirSync(dirname(file))).toEqual(['disk.img']);
});

it('stays if the backing file was replaced, and the next user is refused', async () => {
  replaceFile();
  expect(await isUsedBy(paths, replica, identity)).toBe(false);
  await releaseFile(paths, replica, identity);
  await removeSecondName(paths, replica);
  expect(readFileSync(used, 'utf8')).toBe('rows');
  await expect(rejectReplaced(paths, replica)).rejects.toThrow(`ln -f`);
});

it('stays if the backing file was deleted, and counts as data in the trash', async () => {
  rmSync(file);
  await releaseFile(paths, replica, identity);
  await removeSecondName(paths, replica);
  await moveToTrash(paths, replica, '{}');
  expect(await findInTrash(paths, replica)).toMatchObject({ hasData: true });
});

it('is lost with its directory, so the last user marks the copy as outdated', async () => {
  replaceDirectory();
  await releaseFile(paths, replica, identity);
  await expect(rejectReplaced(paths, replica)).rejects.toThrow('lacks the last writes');
});

it('gives no mark to the file in use, and takes it from that file when it is back', async () => {
  await markOutdated(paths, replica, identity);
  await rejectReplaced(paths, replica);
  const aside = replaceDirectory();
  await markOutdated(paths, replica, identity);
  await expect(rejectReplaced(paths, replica)).rejects.toThrow('lacks the last writes');
  renameSync(join(aside, 'disk.img'), file);
  await releaseFile(paths, replica, identity);
  await rejectReplaced(paths, replica);
});

it('a mark counts even if a full pool had no room for its content', async () => {
  writeFileSync(join(dirname(file), 'overwritten'), '');
  await expect(rejectReplaced(paths, replica)).rejects.toThrow('another program has written');
});
