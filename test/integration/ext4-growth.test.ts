/**
 * Grows an ext4 that is not mounted with the real programs, and kills resize2fs in the middle. A file stands
 * in for the device.
 */
import { execFileSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { mkdirSync, mkdtempSync, rmSync, truncateSync, writeFileSync } from 'node:fs';
import { writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import { createExt4Tools } from '../../src/dataplane/file-systems/ext4.js';
import { ctx } from '../fakes/volume-host.js';

const MIB = 2 ** 20;
const [BEFORE, AFTER] = [64 * MIB, 1024 * MIB];
const content = randomBytes(MIB / 4);
const run = (program: string, ...args: string[]) => execFileSync(program, args, { stdio: 'pipe' });
const tools = createExt4Tools({
  readHead: (_ctx, file) => Promise.resolve(run('head', '-c', '4096', file)),
});

let root: string;
let device: string;

beforeEach(() => {
  root = mkdtempSync(join(tmpdir(), 'ext4-growth-'));
  device = join(root, 'disk.img');
  mkdirSync(join(root, 'files'));
  writeFileSync(join(root, 'files/kept'), content);
  run('mkfs.ext4', '-q', '-b', '4096', '-d', join(root, 'files'), device, `${String(BEFORE / MIB)}M`);
  // As if it had been mounted once.
  run('tune2fs', '-C', '1', device);
  truncateSync(device, AFTER);
});

afterEach(() => {
  vi.unstubAllEnvs();
  rmSync(root, { recursive: true });
});

async function expectIntact(bytes: number): Promise<void> {
  run('e2fsck', '-f', '-n', device);
  expect(run('debugfs', '-R', 'cat kept', device).equals(content)).toBe(true);
  expect(await tools.sizeOfExt4(ctx, device)).toBe(bytes);
}

it('an ext4 grows to its device, and keeps its files', async () => {
  await tools.growUnmountedExt4(ctx, device, AFTER);
  await expectIntact(AFTER);
});

it.each([200, 700])('the next check repairs what resize2fs has left when it died at %d MiB', async (mib) => {
  // The kernel kills the program at its first write beyond this limit.
  const real = run('sh', '-c', 'command -v resize2fs').toString().trim();
  const limited = `#!/bin/sh\nexec prlimit --core=0 --fsize=${String(mib * MIB)} ${real} "$@"\n`;
  writeFileSync(join(root, 'resize2fs'), limited, { mode: 0o755 });
  vi.stubEnv('PATH', `${root}:${process.env['PATH'] ?? ''}`);
  await expect(tools.growUnmountedExt4(ctx, device, AFTER)).rejects.toThrow(/resize2fs/);
  vi.unstubAllEnvs();
  expect(() => run('e2fsck', '-f', '-n', device)).toThrow();
  await tools.check(ctx, device);
  await expectIntact(BEFORE);
  await tools.growUnmountedExt4(ctx, device, AFTER);
  await expectIntact(AFTER);
});

it('a damaged file system is neither grown nor repaired by force', async () => {
  run('debugfs', '-w', '-R', 'unlink kept', device);
  await expect(tools.growUnmountedExt4(ctx, device, AFTER)).rejects.toThrow(/e2fsck failed/);
  await expect(tools.check(ctx, device)).rejects.toThrow(/damaged beyond automatic repair/);
  expect(await tools.sizeOfExt4(ctx, device)).toBe(BEFORE);
});

it('an ext4 grows as far as its reserved descriptor blocks reach, and no further', async () => {
  // One block of descriptors and one reserved block, each for 64 groups of 128 MiB.
  const largest = 16_384 * MIB;
  const layout = ['-b', '4096', '-O', '64bit', '-E', 'resize=4194304'];
  run('mkfs.ext4', '-q', '-F', ...layout, '-d', join(root, 'files'), device, '64M');
  truncateSync(device, 2 * largest);
  const refused = tools.growUnmountedExt4(ctx, device, largest + MIB);
  await expect(refused).rejects.toThrow(/only to 16 GiB.*copy the data/);
  await expectIntact(BEFORE);
  await tools.growUnmountedExt4(ctx, device, largest);
  await expectIntact(largest);
});

it('a resize2fs that fails after the timeout is reported, and its repair asks first', async () => {
  const gate = join(root, 'gate');
  run('mkfifo', gate);
  writeFileSync(join(root, 'resize2fs'), `#!/bin/sh\ncat ${gate}\nexit 1\n`, { mode: 0o755 });
  vi.stubEnv('PATH', `${root}:${process.env['PATH'] ?? ''}`);
  const onFailure = vi.fn(() => Promise.resolve());
  const late = { ...ctx, signal: AbortSignal.abort() };
  await expect(tools.growUnmountedExt4(late, device, AFTER, { onFailure })).rejects.toThrow(/background/);
  expect(tools.isBusy(device)).toBe(true);
  await writeFile(gate, '');
  const beforeRepair = () => Promise.reject(new Error('the pool is full'));
  await expect(tools.check(ctx, device, beforeRepair)).rejects.toThrow('the pool is full');
  expect(onFailure).toHaveBeenCalledOnce();
  expect(tools.isBusy(device)).toBe(false);
  await tools.check(ctx, device);
  await tools.check(ctx, device, beforeRepair);
  await expectIntact(BEFORE);
});
