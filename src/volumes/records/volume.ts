/** Checks the names of volumes, creates their IDs, iSCSI names and attachments, and reads their replicas. */
import { createHash, randomBytes } from 'node:crypto';
import { isDeepStrictEqual } from 'node:util';
import type { Pool, Replica } from '../../dataplane/pools/pool.js';
import type { Pools } from '../../dataplane/pools/pools.js';
import type { Admission } from '../../dataplane/vsm/targets.js';
import { AppError } from '../../errors.js';
import { newSecret } from '../../lib/secrets.js';
import { quote } from '../../lib/text.js';
import {
  type AttachmentRecord,
  type VolumeRecord,
  type ReplicaRecord,
  coreVolumeFields,
} from '../../cluster/state/records.js';
import type { VolumeSpec } from '../../config/volume-options/options.js';

/**
 * The engine validates names only for its own `local` driver: names like `../x` and `a b` reach this code.
 */
const VOLUME_NAME = /^[a-zA-Z0-9][a-zA-Z0-9_.-]{1,254}$/;

/**
 * Checks the name of a volume, and returns it. It needs two characters, because the Docker CLI reads `-v
 * x:/data` as a Windows drive.
 * @throws AppError `invalid_argument`
 */
export function parseVolumeName(name: string): string {
  if (VOLUME_NAME.test(name)) return name;
  throw new AppError(
    'invalid_argument',
    `volume name ${quote(name)} is not allowed: use 2 to 255 characters, each an ASCII letter, a digit, ` +
      '"_", "." or "-", starting with a letter or a digit',
  );
}

const IQN_PREFIX = 'iqn.2016-09.com.openebs';
const ID_CHARACTERS = 'abcdefghijklmnopqrstuvwxyz0123456789';

/**
 * Creates an ID that matches VOLUME_ID. IQNs, files and containers use IDs, because names can be long and
 * contain capital letters.
 */
export function newVolumeId(): string {
  const characters = Array.from(randomBytes(9), (byte) => ID_CHARACTERS[byte % ID_CHARACTERS.length] ?? '');
  return `v${characters.join('')}`;
}

/** The replica that containers use. */
export function activeReplica({ replicas: [active] }: VolumeRecord): ReplicaRecord {
  return active;
}

/** Returns the volume with these changes to its active replica. */
export function withActiveReplica(volume: VolumeRecord, changes: Partial<ReplicaRecord>): VolumeRecord {
  const [active, ...others] = volume.replicas;
  return { ...volume, replicas: [{ ...active, ...changes }, ...others] };
}

/**
 * The node that stores the active replica; null if its pool belongs to no host. Storing is not using: see
 * `KnownVolumes.usedBy`.
 */
export function storingNode(volume: VolumeRecord): string | null {
  return activeReplica(volume).node;
}

/** True if this node stores the active replica. */
export function isStoredOn(volume: VolumeRecord, node: string): boolean {
  return storingNode(volume) === node;
}

/** Returns the replica on this node, active or not; the active one if it has both. */
export function replicaOn({ replicas }: VolumeRecord, node: string): ReplicaRecord | undefined {
  return replicas.find((replica) => replica.node === node);
}

/**
 * True if the active replica is in a shared pool, so that any host may become its controller. Unlike
 * `Pool.hasHost`, this is also right on a host that lacks the record of the pool.
 */
export function isShared(volume: VolumeRecord): boolean {
  return storingNode(volume) === null;
}

/** True if a target prevents a second writer. Without a target, each new user must fence the previous one. */
export function hasTarget(volume: VolumeRecord): boolean {
  return !isShared(volume);
}

/** Returns the names of the shared pools that have the active replicas of these volumes. */
export function sharedPoolsOf(volumes: readonly VolumeRecord[]): string[] {
  return [...new Set(volumes.filter(isShared).map((volume) => activeReplica(volume).pool))];
}

/** True if this node can read the active replica in its pool. */
export function isReachableFrom(volume: VolumeRecord, node: string): boolean {
  return isShared(volume) || isStoredOn(volume, node);
}

/**
 * The node that runs the storing plan: the one with the data, or in a shared pool the last one that has
 * attached it or asked for a change.
 */
export function controllerOf(volume: VolumeRecord): string | null {
  const { node, controller = null } = activeReplica(volume);
  return node ?? controller;
}

/** True if this node runs the storing plan. */
export function isControlledBy(volume: VolumeRecord, node: string): boolean {
  return controllerOf(volume) === node;
}

