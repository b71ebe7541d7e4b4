/**
 * File systems on a disk that does not answer: loop devices and a frozen pool, without an engine.
 *
 * These tests must not run beside lab hosts. A new mount namespace copies this machine's mounts, and only the
 * last unmount waits for the disk.
 */
import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, expect, it } from 'vitest';
import type { Ctx } from '../../src/context.js';
import { isDeviceInUse } from '../../src/dataplane/access/access.js';
import { createFileSystems } from '../../src/dataplane/file-systems/file-systems.js';
import { createHostPaths } from '../../src/dataplane/host-paths.js';
import { createMounter } from '../../src/dataplane/mounts/mounter.js';
import { createFilePools } from '../../src/dataplane/pools/file/file-pool.js';
import { createLog } from '../../src/log.js';
import { waitFor } from '../support/exec.js';
import { provideKeeperPrograms, type RunningKeeper, startKeeper } from '../support/keeper.js';
import { defaultOptions } from '../fakes/volume.js';
import { poolMounter } from '../fakes/mounter.js';
import { signalAll } from '../support/suspension.js';

const root = mkdtempSync(join(tmpdir(), 'hanging-'));
const paths = createHostPaths(root, join(root, 'mnt'));
const pool = paths.view(paths.pool('hanging'));
const mountpoint = join(root, 'mnt/vhanging01');
const run = (program: string, ...args: string[]) => execFileSync(program, args, { encoding: 'utf8' }).trim();
const within = (ms: number): Ctx => ({
  log: createLog('silent'),
  signal: AbortSignal.timeout(ms),
  requestId: 'test',
});
let device: string;

let keeper: RunningKeeper | undefined;

beforeAll(async () => {
  mkdirSync(pool, { recursive: true });
  await provideKeeperPrograms(join(root, 'programs'));
  run('truncate', '-s', '300M', join(root, 'pool.img'));
  run('mkfs.ext4', '-q', join(root, 'pool.img'));
  run('mount', '-o', 'loop', join(root, 'pool.img'), pool);
  mkdirSync(join(pool, 'vhanging01'));
  run('truncate', '-s', '100M', join(pool, 'disk.img'));
  run('mkfs.ext4', '-q', join(pool, 'disk.img'));
  device = run('losetup', '--find', '--show', join(pool, 'disk.img'));
  keeper = await startKeeper(paths, join(root, 'programs'));
});

afterAll(async () => {
  life.abort();
  await keeper?.kill();
  run('losetup', '--detach', device);
  // The kernel detaches a loop device only at its last close.
  await waitFor('the device is detached', () => run('losetup', '-j', join(pool, 'disk.img')) === '');
  run('umount', pool);
  rmSync(root, { recursive: true });
});

const life = new AbortController();
const mounter = createMounter({ ...within(60_000), signal: life.signal }, paths);
const fileSystems = createFileSystems(mounter);

const mount = async (ctx: Ctx) => {
  await fileSystems.mount(ctx, { device, mountpoint, volume: defaultOptions });
  return join(mountpoint, 'data');
};

/** Fails if something keeps the file system. */
const deviceReleased = () => waitFor('the device is free', async () => !(await isDeviceInUse(device)));

/** Processes of openebs-mounter that serve requests of this process. */
function mounters(): string[] {
  const socket = `openebs-mounter-${String(process.pid)}.sock`;
  return readdirSync('/proc').filter((pid) => {
    try {
      return readFileSync(`/proc/${pid}/cmdline`, 'utf8').startsWith(
        `openebs-mounter\0${tmpdir()}/${socket}`,
      );
    } catch {
      return false;
    }
  });
}

it('an unmount that waits for a frozen disk blocks no process of the plugin, and loses no data', async () => {
  writeFileSync(join(await mount(within(20_000)), 'file'), 'late');
  run('fsfreeze', '-f', pool);
  try {
    await expect(fileSystems.unmount(within(1000), mountpoint)).rejects.toThrow(/does not answer/);
    await expect(mount(within(1000))).rejects.toThrow(/earlier mount or unmount .* still waits/);
    expect(await isDeviceInUse(device)).toBe(true);
    // The kernel does this when the plugin stops, and then waits until all of them have ended.
    signalAll(mounters().map(Number), 'SIGKILL');
    await waitFor('all processes of the plugin have ended', () => mounters().length === 0);
  } finally {
    run('fsfreeze', '-u', pool);
  }
  expect(readFileSync(join(await mount(within(20_000)), 'file'), 'utf8')).toBe('late');
  await fileSystems.unmount(within(20_000), mountpoint);
  await deviceReleased();
});

it('an unmount does not wait while another mount namespace has a copy, and the device stays in use until the data is written', async () => {
  writeFileSync(join(await mount(within(20_000)), 'file'), 'copied');
  const other = spawn('unshare', ['--mount', 'sh', '-c', 'echo; cat']);
  await once(other.stdout, 'data');
  run('fsfreeze', '-f', pool);
  try {
    await fileSystems.unmount(within(20_000), mountpoint);
    expect(await isDeviceInUse(device)).toBe(true);
  } finally {
    run('fsfreeze', '-u', pool);
    other.stdin.end();
  }
  await deviceReleased();
  expect(run('debugfs', '-R', 'cat /data/file', join(pool, 'disk.img'))).toBe('copied');
});

it('a flush waits for a frozen disk even if nothing has changed, and the file system stays mounted', async () => {
  const data = await mount(within(20_000));
  await fileSystems.flush(within(20_000), mountpoint);
  run('fsfreeze', '-f', pool);
  try {
    // The second one finds the container busy with the first.
    for (const ctx of [within(500), within(1000)]) {
      await fileSystems.flush(ctx, mountpoint);
      expect(ctx.signal.aborted).toBe(true);
    }
    expect(await fileSystems.observe(mountpoint)).toMatchObject({ device, prepared: true });
  } finally {
    run('fsfreeze', '-u', pool);
  }
  await fileSystems.flush(within(20_000), mountpoint);
  expect(readdirSync(data)).toEqual(['file']);
  await fileSystems.unmount(within(20_000), mountpoint);
  await deviceReleased();
});

it('the plugin does not write to a pool while the keeper waits for its disk', async () => {
  const newVolume = {
    pool: 'hanging',
    volumeId: 'vhanging02',
    sizeBytes: 2 ** 20,
    generation: 1,
    isThick: false,
  };
  const pools = createFilePools({
    paths: { ...paths, letKeeperWrite: mounter.letKeeperWrite },
    mounter: poolMounter,
  });
  const create = () =>
    pools.of(newVolume.pool).create(within(20_000), newVolume, () => Promise.resolve(false));
  run('fsfreeze', '-f', pool);
  try {
    await expect(create()).rejects.toThrow(/pool hanging does not answer.*thaw/);
  } finally {
    run('fsfreeze', '-u', pool);
  }
  await waitFor('the pool answers', () =>
    create().then(
      () => true,
      () => false,
    ),
  );
});
