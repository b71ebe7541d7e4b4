import { VOLUME } from '../../../cli/dashboard/messages.js';
import type { CliExtension } from '../../../cli/extension.js';
import { nodeDrain, volumeMove } from './commands.js';
import { status } from '../status.js';

export const cli: CliExtension = {
  commands: [volumeMove],
  replacements: [nodeDrain],
  status,
  dashboard: {
    layout: {
      commands: [
        { purpose: 'Move it to another host', words: ['volume', 'move', VOLUME, 'HOST', '--restart'] },
      ],
    },
  },
};
