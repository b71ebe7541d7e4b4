import { type Command, flag, optional, withOptions } from '../../../../cli/command-line/declaration.js';
import { projectName } from '../../../projects/cli/front.js';
import { backupRunCommands } from './runs.js';
import { backupWatchCommands } from './watch.js';
import { repositoryCommands, repositoryName } from './repositories.js';
import { restoreCommand } from './restore.js';
import { listOptions, volumeName } from '../../../../cli/commands/shared.js';

export const backupCommands: readonly Command[] = [
  ...backupRunCommands,
  withOptions({
    name: 'backup ls',
    summary: 'List the backups in the repositories',
    commonRank: 10,
    examples: ['backup ls --project shop'],
    details:
      'Reads the repositories, so it also shows the backups of volumes that no longer exist. ADDED is what a backup has added to\n' +
      'its repository.',
    arguments: [{ type: { ...volumeName, placeholder: 'VOLUME' }, isOptional: true }],
    options: {
      project: optional(projectName, 'Only those of this Compose project', 'p'),
      repo: optional(repositoryName, 'Only those in this repository'),
      all: flag('Also those that are incomplete, or that another backup marks as incomplete', 'a'),
      why: flag('Show why each backup is kept'),
      ...listOptions('IDs'),
    },
    isReadOnly: true,
    load: async () => (await import('../list.js')).listBackups,
  }),
  ...backupWatchCommands,
  restoreCommand,
  ...repositoryCommands,
];
