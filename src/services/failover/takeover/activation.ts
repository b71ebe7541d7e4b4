/**
 * Starts the projects that this host has taken over. Each attempt checks what is left to do, so it can resume
 * after a crash.
 */
import type { Ctx } from '../../../context.js';
import { AppError } from '../../../errors.js';
import { failPoint } from '../../../lib/fail-points.js';
import type { SavedContainer } from '../../../docker/saved-container.js';
import type { FailoverRecord, TakeoverStep } from '../failover-record.js';
import { titleOf } from '../records.js';
import { unpackReceived } from '../unpacking.js';
import { hasBundle } from './decision.js';
import type { FailoverDeps } from '../deps.js';
import { cancelChangesOfLostHost } from './moves.js';
import { savedContainersOf } from './old-host.js';
import { isWaiting } from './waiting.js';

/** Counts only failures of the project itself. Waiting for its volumes, etcd or the engine has no limit. */
export const MAX_ATTEMPTS = 5;
/** Keeps the record small. */
const MAX_PROBLEM_LENGTH = 400;
const TAKEN_BY_USER = { takeover: undefined, version: null };

/** The failed attempts of one failover. They are kept only in memory, so a restart of the plugin retries. */
interface Failures {
  readonly number: number;
  readonly attempts: number;
  /** When the first try began, by the monotonic clock. */
  readonly sinceMs: number;
  /** The IDs of its containers after the last try. */
  readonly containers: string;
}

export class Activation {
  readonly #deps: FailoverDeps;
  readonly #failures = new Map<string, Failures>();

  constructor(deps: FailoverDeps) {
    this.#deps = deps;
  }

  /**
   * Makes one attempt to start the project. After the last attempt, it only checks whether a user has
   * intervened.
   * @throws why the project does not run, after it has written that into the record
   */
  async advance(ctx: Ctx, name: string): Promise<void> {
    const record = await this.#confirm(ctx, name);
    if (record === null) return;
    const known = this.#failures.get(name);
    const failures =
      known?.number === record.number
        ? known
        : { number: record.number, attempts: 0, sinceMs: performance.now(), containers: '' };
    if (failures.attempts < MAX_ATTEMPTS)
      await this.#start(ctx, record).catch((reason: unknown) => this.#fail(ctx, record, failures, reason));
    else if (!(await this.#hasUserActed(ctx, record, failures))) return;
    await failPoint('after failover has started a project');
    // Before the record changes, so that a crash repeats the call rather than loses it.
    const { from = '' } = record.takeover ?? {};
    // The user may have removed the containers, to run them elsewhere.
    if ((await savedContainersOf(ctx, this.#deps, name)).length > 0)
      await this.#deps.projects.adopt(ctx, name, from);
    await this.#update(ctx, record, failures.attempts < MAX_ATTEMPTS ? activated : () => TAKEN_BY_USER);
    this.#failures.delete(name);
    ctx.log.info({ project: titleOf(name) }, 'the failover has ended');
  }

  /** After a boot, the cache may be outdated. Only a host with a heartbeat can trust what it reads. */
  async #confirm(ctx: Ctx, name: string): Promise<FailoverRecord | null> {
    const { failovers, liveness, node } = this.#deps;
    if (liveness.unavailableMs(node) !== 0) return null;
    const record = await failovers.fetch(ctx, name);
    return record?.node === node && record.takeover ? record : null;
  }

  async #start(ctx: Ctx, record: FailoverRecord): Promise<void> {
    const { projects } = this.#deps;
    // A later attempt writes no steps, because there can be any number of them.
    const begin = (step: TakeoverStep) =>
      this.#update(ctx, record, ({ takeover }) => ({
        takeover: takeover && takeover.problem === undefined ? { ...takeover, step } : takeover,
      }));
    await cancelChangesOfLostHost(ctx, this.#deps, record);
    await begin('attaching its volumes');
    // Docker mounts a volume also to create a container. Without this, it would be attached twice.
    await projects.withVolumes(ctx, record.volumes, async () => {
      await begin('creating its containers');
      const containers = await this.#create(ctx, record);
      await begin('starting its containers');
      await projects.start(ctx, containers);
    });
  }

  async #create(ctx: Ctx, record: FailoverRecord): Promise<SavedContainer[]> {
    const deps = this.#deps;
    if (!(await hasBundle(deps, record))) {
      const own = await savedContainersOf(ctx, deps, record.name);
      // This host has taken the project back.
      if (own.length > 0)
        return own.map((one) => ({ ...one, wasRunning: record.running.includes(one.name) }));
    }
    await this.#rejectForeignContainers(ctx, record);
    return unpackReceived(ctx, deps, record);
  }

