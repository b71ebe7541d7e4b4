/** Measures, copies, compares and renames directories of the host, most of that in jobs. */
import path from 'node:path';
import type { Ctx } from '../../context.js';
import { reportsErrno } from '../../dataplane/command.js';
import {
  type Job,
  type JobEnd,
  type JobMount,
  type Jobs,
  MissingSourceError,
  type SharedContainer,
  type SharingJobs,
} from '../../dataplane/jobs/jobs.js';
import type { HostDisk } from '../../dataplane/user-files/disk.js';
import { openPath, pathIn } from '../../dataplane/user-files/open-path.js';
import { AppError, isTemporary } from '../../errors.js';
import { syncPath } from '../../lib/files.js';
import { sleep } from '../../lib/sleep.js';
import { plain } from '../../lib/text.js';
import { hidingPlaceOf, makeHidingPlace, openPrivateDirectory, renameDirectory } from './renames.js';
import {
  ANY_CHANGE,
  CHANGED,
  IF_SAME,
  INSPECT,
  IN_VOLUMES,
  MISSING,
  ON_PAIR,
  OTHER_DIRECTORY,
  PUT_BACK,
  SET_ASIDE,
} from './scripts.js';

export interface DirectoryUsage {
  /** What its files occupy on the disk, without their holes. */
  readonly bytes: number;
  readonly files: number;
}

/** What is at a path. */
export interface FoundDirectory {
  /**
   * Stays the same after a rename or a reboot. It differs if the directory was recreated, if its file system
   * was unmounted, or if the mounts below it have changed.
   */
  readonly identity: string;
  readonly isEmpty: boolean;
  /** The mountpoints below it, as relative paths. */
  readonly mounts: readonly string[];
}

/** The directory that a copy or a comparison reads. */
export interface CopySource {
  readonly directory: string;
  /** The identity that `inspect` has returned. */
  readonly identity: string;
  /** The local volume that has the directory. Docker cannot remove it while the job runs. */
  readonly volume: string | undefined;
  /**
   * The job reads that volume through its driver. `directory` is then only its name, and `identity` is
   * ignored.
   */
  readonly isVolumeItself?: boolean;
}

/** An original, and the path of its copy on the host. */
export interface CopyPair {
  readonly from: CopySource;
  readonly to: string;
}

/** Two paths on the host. */
export interface DirectoryPair {
  readonly from: string;
  readonly to: string;
}

/**
 * How to tell that two files are equal: by their sizes and times, or by all their bytes. Owners and
 * attributes always count.
 */
export type Equality = 'times' | 'contents';

/**
 * With `changedSince`, only the files count that have changed in either directory since then, and by their
 * bytes. It is in milliseconds since 1970. Such a comparison must follow a copy with the same value, because
 * only that copy compares the bytes of large files. So they are read once.
 */
export type Comparison = Equality | { readonly changedSince: number };

const CLOCK_LAG_MS = 100;

/** Returns a value for `changedSince` that is after all earlier changes, and before all later ones. */
export async function markTime(ctx: Ctx): Promise<number> {
  // The kernel stamps files with a clock that lags a little.
  await sleep(CLOCK_LAG_MS, ctx.signal);
  return Date.now() - CLOCK_LAG_MS / 2;
}

/** What a series of calls will use. */
export interface Series {
  /** The directories that they read, at their present paths. */
  readonly read: readonly string[];
  /** The directories that they copy to, or compare with. */
  readonly written?: readonly string[];
  /** The `volume` of each `CopySource`. Each must exist, or Docker creates it. */
  readonly volumes?: readonly string[];
  /** The directory of any local volume, if they set such directories aside. No container may use `read`. */
  readonly renamed?: string | undefined;
  /** It gets a full share of the processor, because it is short, or containers are stopped meanwhile. */
  readonly isUrgent?: boolean;
}

/**
 * Works on the directories of one import. Each call can be repeated, and throws `not_found` if a directory
 * does not exist, or if an origin has another identity.
 */
