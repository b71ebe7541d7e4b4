/**
 * Writes into the record of a project that its last update has no snapshot of the data. Only its host has the
 * snapshots, and `status` and the dashboard of any host must say that.
 */
import { isDeepStrictEqual } from 'node:util';
import type { Ctx } from '../../../context.js';
import { WorkQueue } from '../../../lib/work-queue.js';
import type { ProjectDeps } from '../deps.js';
import type { ProjectRecords } from '../hosts/records.js';
import type { FailedUpdate } from '../model/failure.js';
import { openUpdate } from '../snapshots/history.js';
import type { ProjectStore } from '../store.js';

export function publishFailedUpdates(life: Ctx, deps: ProjectDeps, projectRecords: ProjectRecords): void {
  const { node, store, tracker } = deps;
  const queue = new WorkQueue(life, {
    what: 'publish whether an update has its snapshot',
    concurrency: 1,
    async run(project) {
      const failedUpdate = await findFailedUpdate(store, project);
      const record = projectRecords.known().find((one) => one.node === node && one.name === project);
      if (record && !isDeepStrictEqual(record.failedUpdate, failedUpdate))
        await projectRecords.change(life, project, (now) => now && { ...now, failedUpdate });
      return null;
    },
  });
  const check = (project: string) => {
    queue.add(project);
  };
  store.onManifest(check);
  // The tracker inspects each project at the start, and when its record is lost.
  tracker.onInspection(check);
}

export async function findFailedUpdate(
  store: ProjectStore,
  project: string,
): Promise<FailedUpdate | undefined> {
  const snapshots = (await store.outlines(project)).manifests.filter(({ state }) => state === 'complete');
  const last = openUpdate(snapshots, Date.now());
  if (last?.update?.failure === undefined) return undefined;
  // A failover leaves the snapshots here. Nothing that a user does on the new host would end their problem.
  if ((await store.findState(project).catch(() => true)) === null) return undefined;
  return { at: last.createdAt, services: last.update.services, reason: last.update.failure };
}
