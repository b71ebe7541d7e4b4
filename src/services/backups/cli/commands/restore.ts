import {
  type Command,
  flag,
  optional,
  repeated,
  withOptions,
} from '../../../../cli/command-line/declaration.js';
import { oneOf, text } from '../../../../cli/command-line/values.js';
import { repositoryName } from './repositories.js';
import { orCurrentProject, projectName, withProjectHint } from '../../../projects/cli/front.js';
import { ABOUT_POINT, hostName, point, volumeName } from '../../../../cli/commands/shared.js';
import { restorationJson } from '../json.js';

export const restoreCommand: Command = withOptions({
  name: 'backup restore',
  summary: 'Restore a project, a volume, some files, or everything',
  commonRank: 11,
  examples: [
    'backup restore --project shop',
    'backup restore --project shop --at 7d --path uploads/17.txt --to .   # one file of last week',
    'backup restore --all   # on a new host',
  ],
  details:
    'Takes the newest backup. Creates a volume that is missing, with its options and labels. Before it changes an existing\n' +
    'volume, it takes a snapshot. --all leaves existing volumes as they are, so you can repeat it. On a new host, first run\n' +
    '"docker openebs backup repo add" with the URL and the password of the repository.\n' +
    ABOUT_POINT,
  arguments: [{ type: text('VOLUME', volumeName.suggest), isOptional: true }],
  options: {
    project: optional(projectName, 'Restore the volumes, directories and files of this Compose project', 'p'),
    all: flag('Restore all volumes that are missing, all projects, and the set-up'),
    repo: optional(repositoryName, 'Read this repository'),
    at: repeated(point, 'Take this backup, or the newest one up to this time'),
    snapshot: optional(text('NAME'), 'With --project, --path and --to: read this snapshot, and no backup'),
    path: repeated(
      text('PATH'),
      'Restore only this path: in the volume, or with --project on the host or in a container',
    ),
    as: optional(text('NAME'), 'Restore into a new volume with this name'),
    to: optional(text('DIRECTORY'), 'Restore into a directory of this host, and into no volume'),
    host: optional(hostName, 'Store new volumes on this host'),
    pool: optional(text('POOL'), 'Store new volumes in this pool'),
    size: optional(text('SIZE'), 'Give the new volume this size (default: its former one)'),
    restart: flag('Stop the containers that use the volume, and start them again afterwards'),
    files: optional(
      oneOf(['keep', 'replace']),
      'Keep or replace Compose files that differ; keep also leaves directories',
    ),
    filesIn: optional(text('DIRECTORY'), 'Write the files of each project to DIRECTORY/PROJECT'),
    yes: flag('Trust the paths and the set-up in the backup, and replace lost volumes', 'y'),
    dryRun: flag('Only show what would be restored'),
  },
  json: restorationJson,
  load: async () => orCurrentProject(withProjectHint((await import('../restore/restore.js')).restoreBackups)),
});
