/** Describes volumes for `docker volume inspect` and `docker volume ls`, from memory. */
import { DATA_DIRECTORY } from '../../dataplane/mounts/mountpoints.js';
import { AppError } from '../../errors.js';
import { hostPort } from '../../lib/addresses.js';
import { formatSize } from '../../lib/size.js';
import type { SpaceReport } from '../../cluster/state/node-records.js';
import type { AttachmentRecord, TargetRecord, VolumeRecord } from '../../cluster/state/records.js';
import { inspectedOptions } from '../../config/volume-options/options.js';
import { describeGrowth } from '../records/growth.js';
import type { UnreadableVolume } from '../records/known-volumes.js';
import { activeReplica, optionsOf, isStoredOn } from '../records/volume.js';
import { describeCloning } from './cloning.js';
import { healthOf, type KnownHosts, ownProblemOf, reportedProblemOf } from './volume-health.js';
import type { VolumeListEntry, VolumeStatus, VolumeView } from './volume-service.js';
import { restoreHint } from '../trash/deleted-volumes.js';
import { describePopulating } from '../volume-errors.js';
import type { ConnectedDeps } from '../connected-deps.js';

/**
 * Describes a volume whose record is unreadable. It must be listed too, because Docker forgets volumes that a
 * driver does not list.
 */
export function viewUnreadable({ name, createdAt, reason }: UnreadableVolume): VolumeView {
  return { name, mountpoint: '', createdAt, status: { state: 'unreadable', error: reason } };
}

/** Reads the hosts of the cluster. Call it once for a list of volumes. */
export function knownHosts({ records }: ConnectedDeps): KnownHosts {
  return { nodes: records.nodeRecords(), nameOf: records.nodeNames() };
}

/** Returns all that Docker's list needs. The status would take many times as long. */
export function listVolume(
  { counts, paths }: ConnectedDeps,
  { id, name, createdAt }: VolumeRecord,
): VolumeListEntry {
  const mountpoint = counts.total(id) > 0 ? `${paths.mountpoint(id)}/${DATA_DIRECTORY}` : '';
  return { name, mountpoint, createdAt };
}

/** Returns the output of `docker volume inspect`. It contains no secrets. */
export function viewVolume(deps: ConnectedDeps, volume: VolumeRecord, hosts = knownHosts(deps)): VolumeView {
  const { id, name } = volume;
  const options = optionsOf(volume);
  const { target, attachment, damage } = readRelated(deps, volume);
  const mountsHere = deps.counts.total(id);
  const listed = listVolume(deps, volume);
  const attachedTo = attachment?.node ?? '';
  const space = deps.spaces.of(volume, hosts.nodes);
  const { state, problems } = healthOf(deps, volume, hosts, space);
  // These concern only this host.
  const failedMount = reportedProblemOf(deps, volume) === null ? ownProblemOf(deps, volume) : null;
  const errors = [damage, ...problems, failedMount, deps.hidden.of(name)];
  return {
    ...listed,
    ...(mountsHere > 0 && { hostMountpoint: deps.hostPathOf(listed.mountpoint) }),
    status: {
      id,
      state: damage !== null && state === 'ready' ? 'unhealthy' : state,
      size: formatSize(options.sizeBytes),
      ...inspectedOptions(options, deps.extensions.options),
      ...growthOf(volume),
      ...cloningOf(volume),
      ...populatingOf(volume),
      ...locationOf(volume, target, hosts),
      ...(target && { vsm: vsmOf(deps, target, attachment) }),
      attachedTo,
      attachedHost: hosts.nameOf(attachedTo),
      ...limitOf(volume, attachment),
      access: deps.converger.using.accessOf(id),
      mountsHere,
      ...spaceOf(volume, space),
      ...deps.extensions.status(deps, volume),
      error: errors.filter((error) => error !== null).join('. Also, '),
      ...restorableOf(deps, name),
      repaired: deps.repairs.of(name),
    },
  };
}

function restorableOf(deps: ConnectedDeps, name: string): Pick<VolumeStatus, 'restorable'> {
  const restorable = restoreHint(deps, name);
  return restorable === null ? {} : { restorable };
}

function growthOf(volume: VolumeRecord): Pick<VolumeStatus, 'resize'> {
  const resize = describeGrowth(volume);
  return resize === null ? {} : { resize };
}

function cloningOf(volume: VolumeRecord): Pick<VolumeStatus, 'clone'> {
  const clone = describeCloning(volume);
  return clone === null ? {} : { clone };
}

function populatingOf({ name, populating }: VolumeRecord): Pick<VolumeStatus, 'populating'> {
  return populating === undefined ? {} : { populating: describePopulating(name, populating) };
}

function locationOf(
  volume: VolumeRecord,
  target: TargetRecord | null,
  { nameOf }: KnownHosts,
): Pick<VolumeStatus, 'node' | 'host' | 'target' | 'iqn'> {
  const node = activeReplica(volume).node ?? '';
  const host = nameOf(node);
  if (target === null) return { node, host, target: '', iqn: '' };
  return { node, host, target: hostPort(target.address, target.port), iqn: target.iqn };
}

interface RelatedRecords {
  readonly target: TargetRecord | null;
  readonly attachment: AttachmentRecord | null;
  /** Why they, or the fields of a service, cannot be read; null if they can. */
  readonly damage: string | null;
}

/** Reports a damaged record as the volume's problem, so that the other volumes can still be listed. */
function readRelated({ extensions, records }: ConnectedDeps, volume: VolumeRecord): RelatedRecords {
  const { id } = volume;
  try {
    return {
      target: records.target(id),
      attachment: records.attachment(id),
      damage: extensions.damageOf(volume),
    };
  } catch (reason) {
    return { target: null, attachment: null, damage: AppError.from(reason).message };
  }
}

/** The target's host prefers its own observation, because it updates the record a moment later. */
function vsmOf(
  { converger }: ConnectedDeps,
  { volumeId, node, isAsleep }: TargetRecord,
  attachment: AttachmentRecord | null,
): NonNullable<VolumeStatus['vsm']> {
  const isNeeded = converger.using.accessOf(volumeId) === 'iscsi' || (attachment?.node ?? node) !== node;
  const sleeps = !isNeeded && (converger.storing.idle.isAsleep(volumeId) ?? isAsleep) === true;
  return sleeps ? 'asleep' : 'awake';
}

/**
 * The restriction to one address applies only to iSCSI: a host that attaches its own volume directly uses no
 * CHAP account.
 */
function limitOf(
  volume: VolumeRecord,
  attachment: AttachmentRecord | null,
): Pick<VolumeStatus, 'admittedFrom'> {
  if (attachment?.onlyFrom === undefined || isStoredOn(volume, attachment.node)) return {};
  return { admittedFrom: attachment.onlyFrom };
}

function spaceOf(
  { epoch, from }: VolumeRecord,
  space: SpaceReport | null,
): Pick<VolumeStatus, 'usedBytes' | 'freeBytes' | 'files' | 'freeFiles'> {
  // Without an epoch, no host has ever mounted it.
  if (space === null) return epoch === 0 && from === '' ? { usedBytes: 0 } : {};
  const { used, free, files } = space;
  return { usedBytes: used, freeBytes: free, files: files.used, freeFiles: files.free };
}
