/** Starts the runner with the kinds of operations of the core and of the services. */
import type { VolumeRouteDeps } from '../admin/routes/volumes.js';
import type { Ctx } from '../context.js';
import { takeOverFromLostHosts } from '../operations/lost-hosts.js';
import type { OperationKind } from '../operations/operation.js';
import { remountKind, Remounts } from '../operations/remount.js';
import { beginResize, resizeKind } from '../operations/resize.js';
import { startRunner } from '../operations/runner.js';
import { serveSuspensions } from '../operations/suspension/operation-containers.js';
import { ContainerPins } from '../operations/suspension/pins.js';
import { Suspensions } from '../operations/suspension/suspensions.js';
import { serveVolumeUsers } from '../operations/volume-users.js';
import type { Core } from '../services/core.js';
import type { CoreParts } from './core.js';

export interface RunningOperations {
  readonly suspensions: Suspensions;
  readonly resize: VolumeRouteDeps['resize'];
  /** Returns the names of the volumes whose controller this host has become. */
  readonly takeOverFromLostHosts: (ctx: Ctx) => Promise<string[]>;
}

/** Runs the operations of this host until the signal aborts. */
export function startOperations(
  ctx: Ctx,
  { cluster, host, volumes }: CoreParts,
  core: Core,
  kindsOfServices: readonly OperationKind[],
): RunningOperations {
  const { events, node, operations, records, state, work } = core;
  const resizing = { ...core, upkeep: volumes.upkeep };
  const kinds = [resizeKind(resizing), remountKind(core), ...kindsOfServices];
  void host.jobs.removeLeftovers(ctx);
  const suspensions = startSuspensions(ctx, core);
  startRunner(ctx, {
    node,
    state,
    records,
    operations,
    localRequests: cluster.localRequests,
    suspensions,
    link: core.link,
    events,
    kinds,
    converge: (caller, name) => work.lockAndConverge(caller, name),
  });
  void new Remounts(core).follow(ctx);
  return {
    suspensions,
    resize: (volume, size) => beginResize(ctx, resizing, volume, size),
    takeOverFromLostHosts: (caller) => takeOverFromLostHosts(caller, { ...core, kinds }),
  };
}

function startSuspensions(ctx: Ctx, core: Core): Suspensions {
  const { clusterId, engine, link, paths } = core;
  const pins = new ContainerPins({ engine, paths, cluster: clusterId });
  const suspensions = new Suspensions(ctx, { ...core, pins });
  serveSuspensions(ctx, link, suspensions);
  serveVolumeUsers(ctx, link, engine);
  return suspensions;
}
