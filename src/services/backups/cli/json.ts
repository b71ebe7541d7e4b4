/** The JSON of the commands `backup ...`. */
import {
  boolean,
  byOption,
  enumOf,
  extended,
  type Fields,
  list,
  map,
  maybe,
  message,
  messages,
  named,
  number,
  object,
  string,
  strings,
} from '../../../cli/json/shape.js';
import type { VolumeStatus } from '../../../volumes/requests/volume-service.js';
import { findingJson } from '../../../cli/json/common.js';
import { DEFECTS } from '../runs.js';
import type { Backup } from '../format.js';
import type { RepositoryView } from '../repositories/repository-service.js';
import type { PlannedRestore } from '../restore/restore-requests.js';

export const volumeStatusJson: Fields<VolumeStatus> = {
  backupSchedule: maybe(string),
  backupRepository: maybe(string),
  backupVerification: maybe(string),
  lastBackupAt: maybe(string),
  lastBackupIn: maybe(string),
  backupVerifiedAt: maybe(string),
  backupProblems: maybe(list(findingJson)),
};

const backup = named<Backup>('backup', {
  id: string,
  type: enumOf('volume', 'project', 'directory'),
  name: string,
  project: maybe(string),
  time: string,
  kind: enumOf('manual', 'schedule'),
  sizeBytes: number,
  addedBytes: number,
  fileCount: number,
  incomplete: maybe(enumOf('marked', 'lacks files')),
  isOfFailedRun: maybe(boolean),
  health: maybe(enumOf('working', 'broken', 'unknown')),
  run: string,
  lineage: string,
  source: maybe(string),
  upload: maybe(string),
  periods: maybe(strings),
  sequence: maybe(number),
  due: maybe(string),
});

export const backupRowJson = extended(backup, {
  repository: string,
  volume: maybe(string),
  size: message,
  added: message,
  defect: maybe(enumOf(...DEFECTS)),
  isKept: boolean,
  whyKept: messages,
});

export const newBackupsJson = object({
  id: maybe(string),
  repository: string,
  backups: list(object({ name: string, id: string, sizeBytes: number, addedBytes: number })),
  others: list(object({ repository: string, id: maybe(string) })),
  notes: messages,
});

export const fileRowJson = object({ path: string, type: string, sizeBytes: number, size: message });

export const versionRowJson = object({
  source: enumOf('snapshot', 'backup'),
  id: string,
  repository: maybe(string),
  time: string,
  type: string,
  sizeBytes: number,
  modifiedAt: maybe(string),
  options: string,
});

export const releasedBackupsJson = object({ released: strings });

export const defaultOptionsJson = object({ options: map(string) });

export const verificationJson = byOption(
  'project',
  object({ project: string, remarks: messages }),
  object({ verified: strings }),
);

const plannedRestore = object<PlannedRestore>({
  backup,
  target: string,
  action: enumOf('create', 'replace', 'extract'),
  lostWith: maybe(string),
  running: maybe(string),
});

export const restorationJson = byOption(
  'dryRun',
  object({
    restores: list(plannedRestore),
    directories: list(object({ backup, target: string })),
    files: strings,
    problems: messages,
  }),
  object({ restored: strings, projects: strings, problems: messages }),
);

const repository = named<RepositoryView>('repository', {
  name: string,
  id: string,
  kind: string,
  url: string,
  node: string,
  isDefault: boolean,
  uploadLimit: number,
  downloadLimit: number,
  hostKeys: strings,
});

/** It has a password only if the command has generated one. */
export const newRepositoryJson = extended(repository, { password: maybe(string), isChanged: boolean });

export const repositoryRowJson = extended(repository, { default: string, isAllowed: boolean });

export const repairedRepositoryJson = object({
  damaged: list(extended(backup, { isReplaced: boolean })),
  removed: list(backup),
});
