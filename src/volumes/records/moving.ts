/**
 * Reads and changes what the record of a volume says about its move. Pure functions.
 *
 * The replicas pass these states: [old ready, new creating] while the data is copied, [new cutover, old
 * deleting] after the switch, [new ready, old deleting] when the new host has accepted the data, and [new
 * ready] at the end.
 */
import type { ReplicaRecord, VolumeRecord } from '../../cluster/state/records.js';
import { activeReplica, withActiveReplica } from './volume.js';

/** A pool, and the host that works on it. */
export interface ReplicaLocation {
  readonly node: string;
  readonly pool: string;
  /** All hosts reach the pool, so `node` is only the controller. */
  readonly isShared?: boolean | undefined;
}

/** True if the replica is in this pool of this host. A replica in a shared pool matches every host. */
export function isAt(
  replica: Pick<ReplicaRecord, 'node' | 'pool'>,
  { node, pool }: Pick<ReplicaRecord, 'node' | 'pool'>,
): boolean {
  return (replica.node ?? node) === node && replica.pool === pool;
}

/**
 * True from the switch of a move until the new host has accepted the data. Nobody has written to the volume
 * in that time.
 */
export function isInCutover(volume: VolumeRecord): boolean {
  return activeReplica(volume).state === 'cutover';
}

/** True if this node has the active replica, or the old one of a move whose data nobody has accepted yet. */
export function dependsOn(volume: VolumeRecord, node: string): boolean {
  const needed = isInCutover(volume) ? volume.replicas : [activeReplica(volume)];
  return needed.some((replica) => replica.node === node);
}

/** Returns the volume with a second replica, which a move is about to fill. */
export function withDestination(volume: VolumeRecord, location: ReplicaLocation): VolumeRecord {
  const active = activeReplica(volume);
  return { ...volume, replicas: [active, { ...active, ...recordOf(location), state: 'creating' }] };
}

function recordOf({
  node,
  pool,
  isShared,
}: ReplicaLocation): Pick<ReplicaRecord, 'node' | 'controller' | 'pool'> {
  return isShared === true ? { node: null, controller: node, pool } : { node, controller: undefined, pool };
}

/** Returns the volume without the inactive replicas that match. */
export function withoutReplicas(
  volume: VolumeRecord,
  isGone: (replica: ReplicaRecord) => boolean,
): VolumeRecord {
  const [active, ...others] = volume.replicas;
  return { ...volume, replicas: [active, ...others.filter((replica) => !isGone(replica))] };
}

/** Returns the volume with one replica in this location, whose host has yet to accept it. */
export function withCutoverReplica(
  volume: VolumeRecord,
  location: ReplicaLocation,
  generation: number,
): VolumeRecord {
  const before = activeReplica(volume);
  // Marks the option `pool` as updated, because a Compose file still names the original pool.
  const updated =
    location.pool === before.pool ? volume.updated : [...new Set([...(volume.updated ?? []), 'pool'])];
  return {
    ...volume,
    updated,
    replicas: [{ ...before, ...recordOf(location), generation, state: 'cutover' }],
  };
}

/** Returns the volume after the switch of its move. */
export function withSwitchedReplicas(
  volume: VolumeRecord,
  location: ReplicaLocation,
  generation: number,
): VolumeRecord {
  const switched = withCutoverReplica(volume, location, generation);
  return {
    ...switched,
    replicas: [activeReplica(switched), { ...activeReplica(volume), state: 'deleting' }],
  };
}

/**
 * Returns the volume in the state in which containers can use it again. This also ends the exclusive hold, so
 * that ending it does not depend on the old host.
 */
export function withAcceptedReplica(volume: VolumeRecord): VolumeRecord {
  const { reservation } = volume;
  return {
    ...withActiveReplica(volume, { state: 'ready' }),
    reservation: reservation && { ...reservation, hold: 'none' },
  };
}
