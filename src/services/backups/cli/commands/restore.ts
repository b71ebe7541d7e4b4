import {
  type Command,
  flag,
  optional,
  repeated,
  withOptions,
} from '../../../../cli/command-line/declaration.js';
import { oneOf, text } from '../../../../cli/command-line/values.js';
import { pointInTime } from '../restore/point-in-time.js';
import { repositoryName } from './repositories.js';
import { volumeName } from '../../../../cli/commands/shared.js';

export const restoreCommand: Command = withOptions({
  name: 'backup restore',
  summary: 'Restore a volume, some files, a project, or everything',
  details:
    'Takes the newest backup. Creates a volume that is missing, with its options and labels. Before it changes an existing\n' +
    'volume, it takes a snapshot. --all leaves existing volumes as they are, so you can repeat it. On a new host, first run\n' +
    '"docker openebs backup repo add" with the URL and the password of the repository.',
  arguments: [{ type: text('VOLUME', volumeName.suggest), isOptional: true }],
  options: {
    project: optional(text('NAME'), 'Restore the volumes, directories and files of this Compose project'),
    all: flag('Restore all volumes that are missing, and the files of all projects'),
    repo: optional(repositoryName, 'Read this repository'),
    at: optional(pointInTime, 'Take the newest backup up to this time: 2026-12-24, "2026-12-24 18:30", 3h'),
    id: repeated(text('ID'), 'Take this backup, and those that were made together with it'),
    path: repeated(text('PATH'), 'Restore only this file or directory of the volume'),
    as: optional(text('NAME'), 'Restore into a new volume with this name'),
    to: optional(text('DIRECTORY'), 'Restore into a new directory of this host, and into no volume'),
    node: optional(text('HOST'), 'Store new volumes on this host'),
    pool: optional(text('POOL'), 'Store new volumes in this pool'),
    size: optional(text('SIZE'), 'Give the new volume this size (default: its former one)'),
    restart: flag('Stop the containers that use the volume, and start them again afterwards'),
    files: optional(
      oneOf(['keep', 'replace']),
      'Keep or replace Compose files that differ; keep also leaves directories',
    ),
    filesIn: optional(text('DIRECTORY'), 'Write the files of each project to DIRECTORY/PROJECT'),
    yes: flag('Do not ask before writing files and directories where the backup says', 'y'),
    dryRun: flag('Only show what would be restored'),
  },
  load: async () => (await import('../restore/restore.js')).restoreBackups,
});
