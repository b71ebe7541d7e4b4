/**
 * Starts the background work: repairs of etcd and of volumes, and reports about this host. No Docker call
 * waits for it.
 */
import type { RegistryMessage, HealthReport } from '../../admin/messages.js';
import type { Ctx } from '../../context.js';
import type { MountCheck } from '../../dataplane/mounts/mount-check.js';
import { runRecurring } from '../../lib/recurring.js';
import { sleep } from '../../lib/sleep.js';
import { duplicateNodeText } from '../../volumes/volume-errors.js';
import { EtcdTasks } from './etcd-tasks.js';
import { findLostAddress } from './lost-address.js';
import { openMetricsPort } from './metrics-port.js';
import { PACE, type Pace } from './pace.js';
import { type MetricsText, type Reporter, startReporter } from './reporter.js';
import type { SyslogTask } from './syslog.js';
import { type Task, TaskResults } from './task-results.js';
import { VolumeTasks } from './volume-tasks.js';
import type { BackgroundParts } from './parts.js';
import type { ClusterFacts } from '../../registrator/cluster-metrics.js';

export interface MaintenanceParts extends BackgroundParts {
  readonly probeCluster: () => Promise<ClusterFacts>;
  readonly seenMounts: MountCheck;
  readonly clustering: { close(): Promise<void> };
  readonly syslog: SyslogTask;
  readonly pace?: Pace;
}

/** What the background tasks report, and how to wait for their end. */
export interface Maintenance {
  health(): HealthReport;
  /** Returns the state of the registrator, or null until it runs. */
  registry(): RegistryMessage | null;
  metrics(): Promise<MetricsText>;
  /** Writes the record of this host now. Never rejects, and waits only briefly for etcd. */
  publishNode(): Promise<void>;
  /** Resolves when all tasks have ended after the signal has aborted, and closes shared state. */
  close(): Promise<void>;
}

/** The background tasks, with what the start of the plugin needs from them. */
export interface StartedMaintenance extends Maintenance {
  /** Resolves after the first attempt to start etcd. */
  readonly etcdStart: Promise<undefined>;
  /** Returns true while the heartbeat of this host may have expired. */
  readonly isCutOff: () => boolean;
}

/** In a cluster, etcd may wait for hosts that are down. After this time, `status` says so. */
const CLUSTER_START_MS = 20_000;

/** Starts all repairs and reports, which run until the signal aborts. */
export function startMaintenance(ctx: Ctx, parts: MaintenanceParts): StartedMaintenance {
  const { cluster, host, pace = PACE } = parts;
  const { upkeep } = parts.volumes;
  const results = new TaskResults(ctx);
  const isIdle = () => reporter.isEventStreamConnected() && upkeep.changes.quietMs() > pace.idleAfterMs;
  const etcd = new EtcdTasks({ host, cluster, results, intervals: pace.repairs, isIdle });
  const reporter: Reporter = startReporter(ctx, parts, {
    probeCluster: parts.probeCluster,
    isHealthy: () => Object.keys(problemsOf(parts, results)).length === 0,
    onEtcdRemoved: () => {
      etcd.checkNow();
    },
  });
  const volumes = new VolumeTasks(ctx, parts, { pace, isIdle, results, reporter });
  const loops = awaitAll(ctx, [
    etcd.run(ctx),
    volumes.run(),
    untilDone(ctx, results, { name: 'host', run: (limited) => parts.plugin.hostChecks.require(limited) }),
    checkMounts(ctx, parts, results),
    watchDisks(ctx, parts, reporter),
    serveMetrics(ctx, parts, { results, reporter }),
  ]);
  let isStarting = true;
  const start = parts.cluster.isAlone
    ? etcd.firstAttempt
    : Promise.race([etcd.firstAnswer, sleep(CLUSTER_START_MS, ctx.signal)]);
  // Without the record of this host, `status` would report a problem.
  void start.then(() => reporter.publishNode()).then(() => (isStarting = false));
  return {
    etcdStart: etcd.firstAttempt,
    isCutOff: reporter.isCutOff,
    health: () => ({ ...healthOf(parts, { results, volumes, reporter }), isStarting }),
    registry: () => reporter.registry(),
    metrics: () => reporter.metrics(),
    publishNode: () => reporter.publishNode(),
    async close(): Promise<void> {
      await Promise.all([reporter.close(), parts.services.close()]);
      await Promise.all([loops, parts.clustering.close(), parts.syslog.closed]);
      cluster.liveness.close();
      await cluster.cache.close();
      await cluster.state.close();
    },
  };
}

