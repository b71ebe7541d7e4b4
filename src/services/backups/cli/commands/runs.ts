import {
  type Command,
  flag,
  optional,
  withOptions,
  withoutOptions,
} from '../../../../cli/command-line/declaration.js';
import { text } from '../../../../cli/command-line/values.js';
import { orCurrentProject, projectName, withProjectHint } from '../../../projects/cli/front.js';
import { repositoryName } from './repositories.js';
import { volumeName } from '../../../../cli/commands/shared.js';
import { defaultOptionsJson, newBackupsJson, releasedBackupsJson } from '../json.js';

export const backupRunCommands: readonly Command[] = [
  withOptions({
    name: 'backup create',
    summary: 'Back up a project or a volume',
    commonRank: 9,
    examples: ['backup create --project shop', 'backup create db'],
    details:
      'Works on any host. It reads a snapshot, so containers keep running. The backup of a project has all of its openebs volumes at\n' +
      'one point in time, its Compose files, and its directories and local volumes as they are.\nNo schedule ever removes a backup that this command has made.',
    arguments: [{ type: text('VOLUME', volumeName.suggest), isOptional: true }],
    options: {
      project: optional(projectName, 'Back up this Compose project', 'p'),
      repo: optional(
        repositoryName,
        'Use this repository, not those of the option backup-repo or the default one',
      ),
      allowMissingFiles: flag('With --project: accept that files are gone which its last backup has'),
      yes: flag('Do not ask, however long writers will wait for the snapshot', 'y'),
    },
    json: newBackupsJson,
    load: async () => orCurrentProject(withProjectHint((await import('../create.js')).createBackup)),
  }),
  withOptions({
    name: 'backup release',
    summary: 'Let the backups expire that were kept because a volume has shrunk',
    examples: ['backup release db'],
    details:
      'A schedule keeps the last backup from before a volume has lost half of its data. Once you release it, the next scheduled\n' +
      'backup removes it if it is beyond the numbers of the schedule.',
    arguments: [{ type: { ...volumeName, placeholder: 'VOLUME' }, isOptional: true, isRepeated: true }],
    options: {
      project: optional(projectName, 'Release the directories of this Compose project', 'p'),
      always: flag('Also after later drops, until you run the command without this option'),
    },
    json: releasedBackupsJson,
    load: async () => orCurrentProject((await import('../create.js')).releaseBackups),
  }),
  withoutOptions({
    name: 'backup default',
    summary: 'Show or change the backup schedule of all volumes that have none of their own',
    examples: ['backup default backup=daily:7,weekly:4'],
    details:
      'For example, backup=daily:7,weekly:4 or backup=none, backup-repo=NAME, and backup-verify=weekly. It also counts for\n' +
      'volumes that exist already. Without OPTION=VALUE the command shows the default.',
    arguments: [{ type: text('OPTION=VALUE'), isOptional: true, isRepeated: true }],
    isReadOnly: ({ names }) => names.length === 0,
    json: defaultOptionsJson,
    load: async () => (await import('../create.js')).backupDefault,
  }),
];
