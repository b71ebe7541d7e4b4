/**
 * Follows the backup schedule of each subject of this host: its protected projects, and the volumes that it
 * controls and that are no part of one (project-volumes.ts). For each that is due (due.ts), it begins a run
 * (scheduled-backups.ts), and waits for its end.
 *
 * INVARIANTS
 * - While nothing is due, a check reads only from memory.
 * - A backup that is due begins or is reported as failed. Only another operation on its subject delays it.
 * - The clock of this host says what is due, also if another host runs the backup. With two clocks that
 *   differ, the backup could be repeated endlessly.
 * - A host that was off makes one backup, not all that it has missed.
 * - A project has a run and a pause after failures for each of its repositories. No run waits for one into
 *   another repository, except for the lock of the containers (container-lock.ts).
 * - The schedule of a project comes from the files of this host, because any host can write a record.
 */
import type { Parent } from '../../../cluster/state/operation-record.js';
import type { OperationRecord, VolumeRecord } from '../../../cluster/state/records.js';
import type { Ctx } from '../../../context.js';
import { AppError } from '../../../errors.js';
import { formatSchedule } from '../../../lib/time-schedule.js';
import type { DueRun, Outcome, Schedule, ScheduledAttempt } from '../../../operations/schedules.js';
import { isControlledBy } from '../../../volumes/records/volume.js';
import { isForProject, type ProjectRecord, volumesOf } from '../../projects/front.js';
import { furtherRepositoriesOf } from '../backup-plan.js';
import type { BackupDeps } from '../deps.js';
import { changeResult } from '../projects/summaries.js';
import { knownRepositoryNames } from '../records.js';
import { furtherSubjects, objectOf, projectSubject, type Subject, volumeSubject } from '../subject.js';
import { failureOf } from '../summary.js';
import { isProjectDue, mayBeDue, repositoryOf, unfollowedChangeOf } from './due.js';
import { outdatedVolumesOf, partsOf, passOnSchedule } from './project-volumes.js';
import { canRunBackups, type ScheduledBackups } from './scheduled-backups.js';
import { runningBackupsOf } from './container-lock.js';

/** A subject that needs a run. */
interface Due {
  readonly subject: Subject;
  /** Besides its plan, what a user may change to fix a failure. */
  readonly settings: readonly unknown[];
  readonly run: DueRun['run'];
}

/** It reads only the repository, and can take hours. */
const REHEARSAL = 'rehearsal';
/** One volume may be the cause, so after this many failures each is backed up separately. */
const MAX_JOINT_FAILURES = 2;

export class BackupSchedules implements Schedule {
  readonly what = 'make a scheduled backup';
  /** A long upload must not delay all other subjects of its repository. */
  readonly slotMs = 30 * 60_000;
  readonly #deps: BackupDeps;
  readonly #backups: ScheduledBackups;

  constructor(deps: BackupDeps, backups: ScheduledBackups) {
    this.#deps = deps;
    this.#backups = backups;
  }

