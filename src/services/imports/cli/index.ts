import type { CliExtension } from '../../../cli/extension.js';
import { volumeImport, volumeRestore } from './commands.js';

export const cli: CliExtension = {
  commands: [volumeImport],
  replacements: [volumeRestore],
};
