/** Writes the ends of backups, restores and verifications into the records of their volumes, and announces them. */
import type { Ctx } from '../../context.js';
import type { OwnEvents } from '../../docker/own-events.js';
import { hasCode } from '../../errors.js';
import type { BackupSummary } from '../../state/records.js';
import type { VolumeKey, VolumeRecords } from '../../volumes/records/volume-records.js';
import type { BackupReports, FailedRun, VolumeBackup } from './backup-reports.js';

/** Where the reports go. */
export interface ReportsDeps {
  readonly records: Pick<VolumeRecords, 'change'>;
  readonly events: Pick<OwnEvents, 'note'>;
}

/** Each host keeps the records of all volumes in memory, and restic can print pages of errors. */
const MAX_REASON_LENGTH = 1000;

/** Reports the runs of this host. */
export class Reports implements BackupReports {
  readonly #deps: ReportsDeps;

  constructor(deps: ReportsDeps) {
    this.#deps = deps;
  }

  async backedUp(ctx: Ctx, _subject: string, backups: readonly VolumeBackup[]): Promise<void> {
    for (const { volume, backup } of backups) {
      await this.#change(ctx, volume, (now) => ({ ...now, last: backup, failure: undefined }));
      this.#note('create', volume, { backup: backup.id, repository: backup.repository });
    }
  }

  async backupFailed(ctx: Ctx, { volumes, reason }: FailedRun): Promise<void> {
    const failure = { at: new Date().toISOString(), reason: reason.slice(0, MAX_REASON_LENGTH) };
    for (const volume of volumes) {
      await this.#change(ctx, volume, (now) => ({ ...now, failure }));
      this.#note('fail', volume, { reason: failure.reason });
    }
  }

  async restored(ctx: Ctx, { volume, backup }: VolumeBackup): Promise<void> {
    await this.#change(ctx, volume, (now) =>
      now.last && Date.parse(now.last.at) > Date.parse(backup.at) ? now : { ...now, last: backup },
    );
    this.#note('restore', volume, { backup: backup.id, repository: backup.repository });
  }

  async #change(ctx: Ctx, volume: VolumeKey, change: (now: BackupSummary) => BackupSummary): Promise<void> {
    try {
      await this.#deps.records.change(ctx, volume, (now) => ({ ...now, backups: change(now.backups ?? {}) }));
    } catch (reason) {
      if (!hasCode(reason, 'not_found')) throw reason;
    }
  }

  #note(action: string, { name }: VolumeKey, attributes: Record<string, string>): void {
    this.#deps.events.note({ type: 'backup', action, actorId: name, attributes });
  }
}
