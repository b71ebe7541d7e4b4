import type { CliExtension } from '../../../cli/extension.js';
import { projectProtect, projectUnprotect, volumeImport } from './commands.js';

export const cli: CliExtension = {
  commands: [
    { section: 'Volumes', before: 'pool ls', commands: [volumeImport] },
    { section: 'Undo', before: 'project inspect', commands: [projectProtect, projectUnprotect] },
  ],
};
