import { mapped, type MetricGroup } from '../../registrator/metric-group.js';
import type { BackupHealth } from './backup-health.js';

export interface BackupsHealth {
  /** By volume name, for the volumes of all hosts. So alerts still fire when a volume's host is down. */
  readonly health: () => Readonly<Record<string, BackupHealth>>;
}

export const backupMetrics: MetricGroup<BackupsHealth> = {
  prefix: 'openebs_volume_',
  label: 'volume',
  metrics: {
    last_backup_time_seconds:
      'Time of the last backup, in seconds since 1970; 0: none. Each host reports all volumes that have or should have one.',
    last_verification_time_seconds: 'When a backup was last restored and compared; 0: never.',
    backup_failed:
      '1 if its last backup or verification has failed, or its repository is damaged. `docker openebs status` says why.',
    backup_overdue: '1 if its scheduled backup or verification is overdue, whatever the cause.',
  },
  read: ({ health }) =>
    mapped(health(), ({ last, verifiedAt, failure, verifyFailure, problems }) => ({
      last_backup_time_seconds: last ? Date.parse(last.at) / 1e3 : 0,
      last_verification_time_seconds: verifiedAt === undefined ? 0 : Date.parse(verifiedAt) / 1e3,
      backup_failed:
        (failure ?? verifyFailure) !== undefined || problems.some(({ kind }) => kind === 'damaged'),
      backup_overdue: problems.some(({ kind }) => kind === 'overdue' || kind === 'verification overdue'),
    })),
};
