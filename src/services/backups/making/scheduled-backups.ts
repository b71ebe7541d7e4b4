/**
 * Begins a scheduled backup. That of a volume begins on the host that uses it, because only that host knows
 * its project. One operation takes all volumes of the project that are due.
 */
import { z } from 'zod';
import type { Ctx } from '../../../context.js';
import { KeyedMutex } from '../../../lib/keyed-mutex.js';
import type { RequestRoute } from '../../../cluster/link/link.js';
import type { OperationKind } from '../../../operations/operation.js';
import type { OperationWith } from '../../../operations/operations.js';
import { hasCode } from '../../../errors.js';
import { keyOf, requireVolume } from '../../../volumes/lookup.js';
import type { Parent } from '../../../cluster/state/operation-record.js';
import type { OperationRecord, VolumeRecord } from '../../../cluster/state/records.js';
import { isUnavailable } from '../../../volumes/records/liveness.js';
import type { VolumeKey } from '../../../volumes/records/known-volumes.js';
import { controllerOf } from '../../../volumes/records/volume.js';
import type { Repository } from '../restic/restic.js';
import { isForProject, PROJECT_UNPROTECT } from '../../projects/front.js';
import { volumePlanOf } from '../backup-plan.js';
import type { BackupDeps } from '../deps.js';
import { PROJECT_RESTORE } from '../restore/project/request.js';
import { findProject, projectOfVolume } from './projects.js';
import type { BackupParameters } from './run-state.js';
import { backupFields } from '../volume-fields.js';
import { isScheduled, mayBeDue, repositoryOf } from './due.js';

interface DueBackup {
  readonly volume: VolumeKey;
  /** Leaves out the other volumes of its project. */
  readonly isAlone: boolean;
  readonly maxHoldMs: number;
  /** The time of the host that asks. */
  readonly dueAt: string;
}

export interface DueProject {
  readonly project: string;
  /** Empty: the default one. */
  readonly repository: string;
  /** It is not the project's first one. The run then takes each volume that has a schedule. */
  readonly isFurther?: boolean;
  /** Those that its schedule has found due. */
  readonly volumes: readonly string[];
  /** Leaves out its other volumes. */
  readonly isAlone?: boolean;
  /** Makes all volumes and directories due that have a schedule. */
  readonly followedChange?: string | undefined;
  readonly parent?: Parent;
}

const REPLACING_KINDS = [PROJECT_RESTORE, PROJECT_UNPROTECT];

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

export class ScheduledBackups {
  readonly #deps: BackupDeps;
  readonly #kind: OperationKind<BackupParameters>;
  /** The hosts that store the volumes of one project ask at the same time. */
  readonly #locks = new KeyedMutex();

  constructor(deps: BackupDeps, kind: OperationKind<BackupParameters>) {
    this.#deps = deps;
    this.#kind = kind;
  }

