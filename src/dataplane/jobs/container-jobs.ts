/**
 * Runs jobs in containers. A job's directory with its sockets is created before its container, and removed
 * after it. So a directory without a running job names a container that may be left over.
 */
import { mkdir, readdir, rm } from 'node:fs/promises';
import type { Socket } from 'node:net';
import path from 'node:path';
import { type Ctx, withDeadline } from '../../context.js';
import type { Engine } from '../../docker/engine.js';
import { missingSourceOf } from '../../docker/error-texts.js';
import type { JobContainerSpec } from '../../docker/own-container-options.js';
import { AppError } from '../../errors.js';
import { ROLE_LABEL, SPEC_DIRECTORY } from '../../docker/container-labels.js';
import { failPoint } from '../../lib/fail-points.js';
import { exists, unlessMissing } from '../../lib/files.js';
import { KeyedMutex } from '../../lib/keyed-mutex.js';
import { unlessAborted } from '../../lib/sleep.js';
import type { HostPaths } from '../host-paths.js';
import { isBelowPropagatedMount } from '../mounts/host-mounts.js';
import { JobSockets } from './job-sockets.js';
import {
  type Job,
  type JobEnd,
  type Jobs,
  MissingSourceError,
  type SharedContainer,
  type SharingJobs,
  unseenMountError,
} from './jobs.js';
import { placeIn } from './sharing.js';

export const JOB_PREFIX = 'openebs-job-';

/** Longer than Job.pm lets a program clean up. */
const STOP_SECONDS = 12;
/** A started container connects within milliseconds, unless somebody has killed it. */
const CONNECT_MS = 60_000;

export interface JobOptions {
  readonly engine: Pick<Engine, 'startJob' | 'removeContainer'>;
  readonly paths: Pick<HostPaths, 'view' | 'jobs'>;
  /** ID of the cluster. */
  readonly cluster: string;
}

/** How the plugin reaches one job. */
interface Channel {
  /** Of the container. */
  readonly name: string;
  /** Where the sockets are, relative to the directory of the container. */
  readonly directory: string;
  readonly sockets: JobSockets;
  /** Makes the job connect. */
  readonly start: () => Promise<void>;
}

export class ContainerJobs implements SharingJobs {
  readonly #options: JobOptions;
  readonly #locks = new KeyedMutex();
  /** The names of the containers whose jobs run. */
  readonly #running = new Set<string>();

  constructor(options: JobOptions) {
    this.#options = options;
  }

  async run(ctx: Ctx, job: Job): Promise<JobEnd> {
    const name = `${JOB_PREFIX}${job.name}`;
    try {
      await unlessAborted(this.removeLeftovers(ctx), ctx.signal);
      return await this.#locks.run(name, ctx.signal, () => this.#runLocked(ctx, name, job));
    } catch (reason) {
      throw errorOf(ctx, name, reason);
    }
  }

  async share<Result>(
    ctx: Ctx,
    container: SharedContainer,
    work: (jobs: Jobs) => Promise<Result>,
  ): Promise<Result> {
    const name = `${JOB_PREFIX}${container.name}`;
    const connection = Promise.withResolvers<Socket>();
    const running = this.run(ctx, { ...container, command: [], onSocket: connection.resolve });
    const ended = new AbortController();
    const removed = running.then(
      ({ errors }) => {
        ended.abort(new AppError('unavailable', [`the container ${name} has ended`, ...errors].join(': ')));
      },
      (reason: unknown) => {
        ended.abort(reason);
      },
    );
    const socket = (await unlessAborted(connection.promise, ended.signal)).resume();
    let count = 0;
    const runInside = async (caller: Ctx, job: Job) => {
      count += 1;
      const directory = String(count);
      const start = () => Promise.resolve(void socket.write(`${directory}\n`));
      const sockets = new JobSockets();
      const signal = AbortSignal.any([caller.signal, ended.signal]);
      try {
        signal.throwIfAborted();
        return await this.#talk({ ...caller, signal }, { name, directory, sockets, start }, job);
      } catch (reason) {
        throw errorOf(caller, name, reason);
      } finally {
        sockets.close();
      }
    };
    const run = (caller: Ctx, job: Job) => {
      const placed = placeIn(container, job);
      return placed === null ? this.run(caller, job) : runInside(caller, placed);
    };
    try {
      return await work({ run });
    } finally {
      socket.end();
      await removed;
    }
  }

