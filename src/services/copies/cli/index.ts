import type { CliExtension } from '../../../cli/extension.js';
import { copyCommands } from './commands.js';
import { dashboard } from './dashboard.js';
import { pageCommands } from './page-commands.js';

export const cli: CliExtension = { commands: copyCommands, dashboard, pageCommands };
