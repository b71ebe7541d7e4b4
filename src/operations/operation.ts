/**
 * The contract of long work on volumes. An operation is a record in shared state and a list of steps; runner.ts runs one step at a
 * time, continues after a crash, and cancels. To add a kind of operation, see src/README.md.
 */
import type { z } from 'zod';
import type { Ctx } from '../context.js';
import type { Reservation } from '../cluster/state/records.js';
import type { VolumeKey } from '../volumes/records/volume-records.js';

/** Defines one kind of operation: its parameters and its steps. */
export interface OperationKind<Parameters = unknown> {
  /** A noun that users read, such as `resize`. */
  readonly name: string;
  /** Checks the parameters, which are stored as JSON. They must not contain secrets. */
  readonly parameters: z.ZodType<Parameters>;
  /**
   * Any host may ask for it. That is safe only if its parameters and its checkpoint name nothing but objects of the cluster, such as
   * volumes: no path, image, command or container of its host. Without this, only the host that has begun it runs it (local-requests.ts).
   */
  readonly isForAnyHost?: boolean;
  /** It waits while another operation has one of its volumes. Otherwise it is refused then. */
  readonly queuesWhenBusy?: boolean;
  /** Its steps call `reserve` and `release`, because it needs its volumes only for a part of its time. */
  readonly reservesItself?: boolean;
  /** It replaces no data. So if its host is lost, another one cancels it for a volume of a shared pool. `undo` then runs late. */
  readonly endsWithItsHost?: boolean;
  readonly steps: readonly OperationStep<Parameters>[];
  /** Removes what the steps have left, after a failure or a cancellation. It can be repeated, and is retried like a step. */
  undo?(ctx: Ctx, operation: RunningOperation<Parameters>): Promise<void>;
}

/** One step of an operation. The runner repeats it after a crash. */
export interface OperationStep<Parameters> {
  /** Tells users what happens, such as `growing the file system`. It also identifies the step after a restart. */
  readonly name: string;
  /** From this step on, the operation cannot be canceled. */
  readonly isPointOfNoReturn?: boolean;
  /** Returns the node that continues the operation from this step on, also its `undo`. Without it, the host stays the same. */
  runsOn?(operation: RunningOperation<Parameters>): string;
  /**
   * Does the work. After a crash it runs again, so it must find out what is left to do. It must end soon after `ctx.signal` has
   * aborted. The runner retries it after `unavailable`, `no_leader` and `deadline_exceeded`; any other error fails the operation.
   */
  run(ctx: Ctx, operation: RunningOperation<Parameters>): Promise<void>;
}

/** What a step can use. */
export interface RunningOperation<Parameters> {
  readonly id: string;
  readonly parameters: Parameters;
  /** The volumes that the operation has reserved. */
  readonly volumes: readonly VolumeKey[];
  /**
   * Changes how the operation holds its volumes, until the next call or its end. With `mounted`, resolves when they are mounted on
   * this host. To get from `mounted` to `exclusive`, hold `none` in between.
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
  /** Returns what a step has saved last, in any process and on any host; undefined if none has. Check it, as it is stored as JSON. */
  checkpoint(): unknown;
  /** Replaces the checkpoint. It must be small, and must not contain secrets. */
  saveCheckpoint(ctx: Ctx, checkpoint: unknown): Promise<void>;
  /** Records what the user should know about the result. */
  remark(ctx: Ctx, text: string): Promise<void>;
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
}
