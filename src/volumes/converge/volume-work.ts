/**
 * Shared by driver calls and upkeep: the lock of each volume, its convergence, its last problem and its mount
 * counts.
 */
import { EventEmitter, on } from 'node:events';
import { type Ctx, withDeadline } from '../../context.js';
import { LostDataError } from '../../dataplane/pools/pool.js';
import { AppError, isTimeout } from '../../errors.js';
import { KeyedMutex } from '../../lib/keyed-mutex.js';
import type { VolumeRecord } from '../../cluster/state/records.js';
import type { VolumeDeps } from '../deps.js';
import { explainTimeout, isDuplicateNode, rejectIfDuplicateNode } from '../volume-errors.js';
import { DeadDeviceError } from '../using/dead-devices.js';
import { Changes } from './changes.js';
import type { Converger } from './converge.js';
import { explainMissingData, type DataProblem } from '../storing/data-problems.js';
import type { ConvergeOptions } from './situation.js';

/**
 * After a mount, the engine may need this long until it lists the container. Mounts of earlier plugin
 * processes need no wait: if their containers are running, the engine already lists them when this process
 * checks for the first time.
 */
const QUIET_MS = 60_000;
/**
 * While the engine copies an image's files into the volume, no container runs: a mount is not stale before
 * this time.
 */
export const STALE_MOUNT_MS = 600_000;

/** Converges volumes under their locks, and remembers how that has ended. */
export class VolumeWork {
  readonly locks = new VolumeLocks();
  readonly changes = new Changes();
  readonly #deps: VolumeDeps;
  readonly #converger: Converger;
  readonly #calls = new EventEmitter<{ converged: [name: string] }>();
  /** Volume name -> when it was last mounted, by the monotonic clock. */
  readonly #mountedAt = new Map<string, number>();
  /** Volume name -> why its last convergence failed, or another current problem. */
  readonly problems = new Map<string, DataProblem>();
  /** Volume name -> number of Docker's mounts that have arrived and have no answer yet. */
  readonly #pendingMounts = new Map<string, number>();

  constructor(deps: VolumeDeps, converger: Converger) {
    this.#deps = deps;
    this.#converger = converger;
  }