  /** Begins the backups that hosts find due, until the signal aborts. */
  serve(life: Ctx): void {
    this.#deps.link.serveRequest(life, beginRoute, (ctx, { input }) =>
      this.#locks.run('', ctx.signal, async () => (await this.#beginForVolume(ctx, input)).id),
    );
  }

  /** Asks the host that uses the volume to begin its backup, and returns the ID of the operation. */
  request(ctx: Ctx, volume: VolumeRecord, isAlone: boolean): Promise<string> {
    const { link, maxHoldMs, node } = this.#deps;
    const due = { volume: keyOf(volume), isAlone, maxHoldMs, dueAt: new Date().toISOString() };
    const usingNode = volume.lastUse?.node ?? node;
    return link
      .request(ctx, canRunBackups(this.#deps, usingNode) ? usingNode : node, beginRoute, due)
      .catch((reason: unknown) => {
        // A backup without the files of its project is better than none.
        if (!hasCode(reason, 'unavailable')) throw reason;
        return link.request(ctx, node, beginRoute, due);
      });
  }

  /** Begins the backup of a project of this host, or returns the one that is running. */
  beginForProject(ctx: Ctx, due: DueProject): Promise<OperationRecord> {
    const { maxHoldMs, node, operations, repositories } = this.#deps;
    const { followedChange, isAlone = false, isFurther = false, parent, project } = due;
    return this.#locks.run('', ctx.signal, async () => {
      const [repository, now] = [await repositories.get(ctx, due.repository), new Date()];
      const running = await this.#runningFor(ctx, project, repository);
      if (running) return running;
      const joins = (name: string) =>
        isFurther
          ? this.#hasSchedule(name)
          : !isAlone && this.#joinsProjectBackup(name, repository, now, followedChange !== undefined);
      const { volumes } = await findProject(ctx, this.#deps, project);
      return operations.begin(ctx, this.#kind, {
        subject: project,
        volumes: [...new Set([...due.volumes, ...volumes.filter(joins)])],
        node,
        parameters: {
          repository: repository.name,
          project,
          maxHoldMs,
          dueAt: now.toISOString(),
          followedChange,
        },
        parent,
      });
    });
  }

  async #beginForVolume(
    ctx: Ctx,
    { dueAt, isAlone, maxHoldMs, volume: key }: DueBackup,
  ): Promise<OperationRecord> {
    const { node, operations, records, repositories } = this.#deps;
    await records.fetch(ctx, key.name);
    const volume = await requireVolume(ctx, this.#deps, key);
    const repository = await repositories.get(ctx, volumePlanOf(records, volume).repository);
    const running = (await this.#runningIn(ctx, repository)).find(
      (one) => canRunBackups(this.#deps, one.node) && one.volumes.some(({ id }) => id === key.id),
    );
    if (running) return running;
    const project = await projectOfVolume(ctx, this.#deps, key.name);
    // Two runs would give the directories of the project the same sequence numbers.
    const ofProject = project && (await this.#runningFor(ctx, project.name, repository));
    if (ofProject) return ofProject;
    // The run would save directories that are half restored, or lose its volumes. The schedule waits, and
    // asks again.
    const replacement = project && (await this.#runningReplacementOf(ctx, project.name));
    if (replacement) return replacement;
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

  async #runningIn(ctx: Ctx, { name }: Repository): Promise<OperationWith<BackupParameters>[]> {
    const running = await this.#deps.operations.runningOf(ctx, this.#kind);
    return running.filter(({ parameters }) => parameters.repository === name);
  }

  async #runningFor(ctx: Ctx, project: string, repository: Repository): Promise<OperationRecord | undefined> {
    return (await this.#runningIn(ctx, repository)).find(
      (one) => one.node === this.#deps.node && one.parameters.project === project,
    );
  }

  async #runningReplacementOf(ctx: Ctx, project: string): Promise<OperationRecord | undefined> {
    const { node, operations } = this.#deps;
    return (await operations.running(ctx)).find(
      (one) => REPLACING_KINDS.includes(one.kind) && one.node === node && isForProject(one, project),
    );
  }

  #hasSchedule(name: string): boolean {
    const volume = this.#deps.records.readableVolume(name);
    return volume !== null && isScheduled(this.#deps.records, volume);
  }

  #joinsProjectBackup(name: string, repository: Repository, now: Date, isExtra = false): boolean {
    const { records, repositories } = this.#deps;
    const volume = records.readableVolume(name);
    if (!volume || repositoryOf(repositories, volumePlanOf(records, volume))?.id !== repository.id)
      return false;
    if (isExtra) return isScheduled(records, volume);
    // The clock of the volume's host may be ahead of this one. Both hosts would then repeat its backup
    // endlessly.
    const isAhead = Date.parse(backupFields.of(volume).scheduledBackup?.at ?? '') > now.getTime();
    return !isAhead && mayBeDue(this.#deps, volume, now);
  }
}

/** True also for a host whose plugin is restarting, because it resumes its operations. */
export function canRunBackups({ liveness, node: self, records }: BackupDeps, node: string): boolean {
  return node === self || (records.isOfCluster(node) && !isUnavailable(liveness, node));
}
