/**
 * The contract of this host's Ceph client.
 *
 * GUARANTEES
 * - A key is never in arguments, the environment, logs or `docker inspect`.
 * - A Ceph that does not answer delays only the calls for its own pool.
 * - A program is killed when it times out, its signal aborts or the plugin's process ends. Ceph may still
 *   apply what it has sent.
 * - Nothing runs on a host before the first call, or the first Ceph pool of its cluster.
 */
import type { Ctx } from '../../../../context.js';
import { AppError, type ErrorCode, isTimeout } from '../../../../errors.js';

/** All that a client needs to use one Ceph pool. Contains a secret: never log it. */
export interface CephPool {
  /** The name for users, as in `-o pool=NAME`. */
  readonly name: string;
  /** ID of the Ceph cluster. Empty: not known yet. */
  readonly fsid: string;
  /** Each as in Ceph's `mon_host`, such as `10.0.0.1` or `[v2:10.0.0.1:3300,v1:10.0.0.1:6789]`. */
  readonly monitors: readonly string[];
  /** Without `client.`. */
  readonly user: string;
  /** In Base64. */
  readonly key: string;
  readonly rbdPool: string;
  /** Empty: the default namespace. */
  readonly namespace: string;
  /** Set for a replicated pool: the plugin runs its Ceph, so no message may send the user to Ceph's tools. */
  readonly replicated?: Replicated | undefined;
}

export interface Replicated {
  /** The TCP port on which a stopping initiator keeps Ceph running (plugin/roles/RbdInitiator.pm). */
  readonly drainPort: number;
}

/** Tells the user how a pool gets more space. */
export function howToEnlarge({ name, replicated }: CephPool): string {
  return replicated
    ? `make it larger ("docker openebs pool resize ${name} SIZE")`
    : 'raise its quota, or add disks to Ceph';
}

/** Returns the command that gives a pool its key and its mark again. */
export function commandToRenew({ name, replicated }: CephPool): string {
  return `docker openebs pool ${replicated ? 'repair' : 'create'} ${name}`;
}

export function describeRefusedKey(pool: CephPool): string {
  const keyring = pool.replicated ? '' : ' again, with a valid keyring';
  return `Ceph refuses user client.${pool.user}: run "${commandToRenew(pool)}"${keyring}`;
}

export interface CephOptions {
  /** By default 20 s. Infinity: no limit, for work that grows with an image. */
  readonly timeoutMs?: number;
  /** Standard input; by default empty. */
  readonly input?: string | Buffer;
}

/** The exit code and the output of a program. `rbd` exits with the number of its error: see `CEPH_ERRNO`. */
export interface CephResult {
  readonly code: number;
  readonly stdout: Buffer;
  readonly stderr: string;
}

/** Finds the Ceph pools of the cluster, and runs Ceph's programs for them. */
export interface Ceph {
  /** Answers from memory. */
  readonly pools: () => readonly CephPool[];
  /** Answers from memory; undefined if no Ceph pool has this name. */
  readonly find: (name: string) => CephPool | undefined;
  /**
   * Runs a program of the client image: `rbd`, `rados`, `qemu-img` or `qemu-io`. `CEPH_CONF` names the
   * configuration of the pool, and `CEPH_ARGS` its user. The pool needs no record.
   * @throws `unavailable` if Ceph does not answer in time, or this host has no client; `canceled`
   */
  readonly run: (
    ctx: Ctx,
    pool: CephPool,
    command: readonly string[],
    options?: CephOptions,
  ) => Promise<CephResult>;
  /**
   * Runs `rbd`, and returns its output. The arguments name pool and namespace: see `imageSpec` and
   * `poolArguments`.
   * @throws like `run`, and a CephError if `rbd` fails
   */
  readonly rbd: (ctx: Ctx, pool: CephPool, args: readonly string[], options?: CephOptions) => Promise<string>;
  /**
   * Sends a command to the monitors, such as `{ prefix: 'status' }`, and returns the parsed JSON of the
   * answer; null if it is empty.
   * @throws like `rbd`
   */
  readonly ask: (
    ctx: Ctx,
    pool: CephPool,
    command: Readonly<Record<string, unknown>>,
    options?: CephOptions,
  ) => Promise<unknown>;
}

/** The exit codes of Ceph's programs that callers tell apart. */
export const CEPH_ERRNO = {
  EPERM: 1,
  ENOENT: 2,
  EACCES: 13,
  EBUSY: 16,
  EEXIST: 17,
  EINVAL: 22,
  ENOSPC: 28,
  EROFS: 30,
  ENOTEMPTY: 39,
  ETIMEDOUT: 110,
  EDQUOT: 122,
} as const;

const CRASH = /FAILED ceph_assert.*|Caught signal \(.*\)/;

