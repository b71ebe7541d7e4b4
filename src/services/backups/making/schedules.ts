/**
 * Begins the scheduled backups of the volumes that this host controls, one after the other.
 *
 * INVARIANTS
 * - While nothing is due, a check reads only from memory.
 * - A backup that is due begins or is reported as failed. Only another operation on its volume delays it.
 * - The clock of this host says what is due, also if another host runs the backup. With two clocks that
 *   differ, the backup could be repeated endlessly.
 * - A host that was off makes one backup, not all that it has missed.
 */
import { z } from 'zod';
import type { Ctx } from '../../../context.js';
import { AppError, hasCode } from '../../../errors.js';
import { KeyedMutex } from '../../../lib/keyed-mutex.js';
import { duePeriods, formatSchedule, periods } from '../../../lib/time-schedule.js';
import type { RequestRoute } from '../../../cluster/link/link.js';
import type { OperationKind } from '../../../operations/operation.js';
import type { ScheduledAttempt, DueRun, Outcome, Schedule } from '../../../operations/schedules.js';
import { requireVolume, keyOf } from '../../snapshots/hosts.js';
import type { OperationRecord, VolumeRecord } from '../../../cluster/state/records.js';
import { type BackupPlan, backupPlanOf } from '../backup-plan.js';
import { isUnavailable } from '../../../volumes/records/liveness.js';
import type { VolumeKey } from '../../../volumes/records/volume-records.js';
import { controllerOf, isControlledBy } from '../../../volumes/records/volume.js';
import type { Repository } from '../restic/restic.js';
import type { MakingDeps } from './deps.js';
import { findProject, projectOfVolume } from './projects.js';
import { type BackupParameters, isComplete } from './run.js';
import { knownDefault } from '../records.js';
import { backupFields } from '../volume-fields.js';

/** Asks the host that uses a volume to begin its backup. That host knows its project. */
interface DueBackup {
  readonly volume: VolumeKey;
  /** Leaves out the other volumes of its project. */
  readonly isAlone: boolean;
  readonly maxHoldMs: number;
  /** The time of the host that asks. */
  readonly dueAt: string;
}

/** Answers with the ID of the operation. */
const beginRoute: RequestRoute<DueBackup, string> = {
  name: 'backup-begin-scheduled',
  action: 'begin the backup on',
  input: z.object({
    volume: z.object({ name: z.string(), id: z.string() }),
    isAlone: z.boolean(),
    maxHoldMs: z.number(),
    dueAt: z.iso.datetime(),
  }),
  output: z.string(),
  timeoutMs: 120_000,
};

/** The backup schedules of the volumes that this host controls. */
export class BackupSchedules implements Schedule {
  readonly what = 'make a scheduled backup';
  /** A long upload must not delay all other volumes. */
  readonly slotMs = 30 * 60_000;
  readonly #deps: MakingDeps;
  readonly #kind: OperationKind<BackupParameters>;
  /** The hosts that store the volumes of one project ask at the same time. */
  readonly #locks = new KeyedMutex();

  constructor(deps: MakingDeps, kind: OperationKind<BackupParameters>) {
    this.#deps = deps;
    this.#kind = kind;
  }

