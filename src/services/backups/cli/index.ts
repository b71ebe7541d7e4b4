import type { CliExtension } from '../../../cli/extension.js';
import { backupCommands } from './commands/all.js';
import { dashboard } from './dashboard.js';
import { readStatus } from './status.js';
import { volumeColumns, volumeFacts } from './volumes.js';

export const cli: CliExtension = {
  commands: [{ section: 'Backups', commands: backupCommands }],
  eventTypes: ['backup'],
  changeableOptions: ['backup', 'backup-repo', 'backup-verify'],
  readStatus,
  volumeColumns,
  volumeFacts,
  dashboard,
};
