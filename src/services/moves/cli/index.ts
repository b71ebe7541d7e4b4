import { VOLUME } from '../../../cli/dashboard/messages.js';
import type { CliExtension } from '../../../cli/extension.js';
import { nodeDrain, volumeMove } from './commands.js';

export const cli: CliExtension = {
  commands: [{ section: 'Volumes', before: 'volume update', commands: [volumeMove] }],
  replacements: [nodeDrain],
  taskNames: { moves: 'clean-up after moves' },
  dashboard: {
    layout: {
      commands: [
        { purpose: 'Move it to another host', words: ['volume', 'move', VOLUME, 'HOST', '--restart'] },
      ],
    },
  },
};
