/**
 * Decides which containers wait, and for what. These functions only read their arguments.
 *
 * A container waits if it has a restart policy, does not run, and its last start failed at the mount of a
 * volume, at a network of all hosts, or because a container that it needs waits. It is held back instead, for
 * good, if another host has attached one of its volumes since: its service may have moved there, and this
 * container would take the volume from it. The same holds if a volume was removed: a new one of that name is
 * empty, or somebody is restoring a backup into it.
 */
import type { ContainerState, StoppedContainer } from '../../docker/container-state.js';
import type { VolumeRecord } from '../../cluster/state/records.js';
import type { KnownVolumes } from '../records/known-volumes.js';
import { isUnavailable, type Liveness } from '../records/liveness.js';
import { lastUseElsewhere, storingNode } from '../records/volume.js';

/** What the plugin knows about a failed start beyond the engine's error (failed-starts.ts). */
export interface FailedStart {
  /**
   * This time and the error are those of the `ContainerState`. Together they distinguish this failure from a
   * later one.
   */
  readonly startedAtMs: number;
  readonly error: string;
  /**
   * Why the container does not wait: `refused` if another host had the volume, `stopped` if the user has
   * stopped it since.
   */
  readonly end: 'refused' | 'stopped' | null;
  /** Volume ID -> `lastUseElsewhere` at the time of the failure, where that is known. */
  readonly uses: Readonly<Record<string, number>>;
  /**
   * Volume name -> ID of the volume that the container waits for, where that is known. Null: there was no
   * such volume.
   */
  readonly volumeIds: Readonly<Record<string, string | null>>;
}

/** Everything that a verdict depends on. */
export interface Evidence {
  readonly node: string;
  readonly records: Pick<KnownVolumes, 'complete' | 'holder' | 'readableAttachment' | 'nodeName'>;
  readonly liveness: Liveness;
  /** By name. */
  readonly volumes: ReadonlyMap<string, VolumeRecord>;
  /** By ID, and by each name with which another container refers to it. */
  readonly containers: ReadonlyMap<string, ContainerState>;
  /** By container ID. */
  readonly failedStarts: ReadonlyMap<string, FailedStart>;
  /** The names of the networks of all hosts. */
  readonly networks: readonly string[];
}

/**
 * What the plugin does with a container. It is `ready` if it has waited, and nothing is known to be missing
 * any more.
 */
export interface ContainerVerdict {
  readonly kind: 'ready' | 'waiting' | 'held back';
  /**
   * What it waits for, or why it is held back. Stays the same while that lasts, because changes are written
   * to shared state.
   */
  readonly cause: string;
}

/**
 * Decides about one container. Returns null if it runs, or if its state has nothing to do with the plugin's
 * volumes.
 */
export function containerVerdictOf(container: ContainerState, evidence: Evidence): ContainerVerdict | null {
  return judge(container, evidence, []);
}

/**
 * Returns the names of the container's volumes that belong to this plugin or did so. While the records are
 * incomplete, that may be all.
 */
export function pluginVolumeNames(
  { id, volumes: names }: StoppedContainer,
  { records, volumes, failedStarts }: Evidence,
): string[] {
  const noted = failedStarts.get(id)?.volumeIds ?? {};
  return names.filter((name) => volumes.has(name) || Object.hasOwn(noted, name) || !records.complete);
}

/**
 * @param dependants IDs of the containers that have led to this one. They end the recursion if containers
 * need each other
 */
