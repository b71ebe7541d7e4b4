/**
 * Finds pools and state directories that are in memory, and so are lost at the next boot. They get no new
 * volumes. Those that they have stay usable, so that they can be moved or backed up.
 */
import { readdir, readFile, readlink } from 'node:fs/promises';
import path from 'node:path';
import { AppError } from '../../../../errors.js';
import { exists } from '../../../../lib/files.js';
import { findParentProcess, resolveLinks } from '../../../../lib/host-root.js';
import type { HostPaths } from '../../../host-paths.js';
import { type MountEntry, mountOf, parseMountInfo } from '../../../../lib/mount-info.js';

const FILE_SYSTEMS = new Set(['tmpfs', 'ramfs', 'rootfs', 'devtmpfs']);
const RAM_DISK = /^z?ram\d/;
/**
 * A mount with this source does not count as memory, because the user accepts the loss: `mount -t tmpfs
 * openebs-volatile DIRECTORY`.
 */
const VOLATILE = 'openebs-volatile';
/**
 * How many file systems may lie on top of each other. The paths of lower ones can lead back to an upper one.
 */
const MAX_DEPTH = 6;
const HELP = '"docker openebs explain a-pool-is-in-memory"';

/** Tells where the host keeps its files. */
class HostStorage {
  /** The host's root directory, as a path of the plugin. */
  readonly #root: string;
  readonly #mounts: readonly MountEntry[];
  /** The paths that are no links. */
  readonly #plain = new Set<string>();

  constructor(root: string, mounts: readonly MountEntry[]) {
    this.#root = root;
    this.#mounts = mounts;
  }

  /** Outside of a managed plugin, the host seems to have no mounts. */
  static async read(paths: HostPaths): Promise<HostStorage> {
    const parent = await findParentProcess(paths.view);
    if (parent === null) return new HostStorage(paths.view('/'), []);
    const table = await readFile(path.join(parent, 'mountinfo'), 'utf8');
    return new HostStorage(path.join(parent, 'root'), parseMountInfo(table));
  }

  /**
   * Returns the kind of memory that stores a path of the host, such as `tmpfs` or `zram0`. Returns null for a
   * disk, or if the kind is unknown.
   */
  async ofPath(file: string, depth = 0): Promise<string | null> {
    const mount = mountOf(this.#mounts, await resolveLinks(this.#root, file, this.#plain));
    if (mount === undefined || mount.source === VOLATILE || depth > MAX_DEPTH) return null;
    if (FILE_SYSTEMS.has(mount.type)) return mount.type;
    if (mount.type === 'overlay') {
      const upper = mount.superOptions.find((option) => option.startsWith('upperdir='));
      return this.#ofLowerPath(upper?.slice('upperdir='.length) ?? '', depth);
    }
    const device = await readlink(this.#sys('dev/block', mount.device)).catch(() => null);
    if (device !== null) return this.ofDevice(device, depth);
    // btrfs has no block device with its number. The source of ZFS or NFS is a name that a user has chosen.
    return mount.source.startsWith('/dev/') ? this.ofDevice(mount.source, depth) : null;
  }

  /** Like `ofPath`, for a block device. */
  async ofDevice(device: string, depth = 0): Promise<string | null> {
    const name = path.basename(device);
    if (RAM_DISK.test(name)) return name;
    for (const lower of await readdir(this.#sys('class/block', name, 'slaves')).catch(() => [])) {
      const found = await this.ofDevice(lower, depth);
      if (found !== null) return found;
    }
    const file = await readFile(this.#sys('class/block', name, 'loop/backing_file'), 'utf8').catch(() => '');
    return this.#ofLowerPath(file.trim(), depth);
  }

  /**
   * The kernel shows the path that somebody has used, maybe in another mount namespace. It counts only if the
   * host has it.
   */
  async #ofLowerPath(file: string, depth: number): Promise<string | null> {
    if (!path.isAbsolute(file) || !(await exists(path.join(this.#root, file)))) return null;
    return file.startsWith('/dev/') && !file.startsWith('/dev/shm/')
      ? this.ofDevice(file, depth + 1)
      : this.ofPath(file, depth + 1);
  }

  #sys(...names: string[]): string {
    return path.join(this.#root, 'sys', ...names);
  }
}

/** Returns what is wrong if the state directory or one of these pools is in memory, each with its remedy. */
export async function findMemoryProblems(paths: HostPaths, pools: readonly string[]): Promise<string[]> {
  const storage = await HostStorage.read(paths);
  const problems = await Promise.all([
    checkState(paths, storage),
    ...pools.map((pool) => checkPool(paths, storage, pool)),
  ]);
  return problems.filter((problem) => problem !== null);
}

async function checkState(paths: HostPaths, storage: HostStorage): Promise<string | null> {
  for (const directory of [paths.state, paths.etcdData, paths.localState]) {
    const memory = await storage.ofPath(directory);
    if (memory !== null)
      return (
        `${directory} is in memory (${memory}), so a reboot deletes the records of all volumes, and this host stores no new ones. ` +
        `Move that directory to a disk, and name it in the setting DATA_DIR, as in ${HELP}`
      );
  }
  return null;
}

async function checkPool(paths: HostPaths, storage: HostStorage, pool: string): Promise<string | null> {
  const memory = await storage.ofPath(paths.pool(pool));
  if (memory === null) return null;
  return (
    `pool ${pool} is in memory (${memory}), so a reboot deletes its volumes, and it gets no new ones. Use a pool on a disk, and move ` +
    `its volumes there with "docker openebs volume move NAME --pool POOL", as in ${HELP}`
  );
}

/**
 * Checks that a new volume in this pool would survive a reboot.
 * @throws `conflict`
 */
export async function rejectNewVolumeInMemory(paths: HostPaths, pool: string): Promise<void> {
  const [problem] = await findMemoryProblems(paths, [pool]);
  if (problem !== undefined) throw new AppError('conflict', problem);
}

/**
 * Checks the pool into which a volume moves. Ignores the state directory, because moving volumes to a disk is
 * part of the remedy for that.
 * @throws `conflict`
 */
export async function rejectPoolInMemory(paths: HostPaths, pool: string): Promise<void> {
  const problem = await checkPool(paths, await HostStorage.read(paths), pool);
  if (problem !== null) throw new AppError('conflict', problem);
}

/**
 * Checks the device of a new pool, or the directory for its image.
 * @throws `invalid_argument`
 */
export async function rejectMediumInMemory(
  paths: HostPaths,
  pool: string,
  medium: { readonly device: string } | { readonly directory: string },
): Promise<void> {
  const storage = await HostStorage.read(paths);
  const [location, memory] =
    'device' in medium
      ? [medium.device, await storage.ofDevice(medium.device)]
      : [medium.directory, await storage.ofPath(medium.directory)];
  if (memory === null) return;
  throw new AppError(
    'invalid_argument',
    `${location} is in memory (${memory}), so a reboot would delete pool ${pool}: name a disk with --device, or a directory on a disk with --directory`,
  );
}
