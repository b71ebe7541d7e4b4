/**
 * Connects the tasks that run beside Docker's calls: this host's part of the cluster, and its repairs and
 * reports.
 */
import { createClusterProbe } from './cluster-probe.js';
import { type Clustering, startClustering } from './clustering.js';
import { type StartedMaintenance, startMaintenance } from './maintenance.js';
import { startSyslog } from './syslog.js';
import type { Ctx } from '../../context.js';
import { createMountCheck } from '../../dataplane/mounts/mount-check.js';
import type { BackgroundParts } from './parts.js';

export interface Background {
  readonly clustering: Clustering;
  readonly maintenance: StartedMaintenance;
}

/** Starts the background tasks, which run until the signal aborts. */
export function startBackground(ctx: Ctx, parts: BackgroundParts): Background {
  const { plugin, host, volumes } = parts;
  const { engine, paths } = host;
  const clustering = startClustering(ctx, parts);
  const maintenance = startMaintenance(ctx, {
    ...parts,
    clustering,
    probeCluster: createClusterProbe(ctx, parts, clustering),
    syslog: startSyslog(ctx, host),
    seenMounts: createMountCheck({
      engine,
      paths,
      fileSystems: volumes.deps.fileSystems,
      restart: plugin.restart,
    }),
  });
  return { clustering, maintenance };
}
