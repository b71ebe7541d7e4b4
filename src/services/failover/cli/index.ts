import type { CliExtension } from '../../../cli/extension.js';
import { projectFailover } from './commands.js';
import { dashboard } from './dashboard.js';
import { status } from '../status.js';

export const cli: CliExtension = {
  commands: [projectFailover],
  status,
  dashboard,
};
