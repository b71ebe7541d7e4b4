/**
 * Begins the rehearsals of the protected projects of this host, monthly or by their option `backup-verify`.
 */
import type { Ctx } from '../../../context.js';
import { periodNumber } from '../../../lib/time-schedule.js';
import type { DueRun, Outcome, Schedule } from '../../../operations/schedules.js';
import type { BackupDeps } from '../deps.js';
import { projectPlanOf } from './plan.js';
import type { Rehearsals } from './rehearsal.js';
import { knownSummary } from './summaries.js';

export class RehearsalSchedules implements Schedule {
  readonly what = 'rehearse the restore of a project';
  /** A rehearsal downloads the whole backup. */
  readonly maxPauseMs = 86_400_000;
  readonly #deps: BackupDeps;
  readonly #rehearsals: Rehearsals;

  constructor(deps: BackupDeps, rehearsals: Rehearsals) {
    this.#deps = deps;
    this.#rehearsals = rehearsals;
  }

  subjects(): string[] {
    return this.#deps.projects.protectedHere().map(({ name }) => name);
  }

  dueRun(name: string): DueRun | null {
    const { records, summaries, projects } = this.#deps;
    const project = projects.protectedHere().find((one) => one.name === name);
    if (project === undefined) return null;
    const { rehearsals, verification: period } = projectPlanOf(records, project);
    const { last, rehearsal, rehearsalFailure } = knownSummary(summaries, project);
    if (period === null || last === undefined) return null;
    const isCurrent = (at: string | undefined) =>
      at !== undefined && periodNumber(period, new Date(at)) === periodNumber(period, new Date());
    if (isCurrent(rehearsal?.at) && !rehearsalFailure) return null;
    // Those that nobody has asked for begin in the next period, also after a failure.
    if (rehearsals === 'nothing' && [project.protection?.since, rehearsalFailure?.at].some(isCurrent))
      return null;
    return {
      // A failed or canceled rehearsal is repeated the next day, not the next week or month.
      period: period === 'hourly' ? period : 'daily',
      settings: project.protection?.since ?? '',
      run: (ctx) => this.#run(ctx, name),
    };
  }

  async #run(ctx: Ctx, project: string): Promise<Outcome> {
    const { operations } = this.#deps;
    const { id } = await this.#rehearsals.begin(ctx, { project });
    // One that a user has canceled must not begin again soon.
    return (await operations.awaitEnd(ctx, id)).state === 'failed' ? 'failed' : 'done';
  }
}
