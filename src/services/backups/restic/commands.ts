/** Runs single commands of restic in jobs, and ends those whose repository does not answer. */
import { randomBytes } from 'node:crypto';
import type { Ctx } from '../../../context.js';
import { type Job, type JobEnd, type Jobs, MissingSourceError } from '../../../dataplane/jobs/jobs.js';
import { AppError } from '../../../errors.js';
import { accessOf, type RepositoryAccess } from './access.js';
import type { AllowedRepositories } from './allowed-repositories.js';
import { type RepositoryAttempt, failureOf, repositoryError, showsDamage } from './failures.js';
import { ResticRetries } from './retries.js';
import { CANNOT_MOUNT, MOUNTER, unreadableImageError } from './image.js';

type Passed =
  | 'files'
  | 'mounts'
  | 'capabilities'
  | 'mountsImages'
  | 'processorPercent'
  | 'hostname'
  | 'abovePid'
  | 'onLine'
  | 'onOutput'
  | 'onErrorLine';

/** One command of restic, with what its job needs besides the repository. */
export interface ResticCommand extends Pick<Job, Passed> {
  /** The words after `restic`. */
  readonly words: readonly string[];
  /** The words before `restic`: a program that prepares the job (image.ts). */
  readonly prefix?: readonly string[];
  /** A program that starts restic, and has no more rights than that (backup-files.ts). */
  readonly wrapper?: readonly string[];
  /** Lets it read and write the extended attributes `trusted.*`, which the kernel hides otherwise. */
  readonly keepsAttributes?: boolean;
  /** Without it, the command takes no lock. */
  readonly writes?: boolean;
  /** A cache would hide that a file in the repository is damaged. */
  readonly avoidsCache?: boolean;
  /** The command does almost nothing, so it gets less time. */
  readonly isProbe?: boolean;
}

/** How long commands wait for a repository. */
export interface Timeouts {
  /** While restic retries a request. By itself, it would retry for 15 minutes. */
  readonly retryMs: number;
  readonly probeRetryMs: number;
  /** For a whole probe, because a server can accept a connection and never answer. */
  readonly probeMs: number;
}

export interface CommandDeps {
  readonly jobs: Jobs;
  readonly directories: Pick<AllowedRepositories, 'rejectUnlessAllowed'>;
  /** Returns the name of this host. */
  readonly hostName: () => string;
  /** Begins the host name of each job, which restic writes into its locks (locks.ts). */
  readonly lockOwner: string;
  /** Returns the directory of the host for restic's cache, or null if its disk has no room. */
  readonly cacheDirectory: () => Promise<string | null>;
  readonly timeouts?: Timeouts | undefined;
}

const TIMEOUTS: Timeouts = { retryMs: 120_000, probeRetryMs: 5000, probeMs: 120_000 };
const CACHE_MOUNT = '/cache';
const EXIT_PARTIAL = 3;
const EXIT_INTERRUPTED = 130;
/**
 * The attributes need SYS_ADMIN. plugin/roles/confine.c blocks all other uses of that capability, and needs
 * SETPCAP to do so.
 */
const CONFINED = { prefix: [MOUNTER, 'confine'], capabilities: ['SYS_ADMIN', 'SETPCAP'] };
const PLAIN = { prefix: [], capabilities: [] };
const ENVIRONMENT = {
  // Each snapshot of a volume is mounted from another device. restic would store its number, and so find
  // every directory changed.
  RESTIC_FEATURES: 'device-id-for-hardlinks=true',
  RESTIC_PROGRESS_FPS: '1',
};

export class ResticCommands {
  readonly #deps: CommandDeps;
  readonly #running = new Set<string>();

  constructor(deps: CommandDeps) {
    this.#deps = deps;
  }

  /** True while the job with this host name runs. A name is never used again. */
  isRunning(hostname: string): boolean {
    return this.#running.has(hostname);
  }

