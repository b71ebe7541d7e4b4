import { execFileSync } from 'node:child_process';
import {
  chmodSync,
  closeSync,
  mkdtempSync,
  openSync,
  readFileSync,
  rmSync,
  statSync,
  truncateSync,
  writeFileSync,
  writeSync,
} from 'node:fs';
import { open } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest';
import type { Ctx } from '../../../../src/context.js';
import { createFileSystems, isReadOnly } from '../../../../src/dataplane/file-systems/file-systems.js';
import { parseMountInfo } from '../../../../src/lib/mount-info.js';
import { isDeviceInUse } from '../../../../src/dataplane/access/access.js';
import type { FileSystem } from '../../../../src/config/values.js';
import { createLog } from '../../../../src/log.js';
import type { VolumeSpec } from '../../../../src/config/volume-options/options.js';
import { defaultOptions } from '../../../fakes/volume.js';

const ctx = (signal = new AbortController().signal): Ctx => ({
  log: createLog('silent'),
  signal,
  requestId: 'test',
});
/** Requests to the fake openebs-mounter, which rejects all of them. */
const asked: (readonly string[])[] = [];
const refuse = (...request: string[]) => {
  asked.push(request);
  return Promise.reject(new Error('refused'));
};
const fileSystems = createFileSystems({
  growFile: () => refuse('grow'),
  trimFile: () => refuse('trim'),
  renewTime: () => refuse('trim'),
  countBlocks: () => refuse('count'),
  canShareBlocks: () => refuse('count'),
  measureFile: () => refuse('count'),
  lockFile: () => refuse('count'),
  letKeeperWork: () => refuse('count'),
  unshareSingleBlocks: () => refuse('unshare'),
  growDevice: () => refuse('grow'),
  growInitiator: () => refuse('grow'),
  attach: (_ctx, file, sizeBytes) => refuse('attach', file, String(sizeBytes)),
  mount: (_ctx, { device, directory, type, options }) => refuse('mount', device, directory, type, options),
  prefetch: () => Promise.resolve(),
  publish: () => refuse('publish'),
  unmount: (_ctx, { directory }) => refuse('unmount', directory),
  fileOf: () => Promise.reject(new Error('not used')),
  flush: () => Promise.reject(new Error('not used')),
  shutDown: () => Promise.reject(new Error('not used')),
  resizeBalloon: () => Promise.resolve(false),
  readHead: async (_ctx, device) => {
    await using handle = await open(device);
    const { buffer } = await handle.read(Buffer.alloc(4096), 0, 4096, 0);
    return buffer;
  },
});
let directory: string;
let disk: string;
const format = (fs: FileSystem, mkfsOptions: readonly string[] = []): VolumeSpec => ({
  ...defaultOptions,
  fs,
  mkfsOptions,
  sizeBytes: 400 * 2 ** 20,
});

beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'disk-'));
  disk = join(directory, 'disk.img');
  writeFileSync(disk, '');
  truncateSync(disk, 400 * 2 ** 20);
});

afterEach(() => {
  rmSync(directory, { recursive: true });
});

/** Leaves the disk in the same state as a killed mkfs.xfs. */
function unfinish(): void {
  const file = openSync(disk, 'r+');
  writeSync(file, Uint8Array.of(1), 0, 1, 126);
  closeSync(file);
}

describe('a disk', () => {
  it('is blank if it is empty', async () => {
    expect(await fileSystems.probe(ctx(), disk)).toBeNull();
  });

  it('is not blank if it cannot be read', async () => {
    await expect(fileSystems.probe(ctx(), join(directory, 'none'))).rejects.toThrow('none cannot be read');
    await expect(fileSystems.probe(ctx(), directory)).rejects.toThrow('cannot be read');
  });

  it.each(['ext4', 'xfs'] as const)('is recognized as %s', async (type) => {
    await fileSystems.make(ctx(), disk, format(type));
    expect(await fileSystems.probe(ctx(), disk)).toBe(type);
  });

  it('is not blank if it contains something that the plugin does not create', async () => {
    execFileSync('mkswap', [disk], { stdio: 'ignore' });
    expect(await fileSystems.probe(ctx(), disk)).toBe('swap');
  });

  it('is blank after an interrupted mkfs.xfs, and can be formatted again', async () => {
    await fileSystems.make(ctx(), disk, format('xfs'));
    unfinish();
    expect(await fileSystems.probe(ctx(), disk)).toBeNull();
    await fileSystems.make(ctx(), disk, format('xfs'));
    expect(await fileSystems.probe(ctx(), disk)).toBe('xfs');
  });

  it('is not formatted again if it contains a complete xfs', async () => {
    await fileSystems.make(ctx(), disk, format('xfs'));
    await expect(fileSystems.make(ctx(), disk, format('xfs'))).rejects.toThrow('mkfs.xfs failed');
  });

  it.each(['ext4', 'xfs'] as const)('is formatted as %s before its first mount', async (type) => {
    expect(await fileSystems.makeBeforeFirstMount(ctx(), disk, format(type))).toBe(true);
    expect(await fileSystems.probe(ctx(), disk)).toBe(type);
    // From now on, the disk may contain data.
    expect(await fileSystems.makeBeforeFirstMount(ctx(), disk, format('ext4'))).toBe(false);
    expect(await fileSystems.probe(ctx(), disk)).toBe(type);
  });

  it('stays blank and keeps its size if formatting before the first mount fails', async () => {
    const { size } = statSync(disk);
    expect(await fileSystems.makeBeforeFirstMount(ctx(), disk, format('ext4', ['-N', 'many']))).toBe(false);
    expect(await fileSystems.makeBeforeFirstMount(ctx(AbortSignal.abort()), disk, format('xfs'))).toBe(false);
    expect(statSync(disk).size).toEqual(size);
    expect(statSync(disk).blocks).toBe(0);
  });

  it('is formatted completely, even if the caller cancels the request', async () => {
    const making = fileSystems.make(ctx(AbortSignal.abort()), disk, format('ext4'));
    await expect(making).rejects.toThrow(/is being created \(mkfs\).*continues in the background/);
    // The next caller waits for the end.
    expect(await fileSystems.probe(ctx(), disk)).toBe('ext4');
  });
});

