/**
 * Measures, copies, compares and renames directories of the host, each in a job. The plugin itself cannot see
 * them.
 */
import path from 'node:path';
import type { Ctx } from '../../context.js';
import {
  type Job,
  type JobEnd,
  type JobMount,
  type Jobs,
  MissingSourceError,
} from '../../dataplane/jobs/jobs.js';
import { AppError } from '../../errors.js';
import { plain } from '../../lib/text.js';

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
 * Works on the directories of one import. Each call can be repeated, and throws `not_found` if a directory
 * does not exist, or if an origin has another identity.
 */
export interface Directories {
  /** Returns null if the directory does not exist. */
  inspect(ctx: Ctx, directory: string): Promise<FoundDirectory | null>;
  measure(ctx: Ctx, directory: string): Promise<DirectoryUsage>;
  /**
   * Makes `to` equal to `from`, with owners, links, ACLs, extended attributes, holes, and the files of mounts
   * below it. Files may change meanwhile.
   * @throws `no_space`
   */
  copy(ctx: Ctx, pair: CopyPair, equality: Equality, progress: (share: number) => void): Promise<void>;
  /** Returns the name of a file that differs, or null if none does. */
  compare(ctx: Ctx, pair: CopyPair, equality: Equality): Promise<string | null>;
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
/**
 * The exit code of rsync if files have vanished during the copy. The comparison detects any resulting
 * difference.
 */
const VANISHED = 24;
/** Without SYS_ADMIN, Linux hides the attributes `trusted.*`, and refuses to set `security.*`. */
const READING = ['DAC_OVERRIDE', 'SYS_ADMIN'];
const WRITING = [...READING, 'CHOWN', 'FOWNER', 'FSETID', 'MKNOD', 'SETFCAP'];

const MISSING = 3;
/** `rmdir` and `mv --no-copy` cannot lose a file. A directory may also be a symbolic link to one. */
const EXISTS = 'exists() { [ -e "$1" ] || [ -L "$1" ]; }';
const SYNC = 'for one in "${1%/*}" "${2%/*}" /volumes; do [ ! -d "$one" ] || sync "$one"; done';
const SET_ASIDE = `${EXISTS}
  if exists "$1"; then
    if exists "$2"; then rmdir "$2"; fi
    mv --no-copy -T "$1" "$2"
  fi
  ${SYNC}`;
const PUT_BACK = `${EXISTS}
  if ! exists "$1"; then
    exists "$2" || exit ${String(MISSING)}
    mv --no-copy -T "$2" "$1"
  elif exists "$2"; then
    rmdir "$2" || mv --no-copy -T "$2" "$1"
  fi
  ${SYNC}`;
const MOUNTS = `cut -d' ' -f5 /proc/self/mountinfo | sed -n 's,^/from/,,p' | sort -u`;
/** Uses the type of the file system instead of the device number, which can change with each boot. */
const IDENTITY = `"$(stat -f -c %t /from) $(stat -c %i-%.9W /from) $(${MOUNTS} | cksum)"`;
const INSPECT = `echo ${IDENTITY}; ls -AU /from | head -c 1 | wc -c; ${MOUNTS}`;
/** An exit code that rsync does not use. */
const OTHER_DIRECTORY = 90;
/**
 * A copy deletes files that its source lacks. So the same job checks the source's identity first, and nothing
 * can replace it in between.
 */
const IF_SAME = `[ ${IDENTITY} = "$1" ] || exit ${String(OTHER_DIRECTORY)}; shift; exec "$@" /from/ /to/`;

/** Implements `Directories` with rsync and coreutils. */
export class JobDirectories implements Directories {
  readonly #jobs: Jobs;
  readonly #name: string;

