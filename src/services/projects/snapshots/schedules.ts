/**
 * Takes the scheduled snapshots of the protected projects of this host.
 *
 * INVARIANTS
 * - The manifests say what is due, so a host that was off takes one snapshot, not all that it has missed.
 * - A project that does not run gets none, because its older snapshots would expire for copies of the same
 *   data.
 * - Nor does one in the middle of an update: a rollback would bring back a mix of both versions.
 * - Only a new snapshot makes an old one expire.
 */
import type { Ctx } from '../../../context.js';
import { AppError, isTemporary } from '../../../errors.js';
import { duePeriods } from '../../../lib/time-schedule.js';
import type { DueRun, Outcome, Schedule } from '../../../operations/schedules.js';
import { NoDataError } from './draft.js';
import type { ProjectDeps } from '../deps.js';
import type { ProjectRecord } from '../hosts/records.js';
import { MAX_SCHEDULED_HOLD_MS } from './limits.js';
import { ownVolumeNames } from '../model/definition.js';
import { observeProject, rejectIfJustUpdated } from '../observation.js';
import { isInterrupted, ProjectBusyError } from '../project-locks.js';
import type { ProjectService } from './project-service.js';
import { removeExpired, snapshotScheduleOf } from './retention.js';

export class ProjectSnapshotSchedules implements Schedule {
  readonly what = 'follow the snapshot schedule of a project';
  readonly slotMs = 300_000;
  readonly #service: ProjectService;
  readonly #deps: ProjectDeps;

  constructor(service: ProjectService) {
    this.#service = service;
    this.#deps = service.deps;
  }

  subjects(): string[] {
    return this.#scheduled().map(({ name }) => name);
  }

  /** Checking hourly is enough, because every period starts on the hour. */
  dueRun(name: string): DueRun | null {
    const record = this.#scheduled().find((one) => one.name === name);
    if (record === undefined) return null;
    return {
      period: 'hourly',
      settings: record.protection?.since ?? '',
      run: (ctx) => this.#run(ctx, record),
    };
  }

  #scheduled(): ProjectRecord[] {
    return this.#deps.tracker
      .protectedProjects()
      .filter((one) => one.hasContainers && snapshotScheduleOf(one).size > 0);
  }

  async #run(ctx: Ctx, record: ProjectRecord): Promise<Outcome> {
    const { name } = record;
    if (await this.#service.locks.running(ctx, name)) return 'postponed';
    const error = await this.#follow(ctx, name).then(
      () => undefined,
      // The user has left the data where it is, or `status` reports that already.
      (reason: unknown) => (reason instanceof NoDataError ? undefined : AppError.from(reason)),
    );
    ctx.signal.throwIfAborted();
    // With `not_found`, a user has just taken the project down.
    if (error instanceof ProjectBusyError || ['in_use', 'not_found'].includes(error?.code ?? ''))
      return 'postponed';
    const snapshotSkip = error && { at: new Date().toISOString(), reason: error.message };
    if (snapshotSkip ?? record.snapshotSkip)
      await this.#deps.tracker.change(ctx, name, (now) => ({ ...now, snapshotSkip }));
    // An engine that hangs for a moment, as it does while its Swarm elects a leader, gets a second try soon.
    if (isTemporary(error) && record.snapshotSkip === undefined) return 'postponed';
    return snapshotSkip ? 'failed' : 'done';
  }

  async #follow(ctx: Ctx, project: string): Promise<void> {
    const deps = this.#deps;
    // The user can change the schedule while the snapshot is taken.
    const readSchedule = async () => snapshotScheduleOf((await deps.store.findState(project)) ?? {});
    const { manifests } = await deps.store.list(project);
    const taken = manifests.filter(({ kind, state }) => kind === 'schedule' && state === 'complete');
    const periods = duePeriods(await readSchedule(), taken, new Date());
    if (periods.length === 0) return;
    // First, because the schedule then asks again each minute.
    await rejectIfJustUpdated(ctx, deps, project);
    const objects = await observeProject(ctx, deps, project);
    if (!objects.containers.some(({ wasRunning }) => wasRunning)) {
      // An update or a backup stops them only for a moment, which must not cost the snapshot of this hour.
      await rejectIfJustUpdated(ctx, deps, project);
      if (!(await isInterrupted(ctx, deps, project, objects))) return;
      throw new AppError('in_use', `an operation has stopped project ${project}`);
    }
    for (const volume of ownVolumeNames(objects)) await deps.snapshots.checkRoutineSpace(ctx, volume);
    const { operation } = await this.#service.snapshot(ctx, {
      project,
      periods,
      maxHoldMs: MAX_SCHEDULED_HOLD_MS,
    });
    const { state, error } = await deps.operations.awaitEnd(ctx, operation);
    if (state !== 'succeeded') throw new AppError('conflict', error || 'the snapshot was canceled');
    await this.#service.locks.run(ctx, project, async () =>
      removeExpired(ctx, deps, project, await readSchedule()),
    );
  }
}
