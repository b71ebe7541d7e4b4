/**
 * The contract of jobs. A job runs one program of the data-plane image to its end, in a container of its own.
 * Only `share` lets several jobs use one container.
 *
 * GUARANTEES
 * - Its command, its files and its output never pass through the Docker engine or a disk, so `docker inspect`
 *   and `docker logs` show none of them. The files are in the container's memory, and end with it.
 * - A job ends when its signal aborts, and when the plugin's process ends. So a step that is repeated starts
 *   it again.
 * - Two jobs with the same name never run at once on one host, also across a restart of the plugin.
 * - When `run` settles, the container is gone and its mounts are free, unless the Docker engine does not
 *   answer.
 */
import type { Socket } from 'node:net';
import type { Ctx } from '../../context.js';
import type { JobContainerMount } from '../../docker/own-container-options.js';
import { AppError } from '../../errors.js';

/** A directory of the host, or a volume, that a job sees. */
export interface JobMount extends JobContainerMount {
  /**
   * What `stat` must say about the mount. Docker finds the source by its name, which somebody may have given
   * to a link meanwhile. The job then ends with code 127 before its program starts.
   */
  readonly identity?: { readonly device: bigint; readonly inode: bigint } | undefined;
  /**
   * Linux follows no link below the mount. A container could otherwise swap a directory that the program is
   * reading for a link to the job's secrets. It needs SYS_ADMIN and Linux 5.14, and is ignored without them.
   */
  readonly followsNoLinks?: boolean | undefined;
}

/** A file that a job finds when it starts. */
export interface JobFile {
  /** An absolute path, in a top-level directory that the image does not need, such as `/secrets/password`. */
  readonly path: string;
  readonly content: string | Buffer;
  /** By default 0600. */
  readonly mode?: number;
  /** Another owner than root needs the capability CHOWN. */
  readonly uid?: number;
  readonly gid?: number;
}

/**
 * What a job runs, and what it may use. It can write only to `/tmp`, which is in memory, and to its mounts.
 */
export interface Job {
  /** Up to 50 letters, digits and dashes, such as `import-OPERATION`. The container is `openebs-job-NAME`. */
  readonly name: string;
  /** `ceph`: runs a program of the Ceph client image instead. */
  readonly image?: 'ceph';
  /**
   * The program and its arguments. Users of the host can see them, as they see the environment: secrets
   * belong into `files`.
   */
  readonly command: readonly string[];
  readonly environment?: Readonly<Record<string, string>>;
  readonly files?: readonly JobFile[];
  readonly mounts?: readonly JobMount[];
  /** Without `CAP_`. By default it has none. */
  readonly capabilities?: readonly string[];
  /**
   * Lets it attach loop devices and mount them, for itself alone. It also needs SYS_ADMIN and MKNOD for that.
   */
  readonly mountsImages?: boolean;
  /** Gives it /dev/fuse. It also needs `mountsImages` to mount. */
  readonly hasFuse?: boolean;
  /** Gives it the network of the host. By default it has none. */
  readonly hasNetwork?: boolean;
  /** An application waits for it, so it gets the normal share of the processor. */
  readonly isUrgent?: boolean;
  /** The most that it gets of one processor. On a kernel without quotas, the job may fail to start. */
  readonly processorPercent?: number;
  /** The host name that the program sees. */
  readonly hostname?: string;
  /** The program and its threads get higher process IDs than this one. */
  readonly abovePid?: number;
  /**
   * Gets a socket that is connected to the program's standard output, and also carries bytes to the program.
   * Replaces `onOutput` and `onLine`.
   */
  readonly onSocket?: (socket: Socket) => void;
  /** Gets standard output as it comes, in place of `onLine`. */
  readonly onOutput?: (chunk: Buffer) => void;
  /**
   * Gets each line of standard output that is not empty. A carriage return also ends a line. If a listener
   * throws, the job ends with that error.
   */
  readonly onLine?: (line: string) => void;
  /** The same for standard error. */
  readonly onErrorLine?: (line: string) => void;
}

/** How the program of a job has ended. */
export interface JobEnd {
  readonly code: number;
  /** The last 20 lines of standard error. */
  readonly errors: readonly string[];
}

/** The source of a mount does not exist on the host. */
export class MissingSourceError extends AppError {
  readonly source: string;

  constructor(source: string) {
    super('not_found', `the directory ${source} does not exist`);
    this.source = source;
  }
}

/**
 * For a missing source in a volume that the plugin holds mounted, so that no data is missing. After a crash,
 * the engine does not see such mounts until the plugin has noticed that and restarts.
 */
export function unseenMountError(cause: MissingSourceError): AppError {
  const text = `the Docker engine does not see the mount of a volume at ${cause.source}: if that lasts, "docker openebs logs" may say why`;
  return new AppError('unavailable', text, { cause });
}

/** Runs the jobs of this host. */
export interface Jobs {
  /**
   * Runs the job, with a low priority for the processor and the disks. Waits first for a job with the same
   * name.
   * @throws `unavailable` if the job was killed or the engine does not answer; `canceled` after the signal
   * has aborted; MissingSourceError
   */
  run(ctx: Ctx, job: Job): Promise<JobEnd>;
}

/** A container for many short jobs. Each of them can use all of its mounts and capabilities. */
export type SharedContainer = Pick<Job, 'name' | 'mounts' | 'capabilities' | 'isUrgent'>;

/** Saves the start of a container for each job, which takes far longer than a short program. */
export interface SharingJobs extends Jobs {
  /**
   * Keeps a container running during `work`. A job of `work` runs in it if it has the job's capabilities and
   * mounts. Any other job gets a container of its own.
   *
   * A mount is found by its `identity`, or by the name of its volume, and has another target there. So the
   * program must take its paths from its environment, where a value that is a target is replaced. The jobs
   * need the image of the data plane, and no network or devices. They share `/tmp`. The program of a canceled
   * one may run until `share` settles.
   * @throws as `run`
   */
  share<Result>(ctx: Ctx, container: SharedContainer, work: (jobs: Jobs) => Promise<Result>): Promise<Result>;
}
