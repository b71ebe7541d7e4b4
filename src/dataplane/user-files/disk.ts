/** All access of the plugin to the files and directories of users on this host. */
import { lstat, opendir } from 'node:fs/promises';
import path from 'node:path';
import type { Ctx } from '../../context.js';
import { type JobMount, MissingSourceError } from '../jobs/jobs.js';
import type { HostFiles, PathKind } from '../../docker/host-files.js';
import { readEntries, type TarEntry, type TarItem, writeEntries } from '../../docker/tar.js';
import { AppError, hasCode } from '../../errors.js';
import { unlessMissing } from '../../lib/files.js';
import { followLinks } from '../../lib/host-root.js';
import type { MountEntry } from '../../lib/mount-info.js';
import { onDisk } from '../../lib/on-disk.js';
import { openPath, pathIn, type PathRules, realPathOf, UntrustedLinkError } from './open-path.js';
import { type IfPresent, place, type Placement } from './place.js';
import { readSavedFile, realNameOf } from './saved-files.js';
import type { SavedFile } from './shapes.js';
import { itemOf, readTree, type Tree } from './trees.js';

/**
 * Each call throws UntrustedLinkError if a link that a container can have made leads out of its mount,
 * `conflict` if a path cannot be used, and `unavailable` if the engine or the disk does not answer.
 */
export interface UserDisk {
  /** Returns null if the file is too large. Anything but a regular file has no copy. */
  readFile(ctx: Ctx, file: string, maxBytes: number): Promise<SavedFile | null>;
  /**
   * Returns a file, or the files below a directory. Null if they are too large or unreadable, or if anything
   * there is neither a regular file nor a directory.
   */
  readSmall(ctx: Ctx, file: string, maxBytes: number): Promise<readonly SavedFile[] | 'missing' | null>;
  /**
   * Returns a file, or a directory with all that is below it. This follows no link at all that a container
   * can have made, and refuses a mountpoint.
   */
  readTree(ctx: Ctx, file: string, maxBytes: number): Promise<FoundTree>;
  /** The only way to write: see place.ts. */
  place(ctx: Ctx, tree: Tree, ifPresent: IfPresent): Promise<Placement>;
  /** Returns a path without symbolic links, also if its last parts do not exist. */
  realPathOf(ctx: Ctx, file: string): Promise<string>;
  /**
   * Returns where a path leads, whoever has made its links; null if its disk does not answer. It opens
   * nothing, so use the result only to compare it.
   */
  targetOf(file: string): Promise<string | null>;
  /** Like `targetOf`, by path, without those that get no answer. It looks at a common directory once. */
  targetsOf(files: readonly string[]): Promise<Record<string, string>>;
  /** True only if its disk answers that nothing is where the path leads. It opens nothing. */
  isMissing(file: string): Promise<boolean>;
  /** Returns the mountpoints of the host's disks and shares, except `/`. It waits for none of them. */
  mountpoints(): Promise<string[]>;
  /** Returns the real paths of the directories in which containers can make links. */
  writablePaths(ctx: Ctx): Promise<string[]>;
  /**
   * Lets `use` run a job with a path of the host. The mount that it gets has the real path, and fails the job
   * if Docker finds anything else there. This follows no link at all that a container can have made.
   * @throws MissingSourceError
   */
  withMount<T>(ctx: Ctx, mount: JobMount, use: (mount: JobMount) => Promise<T>): Promise<T>;
}

/** It has no items if it is too large. */
export type FoundTree = Tree | { readonly realPath: string; readonly items: null };

export interface PackedPath {
  readonly archive: Buffer | null;
  readonly realPath: string;
}

/** Archives of small files and directories, for other hosts. They throw as `UserDisk` does. */
export interface UserArchives {
  /** Returns a tar archive of a file or directory, with owners and modes. Null if it has more than 1 MiB. */
  pack(ctx: Ctx, path: string): Promise<Buffer | null>;
  /** Like `pack`, with the real path of what it has opened. A link can change before any other call. */
  packWithPath(ctx: Ctx, path: string): Promise<PackedPath>;
  /** Like `pack`, for a directory without its content. */
  packEmpty(ctx: Ctx, directory: string): Promise<Buffer>;
  /** Places what another host has packed at this path, over what is there. */
  unpack(ctx: Ctx, path: string, archive: Buffer): Promise<void>;
}

/** Returns the sources of writable mounts of containers, which may have links. */
export type FindWritable = (ctx: Ctx) => Promise<readonly string[]>;

export interface DiskDeps {
  readonly files: Pick<HostFiles, 'kindOf'>;
  /** Returns the root directory of the host, as a path in this process. */
  readonly findRoot: () => Promise<string>;
  readonly findWritable: FindWritable;
  /** Without it, the host has only one disk. */
  readonly readMounts?: () => Promise<readonly MountEntry[]>;
}

