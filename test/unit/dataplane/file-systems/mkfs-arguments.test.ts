import { execFileSync } from 'node:child_process';
import { mkdtempSync, rmSync, statSync, truncateSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, expect, it } from 'vitest';
import type { FileSystem } from '../../../../src/config/values.js';
import { mkfsArguments } from '../../../../src/dataplane/file-systems/mkfs.js';
import { parseMkfsOptions, sectorBytesFor } from '../../../../src/config/volume-options/mkfs-options.js';
import type { VolumeOptions } from '../../../../src/config/volume-options/options.js';
import { defaultOptions } from '../../../fakes/volume.js';

const MIB = 2 ** 20;
const GIB = 2 ** 30;
let directory: string;

beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'mkfs-'));
});

afterEach(() => {
  rmSync(directory, { recursive: true });
});

const run = (program: string, ...args: string[]) =>
  execFileSync(program, args, { encoding: 'utf8', stdio: ['ignore', 'pipe', 'pipe'] });

/** Makes the file system, and returns what its tools say about it, and how much disk space it takes. */
function make(fs: FileSystem, sizeBytes: number, options = '', more: Partial<VolumeOptions> = {}) {
  const disk = join(directory, 'disk.img');
  writeFileSync(disk, '');
  truncateSync(disk, sizeBytes);
  const mkfsOptions = parseMkfsOptions(fs, options);
  const sectorBytes = sectorBytesFor(fs, mkfsOptions);
  run(
    `mkfs.${fs}`,
    ...mkfsArguments({ ...defaultOptions, fs, sizeBytes, mkfsOptions, sectorBytes, ...more }),
    disk,
  );
  const tools = { ext4: 'dumpe2fs -h', xfs: 'xfs_info' };
  const [program = '', ...args] = tools[fs].split(' ');
  const facts = run(program, ...args, disk);
  return { facts, usedBytes: statSync(disk).blocks * 512 };
}

it.each([
  ['ext4', 16 * MIB, /journal size: +4096k/, 4 * MIB],
  ['ext4', 10 * GIB, /journal size: +64M/, 64 * MIB],
  ['ext4', 2048 * GIB, /journal size: +128M/, 128 * MIB],
  ['xfs', 300 * MIB, /=internal log +bsize=4096 +blocks=16384/, 64 * MIB],
  ['xfs', 2048 * GIB, /=internal log +bsize=4096 +blocks=32768/, 128 * MIB],
] as const)('the journal of %s with %d bytes has its blocks from the start', (fs, size, journal, bytes) => {
  const { facts, usedBytes } = make(fs, size);
  expect(facts).toMatch(journal);
  expect(usedBytes).toBeGreaterThanOrEqual(bytes);
  expect(usedBytes).toBeLessThan(bytes + 48 * MIB);
});

it('small ext4 volumes have blocks of 4 KiB, unless the user chooses others', () => {
  expect(make('ext4', 100 * MIB).facts).toMatch(/Block size: +4096/);
  expect(make('ext4', 100 * MIB, '-b 1024').facts).toMatch(/Block size: +1024/);
  expect(make('ext4', 100 * MIB, '-T small').facts).toMatch(/Block size: +1024/);
});

it('xfs has sectors of 4 KiB, unless the user chooses smaller sectors or blocks', () => {
  expect(make('xfs', 300 * MIB).facts).toContain('sectsz=4096');
  for (const options of ['-s size=512', '-b size=1024'])
    expect(make('xfs', 300 * MIB, options).facts).toContain('sectsz=512');
});

it('ext4 has no feature that older tools refuse, unless the user asks for it', () => {
  for (const options of ['', '-O quota,^dir_nlink']) {
    expect(make('ext4', 100 * MIB, options).facts).not.toMatch(/features:.* orphan_file/);
  }
  expect(make('ext4', 100 * MIB, '-O quota').facts).toMatch(/features:.* quota/);
  expect(make('ext4', 100 * MIB, '-O orphan_file').facts).toMatch(/features:.* orphan_file/);
  expect(make('ext4', 40 * GIB, '-O ^has_journal').facts).not.toMatch(/has_journal|journal size/);
});

it('xfs has no feature that older kernels refuse, unless the user asks for it', () => {
  expect(make('xfs', 300 * MIB).facts).toMatch(/rmapbt=0[^]*nrext64=0/);
  expect(make('xfs', 300 * MIB, '-i size=1024 -m finobt=0').facts).toMatch(
    /isize=1024[^]*finobt=0, sparse=1, rmapbt=0[^]*nrext64=0/,
  );
  expect(make('xfs', 300 * MIB, '-i nrext64=1,size=1024 -m rmapbt=1').facts).toMatch(
    /isize=1024[^]*rmapbt=1[^]*nrext64=1/,
  );
});

it('ext4 in a thick volume initializes its inode tables at once: the kernel would free their blocks', () => {
  const [thin, thick] = (['thin', 'thick'] as const).map(
    (provision) => make('ext4', 10 * GIB, '', { provision }).usedBytes,
  );
  expect(thick).toBeGreaterThan((thin ?? 0) + 150 * MIB);
});

it.each([
  ['ext4', ['-d', 'host']],
  ['ext4', ['-z', 'undo']],
  ['xfs', ['-p', 'host']],
] as const)('passes no option to mkfs.%s that only a forged record can have: %j', (fs, mkfsOptions) => {
  expect(() => mkfsArguments({ ...defaultOptions, fs, mkfsOptions })).toThrow('is not allowed');
});
