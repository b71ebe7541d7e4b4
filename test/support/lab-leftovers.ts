/**
 * Finds and removes what a lab host leaves behind after all its processes are dead: its directory, its disk,
 * its cgroups, and the loop devices of its containers, which belong to the machine and not to a namespace.
 */
import { spawnSync } from 'node:child_process';
import { existsSync, readdirSync, readFileSync, readlinkSync, rmdirSync, rmSync, statSync } from 'node:fs';
import { basename, join } from 'node:path';
import { exec } from './exec.js';

/**
 * On a real disk, because a tmpfs does not support an engine's overlay file systems and 2 TiB sparse files.
 */
export const labRoot = '/var/tmp/openebs-lab';
/** In the directory of each host: the file of its disk (lab-disk.ts), which is mounted at `lib`. */
export const DISK_IMAGE = 'lib.img';
export const cgroupPrefix = 'openebs-lab-';

function attempt<T>(read: () => T): T | undefined {
  try {
    return read();
  } catch {
    return undefined;
  }
}

/** Field 22 of /proc/PID/stat. Pid and start time together identify a process, even if the pid is reused. */
function startTime(pid: number): string | undefined {
  const stat = attempt(() => readFileSync(`/proc/${String(pid)}/stat`, 'utf8'));
  return stat?.slice(stat.lastIndexOf(')') + 2).split(' ')[19];
}

/** `<pid>-<start time>` of a test run, which is also the name of its directory. */
export function runStamp(pid = process.pid): string {
  return `${String(pid)}-${startTime(pid) ?? '0'}`;
}

export function runIsAlive(stamp: string): boolean {
  const pid = Number(stamp.split('-')[0]);
  return Number.isInteger(pid) && startTime(pid) !== undefined && runStamp(pid) === stamp;
}

function pids(): number[] {
  return readdirSync('/proc')
    .map(Number)
    .filter((pid) => Number.isInteger(pid));
}

function namespaceOf(pid: number, kind: string): string | undefined {
  return attempt(() => readlinkSync(`/proc/${String(pid)}/ns/${kind}`));
}

/** Lists all processes in the pid namespace of `init`. Containers have namespaces of their own. */
export function processesOf(init: number): number[] {
  const own = namespaceOf(init, 'pid');
  if (own === undefined) return [];
  return pids().filter((pid) => namespaceOf(pid, 'pid') === own);
}

/**
 * Returns `major:minor` of each file system that one of the processes has mounted. `fuseOnly`: only FUSE file
 * systems.
 */
function mountedDevices(of: readonly number[], fuseOnly: boolean): Set<string> {
  const devices = new Set<string>();
  const seen = new Set<string>();
  for (const pid of of) {
    const namespace = namespaceOf(pid, 'mnt');
    if (namespace === undefined || seen.has(namespace)) continue;
    seen.add(namespace);
    const mounts = attempt(() => readFileSync(`/proc/${String(pid)}/mountinfo`, 'utf8')) ?? '';
    for (const line of mounts.split('\n')) {
      const device = line.split(' ')[2];
      if (device !== undefined && (!fuseOnly || line.includes(' - fuse'))) devices.add(device);
    }
  }
  return devices;
}

export interface Loop {
  readonly name: string;
  readonly file: string;
  readonly inode: string;
  readonly backingDevice: string;
}

async function loops(): Promise<Loop[]> {
  const { stdout } = await exec('losetup', [
    '--list',
    '--json',
    '-O',
    'NAME,BACK-FILE,BACK-INO,BACK-MAJ:MIN',
  ]);
  if (stdout.trim() === '') return [];
  const listed = JSON.parse(stdout) as { loopdevices: Record<string, string | number | null>[] };
  return listed.loopdevices.map((loop) => ({
    name: String(loop['name'] ?? ''),
    file: String(loop['back-file'] ?? ''),
    inode: String(loop['back-ino'] ?? ''),
    backingDevice: String(loop['back-maj:min'] ?? '').trim(),
  }));
}

/**
 * Checks by inode whether the loop device's file is in the directory. The path that the kernel reports is
 * valid on the host only.
 */
async function isInDirectory(dir: string, loop: Loop): Promise<boolean> {
  const device = statSync(dir, { bigint: true }).dev;
  const [major, minor] = [(device >> 8n) & 0xfffn, (device & 0xffn) | ((device >> 12n) & 0xfff00n)];
  if (loop.backingDevice !== `${String(major)}:${String(minor)}`) return false;
  const found = await exec('find', [dir, '-xdev', '-type', 'f', '-inum', loop.inode, '-print', '-quit']);
  return found.stdout !== '';
}

/**
 * Lists the loop devices whose backing file is in a FUSE file system or in the directory of this host, except
 * its disk.
 */
export async function loopsOf(init: number, dir: string): Promise<Loop[]> {
  const devices = mountedDevices(processesOf(init), true);
  const own: Loop[] = [];
  for (const loop of await loops()) {
    if (basename(loop.file) === DISK_IMAGE) continue;
    const isOwn =
      devices.has(loop.backingDevice) ||
      (await isInDirectory(join(dir, 'lib'), loop)) ||
      (await isInDirectory(dir, loop));
    if (isOwn) own.push(loop);
  }
  return own;
}

