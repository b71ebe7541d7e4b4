import type { ClusterExtension } from '../../cluster/extension.js';
import { carriedKinds } from './carried-records.js';
import { projectBackupsRecord } from './projects/summaries.js';
import { appendOnlyRecord, backupDefaultRecord, backupKeys } from './records.js';
import { repositoryRecord } from './repositories/repository-record.js';

export const clusterExtension: ClusterExtension = {
  cachedRecords: {
    [backupKeys.backupDefault]: backupDefaultRecord.format,
    [backupKeys.repositories]: repositoryRecord.format,
    [backupKeys.projectBackups]: projectBackupsRecord.format,
    [backupKeys.appendOnly('')]: appendOnlyRecord.format,
  },
  carriedKinds,
  keysOfHost: (node) => [`${backupKeys.projectBackups}${node}`],
};