const TYPES_WITHOUT_DATA = /^(tmpfs|ramfs|devtmpfs|devpts|proc|sysfs|cgroup2?|mqueue|nsfs|overlay|squashfs)$/;
/** These come and go by themselves: the snapshots of ZFS, and the volumes of Docker's plugins. */
const TRANSIENT_MOUNTS = /\/(\.zfs|propagated-mount)(\/|$)/;
const MAX_ARCHIVE_BYTES = 2 ** 20;
/** A small directory can have 2,000 files, and a write waits for the disk after each. */
const DISK_MS = 120_000;
/** One command uses a path dozens of times. A mount can begin to hang right after a probe in any case. */
const PROBE_MS = 5000;

/** The hung share of one container must stop no other project, and take only one thread. */
function shareOf(file: string): string {
  return file.split('/', 3).join('/');
}

function findTarget(root: string, file: string, plain?: Set<string>): Promise<string | null> {
  // Linux follows longer chains, so such a path must equal no real one.
  const follow = async () => (await followLinks(root, file, plain)) ?? 'a chain of too many links';
  return onDisk(shareOf(file), follow).catch(() => null);
}

export class HostDisk implements UserDisk, UserArchives {
  readonly #deps: DiskDeps;
  readonly #finders: FindWritable[];
  /** Path -> when the engine has reached it, by the monotonic clock. */
  readonly #probed = new Map<string, number>();

  constructor(deps: DiskDeps) {
    this.#deps = deps;
    this.#finders = [deps.findWritable];
  }

  /** For a service that knows the mounts of containers which do not exist now. */
  distrust(find: FindWritable): void {
    this.#finders.push(find);
  }

  /** Asks the engine, which follows each link. */
  kindOf(ctx: Ctx, file: string): Promise<PathKind> {
    return this.#deps.files.kindOf(ctx, file);
  }

  /** True if nothing is at this path, or an empty directory. */
  isFree(ctx: Ctx, file: string): Promise<boolean> {
    return this.access(ctx, 'read', file, async (rules) => {
      await using opened = await openPath(file, rules);
      if (!opened.found?.stats.isDirectory()) return opened.found === null;
      await using entries = await opendir(pathIn(opened.found.handle));
      return (await entries.read()) === null;
    });
  }

  readFile(ctx: Ctx, file: string, maxBytes: number): Promise<SavedFile | null> {
    return this.access(ctx, 'read', file, (rules) => readSavedFile(file, maxBytes, rules));
  }

  async readSmall(
    ctx: Ctx,
    file: string,
    maxBytes: number,
  ): Promise<readonly SavedFile[] | 'missing' | null> {
    try {
      return await this.access(ctx, 'read', file, async (rules, advance) => {
        await using opened = await openPath(file, rules);
        const { found, realPath } = opened;
        if (found === null) return 'missing';
        const items = await readTree(found, '.', { maxBytes, advance });
        const parent = itemOf({ ...found, stats: found.directory }, '..');
        return items && savedFilesOf({ path: file, realPath }, [parent, ...items]);
      });
    } catch (reason) {
      if (hasCode(reason, 'conflict') && !(reason instanceof UntrustedLinkError)) return null;
      throw reason;
    }
  }

  readTree(ctx: Ctx, file: string, maxBytes: number): Promise<FoundTree> {
    return this.access(ctx, 'read', file, async (rules, advance) => {
      await using opened = await openPath(file, { ...rules, followsInside: false });
      const { found, realPath } = opened;
      if (found === null) return { realPath, items: [] };
      return {
        realPath,
        items: await readTree(found, path.basename(realPath), {
          maxBytes,
          device: found.directory.dev,
          advance,
        }),
      };
    });
  }

  place(ctx: Ctx, tree: Tree, ifPresent: IfPresent): Promise<Placement> {
    return this.access(ctx, 'write', tree.realPath, ({ root }) => place(tree, ifPresent, root));
  }

  realPathOf(ctx: Ctx, file: string): Promise<string> {
    return this.access(ctx, 'find', file, (rules) => realPathOf(file, rules));
  }

