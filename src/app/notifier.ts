/** Starts the notifier, which reads the status through the same routes as the command. */
import { adminClientOf } from '../admin/client.js';
import type { AdminRoute } from '../admin/route.js';
import { observationOf } from '../admin/status/alerts.js';
import { createSlowReader, type HasStatus, readStatus } from '../admin/status/documents.js';
import { Notifier } from '../admin/status/notifier.js';
import { problemsOf } from '../admin/status/problems.js';
import { type Ctx, withDeadline } from '../context.js';
import { unlessAborted } from '../lib/sleep.js';
import type { Core } from '../services/core.js';

const REQUEST_MS = 30_000;
/** A check of Ceph starts programs on all hosts. */
const SLOW_EVERY_MS = { cluster: 60_000, host: 300_000 };

export function startNotifier(
  ctx: Ctx,
  core: Core,
  routes: readonly AdminRoute[],
  services: readonly HasStatus[],
): void {
  const { cache, link, liveness, node, notifications, records } = core;
  /** The paths whose last request has failed. */
  const failing = new Set<string>();
  const admin = adminClientOf(async ({ input, method, path }) => {
    const route = routes.find((one) => one.method === method && one.path === path);
    try {
      const answering = Promise.resolve(route?.handle(route.input.parse(input)));
      const answer = await unlessAborted(answering, withDeadline(ctx, REQUEST_MS).signal);
      failing.delete(path);
      return answer;
    } catch (reason) {
      failing.add(path);
      throw reason;
    }
  });
  const slowReaders = {
    cluster: createSlowReader(admin, SLOW_EVERY_MS.cluster),
    host: createSlowReader(admin, SLOW_EVERY_MS.host),
  };
  const hasFailingDisk = (id: string) =>
    records.nodeRecords().some((one) => one.id === id && one.problems?.disk !== undefined);
  new Notifier(ctx, {
    node,
    notifications,
    cache,
    link,
    canSend: (id) => liveness.unavailableMs(id) === 0 && !liveness.isStopped(id) && !hasFailingDisk(id),
    async observe(scope) {
      const status = await readStatus(admin, services, slowReaders[scope]);
      // `cluster down` stops all hosts on purpose.
      const all = core.isBeingTakenDown() ? [] : problemsOf(status);
      const problems = all.filter(({ isLocal = false }) => isLocal === (scope === 'host'));
      const isComplete = failing.size === 0 && status.cluster.etcd.usable && !core.isBeingTakenDown();
      return observationOf(problems, records.nodeName(node), isComplete);
    },
  }).start();
}
