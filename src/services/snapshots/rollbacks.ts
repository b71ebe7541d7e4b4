/** The contract of rollbacks, for commands and for projects. rollback.ts implements it. */
import type { Ctx } from '../../context.js';
import { few } from '../../lib/text.js';
import type { OperationRecord } from '../../cluster/state/records.js';
import type { Parent } from '../../cluster/state/operation-record.js';

/** The step that a rollback enters when it has copied all data, and has changed nothing yet. */
export const PREPARED = 'freeing the volumes';

/** Returns volumes to a snapshot, from any host. */
export interface Rollbacks {
  /**
   * Begins an operation of the kind `rollback`. It checks all volumes before it changes one, and once it has
   * changed one it finishes all. It waits for the release of volumes whose containers have just stopped. If
   * the same rollback is running, it returns that.
   * @throws `not_found` if a volume or its snapshot does not exist; `in_use` if containers use a volume and
   *   may not be restarted; `conflict` if another rollback has a volume, or if one has a snapshot `keepAs`;
   *   `unavailable` if a host with the data is down
   */
  begin(ctx: Ctx, request: RollbackRequest): Promise<OperationRecord>;
}

export interface RollbackRequest {
  /** Names of the volumes. Different hosts may store and use them. */
  readonly volumes: readonly string[];
  /** What users call them: the name of a volume or of a project. */
  readonly subject: string;
  /** The name of a snapshot that each of the volumes has. */
  readonly snapshot: string;
  /** The name of the snapshot that keeps the replaced data. Without it, the name contains the time. */
  readonly keepAs?: string | undefined;
  /** The Compose project to which that snapshot belongs. */
  readonly project?: string | undefined;
  /** Stops the containers that use the volumes, and starts them again afterwards, also after a failure. */
  readonly restart: boolean;
  /** A parent that names a step stops the containers itself. The rollback stays in `PREPARED` until then. */
  readonly parent?: Parent | undefined;
}

/** Tells the user that a rollback has made the snapshot of these volumes their data. */
export function describeExchange(volumes: readonly string[], snapshot: string): string {
  const names = few(volumes.map((volume) => `${volume}@${snapshot}`));
  return `The pool had no room for a copy, so ${names} became the live data, and is no longer a snapshot`;
}
