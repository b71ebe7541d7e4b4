/** Finds the volumes that must not wait for the next regular check after a Docker event, because others wait for them. */
import type { DockerEvent, StreamItem } from '../../docker/docker-event.js';
import { roleInEvent } from '../../lib/container-labels.js';
import type { VolumeRecord } from '../../state/records.js';
import type { VolumeDeps } from '../deps.js';

type Deps = Pick<VolumeDeps, 'records' | 'counts'>;

/** Returns their names. */
export function pressingVolumes(item: StreamItem, deps: Deps): string[] {
  const among = (isPressing: (volume: VolumeRecord) => boolean) =>
    deps.records
      .volumes()
      .filter(isPressing)
      .map(({ name }) => name);
  if (item.kind === 'gap')
    return item.gap.reason === 'renewed' ? [] : among((one) => mayLackUnmount(one, deps));
  const { type, action, actorId, attributes } = item.event;
  if (type === 'volume' && action === 'unmount')
    return among((one) => one.name === actorId && mayLackUnmount(one, deps));
  if (!isKilledTarget(item.event)) return [];
  return among(
    ({ id, name }) => name === attributes['openebs.volume'] && deps.records.holder(id) !== undefined,
  );
}

/** The engine sends no Unmount for a container that has ended while the engine did not run. */
function mayLackUnmount({ id }: VolumeRecord, { counts }: Deps): boolean {
  return counts.total(id) > 0 && counts.originOf(id) === 'container';
}

/**
 * After `docker kill`, the engine ignores the restart policy, and writes wait until the plugin starts the target. A target that
 * ends in order does not count: the engine may be shutting down, and must find the container when it starts again.
 */
function isKilledTarget({ type, action, attributes }: DockerEvent): boolean {
  const isTarget = type === 'container' && roleInEvent(attributes) === 'target';
  return isTarget && action === 'die' && attributes['exitCode'] !== '0';
}
