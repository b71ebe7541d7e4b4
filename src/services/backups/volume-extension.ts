import type { VolumeExtension } from '../../volumes/extensions.js';
import { backupHealthOf, withChangedPlan } from './backup-health.js';
import { checkRepositoryOption } from './backup-plan.js';
import { backupFields, type BackupFields, backupOptions, withSummary } from './volume-fields.js';

export const volumeExtension: VolumeExtension<BackupFields> = {
  options: backupOptions,
  fields: backupFields,
  checkOptions({ records }, { backupRepository }) {
    checkRepositoryOption(records, backupRepository);
  },
  afterUpdate: (volume, changes) =>
    changes.backupSchedule === undefined && changes.backupVerification === undefined
      ? volume
      : withSummary(volume, (summary) => withChangedPlan(summary, changes)),
  status({ records }, volume) {
    const { last, verifiedAt, problems } = backupHealthOf(records, volume);
    return {
      ...(last && { lastBackupAt: last.at, lastBackupIn: last.repository }),
      ...(verifiedAt !== undefined && { backupVerifiedAt: verifiedAt }),
      ...(problems.length > 0 && { backupProblems: problems }),
    };
  },
};
