import { type Command, flag, optional, withOptions } from '../../../../cli/command-line/declaration.js';
import { text } from '../../../../cli/command-line/values.js';
import { backupRunCommands } from './runs.js';
import { backupWatchCommands } from './watch.js';
import { repositoryCommands, repositoryName } from './repositories.js';
import { restoreCommand } from './restore.js';
import { volumeName } from '../../../../cli/commands/shared.js';

export const backupCommands: readonly Command[] = [
  ...backupRunCommands,
  withOptions({
    name: 'backup ls',
    summary: 'List the backups in the repositories',
    details:
      'Reads the repositories, so it also shows the backups of volumes that no longer exist. ADDED is what a backup has added to\n' +
      'its repository.',
    arguments: [{ type: { ...volumeName, placeholder: 'VOLUME' }, isOptional: true }],
    options: {
      project: optional(text('NAME'), 'Only those of this Compose project'),
      repo: optional(repositoryName, 'Only those in this repository'),
      quiet: flag('Only display IDs', 'q'),
    },
    isReadOnly: true,
    load: async () => (await import('../list.js')).listBackups,
  }),
  ...backupWatchCommands,
  restoreCommand,
  ...repositoryCommands,
];