  /** Otherwise a container of another project would be mistaken for one that an earlier attempt created. */
  async #rejectForeignContainers(ctx: Ctx, { name, version }: FailoverRecord): Promise<void> {
    const { engine, bundles } = this.#deps;
    const { definition } = await bundles.get({ name, version: version ?? '' });
    const own = await savedContainersOf(ctx, this.#deps, name);
    for (const wanted of definition.containers) {
      const found = await engine.inspect(ctx, 'containers', wanted.name);
      if (found?.Name === `/${wanted.name}` && !own.some((one) => one.name === wanted.name))
        throw new AppError('conflict', `another container has the name ${wanted.name}`);
    }
  }

  async #fail(ctx: Ctx, record: FailoverRecord, before: Failures, reason: unknown): Promise<never> {
    ctx.signal.throwIfAborted();
    const { message } = AppError.from(reason);
    const attempts = before.attempts + (isWaiting(reason) ? 0 : 1);
    const containers = idsOf(await savedContainersOf(ctx, this.#deps, record.name));
    this.#failures.set(record.name, { ...before, attempts, containers });
    const { failoverAfterMs, config, node, records } = this.#deps;
    const host = records.nodeName(node);
    const state = attempts < MAX_ATTEMPTS ? 'starting' : 'failed';
    const remedy = `. The plugin has given up after ${String(attempts)} tries: fix the cause, then start the containers on host ${host}, or restart the plugin there`;
    const problem = message.trim().slice(0, MAX_PROBLEM_LENGTH) + (state === 'failed' ? remedy : '');
    const isStuck =
      state === 'failed' || performance.now() - before.sinceMs >= failoverAfterMs + config.heartbeatMs;
    await this.#update(ctx, record, ({ takeover }) => ({
      takeover: takeover && { ...takeover, state, problem, mayReturn: isStuck && takeover.isFinal !== true },
    }));
    throw reason;
  }

  /** True if somebody has started, replaced or removed the containers since the plugin gave up. */
  async #hasUserActed(ctx: Ctx, { name, running }: FailoverRecord, failures: Failures): Promise<boolean> {
    const now = await savedContainersOf(ctx, this.#deps, name);
    const runs = (wanted: string) => now.some((one) => one.name === wanted && one.wasRunning);
    return idsOf(now) !== failures.containers || (now.length > 0 && running.every(runs));
  }

  async #update(
    ctx: Ctx,
    { name, number }: FailoverRecord,
    fields: (now: FailoverRecord) => Partial<FailoverRecord>,
  ): Promise<void> {
    await this.#deps.failovers.change(ctx, name, (now) => {
      if (now?.number !== number) return now;
      const after = { ...now, ...fields(now) };
      return JSON.stringify(after) === JSON.stringify(now) ? now : after;
    });
  }
}

/**
 * The old host still has its containers, so it is the standby until this host has prepared a new one. That
 * can take minutes.
 */
function activated({ takeover }: FailoverRecord): Partial<FailoverRecord> {
  return { takeover: undefined, standby: takeover?.from ?? null, problems: [], seeksStandby: true };
}

function idsOf(containers: readonly SavedContainer[]): string {
  return containers.map(({ id }) => id).join();
}
