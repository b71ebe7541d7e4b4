import type { CliExtension } from '../../../cli/extension.js';
import { membershipCommands } from '../../../cli/commands/membership.js';
import {
  leaveWithMoves,
  projectCommands,
  projectProtect,
  projectPrune,
  projectUnprotect,
  snapshotCommandsWithProjects,
} from './commands.js';
import { dashboard } from './dashboard.js';
import { pageCommands, remedyKinds } from './page-commands.js';
import { status } from '../status.js';
import { eventNames } from '../event-names.js';

export const cli: CliExtension = {
  commands: [...projectCommands, projectProtect, projectUnprotect, projectPrune],
  replacements: [...snapshotCommandsWithProjects, leaveWithMoves(membershipCommands)],
  groups: { project: 'Protect and move Compose projects' },
  eventNames,
  status,
  dashboard,
  pageCommands,
  remedyKinds,
};
