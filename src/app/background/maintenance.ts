/**
 * Starts the background work: repairs of etcd and of volumes, and reports about this host. No Docker call
 * waits for it.
 */
import type { RegistryMessage, HealthReport } from '../../admin/messages.js';
import type { Ctx } from '../../context.js';
import type { MountCheck } from '../../dataplane/mounts/mount-check.js';
import { runRecurring } from '../../lib/recurring.js';
import { sleep } from '../../lib/sleep.js';
import type { HostChecks } from '../startup/host-checks.js';
import type { RepairLog } from '../../volumes/upkeep/repair-log.js';
import { duplicateNodeText } from '../../volumes/volume-errors.js';
import { EtcdTasks } from './etcd-tasks.js';
import { findLostAddress } from './lost-address.js';
import { openMetricsPort } from './metrics-port.js';
import { PACE, type Pace } from './pace.js';
import { type MetricsText, type Reporter, type ReporterDeps, startReporter } from './reporter.js';
import type { Suspensions } from '../../operations/suspension/suspensions.js';
import type { SyslogTask } from './syslog.js';
import { type Task, TaskResults } from './task-results.js';
import { VolumeTasks, type VolumeTasksDeps } from './volume-tasks.js';

export interface MaintenanceDeps extends ReporterDeps, VolumeTasksDeps {
  readonly repairs: RepairLog;
  readonly seenMounts: MountCheck;
  readonly hostChecks: HostChecks;
  readonly clustering: { close(): Promise<void> };
  readonly syslog: SyslogTask;
  readonly suspensions: Pick<Suspensions, 'problems'>;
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

/** Starts all repairs and reports, which run until the signal aborts. */
export function startMaintenance(ctx: Ctx, deps: MaintenanceDeps): StartedMaintenance {
  const { cache, engine, identity, pace = PACE, shared, upkeep } = deps;
  const results = new TaskResults(ctx);
  const isIdle = () => reporter.isEventStreamConnected() && upkeep.changes.quietMs() > pace.idleAfterMs;
  const etcd = new EtcdTasks({ engine, shared, identity, results, intervals: pace.repairs, isIdle });
  const reporter: Reporter = startReporter(ctx, deps, {
    isHealthy: () => Object.keys(problemsOf(deps, results)).length === 0,
    onEtcdRemoved: () => {
      etcd.checkNow();
    },
  });
  const volumes = new VolumeTasks(ctx, deps, { pace, isIdle, results, reporter });
  const loops = awaitAll(ctx, [
    etcd.run(ctx),
    volumes.run(),
    untilDone(ctx, results, { name: 'host', run: (limited) => deps.hostChecks.require(limited) }),
    checkMounts(ctx, deps, results),
    watchDisks(ctx, deps, reporter),
    serveMetrics(ctx, deps, { results, reporter }),
  ]);
  let isStarting = deps.isAlone;
  // Without the record of this host, `status` would report a problem.
  if (isStarting) void etcd.firstAttempt.then(() => reporter.publishNode()).then(() => (isStarting = false));
  return {
    etcdStart: etcd.firstAttempt,
    isCutOff: reporter.isCutOff,
    health: () => ({ ...healthOf(deps, { results, volumes, reporter }), isStarting }),
    registry: () => reporter.registry(),
    metrics: () => reporter.metrics(),
    publishNode: () => reporter.publishNode(),
    async close(): Promise<void> {
      await Promise.all([reporter.close(), deps.services.close()]);
      await Promise.all([loops, deps.clustering.close(), deps.syslog.closed]);
      deps.liveness.close();
      await cache.close();
      await shared.state.close();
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
async function checkMounts(ctx: Ctx, deps: MaintenanceDeps, results: TaskResults): Promise<void> {
  const { engine, seenMounts, pace = PACE } = deps;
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
async function watchDisks(ctx: Ctx, deps: MaintenanceDeps, reporter: Reporter): Promise<void> {
  const { disks, isAlone, pace = PACE } = deps;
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
  { config: { metricsListen } }: MaintenanceDeps,
  { results, reporter }: Pick<Running, 'results' | 'reporter'>,
): Promise<void> {
  if (metricsListen === null) return;
  const task = { name: 'metrics', run: () => openMetricsPort(ctx, metricsListen, () => reporter.metrics()) };
  await untilDone(ctx, results, task);
}

interface Running {
  readonly results: TaskResults;
  readonly volumes: VolumeTasks;
  readonly reporter: Reporter;
}

function healthOf(deps: MaintenanceDeps, { results, volumes, reporter }: Running): HealthReport {
  const { cache, engine, identity } = deps;
  const problems = problemsOf(deps, results);
  return {
    node: identity.node,
    cluster: identity.cluster,
    healthy: Object.keys(problems).length === 0,
    problems,
    blockedByEtcd: results.blockedByEtcd(),
    recordsComplete: cache.complete,
    cache: cache.fileState,
    repairs: deps.repairs.all(),
    orphanedItems: volumes.orphanedItems,
    containers: deps.waiting.problems(),
    image: { current: deps.image, state: engine.imageState(), older: volumes.olderRoles },
    observed: reporter.stats(),
  };
}

/**
 * Returns the problems of this host. Another host with the same node ID is one too: this host then rejects
 * all volumes.
 */
function problemsOf(deps: MaintenanceDeps, results: TaskResults): Record<string, string> {
  const { host } = deps.duplicate;
  const lost = findLostAddress(deps);
  const disk = deps.disks.problem();
  return {
    // A dead disk and a lost address come first, because they cause the other problems.
    ...(disk !== null && { disk }),
    ...(lost !== null && { address: lost }),
    ...results.problems(),
    ...deps.syslog.problems(),
    ...deps.suspensions.problems(),
    ...deps.services.problems(),
    ...(host !== null && { clone: duplicateNodeText(host, deps.identity.node) }),
  };
}
