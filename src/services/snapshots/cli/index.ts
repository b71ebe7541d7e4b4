import type { CliExtension } from '../../../cli/extension.js';
import { snapshotCommands } from './commands.js';
import { dashboard } from './dashboard.js';
import { status } from '../status.js';
import { volumeFacts } from './volumes.js';
import { volumeStatusJson } from './json.js';
import { eventNames } from '../event-names.js';

export const cli: CliExtension = {
  commands: snapshotCommands,
  groups: { snapshot: 'Manage the snapshots of volumes and projects' },
  changeableOptions: ['snapshots'],
  eventNames,
  status,
  volumeFacts,
  volumeStatus: volumeStatusJson,
  dashboard,
};