  subjects(): string[] {
    const { node, records } = this.#deps;
    const volumes = records.volumes().filter((volume) => isControlledBy(volume, node));
    return [
      ...this.#projects().flatMap((project) => {
        const key = objectOf({ type: 'project', name: project.name });
        return [key, ...furtherRepositoriesOf(project).map((repository) => `${key} ${repository}`)];
      }),
      ...volumes.map(({ name }) => objectOf({ type: 'volume', name })),
    ];
  }

  dueRun(key: string): DueRun | null {
    const [type, name = '', further] = key.split(' ');
    const due = type === 'project' ? this.#dueProject(name, further) : this.#dueVolume(name);
    if (due === null) return null;
    const { id, plan } = due.subject;
    const repository = repositoryOf(this.#deps.repositories, plan);
    return {
      // Weekly and monthly periods start at the start of a day, so `daily` covers them.
      period: plan.schedule.has('hourly') ? 'hourly' : 'daily',
      lane: repository?.name,
      settings: JSON.stringify([id, formatSchedule(plan.schedule), repository, ...due.settings]),
      run: (ctx, attempt) =>
        due.run(ctx, attempt).catch((reason: unknown) => this.#reportFailure(ctx, due.subject, reason)),
    };
  }

  /** Begins the backup with which `project protect` ends. It saves only what has none of this period. */
  async beginFirst(ctx: Ctx, name: string, parent: Parent): Promise<OperationRecord | null> {
    const deps = this.#deps;
    if (knownRepositoryNames(deps.records).length === 0) return null;
    // Its record may not have the new places yet.
    const inspected = await deps.projects.inspect(ctx, name);
    if (inspected === null) return null;
    const { node } = deps;
    const project = { ...inspected.state, name, node, hasContainers: true, places: [...inspected.places] };
    const subject = projectSubject(deps, project);
    const { repository, schedule } = subject.plan;
    if (schedule.size === 0) return null;
    await passOnSchedule(ctx, deps, project);
    const volumes = this.#dueParts(project, subject);
    if (volumes.length === 0 && !isProjectDue(deps, project, subject)) return null;
    return this.#backups.beginForProject(ctx, { project: name, repository, volumes, parent });
  }

  #protected(): ProjectRecord[] {
    const { records, projects } = this.#deps;
    return knownRepositoryNames(records).length > 0 ? projects.protectedHere() : [];
  }

  /** The schedules of their volumes back up the others, but a change is followed by a backup there too. */
  #projects(): ProjectRecord[] {
    const { node, projects } = this.#deps;
    const own = this.#protected();
    const isChanged = ({ generation, rolledBack }: ProjectRecord) => (generation ?? rolledBack) !== undefined;
    const others = projects
      .known()
      .filter((one) => one.node === node && isChanged(one) && !own.some(({ name }) => name === one.name))
      .filter((one) => projects.owners().includes(one));
    return [...own, ...others.map((one) => ({ ...one, protection: undefined }))];
  }

  /** @param further the name of a further repository; by default its first one */
  #dueProject(name: string, further?: string): Due | null {
    const deps = this.#deps;
    const project = this.#projects().find((one) => one.name === name);
    if (project === undefined) return null;
    const subject =
      further === undefined
        ? projectSubject(deps, project)
        : furtherSubjects(deps, project).find(({ plan }) => plan.repository === further);
    if (subject === undefined) return null;
    const change = unfollowedChangeOf(project, subject);
    const hasWork = outdatedVolumesOf(deps, project).length + this.#dueParts(project, subject).length > 0;
    if (!hasWork && !isProjectDue(deps, project, subject) && change === undefined) return null;
    const pools = partsOf(deps, project).map(({ id, replicas }) => [id, replicas[0].pool]);
    return {
      subject,
      settings: [project.protection?.since, pools, change],
      run: (ctx, attempt) => this.#backUpProject(ctx, project, subject, attempt),
    };
  }

  /** In a further repository, all volumes are due with their project. */
  #dueParts(project: ProjectRecord, { rank }: Subject): string[] {
    if (rank === 'further') return [];
    const due = partsOf(this.#deps, project).filter((volume) => mayBeDue(this.#deps, volume, new Date()));
    return due.map(({ name }) => name);
  }

  #dueVolume(name: string): Due | null {
    const { node, records } = this.#deps;
    const volume = records.readableVolume(name);
    if (!volume || !isControlledBy(volume, node) || !mayBeDue(this.#deps, volume, new Date())) return null;
    if (this.#isLeftToProject(volume)) return null;
    return {
      subject: volumeSubject(records, volume),
      settings: [volume.replicas[0].pool],
      run: (ctx, attempt) => this.#backUpVolume(ctx, volume, attempt),
    };
  }

  /** While the host of its project is down, a backup without the project is better than none. */
  #isLeftToProject({ id, name }: VolumeRecord): boolean {
    const deps = this.#deps;
    const elsewhere = deps.projects
      .owners()
      .filter(({ node }) => node !== deps.node && canRunBackups(deps, node));
    return [...this.#protected(), ...elsewhere].some(
      (project) => volumesOf(project).includes(name) && partsOf(deps, project).some((one) => one.id === id),
    );
  }

  async #backUpProject(
    ctx: Ctx,
    project: ProjectRecord,
    subject: Subject,
    attempt: ScheduledAttempt,
  ): Promise<Outcome> {
    const deps = this.#deps;
    await passOnSchedule(ctx, deps, project);
    const volumes = this.#dueParts(project, subject);
    const isDue = volumes.length > 0 || isProjectDue(deps, project, subject);
    const followedChange = unfollowedChangeOf(project, subject);
    if (!isDue && followedChange === undefined) return 'done';
    // `project protect` may still be converting the places, or a restore replacing them. A move runs on
    // another host, and only an extra backup waits for that: the host may be lost.
    const running = await this.#operationsBefore(ctx, subject);
    if (running.some((one) => one.node === deps.node || !isDue)) return 'postponed';

    const { repository } = subject.plan;
    const isAlone = attempt.failures >= MAX_JOINT_FAILURES && volumes.length > 0;
    const runs = isAlone
      ? volumes.map((one) => ({ volumes: [one], isAlone }))
      : [{ volumes, followedChange }];
    // After a success, the next check finds out whether the operation was for an earlier period.
    let outcome: Outcome = 'postponed';
    const due = { project: project.name, repository, isFurther: subject.rank === 'further' };
    for (const run of runs) {
      const { id } = await this.#backups.beginForProject(ctx, { ...due, ...run });
      if ((await this.#awaitEnd(ctx, id, due.isFurther ? undefined : attempt)).state !== 'succeeded')
        outcome = 'failed';
    }
    return outcome;
  }

  /** Leaves out the backups into other repositories, and the `project protect` that waits for one. */
  async #operationsBefore(ctx: Ctx, { name, plan }: Subject): Promise<OperationRecord[]> {
    const { operations, repositories } = this.#deps;
    const beside = (await runningBackupsOf(ctx, this.#deps, name))
      .filter(({ repository }) => repository !== repositoryOf(repositories, plan)?.name)
      .flatMap(({ id, parent }) => [id, parent?.id]);
    return (await operations.running(ctx)).filter(
      (one) => one.kind !== REHEARSAL && isForProject(one, name) && !beside.includes(one.id),
    );
  }

  async #backUpVolume(ctx: Ctx, volume: VolumeRecord, attempt: ScheduledAttempt): Promise<Outcome> {
    const id = await this.#backups.request(ctx, volume, attempt.failures >= MAX_JOINT_FAILURES);
    const { state, volumes } = await this.#awaitEnd(ctx, id, attempt);
    if (state !== 'succeeded') return volumes.some((one) => one.id === volume.id) ? 'failed' : 'postponed';
    // The operation may have been running already, for an earlier period or another repository.
    return this.#dueVolume(volume.name) === null ? 'done' : 'postponed';
  }

  /** @param attempt makes the volumes of a failed run pause too */
  async #awaitEnd(ctx: Ctx, id: string, attempt?: ScheduledAttempt): Promise<OperationRecord> {
    const { operations, records } = this.#deps;
    const ended = await operations.awaitEnd(ctx, id, (now) => {
      if (canRunBackups(this.#deps, now.node)) return;
      const text = `host ${records.nodeName(now.node)} became unavailable during the backup: bring it back`;
      throw new AppError('unavailable', text);
    });
    for (const { name } of ended.volumes) {
      // The run has written its time into these records, which say what is due.
      await records.fetch(ctx, name);
      if (ended.state !== 'succeeded') attempt?.failAlso(objectOf({ type: 'volume', name }));
    }
    return ended;
  }

  /**
   * Returns `failed` only if the failure was recorded for the user. If shared state is unavailable, the next
   * check retries.
   */
  async #reportFailure(ctx: Ctx, subject: Subject, err: unknown): Promise<Outcome> {
    ctx.signal.throwIfAborted();
    ctx.log.warn({ subject: objectOf(subject), err }, 'cannot make a scheduled backup');
    const { id, name, plan, type } = subject;
    const protection = this.#protected().find((one) => one.name === name)?.protection;
    const reason = AppError.from(err).message;
    const reporting =
      type === 'project'
        ? changeResult(ctx, this.#deps, { id, name, protection }, plan.repository, (now) => ({
            ...now,
            failure: failureOf(reason),
          }))
        : this.#deps.reports.backupFailed(ctx, { volumes: [{ id, name }], reason });
    return reporting.then(
      () => 'failed',
      () => 'postponed',
    );
  }
}
