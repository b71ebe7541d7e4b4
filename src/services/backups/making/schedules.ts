/**
 * Begins the scheduled backups of the volumes that this host controls, one after the other.
 *
 * INVARIANTS
 * - While nothing is due, a check reads only from memory.
 * - A backup that is due begins or is reported as failed. Only another operation on its volume delays it.
 * - The clock of this host says what is due, also if another host runs the backup. Two clocks could find it due again and again.
 * - A host that was off makes one backup, not all that it has missed.
 */
import { z } from 'zod';
import type { Ctx } from '../../../context.js';
import { AppError, hasCode } from '../../../errors.js';
import { KeyedMutex } from '../../../lib/keyed-mutex.js';
import { sleep } from '../../../lib/sleep.js';
import { duePeriods, formatSchedule, periods } from '../../../lib/time-schedule.js';
import type { RequestRoute } from '../../../cluster/link/link.js';
import type { OperationKind } from '../../../operations/operation.js';
import { findVolume, keyOf } from '../../snapshots/hosts.js';
import type { OperationRecord, VolumeRecord } from '../../../cluster/state/records.js';
import { type BackupPlan, backupPlanOf } from '../../../volumes/records/backup-plan.js';
import { isUnavailable } from '../../../volumes/records/liveness.js';
import type { VolumeKey } from '../../../volumes/records/volume-records.js';
import { controllerOf, isControlledBy } from '../../../volumes/records/volume.js';
import { isDuplicateNode } from '../../../volumes/volume-errors.js';
import type { Repository } from '../restic/restic.js';
import type { MakingDeps } from './deps.js';
import { projectOfVolume } from './projects.js';
import { type BackupParameters, isComplete } from './run.js';

/** Asks the host that uses a volume to begin its backup. That host knows its project. */
interface DueBackup {
  readonly volume: VolumeKey;
  /** Leaves out the other volumes of its project. */
  readonly isAlone: boolean;
  readonly maxHoldMs: number;
  /** The time of the host that asks. */
  readonly dueAt: string;
}

/** The runs of one plan that have failed in a row. */
interface Failures {
  readonly plan: string;
  readonly count: number;
  /** By the monotonic clock. */
  readonly retryAtMs: number;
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

/** Each run may stop containers or hold their writes, so the pauses grow. */
const RETRY = { minMs: 15 * 60_000, maxMs: 4 * 3_600_000 };
/** A long upload must not delay all other volumes. */
const MAX_WAIT_MS = 30 * 60_000;

/** Follows the backup schedules. */
export class BackupSchedules {
  readonly #deps: MakingDeps;
  readonly #kind: OperationKind<BackupParameters>;
  /** This field and the next have volume IDs as keys. */
  readonly #failures = new Map<string, Failures>();
  readonly #busy = new Set<string>();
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