  /** @param operation the ID of the import */
  constructor(jobs: Jobs, operation: string) {
    this.#jobs = jobs;
    this.#name = `import-${operation}`;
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
      command: ['sh', '-c', 'du -s -B1 /from; du -s --inodes /from'],
      mounts: [{ source: directory, target: '/from', isReadOnly: true }],
      capabilities: ['DAC_OVERRIDE'],
      onLine: (line) => numbers.push(Number.parseInt(line, 10)),
    });
    const [bytes, files] = numbers;
    if (bytes === undefined || files === undefined) throw failure(`cannot measure ${directory}`, end);
    return { bytes, files };
  }

  async copy(ctx: Ctx, pair: CopyPair, equality: Equality, progress: (share: number) => void): Promise<void> {
    const { directory } = pair.from;
    if (pair.to.startsWith(path.join(directory, '/')))
      throw new AppError('conflict', `${directory} contains the new volume: import a directory below it`);
    const end = await this.#runIfSame(ctx, pair.from, {
      command: [...RSYNC, BY[equality], '--info=progress2', '--no-inc-recursive'],
      mounts: mountsOf(pair, false),
      capabilities: WRITING,
      onLine(line) {
        const percent = /^\s*[\d,]+\s+(\d+)%/.exec(line)?.[1];
        if (percent !== undefined) progress(Number(percent) / 100);
      },
    });
    if (end.code === 0 || end.code === VANISHED) return;
    if (end.errors.some((line) => line.includes('No space left on device')))
      throw new AppError('no_space', `the files of ${directory} do not fit`);
    throw failure(`cannot copy ${directory}`, end);
  }

  async compare(ctx: Ctx, pair: CopyPair, equality: Equality): Promise<string | null> {
    const differing: string[] = [];
    const end = await this.#runIfSame(ctx, pair.from, {
      // With %i, rsync also names files of which only an attribute differs.
      command: [...RSYNC, BY[equality], '--dry-run', '--out-format=%i %n'],
      mounts: mountsOf(pair, true),
      capabilities: READING,
      onLine(line) {
        if (differing.length === 0) differing.push(line.replace(/^\S+\s+/, ''));
      },
    });
    if (end.code !== 0 && end.code !== VANISHED) throw failure(`cannot compare ${pair.from.directory}`, end);
    return differing[0] ?? (end.code === VANISHED ? '.' : null);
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

  async syncVolumes(ctx: Ctx, directory: string): Promise<void> {
    const end = await this.#inVolumes(ctx, SYNC, { from: directory, to: directory });
    if (end.code !== 0) throw failure("cannot write the list of Docker's volumes to the disk", end);
  }

  /** Linux renames only within one mount, so the script gets Docker's directory of all local volumes. */
  #inVolumes(ctx: Ctx, script: string, { from, to }: DirectoryPair): Promise<JobEnd> {
    const volumes = path.dirname(path.dirname(from));
    const inJob = (directory: string) => path.join('/volumes', path.relative(volumes, directory));
    return this.#run(ctx, {
      command: ['sh', '-ec', script, 'import', inJob(from), inJob(to)],
      mounts: [{ source: volumes, target: '/volumes', isReadOnly: false }],
      capabilities: ['DAC_OVERRIDE'],
    });
  }

  async #runIfSame(ctx: Ctx, { directory, identity }: CopySource, job: Omit<Job, 'name'>): Promise<JobEnd> {
    const command = ['sh', '-c', IF_SAME, 'import', identity, ...job.command];
    const end = await this.#run(ctx, { ...job, command });
    if (end.code === OTHER_DIRECTORY)
      throw new AppError('not_found', `${directory} is another directory now`);
    return end;
  }

  #run(ctx: Ctx, job: Omit<Job, 'name'>): Promise<JobEnd> {
    return this.#jobs.run(ctx, { ...job, name: this.#name });
  }
}

function mountsOf({ from, to }: CopyPair, isReadOnly: boolean): JobMount[] {
  const mounts: JobMount[] = [
    { source: from.directory, target: '/from', isReadOnly: true },
    { source: to, target: '/to', isReadOnly },
  ];
  if (from.volume === undefined) return mounts;
  return [...mounts, { source: from.volume, target: '/held', isReadOnly: true, isVolume: true }];
}

function failure(what: string, { code, errors }: JobEnd): AppError {
  const cause = errors.slice(0, 2).map(plain).join('; ') || `exit code ${String(code)}`;
  return new AppError('conflict', `${what}: ${cause}`);
}