  /** Names this host and the repository for an error. */
  attemptOn(repository: RepositoryAccess): RepositoryAttempt {
    return { repository, host: this.#deps.hostName() };
  }

  /**
   * Runs a command, and returns its lines of standard error.
   * @throws RepositoryError unless it succeeds
   */
  async run(ctx: Ctx, repository: RepositoryAccess, command: ResticCommand): Promise<readonly string[]> {
    const id = randomBytes(6).toString('hex');
    const hostname = `${this.#deps.lockOwner}-${id}`;
    const attempt = this.attemptOn(repository);
    await this.#deps.directories.rejectUnlessAllowed(attempt);
    const job = { name: `restic-${id}`, hostname, ...(await this.#jobOf(repository, command)) };
    this.#running.add(hostname);
    try {
      const { code, errors } = await this.#runWatched(ctx, attempt, job, command.isProbe === true);
      if (code === EXIT_INTERRUPTED) throw new AppError('unavailable', 'somebody has interrupted restic');
      if (code === CANNOT_MOUNT) throw unreadableImageError(errors);
      // For `forget`, this code means that a snapshot is left, and only the text says why.
      if (code === EXIT_PARTIAL && command.words.includes('forget')) throw failureOf(attempt, 1, errors);
      if (code !== 0) throw failureOf(attempt, code, errors);
      return errors;
    } catch (reason) {
      const isMissing = reason instanceof MissingSourceError && reason.source === repository.url;
      throw isMissing
        ? Object.assign(repositoryError(attempt, 'missing', reason.message), { cause: reason })
        : reason;
    } finally {
      this.#running.delete(hostname);
    }
  }

  /**
   * Runs a command, and returns its standard output.
   * @throws RepositoryError, also for more output than `maxBytes`
   */
  async read(
    ctx: Ctx,
    repository: RepositoryAccess,
    command: ResticCommand,
    maxBytes: number,
  ): Promise<string> {
    return (await this.readBytes(ctx, repository, command, maxBytes)).toString();
  }

  /** Like `read`, for output that is no text. */
  async readBytes(
    ctx: Ctx,
    repository: RepositoryAccess,
    command: ResticCommand,
    maxBytes: number,
  ): Promise<Buffer> {
    const chunks: Buffer[] = [];
    let bytes = 0;
    const onOutput = (chunk: Buffer) => {
      bytes += chunk.length;
      if (bytes <= maxBytes) return void chunks.push(chunk);
      const detail = `the answer to "restic ${command.words.join(' ')}" has more than ${String(maxBytes)} bytes`;
      throw repositoryError(this.attemptOn(repository), 'failed', detail);
    };
    await this.run(ctx, repository, { ...command, onOutput });
    return Buffer.concat(chunks);
  }

  async #jobOf(repository: RepositoryAccess, command: ResticCommand): Promise<Omit<Job, 'name'>> {
    const { prefix = [], wrapper = [], words, writes = false, ...others } = command;
    const { avoidsCache, isProbe, keepsAttributes, ...passed } = others;
    const { capabilities = [], files = [], mounts = [] } = passed;
    const access = accessOf(repository, writes);
    const cache = [avoidsCache, isProbe].includes(true) ? null : await this.#deps.cacheDirectory();
    const rights = keepsAttributes ? CONFINED : PLAIN;
    const options = [...access.options, ...modeOptions(writes, cache !== null)];
    return {
      ...passed,
      command: [...prefix, ...rights.prefix, ...wrapper, 'restic', ...options, ...words],
      environment: { ...ENVIRONMENT, ...access.environment },
      files: [...access.files, ...files],
      mounts: [...access.mounts, ...mounts].concat(
        cache === null ? [] : { source: cache, target: CACHE_MOUNT, isReadOnly: false },
      ),
      capabilities: [...new Set([...access.capabilities, ...rights.capabilities, ...capabilities])],
      hasNetwork: access.hasNetwork,
    };
  }

  async #runWatched(ctx: Ctx, attempt: RepositoryAttempt, job: Job, isProbe: boolean): Promise<JobEnd> {
    const { probeMs, probeRetryMs, retryMs } = this.#deps.timeouts ?? TIMEOUTS;
    const givenUp = new AbortController();
    const giveUp = () => {
      givenUp.abort();
    };
    const probeTimer = isProbe ? setTimeout(giveUp, probeMs).unref() : undefined;
    const retries = new ResticRetries(isProbe ? probeRetryMs : retryMs);
    // After a damaged pack, restic prints a line for each file that it could not write. The job keeps only
    // the last lines, so the cause is saved here.
    const damage: string[] = [];
    const onErrorLine = (line: string) => {
      if (damage.length === 0 && showsDamage(line)) damage.push(line);
      if (retries.shouldGiveUpAfter(line)) giveUp();
      job.onErrorLine?.(line);
    };
    try {
      const signal = AbortSignal.any([ctx.signal, givenUp.signal]);
      const { code, errors } = await this.#deps.jobs.run({ ...ctx, signal }, { ...job, onErrorLine });
      return { code, errors: [...damage, ...errors] };
    } catch (reason) {
      throw givenUp.signal.aborted && !ctx.signal.aborted
        ? failureOf(attempt, null, [retries.lastError])
        : reason;
    } finally {
      clearTimeout(probeTimer);
    }
  }
}

function modeOptions(writes: boolean, hasCache: boolean): string[] {
  const cache = hasCache ? [`--cache-dir=${CACHE_MOUNT}`, '--cleanup-cache'] : ['--no-cache'];
  return writes ? cache : [...cache, '--no-lock'];
}
