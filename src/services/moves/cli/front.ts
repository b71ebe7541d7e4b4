/** All that the commands of other services may use of moves. Each start of the command loads it. */
export { nodeDrain } from './commands.js';
