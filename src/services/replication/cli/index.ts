import type { CliExtension } from '../../../cli/extension.js';
import { cephCommand, poolCommands, replacements } from './commands.js';
import { status } from '../status.js';
import { eventNames } from '../event-names.js';

export const cli: CliExtension = {
  commands: [...poolCommands, cephCommand],
  replacements,
  eventNames,
  status,
  notesOnLeaving: async (admin, node) => (await import('./hosts.js')).notesOnLeaving(admin, node),
};