export interface Directories {
  /**
   * Lets the calls of `work` share one container. They do the same as without it, also on a directory that is
   * renamed meanwhile, but miss changes of the mounts below. Only one series can run at a time.
   */
  inSeries(ctx: Ctx, series: Series, work: () => Promise<void>): Promise<void>;
  /** Returns null if the directory does not exist. */
  inspect(ctx: Ctx, directory: string): Promise<FoundDirectory | null>;
  measure(ctx: Ctx, directory: string): Promise<DirectoryUsage>;
  /**
   * Makes `to` equal to `from`, with owners, links, ACLs, extended attributes, holes, and the files of mounts
   * below it. Files may change meanwhile.
   * @throws `no_space`
   */
  copy(ctx: Ctx, pair: CopyPair, comparison: Comparison, progress: (share: number) => void): Promise<void>;
  /** Returns the name of a file that differs, or null if none does. */
  compare(ctx: Ctx, pair: CopyPair, comparison: Comparison): Promise<string | null>;
  /** True if anything in either directory has changed since this time. Much faster than a comparison. */
  hasChanged(ctx: Ctx, pair: CopyPair, sinceMs: number): Promise<boolean>;
  /**
   * Writes the cached changes of its file system to the disk. Afterwards, the next write through a mapping
   * changes the time of its file again.
   * @param isVolume `directory` is the name of a volume
   */
  flush(ctx: Ctx, directory: string, isVolume?: boolean): Promise<void>;
  /** Creates a directory that only root can enter, unless it exists. Its parent must exist. */
  create(ctx: Ctx, directory: string): Promise<void>;
  /** Deletes a directory with its files. It follows no link in it, and enters no other file system. */
  discard(ctx: Ctx, directory: string): Promise<void>;
  /** Returns the directory on its file system that keeps originals, and that only root can enter. */
  hidingPlaceOf(ctx: Ctx, directory: string): Promise<string>;
  /** Renames a directory into its hiding place. Does nothing if `to` exists. */
  hide(ctx: Ctx, pair: DirectoryPair): Promise<void>;
  /**
   * Renames a directory, also in place of an empty one. Does nothing if `from` does not exist.
   * @throws `conflict` if `to` has files
   */
  rename(ctx: Ctx, pair: DirectoryPair): Promise<void>;
  /**
   * Renames the directory of one local volume to that of another, empty one. Does nothing if `from` does not
   * exist.
   */
  setAside(ctx: Ctx, pair: DirectoryPair): Promise<void>;
  /**
   * Undoes `setAside`, if that has happened. Afterwards `to` does not exist. Returns false if neither does.
   * Replaces an empty `from`.
   */
  putBack(ctx: Ctx, pair: DirectoryPair): Promise<boolean>;
  /**
   * Flushes Docker's list of local volumes to the disk. `directory` belongs to any local volume, even a
   * removed one.
   */
  syncVolumes(ctx: Ctx, directory: string): Promise<void>;
}

/** Takes the ID of an operation, which names the jobs. */
export type DirectoriesOf = (operation: string) => Directories;

/**
 * The attributes of btrfs fit no other file system, and xfs shows its ACLs once more as `trusted.SGI_ACL_*`.
 * With a filter for attributes, rsync no longer skips `system.*` by itself.
 */
const RSYNC = [
  'rsync',
  '--archive',
  '--hard-links',
  '--acls',
  '--xattrs',
  '--sparse',
  '--numeric-ids',
  '--delete',
  '--filter=-x system.*',
  '--filter=-x btrfs.*',
  '--filter=-x trusted.SGI_ACL_*',
];
const BY: Readonly<Record<Equality, string>> = { times: '--modify-window=-1', contents: '--checksum' };
const BYTES_COUNT_SINCE: Readonly<Record<Equality, number>> = { times: Number.MAX_SAFE_INTEGER, contents: 0 };
/**
 * The exit code of rsync if files have vanished during the copy. The comparison detects any resulting
 * difference.
 */
const VANISHED = 24;
/** Without SYS_ADMIN, Linux hides the attributes `trusted.*`, and refuses to set `security.*`. */
const READING = ['DAC_OVERRIDE', 'SYS_ADMIN'];
const WRITING = [...READING, 'CHOWN', 'FOWNER', 'FSETID', 'MKNOD', 'SETFCAP'];

const LINE_END_LENGTH = 120;

