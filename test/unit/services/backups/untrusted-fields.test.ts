import { manualBackupKind, scheduledBackupKind } from '../../../../src/services/backups/making/kinds.js';
import {
  appendOnlyRecord,
  backupDefaultRecord,
  pruneRecord,
} from '../../../../src/services/backups/records.js';
import { projectBackupsRecord } from '../../../../src/services/backups/projects/summaries.js';
import { repositoryRecord } from '../../../../src/services/backups/repositories/repository-record.js';
import { restoreKind } from '../../../../src/services/backups/restore/restore-kinds.js';
import { backupFields } from '../../../../src/services/backups/volume-fields.js';
import { Verifications } from '../../../../src/services/backups/watch/verification.js';
import { stub } from '../../../support/stub.js';
import { testUntrustedFields } from '../../../support/untrusted-fields.js';

testUntrustedFields({
  sources: 'src/services/backups/**/*.ts',
  records: {
    appendOnly: appendOnlyRecord,
    backupDefault: backupDefaultRecord,
    projectBackups: projectBackupsRecord,
    prune: pruneRecord,
    repository: repositoryRecord,
    volume: backupFields,
  },
  kinds: {
    'src/services/backups/making/kinds.ts': [manualBackupKind(stub({})), scheduledBackupKind(stub({}))],
    'src/services/backups/watch/verification.ts': [new Verifications(stub({})).kind],
    'src/operations/populating/populating-kind.ts': [restoreKind(stub({}))],
  },
  harmless: {
    backup: 'repository dueAt followedChange node volumes notes failures name id',
    backupDefault: 'backupSchedule backupRepository since',
    projectBackups:
      'node name id at reason repositoryId text releasedDrops skipped followedChange lastProven releasedAt project further',
    prune: 'at',
    repository: 'name id node createdAt',
    restore:
      'labels repository name lineage run upload project periods due source takenAt rolledBack emptied moreEmptied cluster time queue schedules snapshot',
    'scheduled backup': 'repository dueAt followedChange node volumes notes failures name id',
    verification: 'name id repository time',
    volume:
      'backupSchedule backupRepository kept formerSchedules at reason repository verifiedAt plannedAt lineage repositoryId scheduleOfProject project lastProven releasedAt',
  },
});
