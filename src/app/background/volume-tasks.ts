/**
 * The regular tasks for the volumes of this host. They work from the record cache, so they continue while
 * etcd is unavailable.
 */
import type { Ctx } from '../../context.js';
import { keepOwnedByRoot } from '../../dataplane/directories.js';
import {
  createForgottenWatch,
  findOlderRoles,
  type OlderRole,
  removeLeftoverContainers,
} from '../../dataplane/roles/role-checks.js';
import { isBusy, isOverloaded, yieldToUrgentCalls } from '../../lib/overload.js';
import { type Intervals, runRecurring } from '../../lib/recurring.js';
import { sleep } from '../../lib/sleep.js';
import type { OrphanedItem } from '../../volumes/upkeep/orphaned-items.js';
import type { Pace } from './pace.js';
import type { Reporter } from './reporter.js';
import type { Task, TaskResults } from './task-results.js';
import type { ServiceTask } from '../../services/service.js';
import type { BackgroundParts } from './parts.js';

export interface VolumeTasksOptions {
  readonly pace: Pace;
  readonly isIdle: () => boolean;
  readonly results: TaskResults;
  readonly reporter: Reporter;
}

const never = () => false;

/** Runs the checks, repairs and searches, and keeps what the searches have found. */
export class VolumeTasks {
  /** Data and containers that belong to no volume. */
  orphanedItems: readonly OrphanedItem[] = [];
  /**
   * Containers that still use the image of another version of the plugin, because their volumes are in use.
   */
  olderRoles: readonly OlderRole[] = [];
  readonly #ctx: Ctx;
  readonly #parts: BackgroundParts;
  readonly #options: VolumeTasksOptions;

  constructor(ctx: Ctx, parts: BackgroundParts, options: VolumeTasksOptions) {
    this.#ctx = ctx;
    this.#parts = parts;
    this.#options = options;
  }