/** Implements `Directories` with rsync and coreutils. */
export class JobDirectories implements Directories {
  readonly #jobs: SharingJobs;
  /** Runs the jobs during a series. */
  #shared: Jobs | undefined;
  readonly #name: string;
  readonly #disk: Pick<HostDisk, 'access'>;
  /** The names of the jobs that run. Jobs with one name would wait for each other. */
  readonly #running = new Set<string>();

  /** @param operation the ID of the import */
  constructor(jobs: SharingJobs, disk: Pick<HostDisk, 'access'>, operation: string) {
    this.#jobs = jobs;
    this.#name = `import-${operation}`;
    this.#disk = disk;
  }

  async inSeries(ctx: Ctx, series: Series, work: () => Promise<void>): Promise<void> {
    try {
      await this.#jobs.share(ctx, containerFor(`${this.#name}-all`, series), (shared) => {
        this.#shared = shared;
        return work();
      });
    } catch (err) {
      if (this.#shared !== undefined || ctx.signal.aborted || isTemporary(err)) throw err;
      // For example, a repeated step finds a directory renamed. Each call knows what a failure means.
      ctx.log.info({ err }, 'cannot share a container: each job of the import gets its own');
      await work();
    } finally {
      this.#shared = undefined;
    }
  }

  async inspect(ctx: Ctx, directory: string): Promise<FoundDirectory | null> {
    const lines: string[] = [];
    try {
      const end = await this.#run(ctx, {
        command: ['sh', '-ec', INSPECT],
        mounts: [{ source: directory, target: '/from', isReadOnly: true }],
        capabilities: ['DAC_OVERRIDE'],
        onLine: (line) => lines.push(line),
      });
      if (end.code !== 0) throw failure(`cannot read ${directory}`, end);
    } catch (reason) {
      if (reason instanceof MissingSourceError) return null;
      throw reason;
    }
    const [identity = '', firstBytes, ...mounts] = lines;
    return { identity, isEmpty: firstBytes === '0', mounts };
  }

  async measure(ctx: Ctx, directory: string): Promise<DirectoryUsage> {
    const numbers: number[] = [];
    // A file that vanishes lets du fail, but its sum is still good enough.
    const end = await this.#run(ctx, {
      command: ['sh', '-c', 'du -s -B1 "$from"; du -s --inodes "$from"'],
      mounts: [{ source: directory, target: '/from', isReadOnly: true }],
      capabilities: ['DAC_OVERRIDE'],
      onLine: (line) => numbers.push(Number.parseInt(line, 10)),
    });
    const [bytes, files] = numbers;
    if (bytes === undefined || files === undefined) throw failure(`cannot measure ${directory}`, end);
    return { bytes, files };
  }

  async copy(
    ctx: Ctx,
    pair: CopyPair,
    comparison: Comparison,
    progress: (share: number) => void,
  ): Promise<void> {
    const { directory } = pair.from;
    if (pair.to.startsWith(path.join(directory, '/')))
      throw new AppError('conflict', `${directory} contains the new volume: import a directory below it`);
    const end = await this.#runIfSame(ctx, pair.from, {
      command: [
        ...withoutHoles('copy', comparison),
        ...RSYNC,
        comparison === 'contents' ? BY.contents : BY.times,
        '--info=progress2',
        '--no-inc-recursive',
      ],
      mounts: mountsOf(pair, false),
      capabilities: WRITING,
      onLine(line) {
        const percent = /^\s*[\d,]+\s+(\d+)%/.exec(line)?.[1];
        if (percent !== undefined) progress(Number(percent) / 100);
      },
    });
    if (end.code === 0 || end.code === VANISHED) return;
    if (end.errors.some((line) => reportsErrno(line, 'ENOSPC')))
      throw new AppError('no_space', `the files of ${directory} do not fit`);
    throw failure(`cannot copy ${directory}`, end);
  }

  async compare(ctx: Ctx, pair: CopyPair, comparison: Comparison): Promise<string | null> {
    const differing: string[] = [];
    const rsync =
      typeof comparison === 'string'
        ? [...RSYNC, BY[comparison]]
        : ['sh', '-c', CHANGED, 'import', (comparison.changedSince / 1000).toFixed(3), ...RSYNC, BY.times];
    const end = await this.#runIfSame(ctx, pair.from, {
      // With %i, rsync also names files of which only an attribute differs.
      command: [...withoutHoles('compare', comparison), ...rsync, '--dry-run', '--out-format=%i %n'],
      mounts: mountsOf(pair, true),
      capabilities: READING,
      onLine(line) {
        if (differing.length === 0) differing.push(line.replace(/^\S+\s+/, ''));
      },
    });
    if (end.code !== 0 && end.code !== VANISHED) throw failure(`cannot compare ${pair.from.directory}`, end);
    return differing[0] ?? (end.code === VANISHED ? '.' : null);
  }

  async hasChanged(ctx: Ctx, pair: CopyPair, sinceMs: number): Promise<boolean> {
    const lines: string[] = [];
    const end = await this.#runIfSame(ctx, pair.from, {
      command: ['sh', '-c', ANY_CHANGE, 'import', (sinceMs / 1000).toFixed(3)],
      mounts: mountsOf(pair, true),
      capabilities: READING,
      onLine: (line) => lines.push(line),
    });
    return end.code !== 0 || lines.length > 0;
  }

  async flush(ctx: Ctx, directory: string, isVolume = false): Promise<void> {
    const end = await this.#run(ctx, {
      command: ['sh', '-c', 'sync --file-system "$from"'],
      mounts: [{ source: directory, target: '/from', isReadOnly: true, ...(isVolume && { isVolume }) }],
      capabilities: ['DAC_OVERRIDE'],
    });
    if (end.code !== 0) throw failure(`cannot write ${directory} to its disk`, end);
  }

  create(ctx: Ctx, directory: string): Promise<void> {
    return this.#disk.access(ctx, 'create', directory, async ({ root }) => {
      await (await openPrivateDirectory(directory, root)).close();
    });
  }

  async discard(ctx: Ctx, directory: string): Promise<void> {
    const end = await this.#run(ctx, {
      command: ['sh', '-ec', 'rm -rf --one-file-system "$parent/$1"', 'import', path.basename(directory)],
      mounts: [{ source: path.dirname(directory), target: '/parent', isReadOnly: false }],
      capabilities: ['DAC_OVERRIDE', 'FOWNER'],
    });
    if (end.code !== 0) throw failure(`cannot delete ${directory}`, end);
  }

  hidingPlaceOf(ctx: Ctx, directory: string): Promise<string> {
    return this.#disk.access(ctx, 'read', directory, ({ root }) => hidingPlaceOf(directory, root));
  }

  hide(ctx: Ctx, pair: DirectoryPair): Promise<void> {
    return this.#disk.access(ctx, 'rename', pair.from, async ({ root }) => {
      await makeHidingPlace(path.dirname(pair.to), root);
      await renameDirectory(pair, 'skip', root);
    });
  }

  rename(ctx: Ctx, pair: DirectoryPair): Promise<void> {
    return this.#disk.access(ctx, 'rename', pair.from, ({ root }) => renameDirectory(pair, 'replace', root));
  }

  async setAside(ctx: Ctx, pair: DirectoryPair): Promise<void> {
    const end = await this.#inVolumes(ctx, SET_ASIDE, pair);
    if (end.code !== 0) throw failure(`cannot rename ${pair.from} to ${pair.to}`, end);
  }

  async putBack(ctx: Ctx, pair: DirectoryPair): Promise<boolean> {
    const end = await this.#inVolumes(ctx, PUT_BACK, pair);
    if (end.code === 0 || end.code === MISSING) return end.code === 0;
    throw failure(`cannot rename ${pair.to} back to ${pair.from}`, end);
  }

  /** Without a job, because stopped containers wait for it. */
  syncVolumes(ctx: Ctx, directory: string): Promise<void> {
    const { source } = mountOfVolumes(directory);
    return this.#disk.access(ctx, 'sync', source, async (rules) => {
      await using opened = await openPath(source, rules);
      if (!opened.found?.stats.isDirectory()) throw new MissingSourceError(source);
      await syncPath(pathIn(opened.found.handle));
    });
  }

  /** Linux renames only within one mount, so the script gets Docker's directory of all local volumes. */
  #inVolumes(ctx: Ctx, script: string, { from, to }: DirectoryPair): Promise<JobEnd> {
    const mount = mountOfVolumes(from);
    const paths = [from, to].map((directory) => path.relative(mount.source, directory));
    return this.#run(ctx, {
      command: ['sh', '-ec', `${IN_VOLUMES}; ${script}`, 'import', ...paths],
      mounts: [mount],
      capabilities: ['DAC_OVERRIDE'],
      isUrgent: true,
    });
  }

  async #runIfSame(
    ctx: Ctx,
    { directory, identity, isVolumeItself }: CopySource,
    job: Omit<Job, 'name'>,
  ): Promise<JobEnd> {
    if (isVolumeItself)
      return this.#run(ctx, { ...job, command: ['sh', '-c', ON_PAIR, 'import', ...job.command] });
    const command = ['sh', '-c', IF_SAME, 'import', identity, ...job.command];
    const end = await this.#run(ctx, { ...job, command });
    if (end.code === OTHER_DIRECTORY)
      throw new AppError('not_found', `${directory} is another directory now`);
    return end;
  }

  async #run(ctx: Ctx, job: Omit<Job, 'name'>): Promise<JobEnd> {
    let name = this.#name;
    for (let number = 2; this.#running.has(name); number += 1) name = `${this.#name}-${String(number)}`;
    this.#running.add(name);
    const environment = Object.fromEntries(
      (job.mounts ?? []).map(({ target }) => [path.basename(target), target]),
    );
    try {
      return await (this.#shared ?? this.#jobs).run(ctx, { ...job, name, environment });
    } finally {
      this.#running.delete(name);
    }
  }
}

