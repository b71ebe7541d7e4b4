/** Checks the kernel and the devices that volumes need. */
import { existsSync } from 'node:fs';
import { open } from 'node:fs/promises';
import { release } from 'node:os';
import path from 'node:path';
import { isOlder } from '../../docker/engine-api.js';
import { type Check, fail, ok, skip, warn } from './check.js';
import { readDirectoryOrEmpty, readFileOrEmpty } from './system-files.js';

/**
 * Checks that the cgroup controllers that Docker needs are mounted.
 * @param root the host's root directory
 */
export function checkCgroups(root = '/'): Check {
  const has = (name: string) => existsSync(path.join(root, 'sys/fs/cgroup', name));
  if (has('cgroup.controllers')) return ok('cgroups', 'version 2');
  const missing = ['memory', 'pids', 'devices'].filter((name) => !has(name));
  if (missing.length === 0) return ok('cgroups', 'version 1');
  const found = `/sys/fs/cgroup lacks ${missing.join(', ')}`;
  const todo = 'mount cgroup2 at /sys/fs/cgroup, or install the package cgroupfs-mount';
  // Without the others, Docker only ignores limits.
  if (has('devices'))
    return warn('kernel-unsuitable', 'cgroups', found, 'Docker cannot apply all limits to containers', todo);
  return fail(
    'kernel-unsuitable',
    'cgroups',
    found,
    'Docker cannot run the containers that serve volumes',
    todo,
  );
}

/** Checks that the kernel is at least 5.10, the oldest version that the plugin is tested with. */
export function checkKernel(version = release()): Check {
  if (!isOlder(version, '5.10')) return ok('kernel', version);
  return warn(
    'kernel-unsuitable',
    'kernel',
    version,
    'volumes are not tested with kernels older than 5.10',
    'upgrade the kernel',
  );
}

/** Checks that /dev/fuse can be opened. */
export async function checkFuse(): Promise<Check> {
  return judgeDevice('FUSE', '/dev/fuse', 'fuse', await openError('/dev/fuse'));
}

/** Tries to open the device. Resolves to the system's error code, or to an empty text. */
async function openError(device: string): Promise<string> {
  try {
    const handle = await open(device, 'r+');
    await handle.close();
    return '';
  } catch (reason) {
    return (reason as NodeJS.ErrnoException).code ?? String(reason);
  }
}

/**
 * Turns the result of opening a device into a check result.
 * @param module the kernel module that provides the device
 * @param code the system's error code; empty if there was no error
 */
export function judgeDevice(name: string, device: string, module: string, code: string): Check {
  if (code === '') return ok(name, device);
  if (code === 'EACCES') return skip(name, `open ${device}`);
  const found = code === 'ENOENT' ? `${device} is missing` : `${device} cannot be opened (${code})`;
  const means = 'the plugin needs this device to make disks of volumes, so it creates none on this host';
  const todo =
    `load the kernel module: modprobe ${module}, and add it to /etc/modules-load.d for the next boot. ` +
    'If this host is itself a container, as with LXC, use a virtual machine instead';
  return fail('kernel-unsuitable', name, found, means, todo);
}

/** Checks that the host has a free loop device, or can create one. */
export async function checkLoopDevices(): Promise<Check> {
  const device = '/dev/loop-control';
  const control = judgeDevice('loop devices', device, 'loop', await openError(device));
  if (control.state !== 'ok') return control;
  const nodes = readDirectoryOrEmpty('/dev').filter((name) => /^loop\d+$/.test(name));
  const used = readDirectoryOrEmpty('/sys/block').filter((name) =>
    existsSync(`/sys/block/${name}/loop/backing_file`),
  );
  return judgeLoop({
    nodes: nodes.length,
    free: nodes.filter((name) => !used.includes(name)).length,
    used: used.length,
    grows: readFileOrEmpty('/proc/self/mounts').includes(' /dev devtmpfs '),
  });
}

/** The loop devices of a host. */
export interface LoopFacts {
  /** Loop devices in /dev. */
  readonly nodes: number;
  readonly free: number;
  readonly used: number;
  /** The kernel adds new devices to /dev automatically. */
  readonly grows: boolean;
}

/** Checks whether another volume can get a loop device. */
export function judgeLoop({ nodes, free, used, grows }: LoopFacts): Check {
  const found = `${String(used)} in use, ${String(free)} free`;
  if (grows) return ok('loop devices', `${found}; the kernel creates more when needed`);
  if (free > 0) return ok('loop devices', found);
  const means = 'each mounted volume needs one, and the kernel does not add new ones to /dev';
  const todo = `create another one with mknod /dev/loop${String(nodes)} b 7 ${String(nodes)}, or mount a devtmpfs at /dev`;
  return warn('kernel-unsuitable', 'loop devices', found, means, todo);
}
