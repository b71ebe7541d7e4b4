/** Repairs etcd and volumes in the background, and reports about this host. No Docker call waits for these tasks. */
import type { RegistryMessage, HealthReport } from '../admin/messages.js';
import { type Ctx, withDeadline } from '../context.js';
import { keepOwnedByRoot } from '../dataplane/directories.js';
import {
  createForgottenWatch,
  findOlderRoles,
  type OlderRole,
  removeLeftoverContainers,
} from '../dataplane/roles/role-checks.js';
import type { RoleContainers } from '../dataplane/roles/role-container.js';
import type { MountCheck } from '../dataplane/mounts/host-mounts.js';
import { AppError } from '../errors.js';
import { InterruptiblePause, sleep, sleepToBeat } from '../lib/sleep.js';
import { type Reporter, type ReporterDeps, recordCluster, startReporter, type Metrics } from './reporter.js';
import { findLostAddress } from './lost-address.js';
import type { Scheduler } from '../scheduler/scheduler.js';
import type { SharedState } from '../startup/shared-state.js';
import { findEtcdError } from '../state/etcd-error.js';
import type { RecordCache } from '../state/record-cache.js';
import type { Liveness } from '../volumes/records/liveness.js';
import type { Trash } from '../volumes/trash/trash.js';
import type { HiddenVolumes } from '../volumes/upkeep/hidden-volumes.js';
import type { RepairLog } from '../volumes/upkeep/repair-log.js';
import type { OrphanedItem } from '../volumes/upkeep/orphaned-items.js';
import type { Upkeep } from '../volumes/upkeep/upkeep.js';
import type { Autogrow } from '../volumes/space/autogrow.js';
import type { VolumeUse } from '../volumes/space/volume-use.js';
import type { WaitingContainers } from '../volumes/waiting/waiting-containers.js';
import type { SyslogTask } from './syslog.js';
import { duplicateNodeText } from '../volumes/volume-errors.js';

/** What the background tasks need. */
export interface MaintenanceDeps extends Omit<ReporterDeps, 'etcdCheck' | 'state' | 'isInUse' | 'isHealthy'> {
  readonly image: string;
  readonly shared: SharedState;
  readonly cache: RecordCache;
  readonly liveness: Liveness;
  readonly upkeep: Upkeep;
  readonly waiting: Pick<WaitingContainers, 'check' | 'hear' | 'problems'>;
  readonly autogrow: Pick<Autogrow, 'check'>;
  readonly use: Pick<VolumeUse, 'measure' | 'all' | 'pools'>;
  readonly trash: Pick<Trash, 'tidy'>;
  readonly hidden: Pick<HiddenVolumes, 'find'>;
  readonly roles: Pick<RoleContainers, 'list' | 'observe' | 'isAsleep' | 'noteForgotten'>;
  readonly repairs: Pick<RepairLog, 'all'>;
  readonly findOrphanedItems: (ctx: Ctx) => Promise<OrphanedItem[]>;
  readonly seenMounts: MountCheck;
  readonly clustering: { close(): Promise<void> };
  readonly syslog: SyslogTask;
  readonly scheduler: Pick<Scheduler, 'check'>;
  readonly pace?: typeof PACE;
}

