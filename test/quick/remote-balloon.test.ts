/** The balloon of a volume whose disk does not answer: loop devices and a frozen pool, without an engine. */
import { execFileSync, spawn } from 'node:child_process';
import { existsSync, mkdirSync, mkdtempSync, rmSync, statSync, symlinkSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { afterAll, beforeAll, expect, it, vi } from 'vitest';
import type { Ctx } from '../../src/context.js';
import { createFileSystems } from '../../src/dataplane/file-systems/file-systems.js';
import { createHostPaths } from '../../src/dataplane/host-paths.js';
import { createMounter } from '../../src/dataplane/mounts/mounter.js';
import { createLog } from '../../src/log.js';
import { waitFor } from '../support/exec.js';
import { repository } from '../support/lab-seed.js';
import { defaultOptions } from '../fakes/volume.js';

const MIB = 2 ** 20;
const root = mkdtempSync(join(tmpdir(), 'balloon-'));
const pool = join(root, 'pool');
const mountpoint = join(root, 'mnt/vballoon1');
const paths = createHostPaths(root, join(root, 'mnt'));
const initiator = paths.view(paths.container('openebs-initiator-vballoon1'));
/** Like the folder in the image: the scripts of the roles, and openebs-mounter. */
const programs = join(root, 'programs');
const role = `package Idle; use Role; our @ISA = ('Role'); sub apply_spec { } sub status { () } sub tick { }
  sub drained { 1 } sub shut_down { } package main; Role::set_spec_dir('${initiator}'); Idle->new->run`;

const run = (program: string, ...args: string[]) => execFileSync(program, args, { encoding: 'utf8' }).trim();
const life = new AbortController();
const within = (ms: number): Ctx => ({
  log: createLog('silent'),
  signal: AbortSignal.timeout(ms),
  requestId: 'test',
});
const mounter = createMounter({ ...within(60_000), signal: life.signal }, paths);
const fileSystems = createFileSystems(mounter);
const balloonMib = () => Math.round((statSync(join(mountpoint, '.balloon')).blocks * 512) / MIB);
let device: string;
let signalContainer: (signal?: NodeJS.Signals) => boolean = () => false;

beforeAll(async () => {
  for (const directory of [pool, programs, initiator]) mkdirSync(directory, { recursive: true });
  symlinkSync(join(repository, 'plugin/roles/Role.pm'), join(programs, 'Role.pm'));
  symlinkSync(
    join(repository, 'build/plugin/rootfs/usr/bin/openebs-mounter'),
    join(programs, 'openebs-mounter'),
  );
  vi.stubEnv('PATH', `${programs}:${process.env['PATH'] ?? ''}`);
  run('truncate', '-s', '300M', join(root, 'pool.img'));
  run('mkfs.ext4', '-q', join(root, 'pool.img'));
  run('mount', '-o', 'loop', join(root, 'pool.img'), pool);
  run('truncate', '-s', '100M', join(pool, 'disk.img'));
  run('mkfs.ext4', '-q', join(pool, 'disk.img'));
  device = run('losetup', '--find', '--show', join(pool, 'disk.img'));
  const container = spawn('perl', [`-I${programs}`, '-e', role], { stdio: 'ignore' });
  signalContainer = (signal) => container.kill(signal);
  await waitFor('the container answers', () => existsSync(join(initiator, 'ctl')));
  await fileSystems.mount(within(20_000), { device, mountpoint, volume: defaultOptions });
});

afterAll(async () => {
  await fileSystems.unmount(within(20_000), mountpoint);
  life.abort();
  signalContainer();
  run('losetup', '--detach', device);
  // The kernel detaches a loop device only at its last close.
  await waitFor('the device is detached', () => run('losetup', '-j', join(pool, 'disk.img')) === '');
  run('umount', pool);
  rmSync(root, { recursive: true });
});

it('lets the other container read what is not in the cache, because that can hang', async () => {
  const measure = () => fileSystems.measure([{ mountpoint, sizeBytes: 100 * MIB }]);
  signalContainer('SIGSTOP');
  try {
    expect(await measure()).toMatchObject([{ balloon: 0 }]);
    // This makes the kernel forget the names in the file system.
    run('mount', '-o', 'remount', mountpoint);
    const measuring = measure();
    expect(await Promise.race([measuring, delay(500, 'waits')])).toBe('waits');
    signalContainer('SIGCONT');
    expect(await measuring).toMatchObject([{ balloon: 0 }]);
  } finally {
    signalContainer('SIGCONT');
  }
});

it('the container of the initiator resizes the balloon, up to the free space of the volume', async () => {
  for (const mib of [30, 10, 50]) {
    await fileSystems.resizeBalloon(within(20_000), mountpoint, mib * MIB);
    expect(balloonMib()).toBe(mib);
  }
  await expect(fileSystems.resizeBalloon(within(20_000), mountpoint, 200 * MIB)).rejects.toThrow(/No space/);
  expect(balloonMib()).toBeGreaterThan(80);
  await fileSystems.resizeBalloon(within(20_000), mountpoint, 0);
  expect(balloonMib()).toBe(0);
});

it('the container of the initiator creates the balloon again after it was deleted', async () => {
  rmSync(join(mountpoint, '.balloon'));
  await fileSystems.resizeBalloon(within(20_000), mountpoint, 10 * MIB);
  expect(balloonMib()).toBe(10);
});

it('a resize that waits for the disk blocks no process of the plugin', async () => {
  // A resize waits only if it happens to meet a commit of the journal. With this attribute, it waits for a
  // commit of its own.
  run('chattr', '+S', join(mountpoint, '.balloon'));
  run('fsfreeze', '-f', pool);
  try {
    await expect(fileSystems.resizeBalloon(within(3000), mountpoint, 20 * MIB)).rejects.toThrow();
    const pid = String(process.pid);
    expect(run('ps', '-L', '-o', 'stat=,comm=', '-p', pid, '--ppid', pid)).not.toMatch(/^D/m);
  } finally {
    run('fsfreeze', '-u', pool);
  }
  await fileSystems.resizeBalloon(within(20_000), mountpoint, 40 * MIB);
  expect(balloonMib()).toBe(40);
});