const CODES: Readonly<Record<number, ErrorCode>> = {
  [CEPH_ERRNO.ENOENT]: 'not_found',
  [CEPH_ERRNO.EBUSY]: 'in_use',
  [CEPH_ERRNO.EROFS]: 'in_use',
  [CEPH_ERRNO.ENOTEMPTY]: 'in_use',
  [CEPH_ERRNO.EEXIST]: 'conflict',
  [CEPH_ERRNO.ENOSPC]: 'no_space',
  [CEPH_ERRNO.EDQUOT]: 'no_space',
};

/**
 * A program of Ceph has failed. Its code is `not_found`, `in_use`, `conflict` or `no_space` if the exit code
 * says so, otherwise `unavailable`.
 */
export class CephError extends AppError {
  /** The exit code. */
  readonly errno: number;
  readonly hasCrashed: boolean;

  constructor(pool: CephPool, { code, stderr }: Pick<CephResult, 'code' | 'stderr'>) {
    super(
      CODES[code] ?? 'unavailable',
      `Ceph pool ${pool.name}: ${causeIn(pool, stderr) || `error ${String(code)}`}`,
    );
    this.errno = code;
    this.hasCrashed = CRASH.test(stderr);
  }
}

/** Reports any timeout as a problem of Ceph, even if the caller's deadline expired first. */
export function lateError(
  { signal }: Ctx,
  { monitors, name, replicated }: CephPool,
  cause: unknown,
): AppError {
  if (signal.aborted && !isTimeout(signal.reason))
    return new AppError('canceled', `the command for Ceph pool ${name} was canceled`, { cause });
  if (replicated)
    return new AppError('unavailable', `pool ${name} does not answer: "docker openebs status" says why`, {
      cause,
    });
  const text =
    `Ceph pool ${name} does not answer in time: check the network to its monitors (${monitors.join(', ')}) and OSDs, ` +
    'and run `docker openebs status`';
  return new AppError('unavailable', text, { cause });
}

/** `rados` exits with 1 for every error. Returns the error number from its text. */
export function errnoOfRados(stderr: string): number {
  return Number(/\((\d+)\) [A-Z]/.exec(stderr)?.[1] ?? CEPH_ERRNO.EINVAL);
}

/** True if `rados` misses the object itself, and not its pool. */
export function reportsMissingObject(stderr: string): boolean {
  return /error (getting|removing) .*\(2\) No such file/.test(stderr);
}

/** The cause is in the last lines, except after a crash: then a long dump follows it. */
function causeIn(pool: CephPool, stderr: string): string {
  const crash = CRASH.exec(stderr);
  if (crash) return `a program of the Ceph client has crashed (${crash[0]}): try again`;
  // Only `rbd` and `rados` say "connect". Callers of `ask` explain a refusal themselves.
  if (/handle_auth_bad_method.*couldn't connect/s.test(stderr)) return describeRefusedKey(pool);
  return stderr
    .trim()
    .split(/[\r\n]+/)
    .slice(-2)
    .join('; ');
}

/**
 * Returns the name of an image for `rbd`: POOL/IMAGE or POOL/NAMESPACE/IMAGE. `image` may end with
 * `@SNAPSHOT`.
 */
export function imageSpec({ rbdPool, namespace }: CephPool, image: string): string {
  return namespace === '' ? `${rbdPool}/${image}` : `${rbdPool}/${namespace}/${image}`;
}

/**
 * Returns the options that select the pool and its namespace, for `rados` and for commands of `rbd` without
 * an image.
 */
export function poolArguments({ rbdPool, namespace }: CephPool): string[] {
  return namespace === '' ? ['--pool', rbdPool] : ['--pool', rbdPool, '--namespace', namespace];
}

/**
 * Returns the ceph.conf of a pool. It contains the key, so it belongs into a file with mode 0600. The user is
 * not part of it.
 * @param settings further settings, by their names in Ceph
 * @throws `invalid_argument` for a value that would end its line
 */
export function cephConfig(pool: CephPool, settings: Readonly<Record<string, string>> = {}): string {
  const all = {
    ...(pool.fsid !== '' && { fsid: pool.fsid }),
    mon_host: pool.monitors.join(','),
    key: pool.key,
    keyring: '/dev/null',
    // By default, a client also accepts a monitor that does not authenticate itself.
    auth_client_required: 'cephx',
    // A client that breaks a lock blocklists its owner, by default only for an hour.
    rbd_blocklist_expire_seconds: String(10 * 365 * 86_400),
    admin_socket: '""',
    log_file: '/dev/null',
    ...settings,
  };
  const invalid = Object.entries(all).find(([, value]) => /[\p{Cc}#;\\$]/u.test(value));
  if (invalid) throw new AppError('invalid_argument', `Ceph pool ${pool.name} has an invalid ${invalid[0]}`);
  return ['[global]', ...Object.entries(all).map(([name, value]) => `${name} = ${value}`), ''].join('\n');
}
