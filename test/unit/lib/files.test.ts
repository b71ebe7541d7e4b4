import { mkdtempSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { type FileHandle, open } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import { removeUnfinished, writeFileAtomic } from '../../../src/lib/files.js';

let directory: string;
let file: string;

beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'atomic-'));
  file = join(directory, 'record');
  writeFileSync(file, 'old');
});

afterEach(() => {
  vi.restoreAllMocks();
  rmSync(directory, { recursive: true });
});

/** Records the content of the file, and the size of the unfinished one, at each flush. */
async function watchFlushes(): Promise<string[]> {
  const handle = await open(directory);
  const prototype = Object.getPrototypeOf(handle) as FileHandle;
  await handle.close();
  const seen: string[] = [];
  // oxlint-disable-next-line typescript/unbound-method -- called below with its own handle
  const { sync } = prototype;
  vi.spyOn(prototype, 'sync').mockImplementation(function (this: FileHandle) {
    const unfinished = readdirSync(directory).find((name) => name.endsWith('.tmp'));
    const size = unfinished === undefined ? 'none' : String(statSync(join(directory, unfinished)).size);
    seen.push(`${readFileSync(file, 'utf8')}, unfinished: ${size}`);
    return sync.call(this);
  });
  return seen;
}

it('flushes the content before the rename, and the directory after the rename', async () => {
  const flushes = await watchFlushes();
  await writeFileAtomic(file, 'new content');
  expect(flushes).toEqual(['old, unfinished: 11', 'new content, unfinished: none']);
  expect(statSync(file).mode & 0o777).toBe(0o600);
});

it('keeps the old content, and no unfinished file, when the new content cannot be written', async () => {
  const broken = (function* () {
    yield Buffer.from('half');
    throw new Error('no more');
  })();
  await expect(writeFileAtomic(file, broken)).rejects.toThrow('no more');
  expect(readdirSync(directory)).toEqual(['record']);
  expect(readFileSync(file, 'utf8')).toBe('old');
});

it('removes only the unfinished files of a process that died', async () => {
  for (const name of ['record.0123abcd.tmp', 'mine.tmp', 'record.0123abcd'])
    writeFileSync(join(directory, name), '');
  await removeUnfinished(directory);
  await removeUnfinished(join(directory, 'none'));
  expect(readdirSync(directory).toSorted()).toEqual(['mine.tmp', 'record', 'record.0123abcd']);
});
