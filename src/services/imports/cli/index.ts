import type { CliExtension } from '../../../cli/extension.js';
import { projectImport, volumeImport } from './commands.js';

export const cli: CliExtension = {
  commands: [
    { section: 'Volumes', before: 'pool ls', commands: [volumeImport] },
    { section: 'Undo', before: 'snapshot create', commands: [projectImport] },
  ],
};
