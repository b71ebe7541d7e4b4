/**
 * Writes the ends of backups, restores and verifications into the records of their volumes, and announces
 * successes. Failures reach users as problems of `status`.
 */
import { WRITES_AT_ONCE } from '../../../cluster/state/record-cache.js';
import type { Ctx } from '../../../context.js';
import { hasCode } from '../../../errors.js';
import { forEachConcurrently } from '../../../lib/concurrently.js';
import { type Decline, isLargeLoss } from '../../../lib/sharp-drops.js';
import { releasedUpTo } from '../backup-health.js';
import type { VolumeKey } from '../../../volumes/records/known-volumes.js';
import type { Core } from '../../core.js';
import { type Backup, dataBytesOf } from '../format.js';
import type { Repository } from '../restic/restic.js';
import { failureOf, type KnownBackup, MAX_REASON_LENGTH, withRetentionEnd } from '../summary.js';
import { withSummary, type BackupSummary, type SizeDrop, summaryOf } from '../volume-fields.js';
import type { ActionOf } from '../../../docker/event-names.js';

/** A volume with the backup from which it was restored. */
export interface RestoreReport extends VolumeBackup {
  /** The values of `backup` and `backup-verify` at the time of that backup. */
  readonly formerSchedules?: Readonly<Record<string, string>> | undefined;
}

/** A volume with one of its backups. */
export interface VolumeBackup {
  readonly volume: VolumeKey;
  readonly backup: KnownBackup;
}

export interface FailedRun {
  readonly volumes: readonly VolumeKey[];
  /** For users, with the remedy, and without secrets. */
  readonly reason: string;
  /** Set if it was the backup of a whole project. */
  readonly project?: string | undefined;
}

/** A record must stay small, so it names only this many drops, large ones first, and the newest one. */
const MAX_OLD_DROPS = 4;

/**
 * Each call can be repeated, and ignores volumes that were removed. It rejects only if shared state is
 * unavailable, never because of a URL.
 */
export class Reports {
  readonly #core: Core;

  constructor(core: Core) {
    this.#core = core;
  }

