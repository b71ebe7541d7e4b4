/**
 * Decides the next steps for one volume on this host. It is a pure function of the requested state (the records, and whether
 * this host mounts the volume) and of the observed state (files, containers, mounts). Driver calls, the watch and the timer all
 * use it: each step is decided here and executed in converge.ts.
 *
 * INVARIANTS
 * - Each plan uses fresh observations. It holds only steps that are possible now or after the steps before them; then
 *   converge.ts plans again. Nothing is remembered between two plans, so the plugin can be killed at any time.
 * - Order to mount: data file, target, attachment, admission, device, file system, mount. To unmount: the reverse. A host
 *   releases its attachment only after its device is gone and the target admits nobody.
 * - If another node took an attachment over, this host removes its device at once, even while containers have it mounted: that
 *   node writes now, so the data seen here is stale. The file system is unmounted afterwards, when it can no longer write. The
 *   same happens after the host that stores the data lost power, because the attachment is then replaced.
 * - While the engine stops or starts, only the file system is unmounted. The device, its container and the attachment stay: the
 *   engine mounts again right after its start, before they could be recreated.
 * - An upgrade of the plugin changes nothing that is in use. A target with an older image is replaced when no initiator is
 *   logged in, and an initiator with an older image at the next attach. A running target that the engine reports as exited is
 *   replaced at once, even in use, because nothing could stop it later.
 * - A target falls asleep only after it admits no initiator, and wakes for each attachment that needs it. Only the records count:
 *   a host that is idle or cut off keeps its target awake.
 * - Data files are created only for volumes that were never ready. If the file of a ready volume is missing, its data is lost,
 *   and an empty file would hide that.
 */
import type { AccessKind } from '../../dataplane/access/access.js';
import type { CanRecreate } from '../../dataplane/targets/targets.js';
import type { AttachmentRecord, TargetRecord, VolumeRecord } from '../../state/records.js';

export interface WantedVolume {
  readonly volume: VolumeRecord;
  /** This host stores the data. */
  readonly isStoredHere: boolean;
  /** The attachment belongs to this host. */
  readonly isUsedHere: boolean;
  readonly target: TargetRecord | null;
  readonly attachment: AttachmentRecord | null;
  /** How this host has the volume attached, or would attach it now. */
  readonly access: AccessKind;
  /** Containers on this host mount the volume. */
  readonly mounted: boolean;
}

export interface ObservedVolume {
  readonly hasBackingFile: boolean;
  readonly target: {
    readonly present: boolean;
    /** The target needs no change: it is ready and admits the initiator in the records, or direct access does not need it. */
    readonly upToDate: boolean;
    /** Epoch of an attachment that the target rejects, because its last writes may have been lost when this host lost power. */
    readonly lostEpoch?: number | undefined;
    /** The target does not use the data file: this host uses it directly, or was the last to do so. */
    readonly released: boolean;
    /** `no` also while the engine does not answer. */
    readonly canRecreate: CanRecreate;
    /** No initiator has needed it for VSM_IDLE, so it need not run. `due`: it still does, and can be stopped now. */
    readonly sleep?: 'due' | 'allowed' | undefined;
  };
  readonly device: {
    readonly present: boolean;
    /** Ready, and belongs to the current attachment. */
    readonly usable: boolean;
    /** Its container has received a stop signal, and waits for the device's last user. */
    readonly draining: boolean;
    /** Belongs to an earlier attachment than the current one, so the target rejects it. */
    readonly superseded: boolean;
  };
  /** The device may be detached: false while the engine seems to be starting or stopping. */
  readonly detachable: boolean;
  readonly mount: {
    /** The mount is complete and, if the device is known, uses the current one. */
    readonly current: boolean;
    /** Made read-only by the kernel. */
    readonly readOnly: boolean;
  } | null;
}

export type ConvergeStep =
  /** Creates the data file, with its file system if that is fast. */
  | 'createAndFormat'
  /** Starts or changes the target to match the records. For direct access, it closes the data file instead. */
  | 'updateTarget'
  | 'recreateTarget'
  | 'sleepTarget'
  | 'markReady'
  | 'acquireAttachment'
  /** Gives the host that has the volume a new attachment, because its last writes may be lost. */
  | 'replaceAttachment'
  | 'attachDevice'
  /** Detaches the device even while containers use it: the attachment is no longer valid. */
  | 'forfeitDevice'
  | 'formatIfBlank'
  | 'mountFileSystem'
  | 'unmountFileSystem'
  | 'detachDevice'
  /** The target rejects all initiators, and keeps running. */
  | 'admitNobody'
  | 'releaseAttachment'
  | 'removeTarget'
  | 'deleteBacking'
  | 'deleteRecords';