  /** Begins the backups that hosts find due, until the signal aborts. */
  serve(life: Ctx): void {
    this.#deps.link.serveRequest(life, beginRoute, (ctx, { input }) =>
      this.#locks.run('', ctx.signal, async () => (await this.#begin(ctx, input)).id),
    );
  }

  /** Begins the backup of a project of this host with its due volumes, or returns the one that is running. */
  beginForProject(ctx: Ctx, project: string, repositoryName: string): Promise<OperationRecord> {
    const { maxHoldMs, node, operations, repositories } = this.#deps;
    return this.#locks.run('', ctx.signal, async () => {
      const running = await this.#runningFor(ctx, project);
      if (running) return running;
      const [repository, now] = [await repositories.get(ctx, repositoryName), new Date()];
      const { volumes } = await findProject(ctx, this.#deps, project);
      return operations.begin(ctx, this.#kind, {
        subject: project,
        volumes: volumes.filter((name) => this.#joinsProjectBackup(name, repository, now)),
        node,
        parameters: { repository: repository.name, project, maxHoldMs, dueAt: now.toISOString() },
      });
    });
  }

  subjects(): string[] {
    const { node, records } = this.#deps;
    const own = records.volumes().filter((volume) => isControlledBy(volume, node));
    return own.map(({ name }) => name);
  }

  dueRun(name: string): DueRun | null {
    const { node, records } = this.#deps;
    const volume = records.readableVolume(name);
    if (!volume || !isControlledBy(volume, node) || !this.#mayBeDue(volume, new Date())) return null;
    const plan = this.#planOf(volume);
    const { pool } = volume.replicas[0];
    return {
      // Weekly and monthly periods start at the start of a day, so `daily` covers them.
      period: plan.schedule.has('hourly') ? 'hourly' : 'daily',
      settings: JSON.stringify([volume.id, formatSchedule(plan.schedule), this.#repositoryOf(plan), pool]),
      run: (ctx, attempt) => this.#backUp(ctx, volume, attempt),
    };
  }

  #mayBeDue(volume: VolumeRecord, now: Date): boolean {
    const plan = this.#planOf(volume);
    if (plan.schedule.size === 0 || !isComplete(volume)) return false;
    const last = backupFields.of(volume).scheduledBackup;
    if (!last || last.repositoryId !== this.#repositoryOf(plan)?.id) return true;
    return duePeriods(plan.schedule, [{ createdAt: last.at, periods }], now).length > 0;
  }

  async #backUp(ctx: Ctx, volume: VolumeRecord, { failAlso, failures }: ScheduledAttempt): Promise<Outcome> {
    const { records } = this.#deps;
    try {
      // Another volume of its project may be the cause, so after two failures this one is backed up
      // separately.
      const id = await this.#ask(ctx, volume, failures >= 2);
      const { state, volumes } = await this.#awaitEnd(ctx, id);
      for (const { name } of volumes) {
        await records.fetch(ctx, name);
        if (state !== 'succeeded') failAlso(name);
      }
      const isIncluded = volumes.some((one) => one.id === volume.id);
      if (state !== 'succeeded') return isIncluded ? 'failed' : 'postponed';
      // The operation may have been running already, for an earlier period or another repository.
      return this.dueRun(volume.name) === null ? 'done' : 'postponed';
    } catch (err) {
      ctx.signal.throwIfAborted();
      ctx.log.warn({ volume: volume.name, err }, 'cannot make a scheduled backup');
      return this.#report(ctx, volume, AppError.from(err).message);
    }
  }

  #awaitEnd(ctx: Ctx, id: string): Promise<OperationRecord> {
    const { operations, records } = this.#deps;
    return operations.awaitEnd(ctx, id, (now) => {
      if (this.#isAvailable(now.node)) return;
      const text = `host ${records.nodeName(now.node)} became unavailable during the backup: bring it back`;
      throw new AppError('unavailable', text);
    });
  }

  /**
   * Returns `failed` only if the failure was recorded for the user. If shared state is unavailable, the next
   * check retries.
   */
  async #report(ctx: Ctx, volume: VolumeRecord, reason: string): Promise<Outcome> {
    try {
      await this.#deps.reports.backupFailed(ctx, { volumes: [keyOf(volume)], reason });
      return 'failed';
    } catch {
      return 'postponed';
    }
  }

  async #ask(ctx: Ctx, volume: VolumeRecord, isAlone: boolean): Promise<string> {
    const { link, maxHoldMs, node } = this.#deps;
    const due = { volume: keyOf(volume), isAlone, maxHoldMs, dueAt: new Date().toISOString() };
    const user = volume.lastUse?.node ?? node;
    return link
      .request(ctx, this.#isAvailable(user) ? user : node, beginRoute, due)
      .catch((reason: unknown) => {
        // A backup without the files of its project is better than none.
        if (!hasCode(reason, 'unavailable')) throw reason;
        return link.request(ctx, node, beginRoute, due);
      });
  }

  async #begin(ctx: Ctx, { dueAt, isAlone, maxHoldMs, volume: key }: DueBackup): Promise<OperationRecord> {
    const { node, operations, records, repositories } = this.#deps;
    const running = (await operations.runningOf(ctx, this.#kind)).find(
      (one) => this.#isAvailable(one.node) && one.volumes.some(({ id }) => id === key.id),
    );
    if (running) return running;
    await records.fetch(ctx, key.name);
    const volume = await requireVolume(ctx, this.#deps, key);
    const repository = await repositories.get(ctx, this.#planOf(volume).repository);
    const project = await projectOfVolume(ctx, this.#deps, key.name);
    // Two runs would read the directories of the project at the same time.
    const ofProject = project && (await this.#runningFor(ctx, project.name));
    if (ofProject) return ofProject;
    const others = isAlone
      ? []
      : (project?.volumes ?? []).filter((name) =>
          this.#joinsProjectBackup(name, repository, new Date(dueAt)),
        );
    return operations.begin(ctx, this.#kind, {
      subject: project?.name ?? key.name,
      volumes: [...new Set([key.name, ...others])],
      node: project ? node : (controllerOf(volume) ?? node),
      parameters: { repository: repository.name, project: project?.name, maxHoldMs, dueAt },
    });
  }

  async #runningFor(ctx: Ctx, project: string): Promise<OperationRecord | undefined> {
    const { node, operations } = this.#deps;
    return (await operations.runningOf(ctx, this.#kind)).find(
      (one) => one.node === node && one.parameters.project === project,
    );
  }

  /** A host whose plugin is restarting counts as available, because it resumes its operations. */
  #isAvailable(node: string): boolean {
    const { liveness, node: self, records } = this.#deps;
    return node === self || (records.isOfCluster(node) && !isUnavailable(liveness, node));
  }

  #joinsProjectBackup(name: string, repository: Repository, now: Date): boolean {
    const volume = this.#deps.records.readableVolume(name);
    if (!volume || this.#repositoryOf(this.#planOf(volume))?.id !== repository.id) return false;
    // The clock of the volume's host may be ahead of this one. Both hosts would then repeat its backup
    // endlessly.
    const isAhead = Date.parse(backupFields.of(volume).scheduledBackup?.at ?? '') > now.getTime();
    return !isAhead && this.#mayBeDue(volume, now);
  }

  #planOf(volume: VolumeRecord): BackupPlan {
    return backupPlanOf(volume, knownDefault(this.#deps.records));
  }

  #repositoryOf({ repository }: BackupPlan): Repository | undefined {
    return this.#deps.repositories.known().find(({ name }) => repository === '' || name === repository);
  }
}
