/** Starts the runner with the kinds of operations of the core and of the services. */
import type { VolumeRouteDeps } from '../admin/routes/volumes.js';
import type { Ctx } from '../context.js';
import { relieveLostHosts } from '../operations/lost-hosts.js';
import type { OperationKind } from '../operations/operation.js';
import { beginResize, resizeKind } from '../operations/resize.js';
import { startRunner } from '../operations/runner.js';
import type { Core } from '../services/core.js';
import type { CoreParts } from './core.js';

export interface RunningOperations {
  readonly resize: VolumeRouteDeps['resize'];
  /** Returns the names of the volumes whose controller this host has become. */
  readonly relieveLostHosts: (ctx: Ctx) => Promise<string[]>;
}

/** Runs the operations of this host until the signal aborts. */
export function startOperations(
  ctx: Ctx,
  { cluster, host, volumes }: CoreParts,
  core: Core,
  kindsOfServices: readonly OperationKind[],
): RunningOperations {
  const { duplicate, events, failoverAfterMs, liveness, node, operations, pools, records, state, work } =
    core;
  const resizing = { liveness, node, operations, records, pools, upkeep: volumes.upkeep };
  const kinds = [resizeKind(resizing), ...kindsOfServices];
  void host.jobs.removeLeftovers(ctx);
  startRunner(ctx, {
    node,
    state,
    records,
    operations,
    localRequests: cluster.localRequests,
    events,
    kinds,
    converge: (caller, name) => work.lockAndConverge(caller, name),
  });
  return {
    resize: (volume, size) => beginResize(ctx, resizing, volume, size),
    relieveLostHosts: (caller) =>
      relieveLostHosts(caller, { node, records, liveness, failoverAfterMs, duplicate, operations, kinds }),
  };
}
