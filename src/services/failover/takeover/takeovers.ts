/**
 * Runs this host's part in failovers: as the standby, as the new host and as the old host. Each project has
 * at most one task at a time, and no task waits for another host. A host without any such role does not poll.
 */
import { type Ctx, withDeadline } from '../../../context.js';
import { settingOf } from '../../../config/config.js';
import { msToNextTick } from '../../../lib/sleep.js';
import { pauseFormat } from '../failover-record.js';
import { type NextRun, WorkQueue } from '../../../lib/work-queue.js';
import { Activation } from './activation.js';
import { decide, isTakeoverDue, successorOf } from './decision.js';
import type { FailoverDeps } from '../deps.js';
import { evictionsOf, hasEviction } from './evictions.js';
import {
  attachmentsLeftBehind,
  Handovers,
  handOverVolumes,
  leaveDeadDisk,
  mustLeaveDeadDisk,
} from './handover.js';
import { canFailOverFrom, confirmProject, failoverOf } from './held-projects.js';
import { giveUp } from './old-host.js';
import { failoverKeys } from '../keys.js';
import { pauseSetting } from '../settings.js';

/** How many projects may start at the same time. More would overload a host that has its own work. */
export const MAX_CONCURRENT_STARTS = 4;
/**
 * A start that takes longer than `slotMs` waits for a volume or a health check, and lets the next one begin.
 */
const PACE = { pollMs: 1000, slotMs: 4000 };
const IDLE_MS = 3_600_000;
/** The pause before the same work for the same project doubles up to this many polls. */
const MAX_POLLS = 8;
/** Other limits for two tasks: `confirm` delays the boot, and each check of Ceph starts a process. */
const MAX_POLLS_OF: Partial<Record<Task['kind'], number>> = { confirm: 3, 'check the volumes': 15 };
/** The plugin has 8.5 s for its whole shutdown. */
const PAUSE_WRITE_MS = 4000;

interface Task {
  readonly kind:
    | 'confirm'
    | 'decide'
    | 'start'
    | 'give up'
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

/** Runs until the signal aborts. */
export class Takeovers {
  readonly #ctx: Ctx;
  readonly #deps: FailoverDeps;
  readonly #pace: typeof PACE;
  readonly #activation: Activation;
  readonly #handovers: Handovers;
  readonly #planning: WorkQueue;
  /** Each kind has its own limits. */
  readonly #queues = new Map<Task['kind'], WorkQueue>();
  /** The task that each key in those queues stands for. A key is in one queue at a time. */
  readonly #tasks = new Map<string, Task>();
  #onSettled: (name: string) => void = () => undefined;

  constructor(ctx: Ctx, deps: FailoverDeps, pace = PACE) {
    this.#pace = pace;
    this.#ctx = { ...ctx, requestId: 'failover' };
    this.#deps = deps;
    this.#activation = new Activation(deps);
    this.#handovers = new Handovers(deps);
    const { holds } = deps.waiting;
    holds.failover = failoverOf(deps, (name) => {
      this.#planning.add('');
      if (this.isSettled(name)) this.#onSettled(name);
    });
    this.#planning = new WorkQueue(this.#ctx, {
      what: 'plan the part of this host in failovers',
      run: () => holds.loaded.then(() => this.#followPlan()),
      backoff: { minMs: pace.pollMs, maxMs: pace.pollMs * MAX_POLLS },
    });
    deps.failovers.onChange(() => {
      this.#planning.add('');
    });
    deps.cache.onChange((changed) => {
      const own = [failoverKeys.failoverPause(deps.node), failoverKeys.projectEviction(deps.node, '')];
      if (changed.some((key) => own.some((prefix) => key.startsWith(prefix)))) this.#planning.add('');
    });
    this.#planning.add('');
  }

  /**
   * False while the containers of a project are held at boot, or belong to a project that has failed over.
   * They must not get a standby then.
   */
  isSettled(name: string): boolean {
    const { cache, node, waiting } = this.#deps;
    return !waiting.holds.hasProject(name) && !hasEviction(cache, node, name);
  }

  /** Calls the listener when a project may have become settled. */
  onSettled(listener: (name: string) => void): void {
    this.#onSettled = listener;
  }

