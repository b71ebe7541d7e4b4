/**
 * Runs all work that recurs by a user's schedule. A service declares a `Schedule`, which says what is due.
 *
 * INVARIANTS
 * - While nothing is due, a check reads only from memory.
 * - Nothing begins from outdated records, or while another host has the node ID of this one.
 * - Each lane of a schedule runs one subject after the other, and asks again right before a run whether it is
 *   due.
 * - A failed run is retried after 15 minutes, and then with doubling pauses. A new period or new settings end
 *   the pause.
 */
import type { Ctx } from '../context.js';
import { runRecurring } from '../lib/recurring.js';
import { type Period, periodNumber } from '../lib/time-schedule.js';
import { type NextRun, WorkQueue } from '../lib/work-queue.js';
import type { VolumeDeps } from '../volumes/deps.js';
import { isDuplicateNode } from '../volumes/volume-errors.js';

/** One kind of scheduled work. `subjects` and `dueRun` are called each minute, and must read only memory. */
export interface Schedule {
  /** Completes "cannot ..." in the log. */
  readonly what: string;
  /** After this time, a run no longer delays the next subject. By default, it does until it ends. */
  readonly slotMs?: number;
  /** The longest pause between two retries, if it is not 4 hours. */
  readonly maxPauseMs?: number;
  /** Returns the names of all that may need a run on this host, such as volumes. */
  subjects(): Iterable<string>;
  /** Returns null if the subject needs no run now, or no longer on this host. */
  dueRun(subject: string): DueRun | null;
}

export interface DueRun {
  /** The process does not repeat a run that is `done` within the same hour, day, week or month. */
  readonly period: Period;
  /**
   * All settings that a user may change to fix a failure. If this text changes, earlier runs no longer count.
   */
  readonly settings: string;
  /** A run waits only for those in its lane, such as the backups into one repository. By default, for all. */
  readonly lane?: string | undefined;
  /** A run that throws has `failed`. */
  run(ctx: Ctx, attempt: ScheduledAttempt): Promise<Outcome>;
}

/** `postponed`: the run could not begin, and the check of the next minute tries again. */
export type Outcome = 'done' | 'failed' | 'postponed';

export interface ScheduledAttempt {
  /** How many runs before this one have failed in a row. */
  readonly failures: number;
  /** Applies the backoff to another subject that was part of this run. */
  readonly failAlso: (subject: string) => void;
}

/** A run may stop containers or hold their writes, so a retry must not come soon. */
export const SCHEDULE_BACKOFF = { minMs: 15 * 60_000, maxMs: 4 * 3_600_000 };
const CHECK_MS = 60_000;

/** Follows the schedules until the signal aborts. */
export function startSchedules(ctx: Ctx, deps: VolumeDeps, schedules: readonly Schedule[]): void {
  const queues = schedules.map((schedule) => new ScheduleQueue(ctx, deps, schedule));
  void runRecurring(ctx, {
    what: 'check the schedules',
    every: CHECK_MS,
    waitsFirst: true,
    overlaps: true,
    canWait: true,
    async run() {
      await Promise.all(queues.map((queue) => queue.check()));
    },
  });
}

/** What a subject was last due for. */
interface DueState {
  readonly settings: string;
  readonly periodNumber: number;
  readonly lane: string | undefined;
  isDone: boolean;
}

/** Follows one schedule. */
export class ScheduleQueue {
  readonly #ctx: Ctx;
  readonly #deps: VolumeDeps;
  readonly #schedule: Schedule;
  readonly #queue: WorkQueue;
  /** By subject. */
  readonly #dueStates = new Map<string, DueState>();

  constructor(ctx: Ctx, deps: VolumeDeps, schedule: Schedule) {
    const { what, slotMs, maxPauseMs = SCHEDULE_BACKOFF.maxMs } = schedule;
    this.#ctx = ctx;
    this.#deps = deps;
    this.#schedule = schedule;
    this.#queue = new WorkQueue(ctx, {
      what,
      run: (subject) => this.#run(subject),
      backoff: { minMs: SCHEDULE_BACKOFF.minMs, maxMs: maxPauseMs },
      concurrency: 1,
      laneOf: (subject) => this.#dueStates.get(subject)?.lane,
      slotMs,
      isPolled: true,
    });
  }

  /** Queues the runs that are due now, and resolves when they have ended. */
  async check(): Promise<void> {
    if (!this.#trustsRecords()) return;
    const subjects = new Set(this.#schedule.subjects());
    // Keeps running subjects: a run changes what is due, and forgetting its subject would lose its failure.
    const { running } = this.#queue;
    for (const known of this.#dueStates.keys())
      if (!subjects.has(known) && !running.has(known)) this.#forget(known);
    const due = [...subjects].filter((subject) => !running.has(subject) && this.#needsRun(subject));
    for (const subject of due) this.#queue.add(subject);
    await Promise.all(due.map((subject) => this.#queue.untilIdle(subject)));
  }

  #trustsRecords(): boolean {
    return this.#deps.records.current && !isDuplicateNode(this.#deps);
  }

  #needsRun(subject: string): boolean {
    const last = this.#dueStates.get(subject);
    const due = this.#schedule.dueRun(subject);
    if (due?.settings !== last?.settings) this.#forget(subject);
    if (due === null) return false;
    const dueState = this.#noteDueState(subject, due);
    return dueState !== last || (!dueState.isDone && !this.#queue.has(subject));
  }

  #forget(subject: string): void {
    this.#queue.remove(subject);
    this.#dueStates.delete(subject);
  }

  /** Returns the same object until the settings or the period change. */
  #noteDueState(subject: string, { lane, period, settings }: DueRun): DueState {
    const last = this.#dueStates.get(subject);
    const now = { settings, periodNumber: periodNumber(period, new Date()), lane, isDone: false };
    if (last?.settings === settings && last.periodNumber === now.periodNumber) return last;
    this.#dueStates.set(subject, now);
    return now;
  }

  async #run(subject: string): Promise<NextRun> {
    // The records may have changed while earlier subjects ran.
    const due = this.#trustsRecords() ? this.#schedule.dueRun(subject) : null;
    if (due === null) return null;
    const dueState = this.#noteDueState(subject, due);
    const outcome = await due.run(this.#ctx, {
      failures: this.#queue.retriesOf(subject)?.count ?? 0,
      failAlso: (other) => {
        if (this.#dueStates.has(other)) this.#queue.retryLater(other);
      },
    });
    dueState.isDone = outcome === 'done';
    return outcome === 'failed' ? 'retry' : null;
  }
}