  /** Call it once for the whole run, when the repository has all of it. */
  async backedUp(ctx: Ctx, subject: string, backups: readonly VolumeBackup[]): Promise<void> {
    await forEachConcurrently(backups, WRITES_AT_ONCE, async ({ volume, backup }) => {
      await this.#change(ctx, volume, (now) => ({
        ...now,
        last: backup,
        lost: undefined,
        failure: undefined,
      }));
      this.#note('create', volume, { backup: backup.id, repository: backup.repository });
    });
    await this.#announce(ctx, `The backup of ${subject} has succeeded.`);
  }

  /** Call it also if a schedule cannot begin the backup, but not for a cancellation. */
  async backupFailed(ctx: Ctx, { volumes, reason, project }: FailedRun): Promise<void> {
    const failure = { ...failureOf(reason), project };
    for (const volume of volumes) {
      await this.#change(ctx, volume, (now) => ({ ...now, failure }));
      this.#note('fail', volume, { reason: failure.reason });
    }
  }

  async retentionEnded(ctx: Ctx, volumes: readonly VolumeKey[], failure: string | null): Promise<void> {
    for (const volume of volumes) await this.#change(ctx, volume, (now) => withRetentionEnd(now, failure));
  }

  /** @param reason the damage that a check has found; null if it is intact */
  async repositoryChecked(ctx: Ctx, repository: string, reason: string | null): Promise<void> {
    const volumes = this.#core.records.volumes();
    if (reason === null) {
      for (const volume of volumes.filter((one) => summaryOf(one).damage?.repository === repository))
        await this.#change(ctx, volume, (now) => ({ ...now, damage: undefined }));
      return;
    }
    const damage = { ...failureOf(reason), repository };
    for (const volume of volumes.filter((one) => summaryOf(one).last?.repository === repository))
      await this.#change(ctx, volume, (now) => ({ ...now, damage }));
    const attributes = { reason: damage.reason };
    this.#core.events.note({ type: 'repository', action: 'damage', actorId: repository, attributes });
  }

  /** Call it after each scheduled backup with all sharp drops of the volume. */
  async dropsFound(
    ctx: Ctx,
    volume: VolumeKey,
    repository: Pick<Repository, 'id' | 'name'>,
    found: readonly Decline<Backup>[],
  ): Promise<void> {
    const record = this.#core.records.volumesById().get(volume.id);
    const known = (record && summaryOf(record).drops) ?? [];
    if (known.length + found.length === 0) return;
    const all = found.map((drop) => sizeDropOf(drop, repository));
    const named = [...all.filter(isLargeLoss), ...all.filter((one) => !isLargeLoss(one))].slice(
      0,
      MAX_OLD_DROPS,
    );
    const drops = all.filter((drop) => named.includes(drop) || drop === all.at(-1));
    for (const drop of drops.filter(({ before }) => !known.some((one) => one.before.id === before.id)))
      this.#note('keep', volume, { backup: drop.before.id, repository: repository.name });
    await this.#change(ctx, volume, (now) => {
      const open = drops.filter(({ after }) => after.sequence > releasedUpTo(now, repository.id));
      return { ...now, drops: open.length > 0 ? open : undefined };
    });
  }

  /** Call it after any backup that has lost its files. A large loss that is known already stays. */
  async lossFound(
    ctx: Ctx,
    volume: VolumeKey,
    repository: Pick<Repository, 'id' | 'name'>,
    loss: Decline<Backup>,
  ): Promise<void> {
    const record = this.#core.records.volumesById().get(volume.id);
    if (record && summaryOf(record).drops?.some(isLargeLoss)) return;
    this.#note('keep', volume, { backup: loss.before.id, repository: repository.name });
    const drop = sizeDropOf(loss, repository);
    await this.#change(ctx, volume, (now) => ({ ...now, drops: [...(now.drops ?? []), drop] }));
  }

  /** For a backup of the volume's own lineage. It becomes its last one, unless the volume has a newer one. */
  async restored(ctx: Ctx, { volume, backup, formerSchedules }: RestoreReport): Promise<void> {
    await this.#change(ctx, volume, (now) =>
      now.last && Date.parse(now.last.at) > Date.parse(backup.at)
        ? now
        : { ...now, last: backup, formerSchedules },
    );
    this.#note('restore', volume, { backup: backup.id, repository: backup.repository });
  }

  /** Call it when this backup was restored and compared. */
  async verified(ctx: Ctx, { volume, backup }: VolumeBackup): Promise<void> {
    const verifiedAt = new Date().toISOString();
    await this.#change(ctx, volume, (now) => ({
      ...now,
      verifiedAt,
      lastProven: [backup.id.slice(0, 8)],
      verifyFailure: undefined,
      damage: undefined,
    }));
    this.#note('verify', volume, { backup: backup.id, repository: backup.repository });
    await this.#announce(ctx, `The verification of the backup of ${volume.name} has succeeded.`);
  }

  /** Call it also if a schedule cannot begin the verification, but not for a cancellation. */
  async verificationFailed(ctx: Ctx, volume: VolumeKey, reason: string): Promise<void> {
    const verifyFailure = failureOf(reason);
    await this.#change(ctx, volume, (now) => ({ ...now, verifyFailure }));
    this.#note('verify-fail', volume, { reason: verifyFailure.reason });
  }

  /** Call it at the end of a rehearsal, but not for a cancellation. */
  async rehearsed(
    ctx: Ctx,
    project: string,
    { isSuccess, text }: { readonly isSuccess: boolean; readonly text: string },
  ): Promise<void> {
    const action = isSuccess ? 'verify' : 'verify-fail';
    this.#core.events.note({
      type: 'project',
      action,
      actorId: project,
      attributes: { result: text.slice(0, MAX_REASON_LENGTH) },
    });
    if (isSuccess) await this.#announce(ctx, `The rehearsal of project ${project} has succeeded: ${text}`);
  }

  #announce(ctx: Ctx, text: string): Promise<void> {
    return this.#core.notifications.send(ctx, { outcome: 'success', text });
  }

  async #change(ctx: Ctx, volume: VolumeKey, change: (now: BackupSummary) => BackupSummary): Promise<void> {
    try {
      await this.#core.records.change(ctx, volume, (now) => withSummary(now, change));
    } catch (reason) {
      if (!hasCode(reason, 'not_found')) throw reason;
    }
  }

  #note(action: ActionOf<'backup'>, { name }: VolumeKey, attributes: Record<string, string>): void {
    this.#core.events.note({ type: 'backup', action, actorId: name, attributes });
  }
}

function sizeDropOf(
  { after, before, copies }: Decline<Backup>,
  repository: Pick<Repository, 'id' | 'name'>,
): SizeDrop {
  return {
    before: { id: before.id, repository: repository.name, at: before.time },
    fromBytes: before.sizeBytes,
    // Its description can make an emptied volume look like a small one.
    toBytes: dataBytesOf(after),
    after: { repositoryId: repository.id, sequence: after.sequence ?? 0 },
    kept: copies.map(({ id }) => id.slice(0, 8)),
  };
}
