/**
 * Begins the scheduled backups of the protected projects of this host. It also gives their volumes the
 * schedule of the project, so that each volume keeps its own series, and is reported as any other.
 *
 * A rollback, a restore and a move are followed by an extra backup. Otherwise the newest one would have a
 * state that the user has given up, or the paths of another host.
 */
import type { Parent } from '../../../cluster/state/operation-record.js';
import type { OperationRecord, VolumeRecord } from '../../../cluster/state/records.js';
import type { Ctx } from '../../../context.js';
import { AppError } from '../../../errors.js';
import { duePeriods, periods } from '../../../lib/time-schedule.js';
import type { DueRun, Outcome, Schedule } from '../../../operations/schedules.js';
import { isForProject, type ProjectRecord } from '../../projects/front.js';
import { withChangedPlan } from '../backup-health.js';
import type { BackupDeps } from '../deps.js';
import { repositoryOf } from '../making/due.js';
import type { ScheduledBackups } from '../making/scheduled-backups.js';
import { knownRepositoryNames } from '../records.js';
import { failureOf } from '../summary.js';
import { backupFields, type BackupFields, withSummary } from '../volume-fields.js';
import { projectPlanOf, scheduleTextOf, volumeRecordsOf } from './plan.js';
import { changeSummary, knownSummary } from './summaries.js';

export class ProjectBackupSchedules implements Schedule {
  readonly what = 'make the scheduled backup of a project';
  readonly slotMs = 30 * 60_000;
  readonly #deps: BackupDeps;
  readonly #backups: ScheduledBackups;

  constructor(deps: BackupDeps, backups: ScheduledBackups) {
    this.#deps = deps;
    this.#backups = backups;
  }

  subjects(): string[] {
    return this.#protected().map(({ name }) => name);
  }

  dueRun(name: string): DueRun | null {
    const project = this.#protected().find((one) => one.name === name);
    if (project === undefined) return null;
    const changes = this.#changesOf(project);
    const unfollowed = this.#unfollowedChangeOf(project);
    if (changes.length === 0 && !this.#isDue(project) && unfollowed === undefined) return null;
    const plan = projectPlanOf(this.#deps.records, project);
    const volumes = project.places.filter(({ kind }) => kind === 'volume').map(({ source }) => source);
    return {
      period: plan.schedule.has('hourly') ? 'hourly' : 'daily',
      settings: JSON.stringify([
        project.protection?.since,
        scheduleTextOf(plan),
        this.#repositoryIdOf(project),
        volumes,
        unfollowed,
      ]),
      run: (ctx) => this.#run(ctx, project),
    };
  }

  /** Begins the backup with which `project protect` ends. Null if the project has one of all its volumes. */
  async beginFirst(ctx: Ctx, name: string, parent: Parent): Promise<OperationRecord | null> {
    const { node, projects, records } = this.#deps;
    if (knownRepositoryNames(records).length === 0) return null;
    // Its record may not have the new places yet.
    const inspected = await projects.inspect(ctx, name);
    if (inspected === null) return null;
    const project = { ...inspected.state, name, node, hasContainers: true, places: [...inspected.places] };
    const { repository, schedule } = projectPlanOf(records, project);
    if (schedule.size === 0) return null;
    await this.#passOnSchedule(ctx, project);
    const volumes = volumeRecordsOf(
      records,
      project.places.filter(({ isLeftOut }) => !isLeftOut),
    );
    const hasNewVolume = volumes.some((volume) => backupFields.of(volume).scheduledBackup === undefined);
    return hasNewVolume || this.#isDue(project)
      ? this.#backups.beginForProject(ctx, name, repository, { parent })
      : null;
  }

  #protected(): ProjectRecord[] {
    const { records, projects } = this.#deps;
    return knownRepositoryNames(records).length > 0 ? projects.protectedHere() : [];
  }

  #repositoryIdOf(project: ProjectRecord): string | undefined {
    const { records, repositories } = this.#deps;
    return repositoryOf(repositories, projectPlanOf(records, project))?.id;
  }

  #isDue(project: ProjectRecord): boolean {
    const { schedule } = projectPlanOf(this.#deps.records, project);
    const { scheduled } = knownSummary(this.#deps.summaries, project);
    const earlier =
      scheduled && scheduled.repositoryId === this.#repositoryIdOf(project)
        ? [{ createdAt: scheduled.at, periods }]
        : [];
    return duePeriods(schedule, earlier, new Date()).length > 0;
  }

  /** Names the last rollback, restore and move, unless a backup has followed, or the project is down. */
  #unfollowedChangeOf(project: ProjectRecord): string | undefined {
    const { records, summaries } = this.#deps;
    const { generation = '', hasContainers, rolledBack } = project;
    const change = `${String(generation)} ${rolledBack?.at(-1)?.to ?? ''}`.trim();
    const isFollowed = change === '' || change === knownSummary(summaries, project).followedChange;
    return isFollowed || !hasContainers || projectPlanOf(records, project).schedule.size === 0
      ? undefined
      : change;
  }

  /** A volume follows its project until the user gives it a schedule of its own. */
  #changesOf(project: ProjectRecord): (readonly [VolumeRecord, Partial<BackupFields>])[] {
    const { records } = this.#deps;
    const plan = projectPlanOf(records, project);
    return project.places.flatMap(({ isLeftOut, kind, source }) => {
      const volume = kind === 'volume' ? records.readableVolume(source) : null;
      if (volume === null) return [];
      const now = backupFields.of(volume);
      const backupSchedule = isLeftOut ? 'none' : scheduleTextOf(plan);
      const backupRepository = project.protection?.options['backup-repo'] ?? now.backupRepository;
      const follows = isLeftOut || ['', now.scheduleOfProject].includes(now.backupSchedule);
      const isCurrent = now.backupSchedule === backupSchedule && now.backupRepository === backupRepository;
      return follows && !isCurrent
        ? [[volume, { backupSchedule, backupRepository, scheduleOfProject: backupSchedule }] as const]
        : [];
    });
  }

  async #passOnSchedule(ctx: Ctx, project: ProjectRecord): Promise<void> {
    for (const [volume, changes] of this.#changesOf(project))
      await this.#deps.records.change(ctx, volume, (now) =>
        withSummary(backupFields.with(now, changes), (summary) => withChangedPlan(summary, changes)),
      );
  }

  async #run(ctx: Ctx, project: ProjectRecord): Promise<Outcome> {
    const deps = this.#deps;
    try {
      await this.#passOnSchedule(ctx, project);
      const [isDue, unfollowed] = [this.#isDue(project), this.#unfollowedChangeOf(project)];
      if (!isDue && unfollowed === undefined) return 'done';
      // `project protect` may still be converting the places, or a restore replacing them. A move runs on
      // another host, and only an extra backup waits for that: the host may be lost.
      const running = (await deps.operations.running(ctx)).filter((one) => isForProject(one, project.name));
      if (running.some((one) => one.node === deps.node || !isDue)) return 'postponed';
      const { id } = await this.#backups.beginForProject(
        ctx,
        project.name,
        projectPlanOf(deps.records, project).repository,
        { followedChange: unfollowed },
      );
      // The next check finds out whether that operation was for an earlier period.
      return (await deps.operations.awaitEnd(ctx, id)).state === 'succeeded' ? 'postponed' : 'failed';
    } catch (cause) {
      ctx.signal.throwIfAborted();
      const failure = failureOf(AppError.from(cause).message);
      await changeSummary(ctx, deps, project, (now) => ({ ...now, failure }));
      return 'failed';
    }
  }
}
