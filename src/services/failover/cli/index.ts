import type { CliExtension } from '../../../cli/extension.js';
import { projectFailover, projectList } from './commands.js';
import { dashboard } from './dashboard.js';
import { readStatus } from './status.js';

export const cli: CliExtension = {
  commands: [{ section: 'Undo', before: 'project ls', commands: [projectFailover] }],
  replacements: [projectList],
  readStatus,
  taskNames: { failover: 'projects that wait since the start of Docker' },
  dashboard,
};
