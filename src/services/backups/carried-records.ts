/** The records of backups that a host carries along when it joins or leaves a cluster. */
import type { CarriedKind } from '../../cluster/extension.js';
import { backupKeys } from './records.js';
import { repositoryRecord } from './repositories/repository-record.js';

const repositories: CarriedKind = {
  key: backupKeys.repositories,
  identify: (stored) => repositoryRecord.decodeOrNull(stored)?.id,
  conflict: (name) =>
    `the cluster has another repository ${name}: run "docker openebs backup repo rm --force ${name}" on the joining host, which deletes no backup, and add it under another name`,
  note: 'schedules of this host that name no repository now use the default one of the cluster: "docker openebs backup repo ls"',
  // The cluster keeps its default. Ranks can be negative.
  adapt(stored, present) {
    const record = repositoryRecord.decodeOrNull(stored);
    const ranks = repositoryRecord.decodeAll(present).map(({ rank }) => rank);
    if (record === null || ranks.length === 0) return stored.value;
    return repositoryRecord.encode({ ...record, rank: Math.max(...ranks) + Math.max(1, record.rank) });
  },
};

const defaultSchedule: CarriedKind = {
  key: backupKeys.backupDefault,
  identify: ({ value }) => value,
  note: 'the default schedule of the cluster replaces that of this host for backups: "docker openebs backup default"',
};

export function carriedKinds(node: string): CarriedKind[] {
  return [repositories, defaultSchedule, { key: `${backupKeys.projectBackups}${node}` }];
}
