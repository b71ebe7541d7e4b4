import { mapped, type MetricGroup } from '../../registrator/metric-group.js';
import type { BackupHealth } from './backup-health.js';
import type { ListedProjectPlan } from './plan-list.js';

export interface BackupsHealth {
  /** By volume name, for the volumes of all hosts. So alerts still fire when a volume's host is down. */
  readonly health: () => Readonly<Record<string, BackupHealth>>;
  readonly projectPlans: () => readonly ListedProjectPlan[];
}

export const backupMetrics: MetricGroup<Pick<BackupsHealth, 'health'>> = {
  prefix: 'openebs_volume_',
  label: 'volume',
  metrics: {
    last_backup_time_seconds:
      'Time of the last backup, in seconds since 1970; 0: none. Each host reports all volumes that have or should have one.',
    last_verification_time_seconds: 'When a backup was last restored and compared; 0: never.',
    backup_failed:
      '1 if its last backup or verification has failed, or its repository is damaged or has lost it. `docker openebs status` says why.',
    backup_overdue: '1 if its scheduled backup or verification is overdue, whatever the cause.',
  },
  read: ({ health }) =>
    mapped(health(), ({ last, verifiedAt, failure, verifyFailure, problems }) => ({
      last_backup_time_seconds: last ? Date.parse(last.at) / 1e3 : 0,
      last_verification_time_seconds: verifiedAt === undefined ? 0 : Date.parse(verifiedAt) / 1e3,
      backup_failed:
        (failure ?? verifyFailure) !== undefined ||
        problems.some(({ code }) => code === 'repository-damaged' || code === 'backup-lost'),
      backup_overdue: problems.some(
        ({ code }) => code === 'backup-overdue' || code === 'verification-overdue',
      ),
    })),
};

export const projectBackupMetrics: MetricGroup<Pick<BackupsHealth, 'projectPlans'>> = {
  prefix: 'openebs_project_',
  label: 'project',
  metrics: {
    last_backup_time_seconds: 'Time of its last backup, in seconds since 1970; 0: none.',
    last_rehearsal_time_seconds: 'When it last ran from its backup; 0: never.',
  },
  read: ({ projectPlans }) =>
    mapped(Object.fromEntries(projectPlans().map((plan) => [plan.name, plan])), ({ last, rehearsal }) => ({
      last_backup_time_seconds: last ? Date.parse(last.at) / 1e3 : 0,
      last_rehearsal_time_seconds: rehearsal ? Date.parse(rehearsal.at) / 1e3 : 0,
    })),
};
