/** GNU tar stands for the engine. */
import { execFileSync } from 'node:child_process';
import { mkdirSync, mkdtempSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, expect, it } from 'vitest';
import { readEntries, readFilesAndLinks, readTar, writeEntries, writeTar } from '../../../src/docker/tar.js';

const DAMAGED = { code: 'conflict' };
const LONG = `größe-${'x'.repeat(150)}`;
let directory: string;

beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'tar-'));
});

afterEach(() => {
  rmSync(directory, { recursive: true });
});

const pack = (...args: string[]) => execFileSync('tar', ['-cC', directory, ...args]);
const listing = (input: Buffer) => execFileSync('tar', ['-tv', '--numeric-owner'], { input }).toString();

it.each(['pax', 'gnu'])('reads long names, large files and links in the format %s', async (format) => {
  const content = 'a'.repeat(100_000);
  writeFileSync(join(directory, LONG), content);
  symlinkSync(LONG, join(directory, 'link'));
  execFileSync('mkfifo', [join(directory, 'pipe')]);
  expect(await readFilesAndLinks(pack(`--format=${format}`, LONG, 'pipe', 'link'))).toEqual([
    { name: LONG, content },
    { name: 'link', target: LONG },
  ]);
});

it('writes what it and tar can read', async () => {
  const entries = [
    { name: `a/${LONG}`, content: 'größe'.repeat(10_000) },
    { name: 'empty', content: '' },
    { name: 'link', target: 'removed' },
  ];
  expect(await readFilesAndLinks(writeTar(entries))).toEqual(entries);
  expect(listing(writeTar(entries))).toMatch(/^-rw-r--r-- 0\/0 .*\n.* empty\n.* link -> removed\n$/);
});

it('keeps the mode and a large owner of a directory', async () => {
  mkdirSync(join(directory, 'secret'));
  const archive = pack('--format=pax', '--mode=0', '--owner=1000000', '--group=200000000', 'secret');
  expect(listing(writeEntries(await readEntries(archive)))).toMatch(
    /^d--------- 1000000\/200000000 .* secret\/\n$/,
  );
});

it.each([100, 512, 600])('rejects an archive that ends after %i bytes', async (length) => {
  const archive = writeTar([{ name: 'file', content: 'a'.repeat(1000) }]);
  await expect(readTar(archive.subarray(0, length))).rejects.toMatchObject(DAMAGED);
});

it('rejects a header with a wrong checksum', async () => {
  const archive = writeTar([{ name: 'file', content: 'a' }]).fill('x', 0, 1);
  await expect(readTar(archive)).rejects.toMatchObject(DAMAGED);
});

it.each(['-512', '99999999999'])('rejects a size of %s', async (size) => {
  writeFileSync(join(directory, 'file'), 'a');
  const archive = pack('--format=pax', `--pax-option=sizf:=${size}`, 'file');
  archive.write('size', archive.indexOf('sizf'));
  await expect(readTar(archive)).rejects.toMatchObject(DAMAGED);
});

it.each([0, 1])('rejects an extended header whose size is no number, after %i files', async (count) => {
  const files = Array.from({ length: count }, () => ({ name: 'file', content: 'a' }));
  const archive = writeTar([...files, { name: LONG, content: 'a' }]);
  const header = archive.subarray(1024 * count, 1024 * count + 512);
  // The size, and then the checksum, which counts its own field as spaces.
  header.fill('z', 124, 135).fill(' ', 148, 156);
  header.write(header.reduce((sum, byte) => sum + byte, 0).toString(8), 148);
  await expect(readTar(archive)).rejects.toMatchObject(DAMAGED);
});

it('survives megabytes of empty headers', async () => {
  expect(await readTar(Buffer.alloc(8 * 2 ** 20))).toEqual([]);
});
