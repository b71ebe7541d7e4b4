/**
 * Decides the next steps of the host that stores a volume: for its replica, and for the target that serves
 * it. A pure function. A replica in a shared pool has no target, and its controller runs the plan
 * (`controllerOf` in records/volume.ts).
 *
 * INVARIANTS
 * - Data is created only for volumes that were never ready. If the data of a ready volume is missing, it is
 *   lost, and an empty disk would hide that. A clone never gets blank data: an operation copies it
 *   (requests/cloning.ts).
 * - The data of a volume that exists leaves the trash, whether a user has restored the volume, or somebody
 *   has restored older records.
 * - The plan changes only the active replica. Any other one belongs to an operation, so its host only removes
 *   its target.
 * - An upgrade of the plugin changes nothing that is in use. A target with an older image is replaced when no
 *   initiator is logged in. A running target that the engine reports as exited is replaced at once, even in
 *   use, because nothing could stop it later.
 * - A target falls asleep only after it admits no initiator, and wakes for each attachment that needs it.
 *   Only the records count: a host that is idle or cut off keeps its target awake. The target of a volume
 *   that an operation fills begins asleep: a project makes dozens at once, and uses them on this host.
 */
import type { CanRecreate } from '../../dataplane/vsm/targets.js';
import type { VolumeRecord } from '../../cluster/state/records.js';
import { isInCutover } from '../records/moving.js';
import { hasTarget, isRestoring } from '../records/volume.js';

/** What the host that stores a volume observes of its replica and its target. */
export interface ObservedStorage {
  /** The pool has the data of the replica. */
  readonly hasData: boolean;
  /** Its data is in the trash, and the records are current: cached ones may be older than its removal. */
  readonly isInTrash?: boolean;
  /** This host keeps the data of removed volumes (TRASH_KEEP). */
  readonly hasTrash?: boolean;
  /** This host lets idle targets sleep (VSM_IDLE). */
  readonly hasSleep?: boolean;
  /** The replica is smaller than it should be, and may grow now. */
  readonly growsReplica?: boolean;
  /** This host still has the target of a replica that is no longer active, and can remove it now. */
  readonly hasFormerTarget?: boolean;
  readonly target: {
    readonly present: boolean;
    /**
     * The target needs no change: it is ready and admits the initiator in the records, or direct access does
     * not need it.
     */
    readonly upToDate: boolean;
    /**
     * Epoch of an attachment that the target rejects, because its last writes may have been lost when this
     * host lost power.
     */
    readonly lostEpoch?: number | undefined;
    /** The target does not use the backing file: this host uses it directly, or was the last to do so. */
    readonly released: boolean;
    /** `no` also while the engine does not answer. */
    readonly canRecreate: CanRecreate;
    /**
     * No initiator has needed it for VSM_IDLE, so it need not run. `due`: it still does, and can be stopped
     * now.
     */
    readonly sleep?: 'due' | 'allowed' | undefined;
  };
}

/** A step for the replica or the target of a volume. */
export type StoringStep =
  /** Creates the data of the replica, with its file system if that is fast. */
  | 'createReplica'
  /** Extends the data, and records its size. */
  | 'growReplica'
  /**
   * Starts or changes the target to match the records. For direct access, it closes the backing file instead.
   */
  | 'updateTarget'
  /** Gives a new volume a target that has never run. */
  | 'createTargetAsleep'
  | 'recreateTarget'
  | 'sleepTarget'
  | 'markReady'
  /** Gives the host that has the volume a new attachment, because its last writes may be lost. */
  | 'replaceAttachment'
  /** The target rejects all initiators, and keeps running. */
  | 'admitNobody'
  | 'removeTarget'
  /** Removes the target of a replica that is no longer active. Its data stays. */
  | 'removeFormerTarget'
  | 'trashReplica'
  /** Moves the record to the trash, which frees the name. */
  | 'trashRecords'
  /** Moves the data out of the trash. Never creates any. */
  | 'restoreReplica'
  /** Puts the data that a move has brought in its place. */
  | 'acceptReplica'
  | 'deleteReplica'
  | 'deleteRecords';

/**
 * Returns the next steps for the replica and its target.
 * @param isUnused no device on any host needs the target now
 */
export function planStoring(
  volume: VolumeRecord,
  observed: ObservedStorage,
  isUnused: boolean,
): StoringStep[] {
  const { hasData, target } = observed;
  const forTarget = beginsAsleep(volume, observed) ? 'createTargetAsleep' : 'updateTarget';
  const finish: StoringStep[] = hasTarget(volume) ? [forTarget, 'markReady'] : ['markReady'];
  if (mustLeaveTrash(volume, observed)) return ['restoreReplica'];
  switch (volume.status) {
    case 'creating':
      return planCreation(volume, hasData, finish);
    case 'ready':
      if (isInCutover(volume)) return ['acceptReplica'];
      if (target.lostEpoch !== undefined) return ['replaceAttachment'];
      return isRestoring(volume) ? finish : planTarget(observed, isUnused);
    case 'removing':
      return planRemoval(volume, observed);
  }
}

function beginsAsleep({ from, populating, status }: VolumeRecord, { hasSleep }: ObservedStorage): boolean {
  return hasSleep === true && status === 'creating' && (from !== '' || populating !== undefined);
}

function planCreation(
  { cloning, from }: VolumeRecord,
  hasData: boolean,
  finish: StoringStep[],
): StoringStep[] {
  if (cloning) return [];
  return hasData || from !== '' ? finish : ['createReplica', ...finish];
}

function mustLeaveTrash(volume: VolumeRecord, { hasData, isInTrash }: ObservedStorage): boolean {
  if (volume.status === 'removing') return false;
  // Data that is already in the place of a deleted volume may be an old copy, so the pool has to decide.
  return isRestoring(volume) ? !hasData || isInTrash === true : !hasData && isInTrash === true;
}

/** The records are removed last, so that a crash leaves no data without a record. */
function planRemoval({ goesToTrash }: VolumeRecord, { target, hasTrash }: ObservedStorage): StoringStep[] {
  if (target.present) return ['removeTarget'];
  const isKept = goesToTrash === true && hasTrash === true;
  return isKept ? ['trashReplica', 'trashRecords'] : ['deleteReplica', 'deleteRecords'];
}

function planTarget({ hasData, target }: ObservedStorage, isUnused: boolean): StoringStep[] {
  const { upToDate, canRecreate, sleep } = target;
  if (canRecreate === 'at once' || (canRecreate === 'when unused' && isUnused && !sleep))
    return ['recreateTarget'];
  if (!upToDate) return ['updateTarget'];
  // A sleeping target is a new container, which the engine cannot create without the directory of the data.
  return sleep === 'due' && hasData ? ['sleepTarget'] : [];
}

/**
 * Plans the growth of the replica. Only a target that matches the records can distinguish that growth from a
 * foreign write: one that is stopped would later find its file changed, and reject its initiator.
 */
export function planReplicaGrowth({ growsReplica, target }: ObservedStorage): StoringStep[] {
  return growsReplica === true && target.upToDate ? ['growReplica'] : [];
}

/**
 * True if the target may still admit an initiator. Without its backing file a target cannot start, so it
 * admits nobody.
 */
export function mayAdmit({ hasData, target }: ObservedStorage): boolean {
  return !target.released && (hasData || target.upToDate);
}
