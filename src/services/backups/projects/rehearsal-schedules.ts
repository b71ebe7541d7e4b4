/** Begins the rehearsals of the protected projects of this host that have the option `backup-verify`. */
import type { Ctx } from '../../../context.js';
import { periodNumber } from '../../../lib/time-schedule.js';
import type { Operations } from '../../../operations/operations.js';
import type { DueRun, Outcome, Schedule } from '../../../operations/schedules.js';
import type { ProjectTracker } from '../../projects/tracker.js';
import { type PlanRecords, projectPlanOf } from './plan.js';
import type { Rehearsals } from './rehearsal.js';
import { knownSummary, type ProjectSummaries } from './summaries.js';

export interface RehearsalScheduleDeps {
  readonly records: PlanRecords;
  readonly operations: Operations;
  readonly tracker: Pick<ProjectTracker, 'protectedProjects'>;
  readonly summaries: ProjectSummaries;
  readonly rehearsals: Pick<Rehearsals, 'begin'>;
}

export class RehearsalSchedules implements Schedule {
  readonly what = 'rehearse the restore of a project';
  /** A rehearsal downloads the whole backup. */
  readonly maxPauseMs = 86_400_000;
  readonly #deps: RehearsalScheduleDeps;

  constructor(deps: RehearsalScheduleDeps) {
    this.#deps = deps;
  }

  subjects(): string[] {
    return this.#deps.tracker.protectedProjects().map(({ name }) => name);
  }

  dueRun(name: string): DueRun | null {
    const { records, summaries, tracker } = this.#deps;
    const project = tracker.protectedProjects().find((one) => one.name === name);
    if (project === undefined) return null;
    const { verification: period } = projectPlanOf(records, project);
    const { last, rehearsal, rehearsalFailure } = knownSummary(summaries, project);
    if (period === null || last === undefined) return null;
    const isCurrent =
      rehearsal && periodNumber(period, new Date(rehearsal.at)) === periodNumber(period, new Date());
    if (isCurrent && !rehearsalFailure) return null;
    return {
      // A failed or canceled rehearsal is repeated the next day, not the next week or month.
      period: period === 'hourly' ? period : 'daily',
      settings: project.protection?.since ?? '',
      run: (ctx) => this.#run(ctx, name),
    };
  }

  async #run(ctx: Ctx, project: string): Promise<Outcome> {
    const { operations, rehearsals } = this.#deps;
    const { id } = await rehearsals.begin(ctx, { project });
    // One that a user has canceled must not begin again soon.
    return (await operations.awaitEnd(ctx, id)).state === 'failed' ? 'failed' : 'done';
  }
}
