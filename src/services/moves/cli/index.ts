import { VOLUME } from '../../../cli/dashboard/messages.js';
import type { CliExtension } from '../../../cli/extension.js';
import { nodeDrain, volumeMove } from './commands.js';
import { status } from '../status.js';
import { eventNames } from '../event-names.js';

export const cli: CliExtension = {
  commands: [volumeMove],
  replacements: [nodeDrain],
  eventNames,
  status,
  dashboard: {
    layout: {
      commands: [
        { purpose: 'Move it to another host', words: ['volume', 'move', VOLUME, 'HOST', '--restart'] },
      ],
    },
  },
};