/** Resolves when the loops have ended. Errors after the signal has aborted do not matter. */
async function awaitAll(ctx: Ctx, loops: readonly Promise<void>[]): Promise<void> {
  await Promise.all(loops).catch((err: unknown) => {
    if (!ctx.signal.aborted)
      ctx.log.error(
        { err },
        'a background task has stopped because of an unexpected error, so the plugin may no longer repair volumes or etcd: restart it (docker plugin disable -f openebs, then docker plugin enable openebs)',
      );
  });
}

/** Repeats the check of whether the engine sees the plugin's mounts, until its result is known. */
async function checkMounts(ctx: Ctx, parts: MaintenanceParts, results: TaskResults): Promise<void> {
  const { engine } = parts.host;
  const { seenMounts, pace = PACE } = parts;
  // `runRecurring` would run the first check too early.
  await sleep(pace.mountCheckMs, ctx.signal);
  await runRecurring(ctx, {
    what: 'check whether the engine sees the mounts',
    every: pace.mountCheckMs,
    isDone: () => seenMounts.isDone(),
    async run() {
      if (await engine.answers(ctx))
        await results.attempt({ name: 'mounts', run: (limited) => seenMounts.run(limited) });
    },
  });
}

/**
 * Tells the other hosts when a disk of this one fails or recovers. The test is a write, so a host without a
 * cluster skips it.
 */
async function watchDisks(ctx: Ctx, parts: MaintenanceParts, reporter: Reporter): Promise<void> {
  const { disks } = parts.core;
  const { isAlone } = parts.cluster;
  const { pace = PACE } = parts;
  if (isAlone) return;
  let reported: string | null = null;
  await runRecurring(ctx, {
    what: 'test the disks',
    every: pace.checks.slowMs,
    async run() {
      await disks.require(ctx).catch(() => undefined);
      const problem = disks.problem();
      if (problem === reported) return;
      if (problem === null) ctx.log.info('the disks of this host work again');
      else ctx.log.error({ problem }, 'a disk of this host fails');
      await reporter.publishNode();
      reported = problem;
    },
  });
}

const RETRY_MS = 15_000;

/** Retries a task until it has succeeded. Until then, this host reports a problem. */
async function untilDone(ctx: Ctx, results: TaskResults, task: Task): Promise<void> {
  let hasSucceeded = false;
  await runRecurring(ctx, {
    what: `run the task "${task.name}"`,
    every: RETRY_MS,
    isDone: () => hasSucceeded,
    async run() {
      hasSucceeded = await results.attempt(task);
    },
  });
}

async function serveMetrics(
  ctx: Ctx,
  { host }: MaintenanceParts,
  { results, reporter }: Pick<Running, 'results' | 'reporter'>,
): Promise<void> {
  const { metricsListen } = host.config;
  if (metricsListen === null) return;
  const task = { name: 'metrics', run: () => openMetricsPort(ctx, metricsListen, () => reporter.metrics()) };
  await untilDone(ctx, results, task);
}

interface Running {
  readonly results: TaskResults;
  readonly volumes: VolumeTasks;
  readonly reporter: Reporter;
}

function healthOf(parts: MaintenanceParts, { results, volumes, reporter }: Running): HealthReport {
  const { cache } = parts.cluster;
  const { engine, identity } = parts.host;
  const problems = problemsOf(parts, results);
  return {
    node: identity.node,
    cluster: identity.cluster,
    healthy: Object.keys(problems).length === 0,
    problems,
    blockedByEtcd: results.blockedByEtcd(),
    recordsComplete: cache.complete,
    cache: cache.fileState,
    repairs: parts.host.repairs.all(),
    orphanedItems: volumes.orphanedItems,
    containers: parts.volumes.waiting.problems(),
    paths: parts.core.pathMounts.problems(),
    image: { current: parts.host.image, state: engine.imageState(), older: volumes.olderRoles },
    observed: reporter.stats(),
  };
}

/**
 * Returns the problems of this host. Another host with the same node ID is one too: this host then rejects
 * all volumes.
 */
function problemsOf(parts: MaintenanceParts, results: TaskResults): Record<string, string> {
  const { host } = parts.cluster.duplicate;
  const lost = findLostAddress({ ...parts.host, ...parts.cluster });
  const disk = parts.core.disks.problem();
  return {
    // A dead disk and a lost address come first, because they cause the other problems.
    ...(disk !== null && { disk }),
    ...(lost !== null && { address: lost }),
    ...results.problems(),
    ...parts.syslog.problems(),
    ...parts.suspensions.problems(),
    ...parts.services.problems(),
    ...(host !== null && { clone: duplicateNodeText(host, parts.host.identity.node) }),
  };
}