export function planSteps(wanted: WantedVolume, observed: ObservedVolume): ConvergeStep[] {
  if (observed.device.superseded) return ['forfeitDevice'];
  if (wanted.volume.status === 'removing') return planRemoval(wanted, observed);
  if (wanted.volume.status === 'creating') {
    if (!wanted.isStoredHere) return [];
    return [...(observed.hasBackingFile ? [] : ['createAndFormat' as const]), 'updateTarget', 'markReady'];
  }
  if (observed.target.lostEpoch !== undefined) return ['replaceAttachment'];
  return wanted.mounted ? planToMount(wanted, observed) : planToRelease(wanted, observed);
}

function planToMount(wanted: WantedVolume, observed: ObservedVolume): ConvergeStep[] {
  const { target, device, mount } = observed;
  if (mount && mustBeReplaced(mount, device)) return ['unmountFileSystem'];
  if (!wanted.isUsedHere) return planClaim(wanted, observed);
  const serve = wanted.isStoredHere ? planTarget(target, !device.present) : [];
  // Sleep comes last: it may fail, and the volume must work all the same.
  if (serve.some((step) => step !== 'sleepTarget')) return serve;
  if (!device.usable) return ['attachDevice'];
  return mount ? serve : planMount(wanted.volume);
}

/** For a free volume on the host that stores it, all steps fit into one plan: no other host can interfere. */
function planClaim(
  { volume, attachment, access }: WantedVolume,
  { target, device, mount }: ObservedVolume,
): ConvergeStep[] {
  const isFree = attachment === null && !device.present && !mount && target.canRecreate === 'no';
  if (access !== 'direct' || !isFree) return ['acquireAttachment'];
  return ['acquireAttachment', 'updateTarget', 'attachDevice', ...planMount(volume)];
}

function planMount({ formatted }: VolumeRecord): ConvergeStep[] {
  return formatted ? ['mountFileSystem'] : ['formatIfBlank', 'mountFileSystem'];
}

/** True for a mount on a dead, older or stopping device, and for one that the kernel made read-only. */
function mustBeReplaced(
  mount: NonNullable<ObservedVolume['mount']>,
  device: ObservedVolume['device'],
): boolean {
  return !mount.current || mount.readOnly || device.draining;
}

function planToRelease(wanted: WantedVolume, observed: ObservedVolume): ConvergeStep[] {
  const { isStoredHere, isUsedHere } = wanted;
  const { target, device, mount } = observed;
  if (mount) return planUnmount(wanted, observed);
  if (isUsedHere || device.present) {
    if (!observed.detachable) return [];
    if (device.present) return ['detachDevice'];
    return isStoredHere && mayAdmit(observed) ? ['admitNobody', 'releaseAttachment'] : ['releaseAttachment'];
  }
  return isStoredHere ? planTarget(target, wanted.attachment === null) : [];
}

/** Without its data file a target cannot start, so it admits nobody. */
function mayAdmit({ hasBackingFile: backing, target }: ObservedVolume): boolean {
  return !target.released && (backing || target.upToDate);
}

/** For a directly attached volume, all steps fit into one plan, as in `planClaim`. */
function planUnmount(
  { isUsedHere, access }: WantedVolume,
  { target, device }: ObservedVolume,
): ConvergeStep[] {
  const isAttachedHere = isUsedHere && device.present && target.released;
  if (access !== 'direct' || !isAttachedHere) return ['unmountFileSystem'];
  return ['unmountFileSystem', 'detachDevice', 'releaseAttachment'];
}

function planTarget(
  { upToDate, canRecreate, sleep }: ObservedVolume['target'],
  isUnused: boolean,
): ConvergeStep[] {
  if (canRecreate === 'at once' || (canRecreate === 'when unused' && isUnused && !sleep))
    return ['recreateTarget'];
  if (!upToDate) return ['updateTarget'];
  return sleep === 'due' ? ['sleepTarget'] : [];
}

function planRemoval(
  { target: record, isStoredHere, isUsedHere }: WantedVolume,
  observed: ObservedVolume,
): ConvergeStep[] {
  const { target, device, mount } = observed;
  if (mount) return ['unmountFileSystem'];
  if (device.present) return ['detachDevice'];
  if (isUsedHere) return ['releaseAttachment'];
  if (record !== null && !isStoredHere) return [];
  if (target.present) return ['removeTarget'];
  // `deleteBacking` also removes the directory. `deleteRecords` is last, so that a crash leaves no data without a record.
  return ['deleteBacking', 'deleteRecords'];
}
