import type { CliExtension } from '../../../cli/extension.js';
import { backupCommands } from './commands/all.js';
import { dashboard } from './dashboard/part.js';
import { status } from '../status.js';
import { volumeColumns, volumeFacts } from './volumes.js';

export const cli: CliExtension = {
  commands: backupCommands,
  groups: { backup: 'Manage backups and their repositories' },
  eventTypes: ['backup'],
  changeableOptions: ['backup', 'backup-repo', 'backup-verify'],
  status,
  volumeColumns,
  volumeFacts,
  dashboard,
};
