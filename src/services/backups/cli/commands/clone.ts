import { type Command, extend, optional } from '../../../../cli/command-line/declaration.js';
import { text } from '../../../../cli/command-line/values.js';
import type { Run } from '../../../../cli/command.js';
import { clonedProjectJson, type CloneOutput, copyCommands } from '../../../copies/cli/front.js';
import { inCurrentProject } from '../../../projects/cli/front.js';
import type { BackupCloneOptions } from '../clone.js';

export const cloneWithBackups: Command = extend(copyCommands, 'project clone', {
  details: 'A time means a snapshot if there is one of that day, and otherwise a backup.',
  options: {
    repo: optional(text('REPOSITORY'), 'Copy a backup in this repository, by default the last one'),
  },
  json: () => clonedProjectJson,
  async wrap(run) {
    const { cloneBackup } = await import('../clone.js');
    const either: Run<BackupCloneOptions, CloneOutput['document']> = async (call, context) =>
      (await cloneBackup(call, context)) ?? run(call, context);
    return inCurrentProject(either);
  },
});
