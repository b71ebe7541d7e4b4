import type { CliExtension } from '../../../cli/extension.js';
import { projectProtect, projectUnprotect, volumeImport } from './commands.js';

export const cli: CliExtension = {
  commands: [volumeImport, projectProtect, projectUnprotect],
};
