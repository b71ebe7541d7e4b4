import type { CliExtension } from '../../../cli/extension.js';
import { projectFailover } from './commands.js';
import { dashboard } from './dashboard.js';
import { status } from '../status.js';
import { eventNames } from '../event-names.js';

export const cli: CliExtension = {
  commands: [projectFailover],
  eventNames,
  status,
  dashboard,
  remedyKinds: [{ label: 'Fail over', command: 'openebs project failover', plan: null }],
};