it('lets nobody create the directory of a volume that is not mounted', async () => {
  const mountpoint = join(directory, 'mnt/v1');
  const device = join(directory, 'none');
  const mounting = fileSystems.mount(ctx(), { device, mountpoint, volume: format('xfs') });
  await expect(mounting).rejects.toThrow('refused');
  await fileSystems.unmount(ctx(), mountpoint);
  // As Docker does for a bind mount.
  for (const source of ['data', 'data/below'])
    expect(() => execFileSync('mkdir', ['-p', join(mountpoint, source)], { stdio: 'pipe' })).toThrow();
});

/** Replaces a program with a fake that fails, and returns the arguments that it got. */
async function argumentsOf(program: string, work: () => Promise<unknown>): Promise<string> {
  writeFileSync(join(directory, program), `#!/bin/sh\necho "$*" >${directory}/asked; exit 1\n`);
  chmodSync(join(directory, program), 0o755);
  vi.stubEnv('PATH', `${directory}:${process.env['PATH'] ?? ''}`);
  try {
    await expect(work()).rejects.toThrow(`${program} failed`);
  } finally {
    vi.unstubAllEnvs();
  }
  return readFileSync(join(directory, 'asked'), 'utf8').trim();
}

it.each([
  ['ext4', { mountOptions: ['noatime'] }, 'dioread_lock,discard,noatime'],
  ['ext4', {}, 'dioread_lock,discard'],
  ['xfs', { mountOptions: ['noatime'] }, 'discard,nouuid,noatime'],
  ['xfs', { provision: 'thick' }, 'discard,nouuid,nodiscard'],
] as const)(
  'mounts %s with the options that it needs, then those of the volume: %j',
  async (type, options, expected) => {
    const volume = { ...format(type), ...options };
    const mountpoint = join(directory, 'mnt');
    // An ext4 is checked before its mount, so it must exist.
    if (type === 'ext4') await fileSystems.make(ctx(), disk, format(type));
    const mounting = fileSystems.mount(ctx(), { device: disk, mountpoint, volume });
    await expect(mounting).rejects.toThrow('refused');
    expect(asked.at(-1)).toEqual(['mount', disk, join(directory, 'staging/mnt'), type, expected]);
  },
);

it('mounts nothing with an option that only a forged record can have', async () => {
  const volume = { ...format('xfs'), mountOptions: ['logdev=sda'] };
  const mountpoint = join(directory, 'mnt');
  await expect(fileSystems.mount(ctx(), { device: disk, mountpoint, volume })).rejects.toThrow(
    'is not allowed',
  );
});

// On a large thin volume, a discard takes longer than Docker waits.
it.each([
  ['ext4', /-E (\S*,)?nodiscard\b/],
  ['xfs', / -K /],
] as const)('creates %s without a discard of the whole disk', async (type, expected) => {
  const given = await argumentsOf(`mkfs.${type}`, () => fileSystems.make(ctx(), disk, format(type)));
  expect(given).toMatch(expected);
});

describe('a device', () => {
  it('is not in use if it does not exist', async () => {
    expect(await isDeviceInUse(join(directory, 'none'))).toBe(false);
  });

  it('causes an error if it cannot be checked', async () => {
    await expect(isDeviceInUse(join(disk, 'below-a-file'))).rejects.toMatchObject({ code: 'unavailable' });
  });
});

it.each([
  ['rw,relatime', false],
  ['ro,errors=remount-ro', true],
  ['rw,emergency_ro', true],
])('recognizes a read-only file system by its options %s: %s', (options, expected) => {
  const line = `64 38 7:0 / /mnt/v1 rw,relatime shared:1 - ext4 /dev/loop0 ${options}\n`;
  expect(parseMountInfo(line).map(isReadOnly)).toEqual([expected]);
});
