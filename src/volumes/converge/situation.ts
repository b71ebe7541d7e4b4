/** The input of each step of a plan. */
import type { Ctx } from '../../context.js';
import type { ObservedVolume } from './plan.js';
import type { WantedVolume } from './wanted.js';

/** The requested and the observed state from which a step was planned. */
export interface ConvergeSituation {
  readonly options: ConvergeOptions;
  readonly wanted: WantedVolume;
  readonly observed: ObservedVolume;
  /** Path of the block device; null: there is none. */
  readonly device: string | null;
  /** Identifies the backing file that the device uses, if known. */
  readonly openFile: string | undefined;
  /** The device that the plugin's own mount uses; null: not mounted. */
  readonly mountedOn: string | null;
}

/** What the caller of a convergence knows or wants. */
export interface ConvergeOptions {
  /** The mount id that the current mount call has just counted. */
  readonly newMount?: string;
  /**
   * The caller knows that the engine is not stopping: the device may be detached if the engine's API answers.
   */
  readonly detachNow?: boolean;
  /**
   * No caller waits, so a target is started even if direct access does not need it, and an idle one is
   * stopped.
   */
  readonly inBackground?: boolean;
  /** Ends the wait for Ceph of a convergence in the background (`VolumeLocks.urged`). */
  readonly urged?: AbortSignal;
  /**
   * After this signal aborts, no further step begins. Unlike the caller's signal, it lets the current step
   * finish.
   */
  readonly until?: AbortSignal;
}

/** Carries out one step. It can be repeated. */
export type Executor = (ctx: Ctx, situation: ConvergeSituation) => Promise<void>;