function judge(
  container: ContainerState,
  evidence: Evidence,
  dependants: readonly string[],
): ContainerVerdict | null {
  const { id, failure } = container;
  if (!isDown(container, evidence) || dependants.includes(id)) return null;
  const names = pluginVolumeNames(container, evidence);
  const needed = container.dependencies.map((key) => evidence.containers.get(key));
  const ofDependencies = needed.flatMap((other) => {
    const verdict = other && judge(other, evidence, [...dependants, id]);
    return verdict ? [dependencyVerdict(other, verdict)] : [];
  });
  // The error of a canceled start does not say what the container has waited for.
  const isAboutVolumes = failure === 'mount' || (failure === 'canceled' && needed.length === 0);
  const isAffected = isAboutVolumes
    ? names.length > 0
    : failure === 'network'
      ? awaitedNetworksOf(container, evidence).length > 0
      : ofDependencies.length > 0 || hasWaited(container, needed, evidence);
  if (!isAffected) return null;
  const all = [
    ...names.flatMap((name) => volumeVerdict(name, container, evidence) ?? []),
    ...ofDependencies,
    ...needed.flatMap((other) => (other?.state === 'starting' ? [waitsFor(other)] : [])),
    ...refusalVerdicts(container, evidence),
  ];
  return all.find(({ kind }) => kind === 'held back') ?? all[0] ?? readyVerdict(names, container, evidence);
}

export function awaitedNetworksOf(container: StoppedContainer, { networks }: Evidence): string[] {
  return container.networks.filter((name) => networks.includes(name));
}

/** True if it should run, and the engine has given up on it. */
function isDown(
  { id, state, failure, hasRestartPolicy }: ContainerState,
  { failedStarts }: Evidence,
): boolean {
  const note = failedStarts.get(id);
  // A start is canceled if the plugin stops during it, which must not end a wait. Without a note, a user has
  // canceled the start.
  const hasFailed = failure === 'canceled' ? note !== undefined : failure !== null;
  return state === 'stopped' && hasFailed && hasRestartPolicy && note?.end !== 'stopped';
}

function refusalVerdicts({ id }: ContainerState, { failedStarts }: Evidence): ContainerVerdict[] {
  const isRefused = failedStarts.get(id)?.end === 'refused';
  return isRefused ? [{ kind: 'held back', cause: 'its volume was in use at its last start' }] : [];
}

/** True if it has waited for containers that run now, or are about to. */
function hasWaited(
  { id }: ContainerState,
  needed: readonly (ContainerState | undefined)[],
  { failedStarts }: Evidence,
): boolean {
  return failedStarts.has(id) && needed.every((other) => other !== undefined && other.state !== 'stopped');
}

function dependencyVerdict(other: ContainerState, { kind }: ContainerVerdict): ContainerVerdict {
  if (kind !== 'held back') return waitsFor(other);
  return { kind, cause: `it needs container ${other.name}, which the plugin does not start` };
}

function waitsFor({ name }: ContainerState): ContainerVerdict {
  return { kind: 'waiting', cause: `container ${name}` };
}

function readyVerdict(
  names: readonly string[],
  container: ContainerState,
  evidence: Evidence,
): ContainerVerdict {
  const { failure } = container;
  if (failure === 'network')
    return { kind: 'ready', cause: `network ${awaitedNetworksOf(container, evidence).join(', ')}` };
  const volumes = `${names.length === 1 ? 'volume' : 'volumes'} ${names.join(', ')}`;
  return { kind: 'ready', cause: failure === 'mount' ? volumes : 'its next start' };
}

/** Returns what keeps the container from using this volume, or null if nothing is known. */
function volumeVerdict(name: string, container: ContainerState, evidence: Evidence): ContainerVerdict | null {
  const { records } = evidence;
  const volume = evidence.volumes.get(name);
  if (!volume && !records.complete)
    return { kind: 'waiting', cause: `volume ${name}, whose record this host still needs from etcd` };
  if (!volume || isReplacement(volume, container, evidence))
    return { kind: 'held back', cause: `its volume ${name} was removed, or replaced by a new one` };
  if (wasUsedElsewhere(volume, container, evidence))
    return { kind: 'held back', cause: `${otherUseOf(volume, evidence)} its volume ${name} meanwhile` };
  return hostVerdict(volume, evidence);
}

/** Returns a verdict only if the host with the data is known to be unavailable. */
function hostVerdict(volume: VolumeRecord, { node, records, liveness }: Evidence): ContainerVerdict | null {
  const host = storingNode(volume) ?? node;
  if (host === node || !isUnavailable(liveness, host)) return null;
  return {
    kind: 'waiting',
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
