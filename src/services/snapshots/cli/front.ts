/** All that the commands of other services may use of snapshots. Each start of the command loads it. */
export { snapshotCommands, volume } from './commands.js';
export { confirmSnapshotCost, UNASKED_HOLD_MS } from './cost.js';
export { costOf, maxHoldMsOf, readSnapshots, UNDO, undoOf } from './dashboard.js';
