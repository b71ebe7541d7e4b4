/** Changes options of a volume that exists: `docker openebs volume update`. The hosts that they concern follow the record. */
import type { Ctx } from '../../context.js';
import { AppError } from '../../errors.js';
import type { VolumeRecord } from '../../cluster/state/records.js';
import { parseChanges } from '../../config/volume-options/options.js';
import { withChangedPlan } from '../../services/backups/backup-health.js';
import { checkRepositoryOption } from '../../services/backups/backup-plan.js';
import type { VolumeRecords } from '../records/volume-records.js';
import { optionsOf } from '../records/volume.js';
import { beingRemovedError } from '../volume-errors.js';

/** Rejects a value of the option `snapshots` that would take no snapshot of the volume. */
export type CheckSchedule = (ctx: Ctx, volume: VolumeRecord, schedule: string) => Promise<void>;

/**
 * Changes all of these options, or none. Works on any host, also while the host with the data is unavailable.
 * @throws `not_found`; `invalid_argument`; `conflict` while the volume is being removed; what `checkSchedule` throws
 */
export async function updateVolume(
  ctx: Ctx,
  records: Pick<VolumeRecords, 'fetch' | 'change' | 'repositoryNames'>,
  name: string,
  options: Readonly<Record<string, string>>,
  checkSchedule?: CheckSchedule,
): Promise<void> {
  const volume = await records.fetch(ctx, name);
  if (!volume) throw new AppError('not_found', `volume ${name} does not exist`);
  const changesOf = (now: VolumeRecord) =>
    parseChanges(options, { ...optionsOf(now), sizeBytes: now.wantedBytes });
  const { snapshotSchedule } = changesOf(volume);
  if (snapshotSchedule !== undefined) await checkSchedule?.(ctx, volume, snapshotSchedule);
  await records.change(ctx, volume, (now) => {
    if (now.status === 'removing') throw beingRemovedError(name);
    const changes = changesOf(now);
    checkRepositoryOption(records, changes.backupRepository);
    const updated = [...new Set([...(now.updated ?? []), ...Object.keys(changes)])];
    const snapshotSkip = changes.snapshotSchedule === undefined ? now.snapshotSkip : undefined;
    return { ...now, ...changes, updated, snapshotSkip, backups: withChangedPlan(now.backups, changes) };
  });
  ctx.log.info({ volume: name, options }, 'volume updated');
}
