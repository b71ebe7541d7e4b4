/**
 * The contract of long work on volumes. An operation is a record in shared state and a list of steps;
 * runner.ts runs one step at a time, continues after a crash, and cancels. To add a kind of operation, see
 * README.md in this folder.
 */
import { z } from 'zod';
import type { Ctx } from '../context.js';
import type { AppError } from '../errors.js';
import type { Backoff } from '../lib/retry.js';
import type { Parent } from '../cluster/state/operation-record.js';
import type { OperationRecord, Reservation } from '../cluster/state/records.js';
import type { VolumeKey } from '../volumes/records/known-volumes.js';
import type { OperationContainers } from './suspension/operation-containers.js';

/** What it takes to read the records of one kind. */
export interface KindShapes<Parameters = unknown, Checkpoint = unknown> {
  /** A noun that users read, such as `resize`. */
  readonly name: string;
  /** Checks the parameters, which are stored as JSON. For secrets, see `recordedParameters`. */
  readonly parameters: z.ZodType<Parameters>;
  /**
   * Checks what the steps save. It is an object that starts empty, so each field is optional or has a
   * default.
   */
  readonly checkpoint?: z.ZodType<Checkpoint>;
}

/** Defines one kind of operation: its parameters and its steps. */
export interface OperationKind<Parameters = unknown, Checkpoint = unknown> extends KindShapes<
  Parameters,
  Checkpoint
> {
  /**
   * Any host may ask for it. That is safe only if its parameters and its checkpoint name nothing but objects
   * of the cluster, such as volumes: no path, image, command or container of its host. Without this, only the
   * host that has begun it runs it (local-requests.ts).
   */
  readonly isForAnyHost?: boolean;
  /**
   * Returns what the record has instead of parameters that can be large or secret. The steps still get all
   * of them, from the file of their host. Not for a kind that `isForAnyHost`.
   */
  recordedParameters?(parameters: Parameters): unknown;
  /** It waits while another operation has one of its volumes. Otherwise it is refused then. */
  readonly queuesWhenBusy?: boolean;
  /** Its steps call `reserve` and `release`, because it needs its volumes only for a part of its time. */
  readonly reservesItself?: boolean;
  /**
   * Set it only if the kind replaces no data. If its host is lost, another host then cancels it for volumes
   * in shared pools. `undo` runs when its host returns.
   */
  readonly endsWithItsHost?: boolean;
  /** For `endsWithItsHost`: the volume that it is about, if it does not reserve that. */
  unreservedVolume?(parameters: Parameters): VolumeKey;
  /** Its `undo` starts while the canceled children still clean up, and calls `children.awaitEnd` itself. */
  readonly awaitsChildrenItself?: boolean;
  readonly steps: readonly OperationStep<Parameters, Checkpoint>[];
  /**
   * Removes what the steps have left, after a failure or a cancellation. It can be repeated. The runner first
   * cancels the children, and waits for their end.
   */
  undo?(ctx: Ctx, operation: RunningOperation<Parameters, Checkpoint>): Promise<void>;
  /**
   * Which errors of `undo` are retried, without a limit. After any other, the operation ends with a remark.
   */
  readonly undoRetry?: Pick<Retry<Parameters, Checkpoint>, 'on'>;
}

/**
 * Says when the runner repeats a step that has failed. By default: after each temporary error, without a
 * limit.
 */
export interface Retry<Parameters = unknown, Checkpoint = unknown> {
  /** Replaces `isTemporary`. Any other error fails the operation. */
  on?(error: AppError, operation: RunningOperation<Parameters, Checkpoint>): boolean | Promise<boolean>;
  /** The maximum number of attempts. An attempt that a crash has ended counts too. */
  readonly attempts?: number;
  /**
   * The step fails when its attempts have been failing for this long. The time starts over when an attempt
   * gets further than all before it, and when the plugin restarts.
   */
  readonly forMs?: number;
  /** Returns false if `forMs` does not apply to this failure, because it would not be safe to give up. */
  mayGiveUp?(error: AppError, operation: RunningOperation<Parameters, Checkpoint>): boolean;
  /** Returns what users read when a limit is reached, in place of the last error. */
  describeGivingUp?(error: AppError, operation: RunningOperation<Parameters, Checkpoint>): string;
  /** The pauses between the attempts, if they are not the usual ones. */
  readonly backoff?: Backoff;
}

/** For a step that must eventually succeed, whatever the error. */
export const RETRY_ALWAYS: Pick<Retry, 'on'> = { on: () => true };
export const RETRY_NEVER: Pick<Retry, 'on'> = { on: () => false };

/** One step of an operation. The runner repeats it after a crash. */
export interface OperationStep<Parameters, Checkpoint = unknown> {
  /**
   * Tells users what happens, such as `growing the file system`. It also identifies the step after a restart.
   */
  readonly name: string;
  /** From this step on, the operation cannot be canceled. */
  readonly isPointOfNoReturn?: boolean;
  /**
   * Returns the node that continues the operation from this step on, also its `undo`. Without it, the host
   * stays the same.
   */
  runsOn?(operation: RunningOperation<Parameters, Checkpoint>): string;
  readonly retry?: Retry<Parameters, Checkpoint>;
  /**
   * Does the work. After a crash it runs again, so it must find out what is left to do. It must end soon
   * after `ctx.signal` has aborted.
   */
  run(ctx: Ctx, operation: RunningOperation<Parameters, Checkpoint>): Promise<void>;
}

