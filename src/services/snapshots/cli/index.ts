import type { CliExtension } from '../../../cli/extension.js';
import { snapshotCommands } from './commands.js';
import { dashboard } from './dashboard.js';
import { readStatus } from './status.js';
import { volumeFacts } from './volumes.js';

export const cli: CliExtension = {
  commands: [{ section: 'Undo', commands: snapshotCommands }],
  eventTypes: ['snapshot'],
  changeableOptions: ['snapshots'],
  readStatus,
  volumeFacts,
  dashboard,
};
