import type { CliExtension } from '../../../cli/extension.js';
import { cephCommand, poolCommands, replacements } from './commands.js';
import { readStatus } from './status.js';

export const cli: CliExtension = {
  commands: [
    { section: 'Volumes', before: 'pool rm', commands: poolCommands },
    { section: 'Cluster maintenance', commands: [cephCommand] },
  ],
  replacements,
  readStatus,
  taskNames: { replicatedPool: 'copy of the replicated pool' },
};
