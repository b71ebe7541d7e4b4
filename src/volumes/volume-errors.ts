/** Errors that several files report about an unavailable volume. */
import type { Ctx } from '../context.js';
import { AppError, hasCode, isTimeout, type ErrorCode } from '../errors.js';
import type { PopulatingMark, Reservation } from '../cluster/state/records.js';

/** What users can do about two hosts with the same node ID. */
export const CLONE_REMEDY =
  'If this host has just restarted with another address, wait up to 5 minutes. If the other host no longer runs, disable and ' +
  'enable the plugin on this host. If one host is a clone of the other, run on the clone only: docker plugin disable -f openebs; ' +
  'rm /var/lib/openebs/node.json; docker plugin set openebs NODE_ID=NEW-ID; docker plugin enable openebs. Then disable and ' +
  'enable the plugin on the original';

/** Another host has the volume. Other errors with the code `in_use` have a cause on this host. */
export class UsedElsewhereError extends AppError {
  constructor(message: string) {
    super('in_use', message);
  }
}

/** Says that another host has changed the records at the same time. The caller may try again. */
export function recordsChangedError(name: string): AppError {
  const text = `volume ${name} is unavailable: another host is changing its records. Try again in a moment`;
  return new AppError('unavailable', text);
}

/** Says that containers on another host use the volume. `node` is the name of that host. */
export function volumeInUseError(name: string, node: string): AppError {
  const text = `volume ${name} is in use on host ${node}: stop the containers that use it there first`;
  return new UsedElsewhereError(text);
}

/**
 * Says that no container uses the volume on `host` any more, but that its release takes longer than a mount
 * may wait.
 */
export function stillReleasingError(name: string, host: string): AppError {
  const text = `volume ${name} is in use on host ${host}, which is still releasing it: try again in a moment`;
  return new UsedElsewhereError(text);
}

/** An operation has reserved the volume. */
export class ReservedError extends AppError {}

/**
 * Says that an operation has reserved the volume.
 * @param host name of the host that runs the operation
 * @param code with `unavailable`, a container that needs the volume waits for it
 */
export function reservedError(
  name: string,
  { operation, kind }: Reservation,
  host: string,
  code: ErrorCode,
): AppError {
  const text =
    `volume ${name} is busy with a ${kind} on host ${host}: wait until that has ended ("docker openebs operation ls"), ` +
    `or run "docker openebs operation cancel ${operation}"`;
  return new ReservedError(code, text);
}

/** Says for users why the files of a volume are incomplete. */
export function describePopulating(name: string, { kind, snapshot }: PopulatingMark): string {
  // The remedy avoids `docker volume rm`, because for Docker the name can mean the local volume that is being
  // imported.
  const remedy =
    snapshot === undefined
      ? `docker openebs volume rm ${name}`
      : `docker openebs snapshot rollback ${name}@${snapshot}`;
  return `its ${kind} has not finished. Wait for that ("docker openebs operation ls"). If it has failed, run "${remedy}"`;
}

/**
 * Says that the files of a volume are incomplete.
 * @param code with `unavailable`, a container that needs the volume waits for it
 */
export function incompleteVolumeError(name: string, populating: PopulatingMark, code: ErrorCode): AppError {
  return new AppError(code, `volume ${name} is incomplete: ${describePopulating(name, populating)}`);
}

/**
 * Says that a volume with this name exists already. It advises no removal: for Docker, the name may mean a
 * local volume.
 */
export function takenNameError(name: string): AppError {
  return new AppError('conflict', `volume ${name} already exists: choose another name`);
}

export function beingRemovedError(name: string, hint = 'try again in a moment'): AppError {
  return new AppError('conflict', `volume ${name} is being removed: ${hint}`);
}

export function drainedNodeError(volume: string, host: string): AppError {
  return new AppError(
    'conflict',
    `volume ${volume} cannot be created here because host ${host} is drained: create it on another host, or run ` +
      `"docker openebs host drain ${host} --undo" first`,
  );
}

/** Says that `host` has the same node ID as this host, with the remedy. */
export function duplicateNodeText(host: string, node: string): string {
  return `host ${host} has the same node ID ${node} as this host. ${CLONE_REMEDY}`;
}

/**
 * Says that a clone of this host uses the volume. The target finds that out, so it is also known without
 * etcd.
 */
export function usedByCloneError(name: string, node: string): AppError {
  const text = `volume ${name} is in use on another host that has the same node ID ${node} as this host. ${CLONE_REMEDY}`;
  return new UsedElsewhereError(text);
}

interface NodeDeps {
  readonly node: string;
  /** Another host that has the same node ID. */
  readonly duplicate?: { readonly host: string | null };
}

/** True if another host has the same node ID: records of this node may mean that host. */
export function isDuplicateNode({ duplicate }: NodeDeps): boolean {
  return (duplicate?.host ?? null) !== null;
}

/**
 * Checks that no other host has the same node ID.
 * @throws `conflict`
 */
export function rejectIfDuplicateNode({ node, duplicate }: NodeDeps, name: string): void {
  const host = duplicate?.host ?? null;
  if (host !== null)
    throw new AppError('conflict', `volume ${name} is unavailable: ${duplicateNodeText(host, node)}`);
}

interface FailedMount {
  readonly name: string;
  readonly timeoutMs: number;
  /** The current problem of the volume, or null if it has none. */
  readonly problem: string | null;
}

/** Returns the error for a failed mount. It reports a timeout together with its cause. */
export function mountFailure(
  reason: unknown,
  caller: Ctx,
  { name, timeoutMs, problem }: FailedMount,
): AppError {
  if (caller.signal.aborted) return new AppError('canceled', `Docker canceled the mount of volume ${name}`);
  const failure = explainTimeout(reason);
  if (!hasCode(failure, 'deadline_exceeded', 'canceled')) return failure;
  const seconds = String(timeoutMs / 1000);
  const why = problem ?? failure.message;
  return new AppError('deadline_exceeded', `volume ${name} could not be mounted within ${seconds} s: ${why}`);
}

/** Like `AppError.from`, but gives an expired deadline this cause and remedy. */
export function explainTimeout(
  reason: unknown,
  text = 'this host did not finish in time. Check its CPU and disk load, and try again',
): AppError {
  return isTimeout(reason)
    ? new AppError('deadline_exceeded', text, { cause: reason })
    : AppError.from(reason);
}

/** Returns the error for a volume whose move has failed, and whose old host has not taken it back yet. */
export function unfinishedMoveError(name: string): AppError {
  const text = `volume ${name} is between two places, because its move has failed: try again when its old host is available and has taken it back`;
  return new AppError('in_use', text);
}

export function missingSnapshotError(volume: string, name: string): AppError {
  const text = `volume ${volume} has no snapshot ${name}: "docker openebs snapshot ls ${volume}" lists its snapshots`;
  return new AppError('not_found', text);
}