  /** Does what is due now. Never rejects. */
  async check(ctx: Ctx): Promise<void> {
    const { node, records } = this.#deps;
    if (!records.current || isDuplicateNode(this.#deps)) return;
    const own = records.volumes().filter((volume) => isControlledBy(volume, node));
    const ids = new Set(own.map(({ id }) => id));
    for (const id of this.#failures.keys()) if (!ids.has(id)) this.#failures.delete(id);
    for (const { name } of own) {
      // The volume may have changed, or have got its backup, while earlier ones were backed up.
      const volume = records.readableVolume(name);
      if (!volume || !isControlledBy(volume, node) || !this.#shouldStart(volume)) continue;
      const finished = new AbortController();
      void this.#backUp(ctx, volume).finally(() => {
        finished.abort();
      });
      await sleep(MAX_WAIT_MS, finished.signal);
    }
  }

  #shouldStart(volume: VolumeRecord): boolean {
    if (this.#busy.has(volume.id) || !this.#mayBeDue(volume, new Date())) return false;
    return performance.now() >= (this.#failuresOf(volume)?.retryAtMs ?? 0);
  }

  #mayBeDue(volume: VolumeRecord, now: Date): boolean {
    const plan = this.#planOf(volume);
    if (plan.schedule.size === 0 || !isComplete(volume)) return false;
    const last = volume.scheduledBackup;
    if (!last || last.repositoryId !== this.#repositoryOf(plan)?.id) return true;
    return duePeriods(plan.schedule, [{ createdAt: last.at, periods }], now).length > 0;
  }

  /** Never rejects. */
  async #backUp(ctx: Ctx, volume: VolumeRecord): Promise<void> {
    const { operations, records } = this.#deps;
    this.#busy.add(volume.id);
    try {
      const { state, volumes } = await operations.awaitEnd(ctx, await this.#ask(ctx, volume), (now) => {
        if (this.#isAvailable(now.node)) return;
        const text = `host ${records.nodeName(now.node)} became unavailable during the backup: bring it back`;
        throw new AppError('unavailable', text);
      });
      for (const { name } of volumes) {
        const now = await records.fetch(ctx, name);
        if (now && state === 'succeeded') this.#failures.delete(now.id);
        else if (now) this.#noteFailure(now);
      }
    } catch (err) {
      ctx.log.warn({ volume: volume.name, err }, 'cannot make a scheduled backup');
      if (!ctx.signal.aborted) await this.#report(ctx, volume, AppError.from(err).message);
    } finally {
      this.#busy.delete(volume.id);
    }
  }

  /** If shared state is unavailable, the next check tries again. */
  async #report(ctx: Ctx, volume: VolumeRecord, reason: string): Promise<void> {
    await this.#deps.reports
      .backupFailed(ctx, { subject: volume.name, volumes: [keyOf(volume)], reason })
      .then(
        () => {
          this.#noteFailure(volume);
        },
        () => undefined,
      );
  }

  /** After two failures the volume goes alone, because another volume of its project may be the cause. */
  async #ask(ctx: Ctx, volume: VolumeRecord): Promise<string> {
    const { link, maxHoldMs, node } = this.#deps;
    const isAlone = (this.#failuresOf(volume)?.count ?? 0) > 1;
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
    const running = (await operations.list(ctx)).find(
      (one) =>
        one.state === 'running' &&
        one.kind === this.#kind.name &&
        this.#isAvailable(one.node) &&
        one.volumes.some(({ id }) => id === key.id),
    );
    if (running) return running;
    await records.fetch(ctx, key.name);
    const volume = await findVolume(ctx, this.#deps, key);
    const repository = await repositories.get(ctx, this.#planOf(volume).repository);
    const project = await projectOfVolume(ctx, this.#deps, key.name);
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

  /** A plugin that restarts counts, because it goes on with its operations. */
  #isAvailable(node: string): boolean {
    const { liveness, node: self, records } = this.#deps;
    return node === self || (records.isOfCluster(node) && !isUnavailable(liveness, node));
  }

  #joinsProjectBackup(name: string, repository: Repository, now: Date): boolean {
    const volume = this.#deps.records.readableVolume(name);
    if (!volume || this.#repositoryOf(this.#planOf(volume))?.id !== repository.id) return false;
    // Its own host may have a clock that is ahead. The two hosts would then alternate for ever.
    const isAhead = Date.parse(volume.scheduledBackup?.at ?? '') > now.getTime();
    return !isAhead && this.#mayBeDue(volume, now);
  }

  #noteFailure(volume: VolumeRecord): void {
    const count = (this.#failuresOf(volume)?.count ?? 0) + 1;
    const retryAtMs = performance.now() + Math.min(RETRY.minMs * 2 ** (count - 1), RETRY.maxMs);
    this.#failures.set(volume.id, { plan: this.#describePlan(volume), count, retryAtMs });
  }

  /** A user who mends the cause need not wait for the retry. */
  #failuresOf(volume: VolumeRecord): Failures | undefined {
    const failures = this.#failures.get(volume.id);
    return failures?.plan === this.#describePlan(volume) ? failures : undefined;
  }

  #describePlan(volume: VolumeRecord): string {
    const plan = this.#planOf(volume);
    return JSON.stringify([formatSchedule(plan.schedule), this.#repositoryOf(plan), volume.replicas[0].pool]);
  }

  #planOf(volume: VolumeRecord): BackupPlan {
    return backupPlanOf(volume, this.#deps.records.backupDefault());
  }

  #repositoryOf({ repository }: BackupPlan): Repository | undefined {
    return this.#deps.repositories.known().find(({ name }) => repository === '' || name === repository);
  }
}
