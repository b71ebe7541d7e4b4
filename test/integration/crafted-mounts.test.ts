/**
 * Another host can make `data` a link to a directory of this host, also on the device of a mounted file
 * system. Loop devices, no engine.
 */
import { execFileSync } from 'node:child_process';
import { existsSync, mkdirSync, mkdtempSync, readdirSync, rmdirSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, afterEach, beforeAll, beforeEach, expect, it } from 'vitest';
import { createFileSystems } from '../../src/dataplane/file-systems/file-systems.js';
import { createHostPaths } from '../../src/dataplane/host-paths.js';
import { readMounts } from '../../src/lib/mount-info.js';
import { createMounter, type Mounter } from '../../src/dataplane/mounts/mounter.js';
import { mountPathsOf } from '../../src/dataplane/mounts/mountpoints.js';
import { defaultOptions } from '../fakes/volume.js';
import { ctx } from '../fakes/volume-host.js';
import { provideKeeperPrograms } from '../support/keeper.js';

const root = mkdtempSync(join(tmpdir(), 'crafted-'));
const paths = createHostPaths(root, join(root, 'mnt'));
const mountpoint = paths.mountpoint('vcrafted01');
const data = join(mountpoint, 'data');
const victim = join(root, 'victim');
const image = join(root, 'disk.img');
const life = new AbortController();
const mounter = createMounter({ ...ctx, signal: life.signal }, paths);
const fileSystems = createFileSystems(mounter);
let device: string;

const run = (program: string, ...args: string[]) =>
  execFileSync(program, args, { encoding: 'utf8', stdio: 'pipe' }).trim();
const mountsOfDevice = async () => (await readMounts()).filter(({ source }) => source === device);
const mountWith = (changed: Partial<Mounter> = {}) =>
  createFileSystems({ ...mounter, ...changed }).mount(ctx, { device, mountpoint, volume: defaultOptions });

/** Changes the file system behind the back of the kernel. */
function edit(...requests: string[]): void {
  for (const request of requests) run('debugfs', '-w', '-R', request, image);
  run('blockdev', '--flushbufs', device);
}

/**
 * Makes `data` a link below the mounted file system, and lets the kernel forget the unused names of only this
 * one, as it does for lack of memory.
 */
function swapData(mounted: string): void {
  run('sync', '-f', mounted);
  edit('unlink /data', 'link /lure /data');
  run('mount', '-o', 'remount', mounted);
}

beforeAll(async () => {
  await provideKeeperPrograms(join(root, 'programs'));
  mkdirSync(victim);
  writeFileSync(join(victim, 'secret'), '');
});

beforeEach(() => {
  run('truncate', '-s', '32M', image);
  // A journal would keep the root directory in memory for a while.
  run('mkfs.ext4', '-qF', '-O', '^has_journal', image);
  device = run('losetup', '--find', '--show', image);
  edit('mkdir data', 'mkdir data/own', `symlink lure ${victim}`);
});

afterEach(async () => {
  await fileSystems.unmount(ctx, mountpoint);
  const left = await mountsOfDevice();
  run('losetup', '--detach', device);
  rmSync(image);
  expect(left).toEqual([]);
});

afterAll(() => {
  life.abort();
  rmSync(root, { recursive: true });
});

it('a file system with such a link is never seen at its mountpoint', async () => {
  edit('unlink /data', 'link /lure /data');
  let isExposed: boolean | undefined;
  const mounted = mountWith({
    async mount(caller, request) {
      await mounter.mount(caller, request);
      isExposed = existsSync(join(data, 'secret'));
    },
  });
  await expect(mounted).rejects.toThrow('is not a directory');
  expect(isExposed).toBe(false);
  expect(await mountsOfDevice()).toEqual([]);
});

it('a link that appears right after the check is refused too', async () => {
  const mounted = mountWith({
    publish(caller, places) {
      swapData(places.staging);
      return mounter.publish(caller, places);
    },
  });
  await expect(mounted).rejects.toThrow('Not a directory');
  expect(await mountsOfDevice()).toEqual([]);
});

it('a link that appears on the device after the mount does not change where the path leads', async () => {
  await mountWith();
  swapData(mountpoint);
  expect(readdirSync(data)).toEqual(['own']);
  // Only the pin prevents it.
  const { pin } = mountPathsOf(mountpoint);
  run('umount', pin);
  // This also ends the copies of the pin in the namespaces that other tests have made meanwhile.
  rmdirSync(pin);
  run('mount', '-o', 'remount', mountpoint);
  expect(readdirSync(data)).toEqual(['secret']);
});

it.each(['staging', 'pin'] as const)('a mount that is left at its %s counts as unfinished', async (place) => {
  const directory = mountPathsOf(mountpoint)[place];
  mkdirSync(directory, { recursive: true });
  run('mount', device, directory);
  expect(await fileSystems.observe(mountpoint)).toEqual({ device, readOnly: false, prepared: false });
});

it('an unmount that fails keeps the pin', async () => {
  await mountWith();
  {
    await using _held = await fileSystems.holdData(mountpoint);
    await expect(fileSystems.unmount(ctx, mountpoint)).rejects.toThrow('fuser');
  }
  swapData(mountpoint);
  expect(readdirSync(data)).toEqual(['own']);
});