  /**
   * Converges the volume, and records why that has failed. The caller holds the volume's lock.
   * @throws what a step throws; the volume's Status shows it
   */
  async converge(ctx: Ctx, name: string, options: ConvergeOptions = {}): Promise<void> {
    try {
      // If another host has the same node ID, the records may mean that host.
      rejectIfDuplicateNode(this.#deps, name);
      await this.#converger.converge(ctx, name, options);
      // Only a successful mount clears the problem. Other successes prove little: for example, the release
      // after a failed mount succeeds. Otherwise the next check of the data decides.
      if (options.newMount !== undefined) this.problems.delete(name);
    } catch (reason) {
      let failure = explainTimeout(reason);
      if (failure.code !== 'canceled' && !this.#isUsedElsewhere(name, failure)) {
        if (!isDuplicateNode(this.#deps))
          failure = await explainMissingData(this.#deps, this.#deps.records.volume(name), failure);
        this.problems.set(name, {
          text: failure.message,
          isLost: failure instanceof LostDataError,
          hasDeadDevice: failure instanceof DeadDeviceError,
        });
      }
      throw failure;
    } finally {
      if (options.inBackground !== true) this.#calls.emit('converged', name);
    }
  }

  /**
   * Yields the name of a volume each time that a driver call or an operation has converged it, with or
   * without success. The call does not wait for the reader. Ends when the signal aborts.
   */
  async *convergedByCalls(signal: AbortSignal): AsyncGenerator<string> {
    try {
      for await (const [name] of on(this.#calls, 'converged', { signal })) yield String(name);
    } catch (reason) {
      if (!signal.aborted) throw reason;
    }
  }

  /**
   * True if the failure only means that another host uses the volume. That is not a problem of the volume.
   */
  #isUsedElsewhere(name: string, failure: AppError): boolean {
    const { node, records } = this.#deps;
    const volume = failure.code === 'in_use' ? records.volume(name) : null;
    return volume !== null && records.isAttachedElsewhere(volume.id, node);
  }

  /**
   * Waits for the volume's lock, and converges. For an operation, which holds no lock between its steps.
   * @throws what `converge` throws
   */
  lockAndConverge(caller: Ctx, name: string): Promise<void> {
    const ctx = withDeadline(caller, this.#deps.mountTimeoutMs);
    return this.locks.run(ctx, name, () => this.converge(ctx, name, { detachNow: true }));
  }

  /** Converges without throwing: if it fails, the timer retries. */
  async tryConverge(name: string, timeoutMs: number, options: ConvergeOptions = {}): Promise<void> {
    const ctx = withDeadline(this.#deps.background, timeoutMs);
    await this.converge(ctx, name, options).catch((err: unknown) => {
      ctx.log.warn({ volume: name, err }, 'cannot release the volume yet: retrying');
    });
  }

  /**
   * Resets the mount counts of a volume that no container uses, so that it can be removed.
   * @throws `in_use` while containers use the volume or may be starting with it, `unavailable` if the engine
   * does not answer
   */
  async dropStaleCounts(ctx: Ctx, volume: VolumeRecord): Promise<void> {
    const { counts, engine, pathList } = this.#deps;
    const { id, name } = volume;
    const mount = counts.hasPathMount(id) ? pathList.of(name) : undefined;
    if (mount)
      throw new AppError(
        'in_use',
        `volume ${name} is mounted at ${mount.path}: first run "docker openebs project unprotect ${mount.project}"`,
      );
    const users = await engine.volumeUsers(ctx, name);
    if (users.length > 0) {
      const names = [...new Set(users)].join(', ');
      throw new AppError('in_use', `volume ${name} is in use by ${names}: stop the containers first`);
    }
    counts.expected.delete(id);
    if (counts.total(id) === 0) return;
    const quietMs = this.quietMs(name);
    if (counts.originOf(id) === 'this process' && quietMs <= QUIET_MS) {
      const seconds = (ms: number) => String(Math.ceil(ms / 1000));
      throw new AppError(
        'in_use',
        `volume ${name} was mounted ${seconds(quietMs)} s ago, so a container that uses it may be starting: stop that ` +
          `container, or try again in ${seconds(QUIET_MS - quietMs)} s`,
      );
    }
    await this.clearStaleCounts(ctx, volume);
  }

  /**
   * Resets the mount counts.
   * Counts without a container remain if the plugin or the engine was killed before the engine received the
   * answer to a mount.
   */
  async clearStaleCounts({ log }: Ctx, { id, name }: VolumeRecord): Promise<void> {
    log.warn(
      { volume: name },
      'no container uses the volume any more: resetting the recorded number of its containers',
    );
    await this.#deps.counts.clearOfDocker(id);
  }

  /** Compares the mount counts with the number of containers that use the volume. */
  countHolders({ name, id }: VolumeRecord, holders: number): void {
    this.#deps.counts.adopt(id, holders, this.quietMs(name) > QUIET_MS);
  }

  /** Runs a mount of Docker, including its wait for the volume's lock. */
  async duringMount<T>(name: string, mount: () => Promise<T>): Promise<T> {
    const pending = () => this.#pendingMounts.get(name) ?? 0;
    this.#pendingMounts.set(name, pending() + 1);
    try {
      return await mount();
    } finally {
      if (pending() > 1) this.#pendingMounts.set(name, pending() - 1);
      else this.#pendingMounts.delete(name);
    }
  }

  /**
   * True if no container has the volume, but one is about to. Releasing it now would only delay that
   * container.
   */
  isAboutToBeMounted({ id, name }: VolumeRecord): boolean {
    const { counts } = this.#deps;
    return counts.expected.has(id) || (this.#pendingMounts.has(name) && counts.total(id) === 0);
  }

  noteMount(name: string): void {
    this.#mountedAt.set(name, performance.now());
  }

  /**
   * Milliseconds since the volume's last mount began, or since this process started if it has not mounted the
   * volume.
   */
  quietMs(name: string): number {
    return performance.now() - (this.#mountedAt.get(name) ?? 0);
  }

  forget(name: string): void {
    this.problems.delete(name);
    this.#mountedAt.delete(name);
  }
}

/** Key of the lock under which one volume at a time gets its host and port. No volume has an empty name. */
export const PLACEMENT_LOCK = '';

/** Runs one operation at a time per volume. */
class VolumeLocks {
  readonly #locks = new KeyedMutex();
  /** The callers of `runUrgently` that do not have their lock yet. */
  readonly #urgent = new Set<{ readonly name: string }>();
  /** By volume name: belongs to the present holder of the lock. */
  readonly #urges = new Map<string, AbortController>();

  /**
   * Returns a signal that aborts when a container waits for the volume's lock, which the caller holds. A
   * check then stops waiting for Ceph, whose answers can take seconds.
   */
  urged(name: string): AbortSignal {
    const urge = this.#urges.get(name) ?? new AbortController();
    this.#urges.set(name, urge);
    if ([...this.#urgent].some((caller) => caller.name === name)) urge.abort();
    return urge.signal;
  }

  /** Like `run`, for work that a container waits for. */
  runUrgently<T>(ctx: Ctx, name: string, operation: () => Promise<T>): Promise<T> {
    const caller = { name };
    this.#urgent.add(caller);
    this.#urges.get(name)?.abort();
    return this.run(ctx, name, () => {
      this.#urgent.delete(caller);
      return operation();
    }).finally(() => this.#urgent.delete(caller));
  }

  /**
   * Waits for the volume's lock, and runs the operation.
   * @param blocker the start of the error message, which says what the caller waits for
   * @throws `deadline_exceeded` or `canceled` if ctx.signal aborts before the operation starts
   */
  async run<T>(
    { signal }: Ctx,
    name: string,
    operation: () => Promise<T>,
    blocker = `another operation on volume ${name} is still in progress`,
  ): Promise<T> {
    const progress = { hasStarted: false };
    try {
      return await this.#locks.run(name, signal, () => {
        progress.hasStarted = true;
        return operation().finally(() => this.#urges.delete(name));
      });
    } catch (reason) {
      if (progress.hasStarted || !signal.aborted) throw reason;
      const code = isTimeout(signal.reason) ? 'deadline_exceeded' : 'canceled';
      throw new AppError(code, `${blocker}: try again`, { cause: reason });
    }
  }
}