  /**
   * Tells the standbys that this host stops on purpose. Call it after the signal has aborted. Never rejects.
   */
  async close(): Promise<void> {
    const { config, disks, duplicate, failovers, node, ownState } = this.#deps;
    const pauseMs = settingOf(config, pauseSetting);
    // A host with a dead disk will not be back soon.
    if (pauseMs === 0 || duplicate.host !== null || disks.problem() !== null) return;
    if (!failovers.all().some((record) => canFailOverFrom(node, record))) return;
    const ctx = withDeadline({ ...this.#ctx, signal: new AbortController().signal }, PAUSE_WRITE_MS);
    try {
      const lease = await ownState.lease(ctx, pauseMs);
      const value = pauseFormat.encode({ since: new Date().toISOString() });
      await ownState.transact(ctx, {
        if: [],
        then: [{ put: failoverKeys.failoverPause(node), value, lease }],
      });
    } catch (err) {
      ctx.log.warn(
        { err },
        'cannot pause the failover: the projects of this host may start on their standbys',
      );
    }
  }

  /** Queues the tasks that are due, and returns the time until the next plan. */
  #followPlan(): number {
    const { duplicate, failovers, node, waiting } = this.#deps;
    void waiting.holds.save();
    const planned = duplicate.host === null ? this.#plan() : [];
    this.#forgetOtherTasks(planned);
    for (const task of planned) this.#queueIfDue(task);
    const hasPart =
      planned.length > 0 || failovers.all().some((one) => [one.node, one.standby].includes(node));
    return hasPart ? msToNextTick(this.#pace.pollMs) : IDLE_MS;
  }

  /**
   * Removes tasks that are no longer planned, so that new work for a project does not inherit their backoff.
   */
  #forgetOtherTasks(planned: readonly Task[]): void {
    for (const [key, known] of this.#tasks) {
      const queue = this.#queueOf(known.kind);
      if (queue.running.has(key) || planned.some((task) => isSameWork(task, known))) continue;
      queue.remove(key);
      this.#tasks.delete(key);
    }
  }

  #queueIfDue(task: Task): void {
    const { key, kind } = task;
    const known = this.#tasks.get(key);
    if (known && this.#queueOf(known.kind).has(key)) return;
    this.#tasks.set(key, task);
    const queue = this.#queueOf(kind);
    queue.add(key);
    void queue.untilIdle(key).then(() => {
      this.#planning.add('');
    });
  }

  #plan(): Task[] {
    const known = [...this.#deps.failovers.all(), ...evictionsOf(this.#deps)].map(({ name }) => name);
    const names = [...new Set([...this.#deps.waiting.holds.projects.keys(), ...known])];
    return [
      ...this.#planForHost(),
      ...this.#planHandovers(),
      ...names.flatMap((name) => this.#planFor(name) ?? []),
    ];
  }

  *#planForHost(): Generator<Task> {
    const { cache, liveness, node, ownState } = this.#deps;
    const key = failoverKeys.failoverPause(node);
    const pause = cache.get(key);
    if (pause === null || liveness.unavailableMs(node) !== 0) return;
    const run = async (ctx: Ctx) => {
      // Waits for the engine, because the heartbeat may be left over from the previous process.
      await this.#deps.engine.info(ctx);
      await ownState.transact(ctx, {
        if: [{ key, modRevision: pause.modRevision }],
        then: [{ delete: key }],
      });
    };
    yield { kind: 'end the pause', key, run };
  }

  /** These have keys of their own, because the task of a project may wait for the disk or the engine. */
  *#planHandovers(): Generator<Task> {
    const deps = this.#deps;
    if (!deps.config.clusterApi) return;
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
    if (deps.waiting.holds.hasProject(key))
      return { key, kind: 'confirm', run: (ctx) => confirmProject(ctx, deps, key) };
    // Otherwise whoever can write to etcd could start and remove the containers of this host.
    return deps.config.clusterApi ? this.#planByRecords(key) : null;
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

  #queueOf(kind: Task['kind']): WorkQueue {
    const { pollMs, slotMs } = this.#pace;
    const queue =
      this.#queues.get(kind) ??
      new WorkQueue(this.#ctx, {
        what: `carry out the step "${kind}" of a failover`,
        run: (key) => this.#run(key),
        backoff: { minMs: pollMs / 2, maxMs: pollMs * (MAX_POLLS_OF[kind] ?? MAX_POLLS) },
        isPolled: true,
        ...(kind === 'start' && { concurrency: MAX_CONCURRENT_STARTS, slotMs }),
      });
    this.#queues.set(kind, queue);
    return queue;
  }

  /**
   * Always returns `retry`, because only the next plan knows whether the task is done. If it is not, the
   * backoff applies.
   */
  async #run(key: string): Promise<NextRun> {
    const task = this.#tasks.get(key);
    if (!task) return null;
    try {
      await task.run(this.#ctx);
      return 'retry';
    } finally {
      if (task.kind === 'give up' && this.isSettled(key)) this.#onSettled(key);
    }
  }
}

function isSameWork(one: Task, other: Task): boolean {
  return one.key === other.key && one.kind === other.kind && one.stage === other.stage;
}
