/** All that other services may use of snapshots. */
export { runningController } from './hosts.js';
export { plugin as snapshotsPlugin } from './plugin.js';
export type { PlacedCopy, PrivateSnapshot, PrivateSnapshots } from './private-snapshots.js';
export { describeExchange, PREPARED, type Rollbacks } from './rollbacks.js';
export { type AttemptKey, attemptKey } from './routes.js';
export { checkScheduleOfMove, checkScheduleOfNewVolume, findLongHold } from './schedule-limits.js';
export type { SnapshotService, UrgentSnapshot } from './snapshot-service.js';