  /** Runs until the signal aborts. */
  async run(): Promise<void> {
    const ctx = this.#ctx;
    const { cache } = this.#parts.cluster;
    const { upkeep } = this.#parts.volumes;
    const { isIdle, pace } = this.#options;
    let hasEngineStarted = false;
    upkeep.follow(ctx, () => hasEngineStarted);
    void cache.synced.then(() => upkeep.reconcile(ctx, 'urgent')).catch(() => undefined);
    this.#startChecks();
    await sleep(pace.engineStartMs, ctx.signal);
    hasEngineStarted = true;
    // Each volume has a time limit of its own.
    const retryVolumes = { name: 'volumes', run: () => upkeep.reconcile(ctx, 'changed') };
    await Promise.all([
      this.#repeat(pace.repairs, never, this.#retries()),
      this.#repeat(pace.repairs, isIdle, this.#repairs()),
      this.#repeat(pace.repairs, isIdle, this.#sharedRepairs()),
      // These visit each volume, and no mount needs them.
      this.#repeat(pace.repairs, never, [retryVolumes], { canWait: true }),
      this.#untilEngineAnswers().then(() =>
        this.#repeat(pace.searches, () => isIdle() || isBusy(), this.#searches(), { canWait: true }),
      ),
    ]);
  }

  #startChecks(): void {
    const ctx = this.#ctx;
    const { upkeep, waiting } = this.#parts.volumes;
    const { isIdle, pace } = this.#options;
    // Writes from another host do not count as a change on this one, so check for served volumes too.
    const isUnused = () => isIdle() && !upkeep.isServing();
    this.#startCheck(pace.checks, isIdle, () => this.#checkDevices());
    // These two visit each volume.
    const canFilesWait = () => isUnused() || isBusy();
    const canMeasurementsWait = () => isIdle() || isOverloaded();
    this.#startCheck(pace.checks, canFilesWait, () => upkeep.checkBackingFiles(ctx));
    this.#startCheck(pace.measurements, canMeasurementsWait, () => this.#measure());
    // This check answers from memory while no container waits.
    this.#startCheck(pace.checks, never, () => waiting.check(ctx));
  }

  async #checkDevices(): Promise<void> {
    const { upkeep } = this.#parts.volumes;
    // Without Docker's events, changes can be missed, so treat everything as changed.
    if (!this.#options.reporter.isEventStreamConnected()) upkeep.changes.noteAll();
    await upkeep.unmountStoppingDevices(this.#ctx);
  }

  async #measure(): Promise<void> {
    const { autogrow, upkeep } = this.#parts.volumes;
    const { use } = this.#parts.core;
    const { isIdle, reporter } = this.#options;
    for (const name of await use.measure(this.#ctx)) upkeep.noteActivity(this.#ctx, name);
    // Report early, so that a mount on another host can name the problem before it times out.
    if (!isIdle()) reporter.reportVolumes();
    for (const name of await autogrow.check(this.#ctx)) upkeep.followGrowth(name);
  }

  /**
   * These tasks keep the fast interval on an idle host, because a failed step or a hung container causes no
   * event.
   */
  #retries(): Task[] {
    const { scheduler } = this.#parts.core;
    return [
      { name: 'lostHosts', run: (ctx) => this.#takeOverFromLostHosts(ctx) },
      { name: 'scheduler', run: (ctx) => scheduler.check(ctx) },
    ];
  }

  async #takeOverFromLostHosts(ctx: Ctx): Promise<void> {
    const { takeOverFromLostHosts } = this.#parts;
    const { upkeep } = this.#parts.volumes;
    for (const name of await takeOverFromLostHosts(ctx)) upkeep.changes.note(name);
  }

  /** These have a loop of their own, because they wait for a shared pool that is down. */
  #sharedRepairs(): Task[] {
    const { records, trash } = this.#parts.core;
    const hasSharedPools = () => records.cephPools.all().length > 0;
    return [
      { name: 'trash', run: (ctx) => (hasSharedPools() ? trash.tidy(ctx) : Promise.resolve()) },
      { name: 'cephKeys', run: (ctx) => this.#parts.volumes.cephPools.replaceAdminKeys(ctx) },
    ];
  }

  #repairs(): Task[] {
    const { ceph, poolService, upkeep } = this.#parts.volumes;
    const { adoption, describer } = this.#parts.volumes.deps;
    const { trash } = this.#parts.core;
    return [
      { name: 'pools', run: (ctx) => poolService.maintain(ctx) },
      { name: 'adoption', run: (ctx) => describer.check(ctx).then(() => adoption.search(ctx)) },
      { name: 'keeper', run: (ctx) => upkeep.maintainKeeper(ctx) },
      { name: 'ceph', run: (ctx) => ceph.maintain(ctx) },
      { name: 'trash', run: (ctx) => trash.tidy(ctx, 'host') },
      ...this.#ofServices('repairs'),
    ];
  }

  #searches(): Task[] {
    const { engine, paths, roles } = this.#parts.host;
    const { hidden } = this.#parts.core;
    const { upkeep } = this.#parts.volumes;
    const findForgotten = createForgottenWatch({
      engine,
      roles: {
        list: () => roles.list(),
        observe: (ctx, name) => roles.observe(ctx, name),
        noteForgotten(names) {
          roles.noteForgotten(names);
          if (names.length > 0) upkeep.changes.noteAll();
        },
      },
    });
    return [
      { name: 'owners', run: (ctx) => keepOwnedByRoot(ctx, paths) },
      { name: 'containers', run: findForgotten },
      { name: 'hidden', run: (ctx) => hidden.find(ctx) },
      ...this.#ofServices('searches'),
      { name: 'orphanedItems', run: (ctx) => this.#findOrphanedItems(ctx) },
      { name: 'leftovers', run: (ctx) => removeLeftoverContainers(ctx, engine, paths) },
      { name: 'older', run: (ctx) => this.#findOlderRoles(ctx) },
    ];
  }

  #ofServices(pace: ServiceTask['pace']): Task[] {
    return this.#parts.services.tasks.filter((task) => task.pace === pace);
  }

  async #findOrphanedItems(ctx: Ctx): Promise<void> {
    // Until the cache is synchronized, etcd may have records that the cache does not know.
    if (!this.#parts.cluster.cache.current) return;
    const known = new Set(this.orphanedItems.map(({ what }) => what));
    this.orphanedItems = await this.#parts.volumes.findOrphanedItems(ctx);
    for (const item of this.orphanedItems.filter(({ what }) => !known.has(what)))
      ctx.log.warn(item, 'found data or a container that has no volume record');
  }

  async #findOlderRoles(ctx: Ctx): Promise<void> {
    const { engine, image, roles } = this.#parts.host;
    this.olderRoles = await findOlderRoles(ctx, roles, image, engine.cephImage.reference);
  }

  /** Runs the tasks one after the other, now and whenever they are due. */
  #repeat(
    every: Intervals,
    isIdle: () => boolean,
    tasks: readonly Task[],
    { canWait = false } = {},
  ): Promise<void> {
    let hasFailed = false;
    const run = async () => {
      hasFailed = false;
      for (const task of tasks) {
        if (canWait) await yieldToUrgentCalls(this.#ctx.signal);
        if (await this.#options.results.attempt(task)) continue;
        // A failure counts as a change, so that the retry comes after the fast interval.
        this.#parts.volumes.upkeep.changes.note();
        hasFailed = true;
      }
    };
    const isSlow = () => isIdle() || (canWait && isOverloaded() && !hasFailed);
    return runRecurring(this.#ctx, { what: 'maintain the volumes', every, isIdle: isSlow, run });
  }

  /** A slow boot is no failure of the searches, and the stream of events reports an engine that is silent. */
  async #untilEngineAnswers(): Promise<void> {
    const ctx = this.#ctx;
    while (!ctx.signal.aborted && !(await this.#parts.host.engine.answers(ctx)))
      await sleep(this.#options.pace.checks.fastMs, ctx.signal);
  }

  /**
   * Starts each check on time, even if the last one still waits for a disk: it may find a problem on another
   * disk.
   */
  #startCheck(every: Intervals, isIdle: () => boolean, run: () => Promise<void>): void {
    const what = 'check the volumes';
    void runRecurring(this.#ctx, { what, every, isIdle, waitsFirst: true, overlaps: true, run });
  }
}
