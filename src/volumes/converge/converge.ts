/**
 * Brings one volume on this host to its requested state: observe, plan, execute, and repeat until the plan is
 * empty.
 *
 * INVARIANTS
 * - One convergence per volume at a time: the caller holds the volume's lock.
 * - Every step can be repeated. After a crash, the next driver call, change of the records or timer continues
 *   the work.
 */
import type { Ctx } from '../../context.js';
import { AppError } from '../../errors.js';
import { failPoint } from '../../lib/fail-points.js';
import type { VolumeRecord } from '../../cluster/state/records.js';
import type { VolumeDeps } from '../deps.js';
import { isAt } from '../records/moving.js';
import { activeReplica, storingNode } from '../records/volume.js';
import { restoreAttachment } from '../storing/admissions.js';
import { reclaimVolume } from '../storing/cutover.js';
import { Storing } from '../storing/storing.js';
import { recordLaterDevice } from '../using/fencing.js';
import { Using, chooseAccess } from '../using/using.js';
import { type ConvergeStep, OPTIONAL_STEPS, planSteps } from './plan.js';
import { rejectReplacedFile, rethrowWithPoolProblem } from '../storing/data-problems.js';
import type { ConvergeOptions, ConvergeSituation, Executor } from './situation.js';
import { wantedOf } from './wanted.js';

const MAX_ROUNDS = 20;

/** Runs the steps of storing and of using in the order that plan.ts gives them. */
export class Converger {
  readonly storing: Storing;
  readonly using: Using;
  readonly #deps: VolumeDeps;
  readonly #execute: Readonly<Record<ConvergeStep, Executor>>;

  constructor(deps: VolumeDeps) {
    this.#deps = deps;
    this.storing = new Storing(deps);
    this.using = new Using(deps);
    this.#execute = { ...this.storing.steps, ...this.using.steps };
  }