/** Returns the words before a command that keep rsync from large holes (plugin/roles/SparseFiles.pm). */
function withoutHoles(action: 'copy' | 'compare', comparison: Comparison): string[] {
  const perl = ['perl', '-I/usr/local/lib/openebs', '-MSparseFiles', '-e', 'SparseFiles::run(@ARGV)', '--'];
  if (typeof comparison === 'string')
    return [...perl, action, 'costly', String(BYTES_COUNT_SINCE[comparison] / 1000)];
  const sinceMs = action === 'copy' ? comparison.changedSince : BYTES_COUNT_SINCE.times;
  return [...perl, action, 'all', String(sinceMs / 1000)];
}

function containerFor(name: string, series: Series): SharedContainer {
  const { isUrgent = false, read, renamed, volumes = [], written = [] } = series;
  const mounts = [
    ...read.map((source) => ({ source, isReadOnly: true })),
    ...written.map((source) => ({ source, isReadOnly: false })),
    ...volumes.map((source) => ({ source, isReadOnly: true, isVolume: true })),
    ...(renamed === undefined ? [] : [mountOfVolumes(renamed)]),
  ];
  return {
    name,
    mounts: mounts.map((mount, index) => ({ ...mount, target: `/mounts/${String(index)}` })),
    capabilities: written.length > 0 ? WRITING : ['DAC_OVERRIDE'],
    isUrgent,
  };
}

