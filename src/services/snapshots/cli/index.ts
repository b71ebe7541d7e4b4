import type { CliExtension } from '../../../cli/extension.js';
import { snapshotCommands } from './commands.js';
import { dashboard } from './dashboard.js';
import { status } from '../status.js';
import { volumeFacts } from './volumes.js';
import { volumeStatusJson } from './json.js';

export const cli: CliExtension = {
  commands: snapshotCommands,
  groups: { snapshot: 'Manage the snapshots of volumes and projects' },
  eventTypes: ['snapshot'],
  changeableOptions: ['snapshots'],
  status,
  volumeFacts,
  volumeStatus: volumeStatusJson,
  dashboard,
};