  /**
   * Removes the containers that an earlier process has left, or that the engine could not remove. Never
   * rejects.
   */
  async removeLeftovers(ctx: Ctx): Promise<void> {
    const { paths } = this.#options;
    try {
      const names = (await unlessMissing(readdir(paths.view(paths.jobs)))) ?? [];
      const remove = (name: string) => this.#locks.run(name, ctx.signal, () => this.#remove(ctx, name));
      await Promise.all(names.filter((name) => !this.#running.has(name)).map(remove));
    } catch (err) {
      ctx.log.warn({ err }, 'cannot remove the container of an earlier job: the next job tries again');
    }
  }

  async #runLocked(ctx: Ctx, name: string, job: Job): Promise<JobEnd> {
    await this.#remove(ctx, name);
    const sockets = new JobSockets();
    this.#running.add(name);
    try {
      const start = () =>
        this.#options.engine.startJob(ctx, this.#specOf(name, job)).catch(explainMissingSource);
      return await this.#talk(ctx, { name, directory: '.', sockets, start }, job);
    } finally {
      sockets.close();
      // The caller's signal may have aborted, but the caller relies on the mounts being released.
      await this.#remove({ ...ctx, signal: new AbortController().signal }, name).catch((err: unknown) => {
        ctx.log.warn({ err }, 'cannot remove the container of a job: the next job tries again');
      });
      this.#running.delete(name);
    }
  }

  /** Sends the job to Job.pm, and waits for its end. */
  async #talk(ctx: Ctx, { directory, name, sockets, start }: Channel, job: Job): Promise<JobEnd> {
    const ofSockets = path.join(this.#directoryOf(name), directory);
    await mkdir(ofSockets, { recursive: true, mode: 0o700 });
    await sockets.listen(ofSockets);
    await start();
    await unlessAborted(sockets.connected(), withDeadline(ctx, CONNECT_MS).signal).catch(() => {
      throw new AppError('unavailable', `the container ${name} has not started its work`);
    });
    await failPoint('before job program');
    const { code, errors } = await unlessAborted(sockets.run(job), ctx.signal);
    await failPoint('after job program');
    if (code === null) throw new AppError('unavailable', `the container ${name} was stopped or killed`);
    return { code, errors };
  }

  async #remove(ctx: Ctx, name: string): Promise<void> {
    if (!(await exists(this.#directoryOf(name)))) return;
    await this.#options.engine.removeContainer(ctx, name, STOP_SECONDS);
    await rm(this.#directoryOf(name), { recursive: true, force: true });
  }

  #directoryOf(name: string): string {
    const { paths } = this.#options;
    return paths.view(path.join(paths.jobs, name));
  }

  #specOf(name: string, job: Job): JobContainerSpec {
    const { cluster, paths } = this.#options;
    const { capabilities = [], files = [], mounts = [] } = job;
    const topDirectories = files.map((file) => file.path.split('/', 2).join('/'));
    return {
      name,
      ...(job.image && { image: job.image }),
      labels: { [ROLE_LABEL]: 'job', 'openebs.cluster': cluster },
      mounts: [{ source: path.join(paths.jobs, name), target: SPEC_DIRECTORY, isReadOnly: true }, ...mounts],
      memoryDirectories: [...new Set(['/tmp', ...topDirectories])],
      capabilities,
      mountsImages: job.mountsImages === true,
      ...(job.hasFuse === true && { hasFuse: true }),
      hasNetwork: job.hasNetwork === true,
      ...(job.isUrgent === true && { isUrgent: true }),
      ...(job.processorPercent !== undefined && { processorPercent: job.processorPercent }),
      hostname: job.hostname,
      stopTimeoutSeconds: STOP_SECONDS,
    };
  }
}

function errorOf(ctx: Ctx, name: string, reason: unknown): AppError {
  if (!ctx.signal.aborted) return AppError.from(reason);
  return new AppError('canceled', `the job ${name} was canceled`, { cause: reason });
}

function explainMissingSource(reason: unknown): never {
  const source = missingSourceOf(AppError.from(reason).cause);
  if (source === undefined) throw AppError.from(reason);
  const missing = new MissingSourceError(source);
  throw isBelowPropagatedMount(source) ? unseenMountError(missing) : missing;
}
