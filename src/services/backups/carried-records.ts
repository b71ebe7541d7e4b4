/** The records of backups that a host carries along when it joins or leaves a cluster. */
import { identityOf, type StoredRecord } from '../../cluster/carrying/selection.js';
import type { CarriedKind } from '../../cluster/extension.js';
import { backupDefaultRecord, backupKeys } from './records.js';
import { repositoryRecord } from './repositories/repository-record.js';

const repositories: CarriedKind = {
  key: backupKeys.repositories,
  identify: (stored) => repositoryRecord.decodeOrNull(stored)?.id,
  conflict: (name) =>
    `the cluster has another repository ${name}: run "docker openebs backup repo rm --force ${name}" on the joining host, which deletes no backup, and add it under another name`,
  // Its record may be the only place with the password.
  rename(stored) {
    const record = repositoryRecord.decodeOrNull(stored);
    if (record === null) return stored;
    const name = `${record.name.slice(0, 54)}-${record.id.slice(0, 8)}`;
    return { key: backupKeys.repository(name), value: repositoryRecord.encode({ ...record, name }) };
  },
  note: 'schedules of this host that name no repository now use the default one of the cluster: "docker openebs backup repo ls"',
  // The cluster keeps its default. Ranks can be negative.
  adapt(stored, present) {
    const record = repositoryRecord.decodeOrNull(stored);
    const ranks = repositoryRecord.decodeAll(present).map(({ rank }) => rank);
    if (record === null || ranks.length === 0) return stored.value;
    return repositoryRecord.encode({ ...record, rank: Math.max(...ranks) + Math.max(1, record.rank) });
  },
};

/** Stands for the record of a side that has set no default. */
const NO_DEFAULT: StoredRecord = { key: backupKeys.backupDefault, value: '' };

/** Returns the arguments with which `backup default` makes this default. */
function argumentsOf(stored: StoredRecord): string {
  const {
    backupRepository = '',
    backupSchedule = '',
    backupVerification = '',
  } = backupDefaultRecord.decodeOrNull(stored) ?? {};
  return `backup=${backupSchedule || 'default'} backup-repo=${backupRepository} backup-verify=${backupVerification || 'default'}`;
}

const defaultSchedule: CarriedKind = {
  key: backupKeys.backupDefault,
  identify: argumentsOf,
  // Only one default remains, and the next run would expire the backups that only the other one has kept.
  objection(brought, present) {
    const ofCluster = present.find(({ key }) => key === this.key);
    const staying = ofCluster ?? NO_DEFAULT;
    if ((brought.get(this.key) ?? identityOf(NO_DEFAULT, this)) === identityOf(staying, this)) return null;
    const keysOfChangingSide = ofCluster ? [...brought.keys()] : present.map(({ key }) => key);
    if (!keysOfChangingSide.some((key) => key.startsWith(backupKeys.repositories))) return null;
    const repository = backupDefaultRecord.decodeOrNull(staying)?.backupRepository;
    return (
      'the cluster has another default for backups, and a shorter schedule deletes backups. On the joining host, ' +
      'give the volumes and projects that must keep their schedule their own "-o backup=SCHEDULE". ' +
      `Then ${repository ? `add repository ${repository} of the cluster there, and ` : ''}run "docker openebs backup default ${argumentsOf(staying)}". ` +
      'Or give the cluster the default of that host'
    );
  },
  note: 'the default schedule of the cluster replaces that of this host for backups: "docker openebs backup default"',
};

export function carriedKinds(node: string): CarriedKind[] {
  return [repositories, defaultSchedule, { key: `${backupKeys.projectBackups}${node}` }];
}