/**
 * Detaches the listed devices, except those that have a different backing device by now. The kernel reports
 * no backing device when the FUSE server behind it is dead.
 */
export async function detachLoops(listed: readonly Loop[]): Promise<void> {
  for (const loop of await loops()) {
    const same = listed.some(
      ({ name, backingDevice }) => name === loop.name && ['', backingDevice].includes(loop.backingDevice),
    );
    if (same) await exec('losetup', ['--detach', loop.name]);
  }
  // The device of a pool's image refuses discards, also for its next user (plugin/roles/pool.c). The kernel
  // removes none that is in use.
  const numbers = listed.map(({ name }) => Number(name.replace('/dev/loop', '')));
  const remove = 'open my $control, "+<", "/dev/loop-control"; ioctl $control, 0x4C81, 0 + $_ for @ARGV';
  const ofImages = numbers.filter((number) => number >= 2000).map(String);
  if (ofImages.length > 0) await exec('perl', ['-e', remove, ...ofImages]);
}

/**
 * Lists loop devices that nobody can use any more: no process has mounted them, and no process has mounted
 * the file system of their backing file. Looks only at file systems without a disk, such as FUSE.
 */
async function orphanedLoops(): Promise<Loop[]> {
  const candidates = (await loops()).filter((loop) => loop.backingDevice.startsWith('0:'));
  if (candidates.length === 0) return [];
  const mounted = mountedDevices(pids(), false);
  return candidates.filter(
    (loop) => !mounted.has(loop.backingDevice) && !mounted.has(`7:${loop.name.replace('/dev/loop', '')}`),
  );
}

function removeTree(dir: string): void {
  for (const child of attempt(() => readdirSync(dir)) ?? []) {
    const path = join(dir, child);
    if (attempt(() => statSync(path).isDirectory()) === true) removeTree(path);
  }
  attempt(() => {
    rmdirSync(dir);
  });
}

/**
 * Lists the IDs of the plugins that a host's engine has installed. The engine names their cgroups after them.
 */
export function pluginIds(dataRoot: string): string[] {
  const names = attempt(() => readdirSync(join(dataRoot, 'plugins'))) ?? [];
  return names.filter((name) => /^[0-9a-f]{64}$/.test(name));
}

/**
 * Maps each controller to the cgroup of this process: "memory" -> "/path". The engines of this run create
 * their cgroups there.
 */
function ownCgroups(): Map<string, string> {
  const lines = (attempt(() => readFileSync('/proc/self/cgroup', 'utf8')) ?? '').split('\n');
  return new Map(
    lines.map((line) => {
      const [, controllers = '', path = ''] = line.split(':');
      return [controllers.replace(/^name=/, ''), path];
    }),
  );
}

/** Removes the empty cgroups with this name from each hierarchy of cgroup v1 and from v2. */
export function removeCgroups(name: string): void {
  const own = ownCgroups();
  const root = '/sys/fs/cgroup';
  const roots = [
    root,
    ...(attempt(() => readdirSync(root, { withFileTypes: true })) ?? [])
      .filter((entry) => entry.isDirectory() && !entry.name.startsWith(cgroupPrefix))
      .map((entry) => join(root, entry.name)),
  ];
  for (const hierarchy of roots) {
    for (const path of [join(hierarchy, name), join(hierarchy, own.get(basename(hierarchy)) ?? '', name)])
      if (existsSync(path)) removeTree(path);
  }
}

/** Removes the cgroups of the containers and plugins of a test run. */
function removeCgroupsOf(stamp: string): void {
  const run = join(labRoot, stamp);
  for (const host of attempt(() => readdirSync(run)) ?? [])
    pluginIds(join(run, host, 'lib/docker')).forEach(removeCgroups);
  for (const hierarchy of ['', 'memory', 'pids', 'cpu', 'systemd', 'unified']) {
    const found = attempt(() => readdirSync(join('/sys/fs/cgroup', hierarchy))) ?? [];
    found.filter((name) => name.startsWith(`${cgroupPrefix}${stamp}`)).forEach(removeCgroups);
  }
}

/**
 * Removes the directory of a test run whose processes are dead. Synchronous, so that it also works at the
 * exit.
 */
export function removeRun(run: string): void {
  for (const host of attempt(() => readdirSync(run)) ?? [])
    spawnSync('umount', ['--lazy', join(run, host, 'lib')]);
  removeWithGuards(run);
}

/** Also removes the immutable directories that the plugin leaves below its path mounts. */
export function removeWithGuards(directory: string): void {
  try {
    rmSync(directory, { recursive: true, force: true });
  } catch {
    spawnSync('find', [directory, '-xdev', '-type', 'd', '-perm', '0', '-exec', 'chattr', '-i', '{}', '+']);
    rmSync(directory, { recursive: true, force: true });
  }
}

/**
 * Removes what is left of test runs that died without cleaning up. Their processes died with them (see
 * lab.ts).
 */
export async function sweepDeadRuns(): Promise<void> {
  const dead = (attempt(() => readdirSync(labRoot)) ?? []).filter((stamp) => !runIsAlive(stamp));
  for (const stamp of dead) {
    removeCgroupsOf(stamp);
    removeRun(join(labRoot, stamp));
  }
  if (dead.length > 0) await detachLoops(await orphanedLoops());
}
