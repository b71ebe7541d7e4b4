import { DATA_DIRECTORY } from '../../dataplane/mounts/mountpoints.js';
import { FORGET } from '../../dataplane/storage/pools.js';
import { AppError } from '../../errors.js';
import { hostPort } from '../../lib/addresses.js';
import { formatSize } from '../../lib/size.js';
import type { AttachmentRecord, TargetRecord, VolumeRecord } from '../../state/records.js';
import { inspectedOptions } from '../../volume-options/options.js';
import { STILL_USED } from '../converge/problems.js';
import type { UnreadableVolume } from '../records/known-volumes.js';
import type { HiddenVolumes } from '../upkeep/hidden-volumes.js';
import { problemOf, type Use } from '../upkeep/volume-use.js';
import type { VolumeStatus, VolumeView } from './volume-service.js';
import type { ServiceDeps } from '../deps.js';

/** A volume with an unreadable record is listed too, with the reason: Docker forgets volumes that a driver does not list. */
export function viewUnreadable({ name, createdAt, reason }: UnreadableVolume): VolumeView {
  return { name, mountpoint: '', createdAt, status: { state: 'unreadable', error: reason } };
}

/** The output of `docker volume inspect`. It contains no secrets. */
export function viewVolume(deps: ServiceDeps, volume: VolumeRecord): VolumeView {
  const { id, name, createdAt, sizeBytes } = volume;
  const { target, attachment, problem } = readRelated(deps, volume);
  const mountsHere = deps.counts.total(id);
  const mountpoint = `${deps.paths.mountpoint(id)}/${DATA_DIRECTORY}`;
  const use = deps.use.of(id);
  return {
    name,
    ...(mountsHere > 0 ? { mountpoint, hostMountpoint: deps.hostPathOf(mountpoint) } : { mountpoint: '' }),
    createdAt,
    status: {
      id,
      state: volume.status,
      size: formatSize(sizeBytes),
      ...inspectedOptions(volume),
      ...(target
        ? { node: target.node, target: hostPort(target.address, target.port), iqn: target.iqn }
        : { node: '', target: '', iqn: '' }),
      ...(target && { vsm: vsmOf(deps, target, attachment) }),
      attachedTo: attachment?.node ?? '',
      ...limitOf(deps, volume, attachment),
      access: deps.converger.accessOf(id),
      mountsHere,
      ...spaceOf(use),
      error: problem ?? deps.hidden.of(name) ?? (use && problemOf(use)) ?? '',
      repaired: deps.repairs.of(name),
    },
  };
}

/** Reports a damaged record as the volume's problem, so that the other volumes can still be listed. */
function readRelated({ records, work }: ServiceDeps, { name, id }: VolumeRecord) {
  try {
    const problem = work.problems.get(name);
    return { target: records.target(id), attachment: records.attachment(id), problem };
  } catch (reason) {
    return { target: null, attachment: null, problem: AppError.from(reason).message };
  }
}

/** The host of the target knows more than its record, which it writes a moment later. */
function vsmOf(
  { converger }: ServiceDeps,
  { volumeId, node, isAsleep }: TargetRecord,
  attachment: AttachmentRecord | null,
): NonNullable<VolumeStatus['vsm']> {
  const isNeeded = converger.accessOf(volumeId) === 'iscsi' || (attachment?.node ?? node) !== node;
  const sleeps = !isNeeded && (converger.idle.isAsleep(volumeId) ?? isAsleep) === true;
  return sleeps ? 'asleep until another host mounts the volume' : 'awake';
}

/** The restriction to one address applies only to iSCSI: a host that attaches its own volume directly uses no CHAP account. */
function limitOf(
  { records }: ServiceDeps,
  volume: VolumeRecord,
  attachment: AttachmentRecord | null,
): Pick<VolumeStatus, 'admittedFrom'> {
  if (attachment?.onlyFrom === undefined || records.storedOn(volume).includes(attachment.node)) return {};
  return { admittedFrom: attachment.onlyFrom };
}

function spaceOf(use: Use | null): Pick<VolumeStatus, 'usedBytes' | 'freeBytes' | 'files' | 'freeFiles'> {
  if (use === null) return {};
  const { used, free, files } = use;
  return { usedBytes: used, freeBytes: free, ...(files && { files: files.used, freeFiles: files.free }) };
}

/**
 * These limits keep the host's record in etcd small, which contains the problems. The higher one is for lost data: without the
 * report, users cannot forget the volume (forgetting.ts).
 */
const MAX_PROBLEMS = 50;
const MAX_LOST = 1000;

/** Volume name -> problem, for volumes that the node stores or uses. Without those that only a local volume hides. */
export function problemsByVolume(
  volumes: readonly VolumeView[],
  node: string,
  hidden: Pick<HiddenVolumes, 'of'>,
): Record<string, string> {
  const problems = volumes.flatMap(({ name, status }): [string, string][] => {
    // A host can have lost the attachment while its containers still have the device.
    const isHere =
      [status.node, status.attachedTo].includes(node) || status.error?.includes(STILL_USED) === true;
    return isHere && status.error && status.error !== hidden.of(name) ? [[name, status.error]] : [];
  });
  const isLost = ([, problem]: [string, string]) => problem.includes(FORGET);
  const others = problems.filter((one) => !isLost(one));
  return Object.fromEntries([
    ...problems.filter(isLost).slice(0, MAX_LOST),
    ...others.slice(0, MAX_PROBLEMS),
  ]);
}
