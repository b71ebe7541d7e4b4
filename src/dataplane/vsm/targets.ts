/** The contract of the targets of this host. container-targets.ts implements it. */
import type { Ctx } from '../../context.js';
import type { RoleObservation } from '../roles/role-directory.js';
import type { Replica, ReplicaKey } from '../pools/pool.js';

/**
 * The only initiator that may log in to a target, and its CHAP account. Each attachment of the volume has its
 * own account.
 */
export interface Admission {
  readonly initiatorIqn: string;
  readonly chapUser: string;
  readonly chapSecret: string;
  readonly epoch: number;
  /** The only IP address from which the target accepts the initiator; undefined if it accepts any address. */
  readonly onlyFrom?: string | undefined;
}

/** One VSM (virtual storage machine): a container in which tgtd serves one volume's backing file. */
export interface TargetSpec extends Replica {
  /** Name of the volume. */
  readonly volume: string;
  readonly iqn: string;
  readonly address: string;
  readonly port: number;
  readonly admit: Admission | null;
  /**
   * The host that stores the volume uses the backing file directly (direct-access.ts), so tgtd does not run.
   */
  readonly isDirect: boolean;
  /**
   * The initiator runs on the host that stores the volume. A power failure stops both, so the target need not
   * reject the initiator's account afterwards (Target.pm).
   */
  readonly isLocal: boolean;
}

/** The targets of this host. Each serves one replica of a file pool to the initiator of its attachment. */
export interface Targets {
  /** Returns the IDs of their volumes. Works without the engine, and without the pools. */
  list(): Promise<string[]>;
  /** Returns the state of a replica's target. Works without the engine. */
  observe(ctx: Ctx, replica: ReplicaKey): Promise<TargetObservation>;
  /**
   * Returns the initiator that the target admits, even if the target does not run. Null: none.
   * @throws `internal` if its files are unreadable: somebody may have written to the volume then
   */
  readAdmission(volumeId: string): Promise<Admission | null>;
  /**
   * True if the target already serves this spec. For a direct spec, and with `mayRest`, its container need
   * not run.
   */
  matches(spec: TargetSpec, observed: TargetObservation, mayRest?: boolean): boolean;
  /**
   * True if this host uses the backing file directly, so the target does not use it (`isDirect` in the spec).
   */
  isReleased(observed: TargetObservation): boolean;
  canRecreate(observed: TargetObservation): CanRecreate;
  /**
   * Starts or changes the target so that it serves exactly this spec.
   * @throws PortTakenError; what `Pool.verify` throws if the initiator is new: then the target admits nobody
   */
  ensure(ctx: Ctx, spec: TargetSpec): Promise<void>;
  /**
   * For a spec that serves no initiator: saves it, and starts nothing. With `isDirect`, a running target
   * closes the backing file. Works without the engine.
   */
  release(ctx: Ctx, spec: TargetSpec): Promise<void>;
  /**
   * Ends the writes of the admitted initiator, and rejects its account for good. Works without the engine and
   * without etcd.
   */
  cutOff(ctx: Ctx, spec: TargetSpec): Promise<void>;
  /** Like `ensure`, but in a new container of this plugin's image. */
  recreate(ctx: Ctx, spec: TargetSpec): Promise<void>;
  /** Stops a target that admits no initiator, until the next `ensure`. Idempotent. */
  sleep(ctx: Ctx, spec: TargetSpec): Promise<void>;
  /**
   * Removes the container and its spec. Idempotent.
   * @throws `unavailable` if the disk of `pool` does not answer: no container that writes to it can be
   * removed then
   */
  remove(ctx: Ctx, volumeId: string, pool?: string): Promise<void>;
  /** Starts the keeper unless it runs. Call it before this host stores a new replica. */
  startKeeper(ctx: Ctx): Promise<void>;
  /**
   * Repairs the keeper (keeper.ts).
   * @throws if it does not start
   */
  maintainKeeper(ctx: Ctx): Promise<void>;
}

/** What a target does now, and what it has done before. */
export interface TargetObservation extends RoleObservation {
  /** Size of the backing file; null if it is missing. */
  readonly backingBytes: number | null;
  /**
   * The target sees another backing file than the plugin: since it started, the volume's directory or its
   * disk was replaced.
   */
  readonly hasOtherFile?: boolean;
  /** Identifies the backing file while an initiator writes to it through its second name. */
  readonly linkedFile?: string | undefined;
  /**
   * CHAP account that must not write any more, because this host may have lost writes made with it
   * (Target.pm), or because somebody has mounted, replaced or overwritten the backing file. Null if none.
   */
  readonly lostAccount: string | null;
  /** CHAP account that the target admitted last; empty if there was none, null if that is unknown. */
  readonly lastAccount: string | null;
  /**
   * partly: it was put to sleep, but it runs, or its container is not yet the one that this plugin would
   * start.
   */
  readonly asleep: 'no' | 'partly' | 'yes';
}

/** When a target's container may be recreated. That interrupts its volume for about a second. */
export type CanRecreate = 'no' | 'when unused' | 'at once';
