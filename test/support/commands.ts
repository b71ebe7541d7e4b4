/** The commands of `docker openebs`, with those of all services. */
import { commandTableOf } from '../../src/cli/commands/all.js';
import { loadCliExtensions } from '../../src/services/list.js';

export const extensions = await loadCliExtensions();
export const commandTable = commandTableOf(extensions);
export const { commands } = commandTable;
