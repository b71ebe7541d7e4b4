/**
 * Decides the next steps of a host that uses a volume, or has used it: for its attachment, its device and its
 * mount. A pure function, which knows nothing about where the data is.
 *
 * INVARIANTS
 * - Order to mount: attachment, device, file system, mount. To unmount: the reverse.
 * - In a shared pool no target rejects the previous user, so a fence precedes each new device.
 * - If another node took an attachment over, this host removes its device at once, even while containers have
 *   it mounted: that node writes now, so the data seen here is stale. The file system is unmounted
 *   afterwards, when it can no longer write. The same happens after the host that stores the data lost power,
 *   because the attachment is then replaced.
 * - While the engine stops or starts, only the file system is unmounted. The device, its container and the
 *   attachment stay: the engine mounts again right after its start, before they could be recreated.
 * - An initiator with an older image is replaced only at the next attach.
 */
import type { VolumeRecord } from '../../cluster/state/records.js';
import type { WantedVolume } from '../converge/wanted.js';
import { mustFileSystemGrow } from '../records/growth.js';

/** What this host observes of the device and the mount of a volume. */
export interface ObservedUse {
  readonly device: {
    readonly present: boolean;
    /** Ready, and belongs to the current attachment. */
    readonly usable: boolean;
    /** Its container has received a stop signal, and waits for the device's last user. */
    readonly draining: boolean;
    /** Belongs to an earlier attachment than the current one, so the target rejects it. */
    readonly superseded: boolean;
    /** The epoch of a working device in a shared pool, if the records know only earlier ones. */
    readonly laterEpoch?: number;
    /** A direct device that no longer reaches its file. It stays until its last container has stopped. */
    readonly isCutOff?: boolean;
  };
  /** The device may be detached: false while the engine seems to be starting or stopping. */
  readonly detachable: boolean;
  /** The file system is smaller than the replica, and may grow now if it is mounted. */
  readonly growsFileSystem?: boolean;
  readonly mount: {
    /** The mount is complete and, if the device is known, uses the current one. */
    readonly current: boolean;
    /** Made read-only by the kernel. */
    readonly readOnly: boolean;
  } | null;
}

export type UsingStep =
  | 'acquireAttachment'
  /** Cuts the devices of earlier attachments off from a shared pool. */
  | 'fencePreviousUser'
  | 'attachDevice'
  /** Detaches the device even while containers use it: the attachment is no longer valid. */
  | 'fenceDevice'
  | 'formatIfBlank'
  /** For ext4, which not every host can grow while it is mounted. */
  | 'growBeforeMount'
  | 'mountFileSystem'
  /** Extends the device, then the file system. */
  | 'growMounted'
  | 'unmountFileSystem'
  | 'detachDevice'
  | 'releaseAttachment';

/**
 * Returns the next steps towards a mounted volume if it has holders on this host, and otherwise towards its
 * release.
 */
export function planUsing(wanted: WantedVolume, observed: ObservedUse): UsingStep[] {
  if (observed.device.superseded) return ['fenceDevice'];
  switch (wanted.volume.status) {
    case 'creating':
      return [];
    case 'ready':
      return wanted.mounted ? planToMount(wanted, observed) : planToRelease(wanted, observed);
    case 'removing':
      return planToRelease(wanted, { ...observed, detachable: true });
  }
}

function planToMount(
  { volume, isUsedHere, access }: WantedVolume,
  { device, mount }: ObservedUse,
): UsingStep[] {
  if (mount && mustBeReplaced(mount, device)) return ['unmountFileSystem'];
  if (!isUsedHere) return ['acquireAttachment'];
  if (!device.usable) return access === 'shared' ? ['fencePreviousUser', 'attachDevice'] : ['attachDevice'];
  return mount ? [] : planMount(volume);
}

/** The steps from a usable device to a mounted file system. */
export function planMount(volume: VolumeRecord): UsingStep[] {
  const steps: UsingStep[] = volume.formatted ? [] : ['formatIfBlank'];
  if (volume.fs === 'ext4' && mustFileSystemGrow(volume)) steps.push('growBeforeMount');
  return [...steps, 'mountFileSystem'];
}

/** Plans the growth of a mounted file system. */
export function planFileSystemGrowth(
  { mounted }: WantedVolume,
  { growsFileSystem, device, mount }: ObservedUse,
): UsingStep[] {
  return growsFileSystem === true && mounted && device.usable && mount ? ['growMounted'] : [];
}

/** True for a mount on a dead, older or stopping device, and for one that the kernel made read-only. */
function mustBeReplaced(mount: NonNullable<ObservedUse['mount']>, device: ObservedUse['device']): boolean {
  return !mount.current || mount.readOnly || device.draining || device.isCutOff === true;
}

function planToRelease(
  { isUsedHere }: WantedVolume,
  { device, detachable, mount }: ObservedUse,
): UsingStep[] {
  if (mount) return ['unmountFileSystem'];
  if (!detachable) return [];
  if (device.present) return ['detachDevice'];
  return isUsedHere ? ['releaseAttachment'] : [];
}