/** What the background tasks report, and how to wait for their end. */
export interface Maintenance {
  health(): HealthReport;
  /** Returns the state of the registrator, or null until it runs. */
  registry(): RegistryMessage | null;
  metrics(): Promise<Metrics>;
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

const PACE = {
  /** From the end of one repair pass to the start of the next. */
  healMs: 15_000,
  /** A device that stops waits for its last unmount, and a starting or stopping engine waits for the device. */
  unmountStoppingMs: 2000,
  /** Until then, unused attachments stay: a starting engine mounts the volumes of its containers one after the other. */
  settleMs: 20_000,
  /** The first check may restart the plugin: that is safe only after the engine has found its socket, within 3.5 s. */
  seenMs: 6000,
};
/** Long enough to import the image on a slow disk. */
const STEP_TIMEOUT_MS = 180_000;
const FIRST_PAUSE_MS = 200;
/** While nothing happens, only every second measurement is made. */
const MEASURE_MS = 5000;
const FILES_MS = 2000;
/** This check has the same beat as that of the files, so that an idle host does not wake more often. */
const WAITING_MS = FILES_MS;
/** For this many passes after a change, each checks all containers and directories: some findings need a second look. */
const QUIET_PASSES = 3;
/** While nothing changes, only one in this many passes checks everything; with many containers up to the second number. */
const [FEWEST_PASSES, MOST_PASSES] = [4, 20];
const ROLES_PER_PASS = 4;

/** Starts all repairs and reports, which run until the signal aborts. */
export function startMaintenance(ctx: Ctx, deps: MaintenanceDeps): StartedMaintenance {
  const { shared, cache } = deps;
  const health = createHealth(ctx);
  const findings: Findings = { orphanedItems: [], older: [] };
  // Separate loops, so that none waits for another: volumes are repaired from the cache even while etcd is unavailable. The
  // loops run until the signal aborts. Errors after that do not matter.
  const etcdCheck = new InterruptiblePause();
  const etcdStart = Promise.withResolvers<undefined>();
  const loops = Promise.all([
    maintainEtcd(ctx, deps, health.attempt, { early: etcdCheck, passed: etcdStart.resolve }),
    maintainVolumes(ctx, deps, { findings, attempt: health.attempt }),
    checkMounts(ctx, deps, health.attempt),
  ]).catch((err: unknown) => {
    if (!ctx.signal.aborted)
      ctx.log.error(
        { err },
        'a background task has stopped because of an unexpected error, so the plugin may no longer repair volumes or etcd: restart it (docker plugin disable -f openebs, then docker plugin enable openebs)',
      );
  });
  const reporter = startReporter(ctx, {
    ...deps,
    state: shared.state,
    etcdCheck,
    isInUse: () => deps.upkeep.hasMounts(),
    isHealthy: () => hostHealth(health.problems, deps).healthy,
  });
  startTimers(ctx, deps, reporter);
  return {
    etcdStart: etcdStart.promise,
    isCutOff: reporter.isCutOff,
    health: (): HealthReport => ({
      ...hostHealth(health.problems, deps),
      blockedByEtcd: [...health.blockedByEtcd],
      recordsComplete: cache.complete,
      cache: cache.fileState,
      repairs: deps.repairs.all(),
      orphanedItems: findings.orphanedItems,
      containers: deps.waiting.problems(),
      image: { current: deps.image, state: deps.engine.imageState(), older: findings.older },
      observed: reporter.stats(),
    }),
    registry: (): RegistryMessage | null => reporter.registry(),
    metrics: () => reporter.metrics(),
    async close(): Promise<void> {
      await reporter.close();
      await Promise.all([loops, deps.clustering.close(), deps.syslog.closed]);
      deps.liveness.close();
      await cache.close();
      await shared.state.close();
    },
  };
}

/** Starts the regular checks of the volumes, which end when the signal aborts. */
function startTimers(
  ctx: Ctx,
  { autogrow, upkeep, use, waiting, pace = PACE }: MaintenanceDeps,
  reporter: Reporter,
): void {
  const isHostQuiet = () => isQuiet({ upkeep, pace });
  void every(ctx, pace.unmountStoppingMs, async () => {
    // Without Docker's events, anything may have happened.
    if (!reporter.hearsEvents()) upkeep.changes.noteAll();
    if (!isHostQuiet()) await upkeep.unmountStoppingDevices(ctx);
  });
  let measures = 0;
  void every(ctx, MEASURE_MS, async () => {
    if (isHostQuiet() && ++measures % 2 === 1) return;
    for (const name of await use.measure(ctx)) upkeep.changes.note(name);
    // A mount on another host names the problem if it knows it before its time is over.
    if (!isHostQuiet()) reporter.reportVolumes();
    for (const name of await autogrow.check(ctx)) upkeep.followGrowth(name);
  });
  void every(ctx, FILES_MS, () => upkeep.checkDataFiles(ctx, isHostQuiet()));
  void every(ctx, WAITING_MS, () => waiting.check(ctx));
}

/** Starts a check at each beat. It does not wait for a check, which may wait for one disk, while the next check finds a problem of another one. */
async function every(ctx: Ctx, pauseMs: number, check: () => Promise<void>): Promise<void> {
  for (;;) {
    await sleepToBeat(pauseMs, ctx.signal);
    if (ctx.signal.aborted) return;
    check().catch((err: unknown) => {
      ctx.log.warn({ err }, 'a regular check of the volumes has failed: repeating it');
    });
  }
}

/** Reports another host with the same node ID as a problem too: this host then rejects all volumes. */
function hostHealth(
  found: ReadonlyMap<string, string>,
  deps: MaintenanceDeps,
): Pick<HealthReport, 'node' | 'cluster' | 'healthy' | 'problems'> {
  const { node, cluster } = deps.identity;
  const { host } = deps.duplicate;
  const clone = host === null ? {} : { clone: duplicateNodeText(host, node) };
  const lost = findLostAddress(deps);
  // A lost address comes first, because it causes the other problems.
  const problems = {
    ...(lost !== null && { address: lost }),
    ...Object.fromEntries(found),
    ...deps.syslog.problems(),
    ...clone,
  };
  return { node, cluster, healthy: Object.keys(problems).length === 0, problems };
}

type Step = readonly [what: string, operation: (limited: Ctx) => Promise<void>];
/** Runs a step, and returns true if it has succeeded. Never rejects. */
type Attempt = (...step: Step) => Promise<boolean>;

/** Remembers each failed operation until it succeeds. Logs each new reason once. */
function createHealth(ctx: Ctx) {
  const problems = new Map<string, string>();
  const blockedByEtcd = new Set<string>();
  return {
    problems,
    blockedByEtcd,
    attempt: async (...[what, operation]: Step): Promise<boolean> => {
      try {
        await operation(withDeadline(ctx, STEP_TIMEOUT_MS));
        problems.delete(what);
        blockedByEtcd.delete(what);
        return true;
      } catch (err) {
        const problem = AppError.from(err).message;
        if (problems.get(what) !== problem && !ctx.signal.aborted)
          ctx.log.warn({ err, what }, 'a maintenance task failed; retrying');
        problems.set(what, problem);
        if (findEtcdError(err)) blockedByEtcd.add(what);
        else blockedByEtcd.delete(what);
        return false;
      }
    },
  };
}

async function maintainEtcd(
  ctx: Ctx,
  deps: MaintenanceDeps,
  attempt: Attempt,
  { early, passed }: { readonly early: InterruptiblePause; readonly passed: (none: undefined) => void },
): Promise<void> {
  const { engine, shared, identity, pace = PACE } = deps;
  const steps: readonly Step[] = [
    ['image', (limited) => engine.ensureImage(limited)],
    ['etcd', (limited) => shared.ensureAvailable(limited)],
    ['cluster', (limited) => recordCluster(limited, shared.state, identity)],
    ['old images', (limited) => engine.removeOlderImages(limited)],
  ];
  let pauseMs = FIRST_PAUSE_MS;
  while (!ctx.signal.aborted) {
    let isHealthy = true;
    for (const [what, step] of steps) {
      isHealthy &&= await attempt(what, step);
      if (what === 'etcd') passed(undefined);
    }
    pauseMs = isHealthy ? pace.healMs : Math.min(pauseMs * 2, pace.healMs);
    // If etcd's container cannot start, each attempt replaces the container. The removal event must not end the pause, or the
    // next attempt would follow at once.
    await (isHealthy ? pauseWhileQuiet(ctx, deps, early) : sleep(pauseMs, ctx.signal));
  }
}

async function pauseWhileQuiet(ctx: Ctx, deps: MaintenanceDeps, early: InterruptiblePause): Promise<void> {
  const { pace = PACE } = deps;
  for (let pass = 0; pass < FEWEST_PASSES; pass++)
    if ((await early.sleep(pace.healMs, ctx.signal)) || !isQuiet(deps)) return;
}

function isQuiet({ upkeep, pace = PACE }: Pick<MaintenanceDeps, 'upkeep' | 'pace'>): boolean {
  return upkeep.changes.quietMs() > QUIET_PASSES * pace.healMs;
}

async function checkMounts(ctx: Ctx, deps: MaintenanceDeps, attempt: Attempt): Promise<void> {
  const { engine, seenMounts, pace = PACE } = deps;
  while (!ctx.signal.aborted && !seenMounts.isDone()) {
    await sleep(pace.seenMs, ctx.signal);
    if (await engine.answers(ctx)) await attempt('mounts', (limited) => seenMounts.run(limited));
  }
}

interface Findings {
  orphanedItems: readonly OrphanedItem[];
  /** Containers that still use the image of another version of the plugin, because their volumes are in use. */
  older: readonly OlderRole[];
}

async function maintainVolumes(
  ctx: Ctx,
  deps: MaintenanceDeps,
  { findings, attempt }: { readonly findings: Findings; readonly attempt: Attempt },
): Promise<void> {
  const { image, pace = PACE, cache, roles, upkeep } = deps;
  const noteForgotten = (names: readonly string[]) => {
    roles.noteForgotten(names);
    if (names.length > 0) upkeep.changes.noteAll();
  };
  /** A rare step is skipped in most passes of a quiet host, because an event tells when it has something to do. */
  const steps: readonly (readonly [...Step, isRare?: true])[] = [
    ['owners', (limited) => keepOwnedByRoot(limited, deps.paths), true],
    ['containers', createForgottenWatch({ ...deps, roles: { ...roles, noteForgotten } }), true],
    ['volumes', () => upkeep.reconcile(ctx, 'changed')],
    ['keeper', (limited) => upkeep.maintainKeeper(limited), true],
    ['hidden', (limited) => deps.hidden.find(limited), true],
    ['trash', (limited) => deps.trash.tidy(limited), true],
    ['orphanedItems', (limited) => updateOrphanedItems(limited, deps, findings), true],
    ['leftovers', (limited) => removeLeftoverContainers(limited, deps.engine, deps.paths), true],
    ['older', async (limited) => void (findings.older = await findOlderRoles(limited, roles, image)), true],
    ['scheduler', (limited) => deps.scheduler.check(limited)],
  ];
  let hasEngineStarted = false;
  upkeep.follow(ctx, () => hasEngineStarted);
  void cache.synced.then(() => upkeep.reconcile(ctx, 'urgent')).catch(() => undefined);
  await sleep(pace.settleMs, ctx.signal);
  hasEngineStarted = true;
  for (let skipped = 0; !ctx.signal.aborted;) {
    const count = (await roles.list().catch(() => [])).length;
    const passes = Math.min(MOST_PASSES, Math.max(FEWEST_PASSES, count / ROLES_PER_PASS));
    skipped = isQuiet(deps) && skipped + 1 < passes ? skipped + 1 : 0;
    for (const [what, step, isRare] of steps) {
      // A failure counts as a change, so that the next pass retries.
      if (!(isRare && skipped > 0) && !(await attempt(what, step))) upkeep.changes.note();
    }
    await sleep(pace.healMs, ctx.signal);
  }
}

async function updateOrphanedItems(ctx: Ctx, deps: MaintenanceDeps, findings: Findings): Promise<void> {
  // Until the cache is synchronized, etcd may have records that the cache does not know.
  if (!deps.cache.current) return;
  const known = new Set(findings.orphanedItems.map(({ what }) => what));
  findings.orphanedItems = await deps.findOrphanedItems(ctx);
  for (const item of findings.orphanedItems) {
    if (!known.has(item.what))
      ctx.log.warn({ ...item }, 'found data or a container that has no volume record');
  }
}