  /**
   * Executes steps until the volume is in its requested state.
   * @throws what a step throws. Completed steps are not undone: the next convergence continues from there.
   */
  async converge(ctx: Ctx, name: string, options: ConvergeOptions = {}): Promise<void> {
    for (let round = 0; round < MAX_ROUNDS; round++) {
      const situation = await this.#observe(ctx, name, options);
      if (!situation) return;
      const isNew = situation.wanted.volume.status === 'creating';
      if (!isNew && (await this.#repairOrReject(ctx, situation))) continue;
      const steps = planSteps(situation.wanted, situation.observed);
      if (!(await this.#tryAll(ctx, steps, situation))) return;
      // Nobody uses a new volume yet, so a create needs no further round, unless another host has removed it
      // meanwhile.
      if (steps.length === 0 || (isNew && this.#deps.records.isReady(situation.wanted.volume))) return;
    }
    return this.#rejectAsUnstable(name);
  }

  /**
   * Returns true if the records were corrected.
   * @throws if the volume cannot be used now
   */
  async #repairOrReject(ctx: Ctx, situation: ConvergeSituation): Promise<boolean> {
    const { options, observed, wanted, openFile } = situation;
    if (await this.#reclaimFromOtherPool(ctx, situation)) return true;
    if (!observed.target.upToDate && (await restoreAttachment(ctx, this.#deps, wanted))) return true;
    if (await recordLaterDevice(ctx, this.#deps, situation)) return true;
    await this.using.rejectIfCutOff(situation);
    this.using.rejectIfReadOnly(situation);
    if (options.newMount !== undefined && observed.device.present)
      await rejectReplacedFile(this.#deps, wanted.volume, openFile);
    return false;
  }

  /**
   * Corrects records from before a move between two pools of this host. With those records, the target would
   * give up its file.
   */
  async #reclaimFromOtherPool(ctx: Ctx, { wanted, observed }: ConvergeSituation): Promise<boolean> {
    const { volume, isStoredHere } = wanted;
    if (!isStoredHere || observed.hasData || !this.#deps.records.current) return false;
    // In the other states, missing data is normal.
    return reclaimVolume(ctx, this.#deps, volume, activeReplica(volume).state === 'ready' ? 'all' : 'host');
  }

  /**
   * Returns false if the caller wants no more steps, or if an optional step has failed: the volume works
   * without it.
   */
  async #tryAll(ctx: Ctx, steps: readonly ConvergeStep[], situation: ConvergeSituation): Promise<boolean> {
    try {
      await this.#executeAll(ctx, steps, situation);
      return situation.options.until?.aborted !== true;
    } catch (err) {
      const step = steps.find((one) => OPTIONAL_STEPS.has(one));
      if (step === undefined) throw err;
      const what =
        step === 'sleepTarget' || step === 'removeFormerTarget' ? 'stop the VSM' : 'extend the volume';
      ctx.log.info({ volume: situation.wanted.volume.name, err }, `cannot ${what} yet: retrying`);
      return false;
    }
  }

  async #executeAll(ctx: Ctx, steps: readonly ConvergeStep[], situation: ConvergeSituation): Promise<void> {
    const { volume, access } = situation.wanted;
    let { device } = situation;
    for (const step of steps) {
      if (situation.options.until?.aborted === true) return;
      ctx.log.debug({ volume: volume.name, step }, 'step');
      await failPoint(`before ${step}`);
      // The previous step may have changed the records.
      const wanted = wantedOf(this.#deps, volume.name, access) ?? situation.wanted;
      // Another volume has the name now, or the plan is from before a move.
      if (wanted.volume.id !== volume.id || !isAt(activeReplica(wanted.volume), activeReplica(volume)))
        return;
      await this.#run(ctx, step, { ...situation, wanted, device });
      if (step === 'attachDevice') device = (await this.#deps.access.observe(ctx, volume.id)).path;
      await failPoint(`after ${step}`);
    }
  }

  /**
   * A step of using may write to the volume, or wait for its file system, so it ends the pause of a snapshot
   * first.
   */
  async #run(ctx: Ctx, step: ConvergeStep, situation: ConvergeSituation): Promise<void> {
    if (step in this.using.steps) await this.#deps.pauses.giveWay(situation.wanted.volume.name);
    await this.#execute[step](ctx, situation);
  }

  /**
   * Gives up on a volume that never settles. In a full pool, for example, a file system can become read-only
   * again at every mount.
   */
  async #rejectAsUnstable(name: string): Promise<never> {
    const text = `volume ${name} is unstable: the plugin gave up after ${String(MAX_ROUNDS)} attempts to create, mount, unmount or remove it. Check the log of the plugin, then try again`;
    const failure = new AppError('internal', text);
    const volume = this.#deps.records.volume(name);
    if (volume) await rethrowWithPoolProblem(this.#deps, volume, failure);
    throw failure;
  }

  /**
   * Unmounts the volume if its device is stopping.
   * A device stops only after its last mount is gone, and a killed engine does not send the unmount.
   */
  async unmountStoppingDevice(ctx: Ctx, name: string): Promise<void> {
    const situation = await this.#observe(ctx, name, {});
    if (!situation?.observed.device.draining || !situation.observed.mount) return;
    ctx.log.info({ volume: name }, 'unmounting the file system because its device is stopping');
    await this.#run(ctx, 'unmountFileSystem', situation);
  }

  /**
   * A move changes the records of a volume and of its target at once, but the cache gets them from separate
   * watches.
   */
  async #readVolume(ctx: Ctx, name: string): Promise<VolumeRecord | null> {
    const { records } = this.#deps;
    const volume = records.volume(name);
    const target = volume && records.readableTarget(volume.id);
    const isTorn = volume !== null && target !== null && target.node !== storingNode(volume);
    return isTorn && records.current ? records.fetch(ctx, name) : volume;
  }

  /** Collects all that the plans and the steps need to know. Returns null if there is no such volume. */
  async #observe(ctx: Ctx, name: string, options: ConvergeOptions): Promise<ConvergeSituation | null> {
    const volume = await this.#readVolume(ctx, name);
    if (!volume) return null;
    const [stored, used] = await Promise.all([
      this.storing.observe(ctx, volume, options),
      this.using.observe(ctx, volume),
    ]);
    const { device, mount } = used;
    const wanted = wantedOf(this.#deps, name, chooseAccess(this.#deps, volume, device));
    if (!wanted) return null;
    const storage = await this.storing.assess(ctx, wanted, stored, options);
    const use = await this.using.assess(ctx, wanted, used, options);
    return {
      options,
      wanted,
      observed: { ...storage, ...use },
      device: device.path,
      openFile: device.file,
      mountedOn: mount?.device ?? null,
    };
  }
}