  async targetOf(file: string): Promise<string | null> {
    return findTarget(await this.#deps.findRoot(), file);
  }

  async targetsOf(files: readonly string[]): Promise<Record<string, string>> {
    const root = await this.#deps.findRoot();
    const plain = new Set<string>();
    const targets: Record<string, string> = {};
    for (const file of files) {
      const target = await findTarget(root, file, plain);
      if (target !== null) targets[file] = target;
    }
    return targets;
  }

  async isMissing(file: string): Promise<boolean> {
    const root = await this.#deps.findRoot();
    const target = await findTarget(root, file);
    if (target?.startsWith('/') !== true) return false;
    const find = () => unlessMissing(lstat(path.join(root, target)));
    return (await onDisk(shareOf(file), find).catch(() => undefined)) === null;
  }

  async mountpoints(): Promise<string[]> {
    const mounts = (await this.#deps.readMounts?.()) ?? [];
    const found = mounts
      .filter(({ type }) => !TYPES_WITHOUT_DATA.test(type))
      .map(({ mountpoint }) => mountpoint);
    return [...new Set(found)].filter((one) => one !== '/' && !TRANSIENT_MOUNTS.test(one));
  }

  async writablePaths(ctx: Ctx): Promise<string[]> {
    const found = await Promise.all(this.#finders.map((find) => find(ctx)));
    const sources = [...new Set(found.flat())];
    const targets = await this.targetsOf(sources);
    // With `/` among them, no link of the host would be root's own.
    return sources.map((source) => targets[source] ?? source).filter((one) => one !== '/');
  }

  async withMount<T>(ctx: Ctx, mount: JobMount, use: (mount: JobMount) => Promise<T>): Promise<T> {
    const { isVolume, source } = mount;
    if (isVolume) return use({ ...mount, followsNoLinks: true });
    // While the file is open, no other one can get its inode.
    await using opened = await this.access(ctx, 'read', source, (rules) =>
      openPath(source, { ...rules, followsInside: false }),
    );
    if (opened.found === null) throw new MissingSourceError(source);
    const { dev: device, ino: inode } = opened.found.stats;
    return await use({
      ...mount,
      source: opened.realPath,
      identity: { device, inode },
      followsNoLinks: true,
    });
  }

  async pack(ctx: Ctx, file: string): Promise<Buffer | null> {
    return (await this.packWithPath(ctx, file)).archive;
  }

  packWithPath(ctx: Ctx, file: string): Promise<PackedPath> {
    return this.access(ctx, 'read', file, async (rules, advance) => {
      await using opened = await openPath(file, rules);
      if (opened.found === null) throw new AppError('conflict', `cannot read ${file}: it does not exist`);
      const items = await readTree(opened.found, path.basename(file), {
        maxBytes: MAX_ARCHIVE_BYTES,
        advance,
      });
      const archive = items && writeEntries(items.filter(({ entry }) => entry.type !== 'special'));
      return { archive, realPath: opened.realPath };
    });
  }

  packEmpty(ctx: Ctx, directory: string): Promise<Buffer> {
    return this.access(ctx, 'read', directory, async (rules) => {
      await using opened = await openPath(directory, rules);
      if (opened.found?.stats.isDirectory())
        return writeEntries([itemOf(opened.found, path.basename(directory))]);
      throw new AppError('conflict', `cannot read ${directory}: it is no directory`);
    });
  }

  unpack(ctx: Ctx, file: string, archive: Buffer): Promise<void> {
    return this.access(ctx, 'write', file, async (rules) => {
      const tree = { realPath: await realNameOf(file, rules), items: await readEntries(archive) };
      await place(tree, 'overwrite', rules.root);
    });
  }

  /**
   * Runs short work on a path, so that a disk that hangs cannot take the threads of the plugin.
   * @param verb completes "cannot ..." in an error message
   */
  async access<T>(
    ctx: Ctx,
    verb: string,
    file: string,
    use: (rules: PathRules, advance: () => void) => Promise<T>,
  ): Promise<T> {
    await this.#probe(ctx, file);
    const rules = {
      root: await this.#deps.findRoot(),
      writable: () => this.writablePaths(ctx),
      followsInside: true,
    };
    return onDisk(file, (advance) => use(rules, advance), DISK_MS).catch((reason: unknown) => {
      throw AppError.from(reason, 'conflict', `cannot ${verb} ${file}`);
    });
  }

  /** A mount that hangs would block a thread of the plugin, so the engine goes there first. */
  async #probe(ctx: Ctx, file: string): Promise<void> {
    for (const [one, atMs] of this.#probed) if (performance.now() - atMs > PROBE_MS) this.#probed.delete(one);
    if (this.#probed.has(file)) return;
    await this.#deps.files.kindOf(ctx, file);
    this.#probed.set(file, performance.now());
  }
}

/** @param items by their names relative to `top`, with its directory as `..` */
function savedFilesOf(top: Omit<SavedFile, 'copy'>, items: readonly TarItem[]): SavedFile[] | null {
  if (items.some(({ entry }) => !['file', 'directory'].includes(entry.type))) return null;
  const rightsOf = ({ mode, uid, gid }: TarEntry) => ({ mode: mode & 0o777, uid, gid });
  const rights = new Map(items.map(({ entry }) => [entry.name, rightsOf(entry)]));
  return items.flatMap(({ content, entry }) => {
    const directory = rights.get(path.join(entry.name, '..'));
    if (entry.type !== 'file' || directory === undefined) return [];
    const copy = { ...rightsOf(entry), base64: content.toString('base64'), directory };
    return { path: path.join(top.path, entry.name), realPath: path.join(top.realPath, entry.name), copy };
  });
}
