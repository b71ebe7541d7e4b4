/**
 * Lets the plugin see the same disks in its state directory as the host does.
 *
 * The plugin gets a copy of the host's mounts below /var/lib when it starts. On most hosts no later mount
 * reaches that copy, despite `rslave` in config.json: runc first makes the mount with the plugin's root file
 * system private, and that is the mount of /var/lib unless Docker's directory has its own. The plugin would
 * then write to a directory that a new disk hides.
 *
 * So the plugin makes its own copy of the state directory, which the kernel keeps up to date if the host
 * shares its mounts, as systemd does. It does not rely on that: before it uses a pool, it compares its mounts
 * with the host's, and replays the missing mounts and unmounts.
 */
import { readdir, readFile, realpath } from 'node:fs/promises';
import path from 'node:path';
import { setImmediate as yieldToEventLoop } from 'node:timers/promises';
import type { Ctx } from '../../context.js';
import { AppError } from '../../errors.js';
import { exists } from '../../lib/files.js';
import { findParentProcess, resolveLinks } from '../../lib/host-root.js';
import { readKernelFile } from '../../lib/kernel-files.js';
import { reusingLast } from '../../lib/shared-calls.js';
import { mustSucceed, runCommand } from '../command.js';
import { makeDirectory } from '../directories.js';
import type { HostPaths } from '../host-paths.js';
import {
  type MountEntry,
  parseMountInfo,
  readMounts,
  type MountDifference,
  mountAt,
  mountpointsIn,
  contains,
  type MountTree,
  compareTrees,
  locationsOf,
  locationIn,
} from '../../lib/mount-info.js';

export interface HostViewDeps {
  readonly paths: HostPaths;
  /** Ends this process; the engine then starts a new one. */
  readonly restart: (reason: string) => void;
}

/**
 * What the plugin can find out about the mounts of the host. Outside of a managed plugin, there seem to be
 * none.
 */
export interface HostMounts {
  /**
   * Returns a text that changes with the mounts at, above and below the state directory. The plugin has
   * followed them by then.
   * @throws if the mounts cannot be read
   */
  fingerprint(): Promise<string>;
  /** Returns the file with the host's mounts, for `Mounter.watchMounts`. */
  findTable(): Promise<string | null>;
  /**
   * Finds the mount that hides the file with this identity at a path of the host, and returns its mountpoint.
   * Returns null if the path leads to that file, or if it would not do so without the mounts either. One
   * directory of the path may be `*`.
   * @throws if the check fails
   */
  findCover(file: string, identity: string): Promise<string | null>;
}

/** Where the state directory is, without symbolic links. */
interface Directories {
  /**
   * The directory in the host's /proc of the process that runs the plugin. It has the mounts from which
   * containers get theirs.
   */
  readonly parent: string;
  readonly onHost: string;
  readonly inPlugin: string;
  /** Finds the mounts above and below `onHost` in the text of the host's mount table. */
  readonly treeOf: (table: string) => MountTree;
}

/** Each change takes one or two steps. The limit ends the loop if a step has no effect. */
const MAX_STEPS = 100;
const STEP_MS = 5000;
/** The pause after a step has failed, for example because the kernel is too old. */
const RETRY_MS = 30_000;

/** Compares the plugin's mounts with those of the host, and replays the differences. */
export class HostView implements HostMounts {
  readonly #life: Ctx;
  readonly #deps: HostViewDeps;
  #directories: Directories | null = null;
  /** Where this process has read its state from, as in `locationOfState`. */
  #stateLocation = '';
  #hasStateMoved = false;
  /** The host's mounts at the last comparison. */
  #compared = '';
  #host: MountTree = { directory: '', mounts: [] };
  /** The differences that the plugin could not replay, with the reason and the time (monotonic clock). */
  #stale = { differences: [] as readonly MountDifference[], reason: '', atMs: 0 };
  #running: Promise<void> = Promise.resolve();
  #queued: Promise<void> | null = null;

