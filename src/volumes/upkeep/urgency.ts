/**
 * Finds the volumes that must not wait for the next regular check, because others wait for them, and those
 * that can wait longer.
 */
import type { DockerEvent, StreamItem } from '../../docker/docker-event.js';
import { roleInEvent } from '../../docker/container-labels.js';
import { isBusy } from '../../lib/overload.js';
import type { VolumeRecord } from '../../cluster/state/records.js';
import { hasOutdatedAddress } from '../converge/wanted.js';
import type { ConnectedDeps } from '../connected-deps.js';
import type { VolumeDeps } from '../deps.js';
import { isInCutover } from '../records/moving.js';
import { isRestoring, isStoredOn } from '../records/volume.js';
import { isGrowing } from './check-steps.js';

/** Returns the names of the volumes that need a check right after this Docker event. */
export function urgentAfter(item: StreamItem, deps: VolumeDeps): string[] {
  const among = (isUrgent: (volume: VolumeRecord) => boolean) =>
    deps.records
      .volumes()
      .filter(isUrgent)
      .map(({ name }) => name);
  if (item.kind === 'dropout')
    return item.dropout.reason === 'renewed' ? [] : among((one) => mayLackUnmount(one, deps));
  const { type, action, actorId, attributes } = item.event;
  if (type === 'volume' && action === 'unmount')
    return among((one) => one.name === actorId && mayLackUnmount(one, deps));
  if (!isKilledTarget(item.event)) return [];
  return among(
    ({ id, name }) => name === attributes['openebs.volume'] && deps.records.holder(id) !== undefined,
  );
}

/** The engine sends no Unmount for a container that has ended while the engine did not run. */
function mayLackUnmount({ id }: VolumeRecord, { counts }: VolumeDeps): boolean {
  return counts.ofDocker(id) > 0 && counts.originOf(id) === 'container';
}

/**
 * After `docker kill`, the engine ignores the restart policy, and writes wait until the plugin starts the
 * target. A target that stops cleanly does not count: the engine may be shutting down, and must find the
 * container when it starts again.
 */
function isKilledTarget({ type, action, attributes }: DockerEvent): boolean {
  const isTarget = type === 'container' && roleInEvent(attributes) === 'target';
  return isTarget && action === 'die' && attributes['exitCode'] !== '0';
}

/**
 * Returns true if the check of the volume must not wait until the engine has started. That is so in these
 * cases:
 * - Containers used it on the host that stores it when the plugin stopped. The new process has to mount it
 *   again before it can give it space that has become free (balloons.ts).
 * - An earlier process died while it created, restored, received or removed the volume. The engine does not
 *   repeat such a create once Get returns the unfinished volume.
 * - Another host may be waiting, because it has the volume attached, or because the target has an outdated
 *   address.
 */
export function isUrgentAtStart(deps: VolumeDeps, volume: VolumeRecord): boolean {
  const { records, node, counts } = deps;
  if (counts.total(volume.id) > 0 && isStoredOn(volume, node)) return true;
  if (volume.status !== 'ready' || isRestoring(volume) || isInCutover(volume)) return true;
  return records.isAttachedElsewhere(volume.id, node) || hasOutdatedAddress(deps, volume);
}

/**
 * True if the regular checks leave the volume out, because they would prolong the operation that has it and
 * keeps this process busy, or that still fills it, so that no container can use it. A volume with a problem
 * needs their retries, and a target in use their restart.
 */
export function isLeftToOperation(deps: ConnectedDeps, volume: VolumeRecord): boolean {
  const { converger, node, records, work } = deps;
  const { id, name, populating, reservation } = volume;
  if (reservation?.node !== node || !isStoredOn(volume, node)) return false;
  const isBeingFilled = populating?.operation === reservation.operation && !isGrowing(deps, volume);
  if (!isBeingFilled && !isBusy()) return false;
  const isServed = records.isAttachedElsewhere(id, node) || converger.using.accessOf(id) === 'iscsi';
  return !isServed && !work.problems.has(name);
}
