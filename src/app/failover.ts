/** Connects the failover of projects with the engines and the records. */
import path from 'node:path';
import type { Ctx } from '../context.js';
import { DiskWatch, writeTestByte } from '../dataplane/disk-watch.js';
import { identifyEngineRun } from '../docker/engine-run.js';
import type { FailoverDeps } from '../services/failover/deps.js';
import { ReceivedBundles } from '../services/failover/bundles.js';
import type { Protection } from '../services/failover/protection/protection.js';
import { FailoverRecords } from '../services/failover/records.js';
import { BootHold } from '../services/failover/takeover/boot-hold.js';
import { Takeovers } from '../services/failover/takeover/takeovers.js';
import { isCutOffFromTarget, serveTargetTest } from '../services/failover/takeover/target-test.js';
import type { SendingDeps } from '../services/projects/sending/deps.js';
import type { Volumes } from '../volumes/build.js';
import type { Host } from './host.js';
import type { ProjectParts } from './projects.js';
import { startProtection } from './protection.js';

/** This host's part in failovers. */
export interface StartedFailover {
  readonly failover: FailoverDeps;
  readonly takeovers: Takeovers;
  readonly protection: Protection;
}

/** Starts this host's part in failovers, which runs until the signal aborts. */
export function startFailover(
  ctx: Ctx,
  parts: ProjectParts,
  sending: SendingDeps,
  volumes: Volumes,
): StartedFailover {
  const failover = buildFailoverDeps(parts, sending);
  const takeovers = startTakeovers(ctx, parts, failover, volumes);
  const { cephPools, scheduling } = volumes;
  const isSettled = (name: string) => takeovers.isSettled(name);
  const protection = startProtection(ctx, parts, {
    ...failover,
    isSettled,
    reachesPool: (caller, pool) => cephPools.isReachable(caller, pool),
    scheduling,
  });
  takeovers.onSettled((name) => {
    protection.check(name);
  });
  return { failover, takeovers, protection };
}

function startTakeovers(
  ctx: Ctx,
  { host, cluster }: ProjectParts,
  failover: FailoverDeps,
  { cephPools, service, use }: Volumes,
): Takeovers {
  const { config, engine, paths } = host;
  const targetTest = { link: cluster.link, records: failover.records, use };
  serveTargetTest(ctx, targetTest);
  return new Takeovers(ctx, {
    ...failover,
    state: cluster.ownState,
    cache: cluster.cache,
    duplicate: cluster.duplicate,
    failoverAfterMs: config.failoverAfterMs,
    failoverPauseMs: config.failoverPauseMs,
    heartbeatMs: config.heartbeatMs,
    isCutOffFromPool: (caller, pool, other) => cephPools.isCutOff(caller, pool, other),
    isCutOffFromTarget: (caller, id, other) => isCutOffFromTarget(caller, targetTest, id, other),
    volumes: service,
    bootHold: new BootHold(paths.view),
    engineInfo: (caller) => engine.info(caller),
    engineRun: () => identifyEngineRun(paths.view, config.dockerSocket),
  });
}

/** Builds what the protection and the takeover share. */
function buildFailoverDeps({ host, cluster }: ProjectParts, sending: SendingDeps): FailoverDeps {
  const { cache, liveness, ownState, records } = cluster;
  const bundles = new ReceivedBundles(host.paths.view(host.paths.standby));
  return {
    ...sending,
    disks: createDiskWatch(host),
    records,
    liveness,
    bundles,
    failovers: new FailoverRecords(ownState, cache),
  };
}

/** The plugin's own files are in Docker's data directory, so that test needs no answer of the engine. */
function createDiskWatch({ appDirectory, paths }: Host): DiskWatch {
  const testIn = (directory: string) => () => writeTestByte(path.join(directory, 'disk-test'));
  return new DiskWatch([
    { name: paths.state, write: testIn(paths.view(paths.cache)) },
    { name: "Docker's data directory", write: testIn(appDirectory) },
  ]);
}
