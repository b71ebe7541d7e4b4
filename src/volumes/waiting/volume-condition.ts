/**
 * Decides whether a container may have a volume. These functions only read their arguments.
 *
 * It may not, for good, if another host has attached the volume since: its service may have moved there, and
 * this container would take the volume from it. The same holds if the volume was removed: a new one of that
 * name is empty, or somebody is restoring a backup into it.
 */
import type { VolumeRecord } from '../../cluster/state/records.js';
import type { ContainerState } from '../../docker/container-state.js';
import { isUnavailable } from '../records/liveness.js';
import { lastUseElsewhere, storingNode } from '../records/volume.js';
import type { Evidence } from './evidence.js';

/** A condition that a container does not meet. It can wait for it, or it needs its user. */
export interface Blocker {
  readonly action: 'wait' | 'report';
  readonly cause: string;
}

/** Returns what keeps the container from using this volume, or null if nothing is known. */
export function volumeBlocker(name: string, container: ContainerState, evidence: Evidence): Blocker | null {
  const { records } = evidence;
  const volume = evidence.volumes.get(name);
  if (!volume && !records.complete)
    return { action: 'wait', cause: `volume ${name}, whose record this host still needs from etcd` };
  if (!volume || isReplacement(volume, container, evidence))
    return { action: 'report', cause: `its volume ${name} was removed, or replaced by a new one` };
  if (wasUsedElsewhere(volume, container, evidence))
    return { action: 'report', cause: `${otherUseOf(volume, evidence)} its volume ${name} meanwhile` };
  return hostBlocker(volume, evidence);
}

/** Returns a blocker only if the host with the data is known to be unavailable. */
function hostBlocker(volume: VolumeRecord, { node, records, liveness }: Evidence): Blocker | null {
  const host = storingNode(volume) ?? node;
  if (host === node || !isUnavailable(liveness, host)) return null;
  return {
    action: 'wait',
    cause: `volume ${volume.name}, whose host ${records.nodeName(host)} is unavailable`,
  };
}

/**
 * Returns true if the volume is a new one with the name of the container's former volume. Without a note, the
 * times decide. The time of the creation can be from the clock of another host, so it alone is no proof.
 */
function isReplacement(volume: VolumeRecord, container: ContainerState, evidence: Evidence): boolean {
  const noted = evidence.failedStarts.get(container.id)?.volumeIds ?? {};
  if (Object.hasOwn(noted, volume.name)) return noted[volume.name] !== volume.id;
  const isNewer = container.hasRun && Date.parse(volume.createdAt) > container.startedAtMs;
  return isNewer && !isOnlyUserSinceStart(volume, container, evidence);
}

/** Says who has used the volume. The records name only the last user, which may be this host again. */
function otherUseOf({ id, lastUse }: VolumeRecord, { node, records }: Evidence): string {
  const user = records.holder(id) ?? lastUse?.node ?? node;
  return user === node ? 'another host has used' : `host ${records.nodeName(user)} has used`;
}

/**
 * Returns true if another host has used the volume since the failed start. If the plugin has not seen that
 * start, it takes the last one that succeeded: the engine does not say when a start failed.
 */
function wasUsedElsewhere(volume: VolumeRecord, container: ContainerState, evidence: Evidence): boolean {
  const { node, records, failedStarts } = evidence;
  if ((records.holder(volume.id) ?? node) !== node) return true;
  const use = lastUseElsewhere(volume, node);
  if (use === 0 || use === failedStarts.get(container.id)?.uses[volume.id]) return false;
  return !isOnlyUserSinceStart(volume, container, evidence);
}

/**
 * True if only this host has attached the volume since the container last began to run. Both times are from
 * this host's clock.
 */
function isOnlyUserSinceStart(
  { lastUse }: VolumeRecord,
  { startedAtMs }: ContainerState,
  { node }: Evidence,
): boolean {
  return lastUse?.node === node && Date.parse(lastUse.since) <= startedAtMs;
}
