import { rmdir } from 'node:fs/promises';
import path from 'node:path';
import { WorkQueue } from '../../lib/work-queue.js';
import { projectsPlugin } from '../projects/front.js';
import type { ServicePlugin } from '../service.js';
import { snapshotsPlugin } from '../snapshots/front.js';
import { copyRoutes } from './admin-routes.js';
import { closeBridges } from './containers.js';
import { Copies, type CopiesApi, TRIALS } from './copies.js';
import type { CopyDeps } from './deps.js';
import { sysctlWriter } from './isolation/network.js';
import { CopyStore } from './record.js';

/** Has a file for each copy. */
const COPIES_DIRECTORY = 'copies';
const FILES = [COPIES_DIRECTORY, TRIALS];
const [LEASES, BRIDGES] = ['leases', 'bridges'];
/** Most programs that cannot use their data exit within this time. */
const SETTLE_MS = 5000;

export const plugin: ServicePlugin<CopiesApi> = {
  files: FILES,
  // Only its own removal can delete a copy. Its containers may still run, its restored data is in a pool, and
  // that of an earlier version has an immutable mountpoint. So a purge deletes these only if they are empty.
  cluster: {
    keptNames: FILES,
    async purge(_ctx, _state, paths) {
      for (const name of FILES) await rmdir(paths.view(path.join(paths.state, name))).catch(() => undefined);
    },
  },
  start(ctx, core, apiOf) {
    const { paths } = core;
    const store = new CopyStore(paths.view(path.join(paths.state, COPIES_DIRECTORY)));
    const deps: CopyDeps = {
      ...core,
      projects: apiOf(projectsPlugin),
      snapshots: apiOf(snapshotsPlugin).snapshots,
      store,
      setSysctl: sysctlWriter(paths.view),
      settleMs: SETTLE_MS,
    };
    const copies = new Copies(ctx, deps);
    deps.projects.extend({ isCopy: async (project) => (await store.names()).includes(project) });
    const upkeep = new WorkQueue(ctx, {
      what: 'look after the copies of projects',
      run: (key) => (key === LEASES ? copies.resume() : closeBridges(ctx, deps)).then(() => null),
    });
    upkeep.add(LEASES);
    upkeep.add(BRIDGES);
    return {
      api: copies,
      routes: copyRoutes(ctx, deps, copies),
      onDockerEvent(item) {
        const isNewNetwork =
          item.kind === 'event' && item.event.type === 'network' && item.event.action === 'create';
        if (isNewNetwork || (item.kind === 'dropout' && item.dropout.reason !== 'renewed'))
          upkeep.add(BRIDGES);
      },
    };
  },
};
