/**
 * Runs this host's part in failovers: as the standby, as the new host and as the old host. Each project has at most one task at a time,
 * and no task waits for another host. A host that has no part sleeps.
 */
import { type Ctx, withDeadline } from '../../../context.js';
import { AppError } from '../../../errors.js';
import { InterruptiblePause, msToBeat } from '../../../lib/sleep.js';
import { titleOf } from '../records.js';
import { Activation } from './activation.js';
import { decide, isTakeoverDue, successorOf } from './decision.js';
import type { TakeoverDeps } from './deps.js';
import { evictionsOf } from './evictions.js';
import {
  attachmentsLeftBehind,
  Handovers,
  handOverVolumes,
  leaveDeadDisk,
  mustLeaveDeadDisk,
} from './handover.js';
import { canFailOverFrom, HeldProjects } from './held-projects.js';
import { giveUp } from './old-host.js';
import { failoverKeys } from '../keys.js';

/** So many projects start at the same time. More would overload a host that has its own work. */
export const MOST_STARTS = 4;
/** A start that takes longer than `slotMs` waits for a volume or a health check, and lets the next one begin. */
const PACE = { pollMs: 1000, slotMs: 4000 };
const IDLE_MS = 3_600_000;
/** The pause before the same work for the same project doubles up to this many polls. */
const MOST_POLLS = 8;
/** A boot must not take longer than necessary, and each check of Ceph starts a process. */
const MOST_POLLS_OF: Partial<Record<Task['kind'], number>> = { release: 3, 'check the volumes': 15 };
/** The plugin has 8.5 s for its whole shutdown. */
const PAUSE_WRITE_MS = 4000;

interface Task {
  readonly kind:
    | 'release'
    | 'decide'
    | 'start'
    | 'give up'
    | 'save the list'
    | 'end the pause'
    | 'check the volumes'
    | 'leave the dead disk'
    | 'hand over volumes';
  /** The name of the record. The tasks of the host have keys that no record can have. */
  readonly key: string;
  /** Tells this work from earlier work of the same kind. */
  readonly stage?: string;
  run(ctx: Ctx): Promise<void>;
}

/** The last run of a task that is still needed. */
interface Run {
  readonly what: string;
  readonly pauseMs: number;
  readonly dueMs: number;
  readonly error: string;
}

/** Runs until the signal aborts. */
export class Takeovers {
  readonly #ctx: Ctx;
  readonly #deps: TakeoverDeps;
  readonly #pace: typeof PACE;
  readonly #held: HeldProjects;
  readonly #activation: Activation;
  readonly #handovers: Handovers;
  readonly #pause = new InterruptiblePause();
  /** By key. */
  readonly #running = new Map<string, { readonly kind: Task['kind']; readonly beganMs: number }>();
  readonly #lastRuns = new Map<string, Run>();
  #onSettled: (name: string) => void = () => undefined;

  constructor(ctx: Ctx, deps: TakeoverDeps, pace = PACE) {
    this.#pace = pace;
    this.#ctx = { ...ctx, requestId: 'failover' };
    this.#deps = deps;
    this.#held = new HeldProjects(deps);
    this.#activation = new Activation(deps);
    this.#handovers = new Handovers(deps);
    deps.failovers.onChange(() => {
      this.#pause.request();
    });
    deps.cache.onChange((changed) => {
      const own = [failoverKeys.failoverPause(deps.node), failoverKeys.projectEviction(deps.node, '')];
      if (changed.some((key) => own.some((prefix) => key.startsWith(prefix)))) this.#pause.request();
    });
    void this.#loop();
  }

  /** False while the containers of a project are held at boot, or belong to a project that has failed over. They must not be protected then. */
  isSettled(name: string): boolean {
    const { cache, node } = this.#deps;
    return !this.#held.has(name) && cache.get(failoverKeys.projectEviction(node, name)) === null;
  }

  /** Calls the listener when a project may have become settled. */
  onSettled(listener: (name: string) => void): void {
    this.#onSettled = listener;
  }

  /** Returns the problem for `status`, if projects do not start after a boot. */
  problems(): Record<string, string> {
    const names = this.#held.names().filter((name) => this.#lastRuns.has(name));
    const error = this.#lastRuns.get(names[0] ?? '')?.error;
    if (error === undefined) return {};
    return { failover: `the plugin does not start ${names.map(titleOf).join(', ')} yet: ${error}` };
  }

