/**
 * The contract of restic: what the plugin does with a repository, on this host. Each call runs jobs, and ends
 * them when its signal aborts.
 *
 * GUARANTEES
 * - Nothing is written to another repository than the one whose ID the record has.
 * - Calls that only read take no lock unless they ask for one, so they also work with a repository that is
 *   full, read-only or locked.
 * - Calls that write wait for the locks of others, and remove those of dead jobs.
 * - A repository that does not answer fails a call after a minute or a few.
 *
 * ERRORS
 * RepositoryError, which the runner of operations does not retry. `unavailable` means that the job was
 * killed, or that the Docker engine does not answer.
 */
import type { Ctx } from '../../../context.js';
import type { JobFile, JobMount } from '../../../dataplane/jobs/jobs.js';
import { AppError, type ErrorCode } from '../../../errors.js';
import type { RepositoryRecord } from '../repositories/repository-record.js';
import type { Backup, BackupIdentity } from '../format.js';
import type { BackupImage } from './image.js';

/**
 * A repository with its secrets. Never log it, and never put it into the parameters of an operation: use its
 * name there.
 */
export type Repository = RepositoryRecord;

const codes = {
  /** No answer, or the server rejects the login. */
  unreachable: 'conflict',
  locked: 'conflict',
  'wrong password': 'conflict',
  full: 'no_space',
  damaged: 'internal',
  /** The server refuses to delete. */
  'append-only': 'conflict',
  /** It has more than `MAX_BACKUPS`. */
  'too many backups': 'conflict',
  /** There is no repository at the URL, or another one. */
  missing: 'conflict',
  /** A file of the volume cannot be read. */
  incomplete: 'conflict',
  /** Any other failure, such as a file that cannot be written. */
  failed: 'internal',
} as const satisfies Record<string, ErrorCode>;

/** Why restic has failed. */
export type RepositoryProblem = keyof typeof codes;

/**
 * A failure of restic. The message names the repository, the host, the cause and the remedy, and contains no
 * secret.
 */
export class RepositoryError extends AppError {
  readonly problem: RepositoryProblem;

  constructor(problem: RepositoryProblem, message: string) {
    super(codes[problem], message);
    this.problem = problem;
  }
}

/** True if `reason` is a RepositoryError with one of these problems. */
export function hasProblem(reason: unknown, ...problems: RepositoryProblem[]): reason is RepositoryError {
  return reason instanceof RepositoryError && problems.includes(reason.problem);
}

/**
 * Runs work that reads a repository, and retries once on damage. Reads take no lock, so a concurrent prune
 * can make the repository appear damaged.
 */
export async function twiceIfDamaged(work: () => Promise<unknown>): Promise<void> {
  try {
    await work();
  } catch (reason) {
    if (!hasProblem(reason, 'damaged')) throw reason;
    await work();
  }
}

/** The files of a restore do not fit into their volume, or into its pool. */
export class NoRoomError extends AppError {
  constructor() {
    const cause = 'the volume or its pool has no room for the files of the backup';
    super('no_space', `${cause}: make the volume larger, or free space in the pool`);
  }
}

/** Returns the error of `forget` for a backup whose snapshot has others. */
export function sharedSnapshotError({ id, name }: Pick<Backup, 'id' | 'name'>): AppError {
  const cause = `backup ${id.slice(0, 8)} of ${name} shares its restic snapshot with other small parts of its project`;
  return new AppError('invalid_argument', `${cause}: remove the backup of the whole project instead`);
}

/** Gets the progress of a call, about once a second. */
export type OnProgress = (doneBytes: number, totalBytes: number) => void;

export interface LiveFiles {
  /** Its target is `/data`, or a file in it. */
  readonly mount: JobMount;
  /** Patterns of restic for what is left out. */
  readonly excludes: readonly string[];
}

/** What goes into one backup. */
export interface BackupRequest {
  readonly identity: BackupIdentity;
  /** The directory of the host that becomes `/data`. A project has none. */
  readonly dataDirectory?: string | undefined;
  /** In place of `dataDirectory`: the copy of a volume, whose files become `/data`. */
  readonly image?: BackupImage | undefined;
  /**
   * In place of `dataDirectory`: files that programs may change meanwhile, so that nothing counts them first.
   */
  readonly live?: LiveFiles | undefined;
  /** Files below `/openebs` and `/files` (format.ts). */
  readonly files: readonly JobFile[];
  readonly onProgress?: OnProgress | undefined;
}

/**
 * The backups of small directories of one run, or of small volumes. Their identities differ only in name and
 * position, and for volumes in lineage and source.
 */
export interface SharedRequest {
  readonly parts: readonly Omit<BackupRequest, 'onProgress'>[];
  readonly onProgress?: OnProgress | undefined;
}

/** What to restore of the backup of a volume, and where. */
export interface ResticRestoreRequest {
  readonly id: string;
  /** The directory of the host that gets the content of `/data`, and also its owner, mode and attributes. */
  readonly dataDirectory: string;
  /** For a directory that a container can replace, or write to. */
  readonly guards?: Pick<JobMount, 'identity' | 'followsNoLinks'> | undefined;
  /** Only these files and directories: literal paths in the volume that begin with `/`. By default, all. */
  readonly paths?: readonly string[] | undefined;
  /** Deletes the files that the backup does not have; with `paths`, only below these. */
  readonly deletesOthers?: boolean | undefined;
  /**
   * Reads each file again afterwards, and compares it with the checksums in the backup. A file with long
   * holes is compared only during its download. If the backup has one, the directory must be empty.
   */
  readonly verifies?: boolean | undefined;
  readonly onProgress?: OnProgress | undefined;
}

