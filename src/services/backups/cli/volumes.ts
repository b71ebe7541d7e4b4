/** What `volume ls` and `volume inspect` show about backups. */
import type { VolumeMessage } from '../../../admin/messages.js';
import { type Fact, span } from '../../../cli/output/table.js';
import type { VolumeColumn } from '../../../cli/service-views.js';
import { labelOf } from '../findings.js';

export const volumeColumns: readonly VolumeColumn[] = [
  { title: 'LAST BACKUP', textOf: ({ status }) => describeBackup(status) },
];

/** For example `3 h ago`, `none`, or `2 d ago (overdue)`. */
function describeBackup({ lastBackupAt, backupProblems: [problem] = [] }: VolumeMessage['status']): string {
  const age =
    lastBackupAt === undefined
      ? 'none'
      : `${span(Math.max(0, Date.now() - Date.parse(lastBackupAt)) / 1000)} ago`;
  return problem === undefined ? age : `${age} (${labelOf(problem)})`;
}

export function volumeFacts({ status }: VolumeMessage): Fact[] {
  return [
    ['backup schedule', status.backupSchedule],
    ['backup repository', status.backupRepository],
    ['verify schedule', status.backupVerification],
    ['last backup', status.lastBackupAt],
    ['verified', status.backupVerifiedAt],
    ['backup problem', status.backupProblems?.map(({ what }) => what).join('. Also, ')],
  ];
}
