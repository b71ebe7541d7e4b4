/** The contract of moves, for commands, for the drain of a host, and for projects. move.ts implements it. */
import type { Ctx } from '../../context.js';
import type { OperationRecord } from '../../cluster/state/records.js';
import type { Parent } from '../../cluster/state/operation-record.js';

/** The name of the kind of operation. */
export const MOVE = 'move';

/** The step that a move enters when its first pass is complete. Until then it has stopped no container. */
export const COPIED = 'freeing the volume';

/** Moves the data of a volume to another host or pool, from any host. */
export interface Moves {
  /**
   * Begins an operation of the kind `move`. If the same move is running, it returns that. The operation
   * succeeds when the new host serves the volume. If it fails or is canceled, the volume stays where it is,
   * unless the error says that it has moved.
   * @returns null if the volume is in that location already
   * @throws `not_found`; `invalid_argument` for an unknown host; `in_use` if containers use the volume and
   *   may not be restarted; `conflict` if another operation has the volume; `unavailable` if its host is
   *   down, or if no host can store it
   */
  begin(ctx: Ctx, request: MoveRequest): Promise<OperationRecord | null>;
}

export interface MoveRequest {
  /** The name of the volume. */
  readonly volume: string;
  /**
   * The name or ID of the new host. Without it, the volume stays on its host if `pool` is given; otherwise
   * the scheduler chooses. Out of a shared pool it goes to the host that uses it, or else to this one.
   */
  readonly node?: string | undefined;
  /** The new pool. Without it, the pool has the same name as the present one. */
  readonly pool?: string | undefined;
  /**
   * Stops the containers that use the volume after a first pass, and starts them again where they were, also
   * after a failure.
   */
  readonly restart: boolean;
  /**
   * A parent that names a step stops the containers itself, and must not reserve the volume. The move makes
   * its first pass while they run, and stays in `COPIED` until the parent is in that step.
   */
  readonly parent?: Parent | undefined;
}
