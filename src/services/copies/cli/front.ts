/** All that the commands of other services may use of copies. Each start of the command loads it. */
export type { CloneOptions, CloneOutput } from './clone.js';
export { copyCommands } from './commands.js';
export { clonedProjectJson } from './json.js';

export const loadCloning = () => import('./clone.js');
