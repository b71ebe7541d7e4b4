import type { CliExtension } from '../../../cli/extension.js';
import { volumeImport } from './commands.js';

export const cli: CliExtension = {
  commands: [volumeImport],
};