  /** Tells the standbys that this host stops on purpose. Call it after the signal has aborted. Never rejects. */
  async close(): Promise<void> {
    const { disks, duplicate, failoverPauseMs, failovers, node, state } = this.#deps;
    // A host with a dead disk will not be back soon.
    if (failoverPauseMs === 0 || duplicate.host !== null || disks.problem() !== null) return;
    if (!failovers.all().some((record) => canFailOverFrom(node, record))) return;
    const ctx = withDeadline({ ...this.#ctx, signal: new AbortController().signal }, PAUSE_WRITE_MS);
    try {
      const lease = await state.lease(ctx, failoverPauseMs);
      const value = JSON.stringify({ since: new Date().toISOString() });
      await state.transact(ctx, { if: [], then: [{ put: failoverKeys.failoverPause(node), value, lease }] });
    } catch (err) {
      ctx.log.warn(
        { err },
        'cannot pause the failover: the projects of this host may start on their standbys',
      );
    }
  }

  async #loop(): Promise<void> {
    const { signal } = this.#ctx;
    await this.#held.load(this.#ctx);
    while (!signal.aborted) {
      const tasks = this.#deps.duplicate.host === null ? this.#plan() : [];
      for (const key of this.#lastRuns.keys())
        if (!tasks.some((task) => task.key === key)) this.#lastRuns.delete(key);
      for (const task of tasks) if (this.#mayBegin(task)) void this.#run(task);
      const { failovers, node } = this.#deps;
      const hasPart =
        tasks.length > 0 || failovers.all().some((one) => [one.node, one.standby].includes(node));
      await this.#pause.sleep(hasPart ? msToBeat(this.#pace.pollMs) : IDLE_MS, signal);
    }
  }

  #plan(): Task[] {
    const known = [...this.#deps.failovers.all(), ...evictionsOf(this.#deps)].map(({ name }) => name);
    const names = [...new Set([...this.#held.names(), ...known])];
    return [
      ...this.#planForHost(),
      ...this.#planHandovers(),
      ...names.flatMap((name) => this.#planFor(name) ?? []),
    ];
  }

  *#planForHost(): Generator<Task> {
    const { cache, liveness, node, state } = this.#deps;
    if (this.#held.isOutdated())
      yield { kind: 'save the list', key: '/list', run: (ctx) => this.#held.save(ctx) };
    const key = failoverKeys.failoverPause(node);
    const pause = cache.get(key);
    if (pause === null || liveness.unavailableMs(node) !== 0) return;
    const run = async (ctx: Ctx) => {
      // The heartbeat may be the one that the last process has left.
      await this.#deps.engine.info(ctx);
      await state.transact(ctx, { if: [{ key, modRevision: pause.modRevision }], then: [{ delete: key }] });
    };
    yield { kind: 'end the pause', key, run };
  }

  /** These have keys of their own, because the task of a project may wait for the disk or the engine. */
  *#planHandovers(): Generator<Task> {
    const deps = this.#deps;
    if (!deps.sharesEngine) return;
    const all = deps.failovers.all();
    if (this.#handovers.isNeeded())
      yield { kind: 'check the volumes', key: '/volumes', run: (ctx) => this.#handovers.check(ctx) };
    if (all.some((record) => mustLeaveDeadDisk(deps, record)))
      yield { kind: 'leave the dead disk', key: '/disk', run: (ctx) => leaveDeadDisk(ctx, deps) };
    for (const { name } of all.filter((record) => attachmentsLeftBehind(deps, record).length > 0))
      yield {
        kind: 'hand over volumes',
        key: `/volumes/${name}`,
        run: (ctx) => handOverVolumes(ctx, deps, name),
      };
  }

  #planFor(key: string): Task | null {
    const deps = this.#deps;
    if (this.#held.has(key)) return { key, kind: 'release', run: (ctx) => this.#held.release(ctx, key) };
    // Otherwise whoever can write to etcd could start and remove the containers of this host.
    return deps.sharesEngine ? this.#planByRecords(key) : null;
  }

  #planByRecords(key: string): Task | null {
    const deps = this.#deps;
    const record = deps.failovers.get(key);
    const eviction = evictionsOf(deps).find(({ name }) => name === key);
    const task = { key, stage: JSON.stringify(record && [record.number, successorOf(record)]) };
    if (record && isTakeoverDue(deps, record)) {
      const run = async (ctx: Ctx) => {
        if (eviction) await giveUp(ctx, deps, eviction);
        await decide(ctx, deps, record);
      };
      return { ...task, kind: 'decide', run };
    }
    if (eviction) return { ...task, kind: 'give up', run: (ctx) => giveUp(ctx, deps, eviction) };
    if (record?.node !== deps.node || !record.takeover) return null;
    return { ...task, kind: 'start', run: (ctx) => this.#activation.advance(ctx, key) };
  }

  #mayBegin(task: Task): boolean {
    const last = this.#lastRuns.get(task.key);
    if (this.#running.has(task.key) || (last?.what === whatOf(task) && performance.now() < last.dueMs))
      return false;
    const starts = [...this.#running.values()].filter(
      ({ kind, beganMs }) => kind === 'start' && performance.now() - beganMs < this.#pace.slotMs,
    );
    return task.kind !== 'start' || starts.length < MOST_STARTS;
  }

  async #run(task: Task): Promise<void> {
    const { key, kind } = task;
    const ctx = this.#ctx;
    const known = this.#lastRuns.get(key);
    const last = known?.what === whatOf(task) ? known : undefined;
    this.#running.set(key, { kind, beganMs: performance.now() });
    const error = await task.run(ctx).then(
      () => '',
      (err: unknown) => AppError.from(err).message,
    );
    if (error !== '' && error !== last?.error && !ctx.signal.aborted)
      ctx.log.warn({ project: key, step: kind, error }, 'a step of a failover has failed');
    const pauseMs = this.#nextPauseMs(task, last);
    this.#lastRuns.set(key, { what: whatOf(task), pauseMs, dueMs: performance.now() + pauseMs, error });
    this.#running.delete(key);
    if (['release', 'give up'].includes(kind) && this.isSettled(key)) this.#onSettled(key);
    this.#pause.request();
  }

  /** Doubles the pause before a task repeats, up to the limit of its kind. */
  #nextPauseMs({ kind }: Task, last?: { readonly pauseMs: number }): number {
    const { pollMs } = this.#pace;
    return Math.min(2 * (last?.pauseMs ?? pollMs / 4), pollMs * (MOST_POLLS_OF[kind] ?? MOST_POLLS));
  }
}

function whatOf({ kind, stage = '' }: Task): string {
  return `${kind} ${stage}`;
}
