import type { CliExtension } from '../../../cli/extension.js';
import { volumeImport, volumeRestore } from './commands.js';

export const cli: CliExtension = {
  commands: [volumeImport],
  replacements: [volumeRestore],
  remedyKinds: [
    { label: 'Get the data back', command: 'openebs volume restore', options: ['--replace'], plan: null },
  ],
};
