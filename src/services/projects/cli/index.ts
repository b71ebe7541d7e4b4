import type { CliExtension } from '../../../cli/extension.js';
import { projectCommands } from './commands.js';
import { readStatus } from './status.js';

export const cli: CliExtension = {
  commands: [{ section: 'Undo', before: 'snapshot create', commands: projectCommands }],
  hiddenCommands: { compose: async () => (await import('./provider.js')).answerCompose },
  eventTypes: ['project'],
  taskNames: { projects: 'definitions of Compose projects' },
  readStatus,
};