/**
 * Lets this node run the storing plan if the pool is shared. Write it together with the request that needs
 * the plan: then no request waits for a host that is unavailable.
 */
export function withController(volume: VolumeRecord, node: string): VolumeRecord {
  return isShared(volume) ? withActiveReplica(volume, { controller: node }) : volume;
}

/**
 * True if an operation on this node keeps the volume mounted. Such an operation is a holder, as a container
 * is.
 */
export function isHeldByOperation({ reservation }: VolumeRecord, node: string): boolean {
  return reservation?.hold === 'mounted' && reservation.node === node;
}

/** True if an operation has the data for itself, so that nothing else may open or change it. */
export function isHeldExclusively({ reservation }: VolumeRecord): boolean {
  return reservation?.hold === 'exclusive';
}

/** True until the host with the data has taken a restored volume out of the trash. */
export function isRestoring(volume: VolumeRecord): boolean {
  return activeReplica(volume).state === 'restoring';
}

/**
 * Returns the pool of the active replica. That pool has the data only on a host for which `isReachableFrom`
 * is true.
 */
export function poolOf(pools: Pools, volume: VolumeRecord): Pool {
  return pools.of(activeReplica(volume).pool);
}

/** Describes the active replica for its pool. */
export function replicaOf(volume: VolumeRecord): Replica {
  const { pool, sizeBytes, generation } = activeReplica(volume);
  return { volumeId: volume.id, pool, sizeBytes, generation, isThick: volume.provision === 'thick' };
}

/** The options of the volume, with the pool and the size that its data has now. */
export function optionsOf(volume: VolumeRecord): VolumeSpec {
  const { pool, sizeBytes } = activeReplica(volume);
  return { ...volume, pool, sizeBytes };
}

export function targetIqn(volumeId: string): string {
  return `${IQN_PREFIX}:${volumeId}`;
}

/** Returns the iSCSI name of a host. Each has its own, so that a target can distinguish hosts. */
export function initiatorIqn(node: string): string {
  return `${IQN_PREFIX}:node-${createHash('sha256').update(node).digest('hex').slice(0, 12)}`;
}

/** Creates an attachment with the CHAP account and epoch that the target already knows. */
export function attachmentWith(volume: VolumeRecord, node: string, served: Admission): AttachmentRecord {
  const { epoch, ...account } = served;
  return { ...newAttachmentRecord({ ...volume, epoch: epoch - 1 }, node), ...account };
}

/**
 * Creates an attachment with the next epoch. It has a new CHAP account, so that a host with an earlier one
 * cannot log in again.
 */
export function newAttachmentRecord(volume: VolumeRecord, node: string): AttachmentRecord {
  const epoch = volume.epoch + 1;
  return {
    schema: 1,
    volume: volume.name,
    volumeId: volume.id,
    node,
    epoch,
    initiatorIqn: initiatorIqn(node),
    chapUser: `${volume.id}-${String(epoch)}`,
    chapSecret: newSecret(),
    attachedAt: new Date().toISOString(),
  };
}

/**
 * The volume's record with this attachment as its newest. Its host becomes the controller, so schedules run
 * where the volume is used.
 */
export function withAttachment(
  volume: VolumeRecord,
  { node, epoch, attachedAt }: AttachmentRecord,
): VolumeRecord {
  const last = volume.lastUse;
  const before = last?.number ?? 0;
  const { after, since } = last?.node === node ? last : { after: before, since: attachedAt };
  return { ...withController(volume, node), epoch, lastUse: { node, number: before + 1, after, since } };
}

/**
 * A number that changes whenever another host than `node` attaches the volume, and only then.
 * 0: no other host ever has.
 */
export function lastUseElsewhere({ lastUse }: VolumeRecord, node: string): number {
  if (!lastUse) return 0;
  return lastUse.node === node ? lastUse.after : lastUse.number;
}

/**
 * True if two records of a volume differ, but only in the fields of services, or in a reservation that holds
 * nothing. No plan reads these fields. A check of the volume would only take the lock that the operation
 * which changed them needs.
 */
export function isBookkeeping(before: VolumeRecord, now: VolumeRecord): boolean {
  const plannedOf = (volume: VolumeRecord) =>
    coreVolumeFields.map((field) =>
      field === 'reservation' && volume.reservation?.hold === 'none' ? undefined : volume[field],
    );
  const differ = !isDeepStrictEqual({ ...before, nonce: undefined }, { ...now, nonce: undefined });
  return differ && isDeepStrictEqual(plannedOf(before), plannedOf(now));
}