/** What a step can use. */
export interface RunningOperation<Parameters, Checkpoint = unknown> {
  readonly id: string;
  readonly parameters: Parameters;
  /** The volumes that the operation has reserved. */
  readonly volumes: readonly VolumeKey[];
  /** For `undo`: why the operation has failed. Null if it was canceled. */
  readonly failure: string | null;
  /** Undefined unless another operation has begun this one. */
  readonly parent: Parent | undefined;
  readonly children: Children;
  /** Stops containers. They are restarted however the operation ends. */
  readonly containers: OperationContainers;
  /**
   * Waits until the parent is in the step that it has named. Returns at once if there is none.
   * @throws `conflict` if the parent ends before
   */
  awaitParent(ctx: Ctx): Promise<void>;
  /**
   * Returns any other operation when it has ended. Cancels one whose host was removed, which would never end.
   */
  awaitOther(ctx: Ctx, id: string, onChange?: OnChange): Promise<OperationRecord>;
  /** For `undo`: true if the step with this name has begun, whether or not it has ended. */
  hasReached(step: string): boolean;
  /** True if the `attempts` of the current step allow no further one. */
  isLastAttempt(): boolean;
  /**
   * Changes how the operation holds its volumes, until the next call or its end. With `mounted`, resolves
   * when they are mounted on this host. To get from `mounted` to `exclusive`, hold `none` in between.
   * @throws `in_use` if another host has a volume attached, or with `exclusive` any host
   */
  hold(ctx: Ctx, hold: Reservation['hold']): Promise<void>;
  /** For a kind that `reservesItself`: reserves the volumes, as the runner does for other kinds. */
  reserve(ctx: Ctx): Promise<void>;
  /** Lets other operations have the volumes while this one goes on. */
  release(ctx: Ctx): Promise<void>;
  /**
   * Reports the progress of the current step. Cheap: the runner records it once a second at most.
   * @param activity what users read in place of the name of the step, if that has several parts
   */
  reportProgress(doneBytes: number, totalBytes: number, activity?: string): void;
  /** Returns what the steps have saved, in any process and on any host. */
  checkpoint(): Checkpoint;
  /** Changes these fields of the checkpoint. It must be small, and must not contain secrets. */
  saveCheckpoint(ctx: Ctx, changes: Partial<Checkpoint>): Promise<void>;
  /** Records what the user should know about the result, instead of the earlier remarks. */
  remark(ctx: Ctx, ...remarks: readonly string[]): Promise<void>;
}

/** Gets the record of an awaited operation while that runs. It can throw to end the wait. */
export type OnChange = (now: OperationRecord) => void;

/** The operations that an operation has begun. It gives each a name, and each name has at most one child. */
export interface Children {
  /** Returns the child with this name, running or ended; null if there is none. */
  find(ctx: Ctx, name: string): Promise<OperationRecord | null>;
  /**
   * Returns the child with this name, running or ended. Calls `begin` only if there is none.
   * @param begin passes `parent` on to `Operations.begin`, or returns null if there is nothing to do
   */
  begin(
    ctx: Ctx,
    name: string,
    begin: (parent: Parent) => Promise<OperationRecord | null>,
  ): Promise<OperationRecord | null>;
  /**
   * Waits until each of these children has succeeded or is in `step`, and reports the sum of their progress.
   * Skips a name without a child.
   * @throws `conflict` with the error of the first that fails or is canceled
   */
  awaitSuccess(ctx: Ctx, names: readonly string[], step?: string): Promise<void>;
  /** Waits until no child runs, however they end. */
  awaitEnd(ctx: Ctx, onChange?: OnChange): Promise<void>;
}

/** Asks for a new operation. */
export interface OperationRequest<Parameters> {
  /** What users call its object: the name of a volume or of a project. */
  readonly subject: string;
  /** Names of the volumes to reserve. */
  readonly volumes: readonly string[];
  /** The node that begins it. */
  readonly node: string;
  readonly parameters: Parameters;
  readonly parent?: Parent | undefined;
}

const noCheckpoint = z.object({});

/** Reads the checkpoint of an operation of this kind. After its end, that is its result. */
export function checkpointOf<Checkpoint>(
  kind: Pick<KindShapes<unknown, Checkpoint>, 'checkpoint'>,
  { checkpoint }: OperationRecord,
): Checkpoint {
  // The cast: a kind without a shape has the type `unknown`.
  return (kind.checkpoint ?? noCheckpoint).parse(checkpoint ?? {}) as Checkpoint;
}

/** True until the operation has ended and has cleaned up. */
export function isUnfinished({ state, ending }: OperationRecord): boolean {
  return state === 'running' || ending !== null;
}

/** True while more steps may run. */
export function isAdvancing({ state, ending }: OperationRecord): boolean {
  return state === 'running' && ending === null;
}

/** Implements `RunningOperation.hasReached`. A step of another version may come after any of this one. */
export function hasReached({ steps }: OperationKind, current: string, step: string): boolean {
  const names = steps.map(({ name }) => name);
  return !names.includes(current) || names.indexOf(current) >= names.indexOf(step);
}