/** @param directory of any local volume */
function mountOfVolumes(directory: string): JobMount {
  return { source: path.dirname(path.dirname(directory)), target: '/volumes', isReadOnly: false };
}

function mountsOf({ from, to }: CopyPair, isReadOnly: boolean): JobMount[] {
  const mounts: JobMount[] = [
    {
      source: from.directory,
      target: '/from',
      isReadOnly: true,
      ...(from.isVolumeItself && { isVolume: true }),
    },
    { source: to, target: '/to', isReadOnly },
  ];
  if (from.volume === undefined || from.isVolumeItself) return mounts;
  return [...mounts, { source: from.volume, target: '/held', isReadOnly: true, isVolume: true }];
}

function failure(what: string, { code, errors }: JobEnd): AppError {
  const cause = errors.slice(0, 2).map(readable).join('; ') || `exit code ${String(code)}`;
  return new AppError('conflict', `${what}: ${cause}`);
}

/** Leaves out where a job has its mounts, and the middle of a long path. */
function readable(line: string): string {
  const text = plain(line).replace(/"\/(from|to|mounts\/\d+)\/+/g, '"');
  return text.length > 2 * LINE_END_LENGTH
    ? `${text.slice(0, LINE_END_LENGTH)}...${text.slice(-LINE_END_LENGTH)}`
    : text;
}