/** What a restore has written, or has found in place. */
export interface RestoreTotals {
  /** Counts directories and links, too. */
  readonly fileCount: number;
  readonly sizeBytes: number;
}

/** A file in the backup of a volume. */
export interface BackupEntry {
  /** The path in the volume, which begins with `/`. */
  readonly path: string;
  /** restic's word, such as `file`, `dir` or `symlink`. */
  readonly type: string;
  readonly sizeBytes: number;
}

export interface FindRequest {
  readonly ids: readonly string[];
  /** Literal paths in the backups, such as `/data/file`. */
  readonly paths: readonly string[];
}

/** What one backup has at one of the paths of a `FindRequest`. */
export interface FoundFile extends BackupEntry {
  readonly id: string;
  /** RFC 3339. */
  readonly modifiedAt: string;
}

/** Names one file in a backup. */
export interface FileRequest {
  readonly id: string;
  /** The path in the backup, such as `VOLUME_FILE`. */
  readonly path: string;
  /** A larger file is an error. */
  readonly maxBytes: number;
}

/** How to check a repository. */
export interface CheckRequest {
  /** Also downloads all data, and compares it with its checksums. */
  readonly readsData: boolean;
  /**
   * Takes directories and indexes from the cache of this host. It still finds files that the repository has
   * lost, or cut short.
   */
  readonly usesCache?: boolean;
  /** Takes an exclusive lock. Without it, the repository can appear damaged while old backups are removed. */
  readonly locks: boolean;
}

export interface ListOptions {
  /** The caller has just used the repository, so it needs no quick probe of its server. */
  readonly isInUse?: boolean;
}

export interface TypeOptions {
  /** Otherwise an earlier list may answer: the type is right, but the backup can be gone. */
  readonly isFresh: boolean;
}

export interface Restic {
  /** Lists the complete backups of the plugin, the oldest first. */
  list(ctx: Ctx, repository: Repository, options?: ListOptions): Promise<Backup[]>;
  /**
   * Like `list`, but with the incomplete backups.
   * @param ids beginnings of IDs. Reads only these, so that no other file matters, and no mark either
   */
  listAll(
    ctx: Ctx,
    repository: Repository,
    ids?: readonly string[],
    options?: ListOptions,
  ): Promise<Backup[]>;
  /** Null if there is no such backup. */
  typeOf(ctx: Ctx, repository: Repository, id: string, options: TypeOptions): Promise<Backup['type'] | null>;
  /** Waits as long as a backup would, until no prune or the like has locked the repository. */
  awaitUnlocked(ctx: Ctx, repository: Repository): Promise<void>;
  /** Makes a backup. If a file cannot be read, it fails, and `list` does not show what it has saved. */
  backup(ctx: Ctx, repository: Repository, request: BackupRequest): Promise<Backup>;
  /** Like `backup` for each, at the cost of one. They share a snapshot, so they fail and go only together. */
  backupTogether(ctx: Ctx, repository: Repository, request: SharedRequest): Promise<Backup[]>;
  /**
   * Restores files with their owners, modes, times, links, extended attributes and holes. Does not sync them.
   */
  restore(ctx: Ctx, repository: Repository, request: ResticRestoreRequest): Promise<RestoreTotals>;
  /** Returns the text of a file in a backup. */
  readFile(ctx: Ctx, repository: Repository, request: FileRequest): Promise<string>;
  /**
   * Returns those of these paths in the volume that its backup has, and for a directory also what is directly
   * in it.
   */
  listFiles(ctx: Ctx, repository: Repository, id: string, paths: readonly string[]): Promise<BackupEntry[]>;
  /** Looks for paths in many backups at once. */
  find(ctx: Ctx, repository: Repository, request: FindRequest): Promise<FoundFile[]>;
  /** Checks that the repository has everything that any of its backups needs. */
  check(ctx: Ctx, repository: Repository, request: CheckRequest): Promise<void>;
  /**
   * Takes lost files out of the index, so that the next backups upload their data again. Deletes no backup.
   * @returns the first 8 digits of the ID of each snapshot that lacks data
   */
  repair(ctx: Ctx, repository: Repository): Promise<string[]>;
  /**
   * Takes a backup that may lack files out of `list`, also in an append-only repository. Returns false if
   * that fails.
   */
  invalidate(ctx: Ctx, repository: Repository, id: string): Promise<boolean>;
  /**
   * Removes these backups. Their data stays until `prune`. Waits up to 10 minutes for running backups.
   * @throws `invalid_argument`, and removes none, if one shares its snapshot with a backup that would stay
   */
  forget(ctx: Ctx, repository: Repository, ids: readonly string[]): Promise<void>;
  /**
   * Deletes the data that no backup needs. Backups wait meanwhile, and it can take long: call it once a day
   * at most.
   */
  prune(ctx: Ctx, repository: Repository): Promise<void>;
}