  /** @param life lives as long as the process */
  constructor(life: Ctx, deps: HostViewDeps) {
    this.#life = life;
    this.#deps = deps;
  }

  /**
   * Call it before the plugin opens files of its state directory. Idempotent. Does nothing outside of a
   * managed plugin.
   * @throws `unavailable` if containers of the plugin use a state directory that a disk hides
   */
  async start(): Promise<void> {
    const directories = this.#directories ?? (await findDirectories(this.#deps.paths));
    if (directories === null) return;
    if (this.#directories === null) {
      this.#stateLocation = locationOfState(this.#deps.paths, await readHostTree(directories));
      const former = mountpointsIn({ directory: directories.inPlugin, mounts: await readMounts() });
      await this.#copy(directories, '', former).catch((err: unknown) => {
        this.#life.log.warn({ err }, 'after you mount or unmount the disk of a pool, restart the plugin');
      });
      this.#directories = directories;
    }
    await this.update(this.#deps.paths.state, { isRecursive: false });
    await rejectHiddenState(this.#deps.paths, await readHostTree(directories));
  }

  /**
   * Replays the mounts and unmounts that the host has made in the state directory. Waits for no disk.
   * @param directory a path on the host
   * @throws `unavailable` if the plugin still sees another disk than the host at this directory, or below it
   */
  async update(directory: string, { isRecursive = true } = {}): Promise<void> {
    await this.#compareSoon();
    const { state } = this.#deps.paths;
    if (this.#hasStateMoved) {
      throw new AppError(
        'unavailable',
        `the disk of ${state} has changed, so the plugin restarts: try again`,
      );
    }
    const stale = this.#stale.differences
      .map(({ at }) => path.join(state, at))
      .find((at) => contains(at, directory) || (isRecursive && contains(directory, at)));
    if (stale === undefined) return;
    throw new AppError(
      'unavailable',
      `a disk was mounted or unmounted at ${stale}, and the running plugin cannot follow that on this host (${this.#stale.reason}). ` +
        'Run: docker plugin disable -f openebs && docker plugin enable openebs',
    );
  }

  /** Returns what the host has mounted at a directory below its state directory, as of the last `update`. */
  mountAt(directory: string): MountEntry | undefined {
    const below = path.relative(this.#deps.paths.state, directory);
    return mountAt(this.#host.mounts, path.join(this.#host.directory, below));
  }

  /**
   * Returns the file of the host's mount namespace.
   * @throws `unavailable` outside of a managed plugin
   */
  async namespaceFile(): Promise<string> {
    if (this.#directories === null)
      throw new AppError('unavailable', 'this process cannot reach the mounts of its host');
    return path.join(await findHostProcess(this.#directories), 'ns/mnt');
  }

  async fingerprint(): Promise<string> {
    await this.#compareSoon();
    return this.#compared;
  }

  async findTable(): Promise<string | null> {
    return this.#directories && path.join(await findHostProcess(this.#directories), 'mountinfo');
  }

  async findCover(file: string, identity: string): Promise<string | null> {
    if (this.#directories === null) return null;
    const args = ['cover', await this.namespaceFile(), file, identity];
    const result = await runCommand(this.#life, 'openebs-mounter', args, { timeoutMs: STEP_MS });
    mustSucceed('openebs-mounter', result);
    return result.stdout.trim() || null;
  }

  /** A comparison that runs already may have missed the last mount, so callers share the next one. */
  #compareSoon(): Promise<void> {
    this.#queued ??= this.#running.then(async () => {
      await yieldToEventLoop();
      this.#queued = null;
      const comparison = this.#compare();
      this.#running = comparison.catch(() => undefined);
      return comparison;
    });
    return this.#queued;
  }

  async #compare(): Promise<void> {
    const directories = this.#directories;
    if (directories === null || this.#hasStateMoved) return;
    const isRetryDue = this.#stale.differences.length > 0 && performance.now() - this.#stale.atMs > RETRY_MS;
    const host = await readHostTree(directories);
    if (JSON.stringify(host) !== this.#compared || isRetryDue) await this.#catchUp(directories, host);
  }

  /** Replays one difference at a time, because one step can also resolve other differences. */
  async #catchUp(directories: Directories, seen: MountTree): Promise<void> {
    let host = seen;
    let differences: MountDifference[] = [];
    let reason = 'the mounts keep changing';
    for (let step = 0; step < MAX_STEPS; step++) {
      if (this.#restartIfStateMoved(host)) return;
      const before = JSON.stringify(host);
      differences = compareTrees(host, { directory: directories.inPlugin, mounts: await readMounts() });
      host = await readHostTree(directories);
      // Start again if the host's mounts have changed meanwhile. Otherwise a mount that the kernel has just
      // propagated would look like a surplus one.
      if (JSON.stringify(host) !== before) continue;
      const [first] = differences;
      if (first === undefined) break;
      try {
        await this.#repeat(directories, first);
      } catch (failure) {
        reason = AppError.from(failure).message;
        break;
      }
    }
    this.#compared = JSON.stringify(host);
    this.#host = host;
    this.#stale = { differences, reason, atMs: performance.now() };
  }

  /**
   * The plugin has read its identity and records from the former directory, and may have files open there.
   */
  #restartIfStateMoved(host: MountTree): boolean {
    const { paths, restart } = this.#deps;
    this.#hasStateMoved = locationOfState(paths, host) !== this.#stateLocation;
    if (this.#hasStateMoved) restart(`a disk of ${paths.state} was mounted or unmounted`);
    return this.#hasStateMoved;
  }

  async #repeat(directories: Directories, { at, isSurplus }: MountDifference): Promise<void> {
    // The state directory itself is never just unmounted, but copied again. Otherwise the plugin could see
    // another disk.
    if (!isSurplus || at === '') return this.#copy(directories, at, isSurplus ? [at] : []);
    await this.#change('umount', ['--lazy', '--no-canonicalize', path.join(directories.inPlugin, at)]);
  }

  /** `at`, `former`: relative to the state directory. See plugin/roles/host-mount.c. */
  #copy({ parent, onHost, inPlugin }: Directories, at: string, former: readonly string[]): Promise<void> {
    const replaced = former.toReversed().map((one) => path.join(inPlugin, one));
    const locations = [path.join(onHost, at), path.join(inPlugin, at), ...replaced];
    return this.#change('openebs-mounter', ['copy', path.join(parent, 'ns/mnt'), ...locations]);
  }

  async #change(program: string, args: readonly string[]): Promise<void> {
    const run = async (name: string, list: readonly string[]) => {
      mustSucceed(name, await runCommand(this.#life, name, list, { timeoutMs: STEP_MS }));
    };
    // Since version 28, Docker shares the plugin's mounts with the host, which would get each change too.
    await run('mount', ['--make-rslave', this.#deps.paths.view('/var/lib')]);
    await run(program, args);
  }
}

/** Returns null if the host's /proc is not mounted. */
async function findDirectories(paths: HostPaths): Promise<Directories | null> {
  const parent = await findParentProcess(paths.view);
  if (parent === null) return null;
  await makeDirectory(paths, paths.state);
  const onHost = await resolveLinks(path.join(parent, 'root'), paths.state);
  return {
    parent,
    onHost,
    inPlugin: await realpath(paths.view(paths.state)),
    treeOf: reusingLast((table: string) => parseTree(onHost, table)),
  };
}

/** If the parent has been killed, the plugin runs on, and init is its parent. */
async function findHostProcess({ parent }: Directories): Promise<string> {
  return (await exists(parent)) ? parent : path.join(path.dirname(parent), '1');
}

/** Falls back to init, as `findHostProcess` does, but needs only one call. */
async function readHostTree({ parent, treeOf }: Directories): Promise<MountTree> {
  const read = (process: string) => readKernelFile(path.join(process, 'mountinfo'));
  return treeOf(await read(parent).catch(() => read(path.join(path.dirname(parent), '1'))));
}

/** Leaves out the mounts of containers and volumes, which change often. */
function parseTree(directory: string, table: string): MountTree {
  const isRelated = ({ mountpoint }: MountEntry) =>
    contains(directory, mountpoint) || contains(mountpoint, directory);
  return { directory, mounts: parseMountInfo(table).filter(isRelated) };
}

/**
 * The directories in which the plugin and etcd keep files open, by their paths on the host. `directory`: the
 * state directory.
 */
function stateDirectories(paths: HostPaths, directory: string): string[] {
  const all = [paths.state, paths.etcdData, paths.containers, paths.localState];
  return all.map((one) => path.join(directory, path.relative(paths.state, one)));
}

/** A text that changes when one of these directories is on another disk. */
function locationOfState(paths: HostPaths, { directory, mounts }: MountTree): string {
  return stateDirectories(paths, directory)
    .map((one) => locationsOf(mounts, one).at(-1))
    .join();
}

/** The name of the program in each container of the plugin. */
const ROLE_PROCESS = 'openebs-role\n';
/** Where these containers have parts of the state directory. */
const ROLE_MOUNTS = new Set(['/spec', '/data']);

/**
 * etcd and the targets keep the directories with which they started. A plugin on the new disk would work with
 * outdated copies.
 */
async function rejectHiddenState(paths: HostPaths, { directory, mounts }: MountTree): Promise<void> {
  const covered = stateDirectories(paths, directory).flatMap((one) => {
    const locations = locationsOf(mounts, one);
    return locations
      .filter((location) => location !== locations.at(-1))
      .map((location) => ({ directory: one, location }));
  });
  // Usually a mount hides only an empty directory, but only the processes can tell.
  const used = covered.length === 0 ? [] : await findLocationsOfRoles(paths);
  const hidden = covered.find(({ location }) => used.some((one) => contains(location, one)));
  if (hidden === undefined) return;
  throw new AppError(
    'unavailable',
    `a disk was mounted over ${hidden.directory}, but containers of the plugin still use the directory below it. If the disk has the ` +
      'current data, and was only mounted late, restart Docker. If it has a copy that you have just made, that copy is outdated: unmount the ' +
      'disk, stop Docker, copy again, mount the disk, and start Docker',
  );
}

/**
 * Returns the host directories that the plugin's running containers have mounted, in the format of
 * `locationIn`.
 */
async function findLocationsOfRoles(paths: HostPaths): Promise<string[]> {
  const mounts = (await findRoleProcesses(paths)).flatMap((role) => role.mounts);
  return mounts
    .filter(({ mountpoint }) => ROLE_MOUNTS.has(mountpoint))
    .map((mount) => locationIn(mount, mount.mountpoint));
}

/** A process of one of the plugin's containers. */
export interface RoleProcess {
  /** Its root directory, as a path in the plugin. */
  readonly root: string;
  readonly mounts: readonly MountEntry[];
}

/**
 * Finds the plugin's running containers in the host's /proc. That also works while a mount hides their
 * directories.
 */
export async function findRoleProcesses(paths: HostPaths): Promise<RoleProcess[]> {
  const found: RoleProcess[] = [];
  for (const name of await readdir(paths.view('/proc'))) {
    const read = (file: string) => readFile(paths.view(`/proc/${name}/${file}`), 'utf8').catch(() => '');
    if (!/^\d+$/.test(name) || (await read('comm')) !== ROLE_PROCESS) continue;
    found.push({ root: paths.view(`/proc/${name}/root`), mounts: parseMountInfo(await read('mountinfo')) });
  }
  return found;
}
