/** The requested state of a volume on this host, and what follows from it for the target and the device. */
import type { AccessKind, DeviceSpec, TargetAddress } from '../../dataplane/access/access.js';
import type { TargetSpec } from '../../dataplane/vsm/targets.js';
import { AppError } from '../../errors.js';
import { hostPort } from '../../lib/addresses.js';
import type { VolumeRecord, TargetRecord, AttachmentRecord } from '../../cluster/state/records.js';
import type { VolumeDeps } from '../deps.js';
import {
  isControlledBy,
  isStoredOn,
  replicaOf,
  optionsOf,
  isHeldByOperation,
  isHeldExclusively,
} from '../records/volume.js';

/** What the records and the holders on this host ask for. */
export interface WantedVolume {
  readonly volume: VolumeRecord;
  /** This host stores the data. */
  readonly isStoredHere: boolean;
  /** This host runs the storing plan. Only in a shared pool does that differ from `isStoredHere`. */
  readonly isControlledHere: boolean;
  /** The attachment belongs to this host. */
  readonly isUsedHere: boolean;
  readonly target: TargetRecord | null;
  readonly attachment: AttachmentRecord | null;
  /** How this host has the volume attached, or would attach it now. */
  readonly access: AccessKind;
  /** The volume has holders on this host: containers, or an operation. */
  readonly mounted: boolean;
}

/** Reads the requested state from the cache and the mount counts. Returns null if there is no such volume. */
export function wantedOf(deps: VolumeDeps, name: string, access: AccessKind): WantedVolume | null {
  const { records, counts, node } = deps;
  const volume = records.volume(name);
  if (!volume) return null;
  return {
    volume,
    isStoredHere: isStoredOn(volume, node),
    isControlledHere: isControlledBy(volume, node),
    isUsedHere: records.usedBy(volume) === node,
    target: records.target(volume.id),
    attachment: records.attachment(volume.id),
    access,
    mounted: counts.total(volume.id) > 0 || counts.expected.has(volume.id) || isHeldByOperation(volume, node),
  };
}

/**
 * Whether TARGET_ADDRESS has changed. False while a host has the volume attached, because that host uses the
 * old address.
 */
export function hasOutdatedAddress(
  { node, records, targetAddress }: VolumeDeps,
  volume: VolumeRecord,
): boolean {
  if (!isStoredOn(volume, node) || records.usedBy(volume) !== undefined) return false;
  return records.target(volume.id)?.address !== targetAddress;
}

/** Describes the target that admits this attachment, or nobody. */
export function targetSpec(
  { volume, target, access, isStoredHere, isUsedHere }: WantedVolume,
  attachment: AttachmentRecord | null,
): TargetSpec {
  const isLocal = attachment !== null && isStoredHere && isUsedHere;
  return {
    ...requirePlanned(target, 'target'),
    ...replicaOf(volume),
    admit: attachment,
    // A target without an initiator keeps the lock of the backing file, which the operation needs.
    isDirect: attachment === null ? isHeldExclusively(volume) : access === 'direct' && isLocal,
    isLocal,
  };
}

/** Describes the device for the current attachment. */
export function deviceSpec({ volume, target, attachment, access }: WantedVolume): DeviceSpec {
  return {
    ...optionsOf(volume),
    kind: access,
    volume: volume.name,
    volumeId: volume.id,
    target: access === 'shared' ? null : addressOf(requirePlanned(target, 'target')),
    account: requirePlanned(attachment, 'attachment'),
  };
}

function addressOf({ iqn, address, port }: TargetRecord): TargetAddress {
  return { iqn, portal: hostPort(address, port) };
}

/**
 * Returns a value that the plan guarantees.
 * @throws `internal` if it is missing anyway
 */
export function requirePlanned<T>(value: T | null, what: string): T {
  if (value !== null) return value;
  throw new AppError(
    'internal',
    `internal error: the plugin did not find the ${what} that it needs. Try again`,
  );
}
