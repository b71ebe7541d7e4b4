import type { ServicePlugin } from '../service.js';
import { snapshotRoutes } from './admin-routes.js';
import { buildSnapshots } from './build.js';
import { snapshotMetrics } from './metrics.js';
import type { PrivateSnapshots } from './private-snapshots.js';
import type { Rollbacks } from './rollbacks.js';
import type { SnapshotService } from './snapshot-service.js';
import type { Summaries } from './summaries.js';
import { startUndo } from './undo.js';
import { volumeExtension } from './volume-extension.js';
import { status } from './status.js';

export interface SnapshotsApi {
  readonly snapshots: SnapshotService;
  readonly privateSnapshots: PrivateSnapshots;
  readonly rollbacks: Rollbacks;
  readonly summaries: Summaries;
}

export const plugin: ServicePlugin<SnapshotsApi> = {
  status,
  volumes: volumeExtension,
  metrics: [snapshotMetrics],
  start(ctx, core) {
    const { kind, privateSnapshots, service: snapshots, summaries } = buildSnapshots(ctx, core);
    const undo = startUndo(ctx, core, snapshots);
    const { rollbacks } = undo;
    return {
      api: { snapshots, privateSnapshots, rollbacks, summaries },
      kinds: [kind, ...undo.kinds],
      routes: snapshotRoutes(ctx, core, snapshots, rollbacks),
      schedules: [undo.schedules],
      tasks: [
        { name: 'snapshots', pace: 'repairs', run: (limited) => summaries.check(limited) },
        { name: 'holds', pace: 'searches', run: () => Promise.resolve(void undo.holds.checkAll()) },
      ],
    };
  },
};
