/**
 * Decides which containers the plugin starts, restarts, lets wait, or only reports. These functions only read
 * their arguments.
 *
 * A stopped container should run if its last start has failed at a volume, at a network of all hosts, or at a
 * container that should run; or if it has missed its start because of a path, or a project with failover. It
 * starts when it meets all conditions. A running container restarts if it has lost a volume that is back.
 */
import { belongsToProject } from '../../docker/container-labels.js';
import { restartBlockerOf, type StoppedContainer } from '../../docker/container-state.js';
import { plain } from '../../lib/text.js';
import { isInMount } from '../paths/list.js';
import { isStoredOn } from '../records/volume.js';
import type { Confirmation, DeadVolume, Evidence, ObservedContainer, PathCondition } from './evidence.js';
import { type Blocker, volumeBlocker } from './volume-condition.js';

export interface Step {
  readonly action: 'start' | 'restart' | 'wait' | 'report';
  readonly container: ObservedContainer;
  /**
   * What a stopped container waits for, or has waited for; why it is only reported; what a running one has
   * lost. Stays the same while that lasts, because changes are written to shared state.
   */
  readonly cause: string;
  /** Keys for `Evidence.attempted`, if a second attempt for the same reason would not help. */
  readonly attempts?: readonly string[];
}

/** Returns a step for each of the containers that needs one. */
export function planContainers(containers: readonly ObservedContainer[], evidence: Evidence): Step[] {
  return containers.flatMap((container) => stepOf(container, evidence, []) ?? []);
}

/**
 * @param dependants IDs of the containers that have led to this one. They end the recursion if containers
 * need each other
 */
function stepOf(container: ObservedContainer, evidence: Evidence, dependants: string[]): Step | null {
  if (container.state === 'running')
    return stepForLackingPaths(container, evidence) ?? stepForDeadDevice(container, evidence);
  if (container.state === 'starting' || dependants.includes(container.id)) return null;
  const confirmation = confirmationOf(container, evidence);
  if (confirmation) return stepInHeldProject(container, confirmation, evidence);
  const needed = container.dependencies
    .flatMap((key) => evidence.containers.get(key) ?? [])
    .filter(({ state }) => state !== 'running');
  const ofNeeded = needed.flatMap((other) => stepOf(other, evidence, [...dependants, container.id]) ?? []);
  const start = repeatedStart(container, ofNeeded.length > 0, evidence) ?? missedStart(container, evidence);
  if (!start) return null;
  const blockers = [
    ...dataBlockers(container, evidence),
    ...ofNeeded.map(dependencyBlocker),
    ...needed.filter(({ state }) => state === 'starting').map(waitsFor),
    ...refusalBlockers(container, evidence),
  ];
  return { ...start, ...(blockers.find(({ action }) => action === 'report') ?? blockers[0]) };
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

export function awaitedNetworksOf(container: StoppedContainer, { networks }: Evidence): string[] {
  return container.networks.filter((name) => networks.includes(name));
}

export function pathsOf({ binds }: StoppedContainer, { paths }: Pick<Evidence, 'paths'>): PathCondition[] {
  return paths.filter((path) => binds.some((source) => isInMount(source, path)));
}

/** Returns undefined unless the boot has held the project of the container. */
export function confirmationOf(
  container: StoppedContainer,
  { projects }: Evidence,
): Confirmation | undefined {
  return [...projects].find(([project]) => belongsToProject(container, project))?.[1];
}

export function describeDeath({ volume, what }: DeadVolume): string {
  return `the device of its volume ${volume} ${what}`;
}

/** Failover mounts the volumes of its project together, so its confirmation is the only condition. */
function stepInHeldProject(
  container: ObservedContainer,
  { awaited, lost, running }: Confirmation,
  { attempted }: Evidence,
): Step | null {
  const attempt = `${container.id} after the boot`;
  const shouldRun = container.missedStart === 'held' || running.includes(container.name);
  if (!shouldRun || lost.includes(container.id) || attempted.has(attempt)) return null;
  if (awaited !== null) return { action: 'wait', container, cause: awaited };
  return { action: 'start', container, cause: 'its start after the boot', attempts: [attempt] };
}

/** Like the engine, the plugin tries once: the container may have failed for a reason of its own. */
function missedStart(container: ObservedContainer, evidence: Evidence): Step | null {
  const awaited = pathsOf(container, evidence).filter(({ isAwaited }) => isAwaited);
  const attempts = attemptsFor(container, awaited);
  const isStopped = evidence.failedStarts.get(container.id)?.end === 'stopped';
  if (!container.missedStart || isStopped || attempts.every((one) => evidence.attempted.has(one)))
    return null;
  return { action: 'start', container, cause: 'its next start', attempts };
}

/**
 * Returns a start if the last one has failed because of a condition.
 * @param needsWaiting true if a container that it needs has a step
 */
function repeatedStart(container: ObservedContainer, needsWaiting: boolean, evidence: Evidence): Step | null {
  if (!isDown(container, evidence)) return null;
  const { dependencies, failure } = container;
  const startIf = (isAffected: boolean, cause: string): Step | null =>
    isAffected ? { action: 'start', container, cause } : null;
  const volumes = pluginVolumeNames(container, evidence);
  const networks = awaitedNetworksOf(container, evidence);
  if (failure === 'mount')
    return startIf(
      volumes.length > 0,
      `${volumes.length === 1 ? 'volume' : 'volumes'} ${volumes.join(', ')}`,
    );
  if (failure === 'network') return startIf(networks.length > 0, `network ${networks.join(', ')}`);
  // The error of a canceled start does not say what the container has waited for.
  if (failure === 'canceled' && dependencies.length === 0)
    return startIf(volumes.length > 0, 'its next start');
  return startIf(needsWaiting || hasWaited(container, evidence), 'its next start');
}

/** True if it should run, and the engine has given up on it. */
function isDown({ id, failure, hasRestartPolicy }: ObservedContainer, { failedStarts }: Evidence): boolean {
  const note = failedStarts.get(id);
  // A start is canceled if the plugin stops during it, which must not end a wait. Without a note, a user has
  // canceled the start.
  const hasFailed = failure === 'canceled' ? note !== undefined : failure !== null;
  return hasFailed && hasRestartPolicy && note?.end !== 'stopped';
}

/** True if it has waited for containers that run now, or are about to. */
function hasWaited({ id, dependencies }: ObservedContainer, { containers, failedStarts }: Evidence): boolean {
  const isUp = (key: string) => (containers.get(key)?.state ?? 'stopped') !== 'stopped';
  return failedStarts.has(id) && dependencies.every(isUp);
}

function dataBlockers(container: ObservedContainer, evidence: Evidence): Blocker[] {
  return [
    ...pluginVolumeNames(container, evidence).flatMap((one) => volumeBlocker(one, container, evidence) ?? []),
    ...pathsOf(container, evidence).flatMap((path) => (path.isMounted ? [] : waitsForPath(path))),
  ];
}

function refusalBlockers({ id }: ObservedContainer, { failedStarts }: Evidence): Blocker[] {
  const isRefused = failedStarts.get(id)?.end === 'refused';
  return isRefused ? [{ action: 'report', cause: 'its volume was in use at its last start' }] : [];
}

function dependencyBlocker({ action, container }: Step): Blocker {
  if (action !== 'report') return waitsFor(container);
  return { action, cause: `it needs container ${container.name}, which the plugin does not start` };
}

function waitsFor({ name }: ObservedContainer): Blocker {
  return { action: 'wait', cause: `container ${name}` };
}

function waitsForPath({ path, volume }: PathCondition): Blocker {
  return { action: 'wait', cause: `volume ${volume}, which is not mounted at ${plain(path)}` };
}

/** A container keeps what it has found at a path at its start: the guard, or a former file system. */
function stepForLackingPaths(container: ObservedContainer, evidence: Evidence): Step | null {
  const { lackingPaths = [] } = container;
  // With one of its paths missing, a restart would only give it another guard.
  if (lackingPaths.length === 0 || pathsOf(container, evidence).some(({ isMounted }) => !isMounted))
    return null;
  const attempts = attemptsFor(container, lackingPaths);
  const action = mayRestart(container, attempts, evidence) ? 'restart' : 'report';
  return { action, container, cause: 'it lacks a volume at its path', attempts };
}

/** Only a restart policy says that the container may run its command again. */
function stepForDeadDevice(container: ObservedContainer, evidence: Evidence): Step | null {
  const { deadDevice, hasRestartPolicy, id } = container;
  if (!deadDevice) return null;
  const cause = describeDeath(deadDevice);
  const attempts = [`${id} after a device has died at ${String(deadDevice.notedAtMs)}`];
  const blockers = dataBlockers(container, evidence);
  const needsUser =
    !hasRestartPolicy ||
    !mayRestart(container, attempts, evidence) ||
    !isMendedByMount(container, deadDevice, evidence) ||
    blockers.some(({ action }) => action === 'report');
  if (needsUser) return { action: 'report', container, cause };
  return { action: blockers.length > 0 ? 'wait' : 'restart', container, cause, attempts };
}

/**
 * The device of a volume of this host dies only if somebody has tampered with it, or with its file. And a
 * container that has the volume at a path gets a new device only after the next mount there.
 */
function isMendedByMount(
  container: ObservedContainer,
  dead: DeadVolume,
  { node, volumes }: Evidence,
): boolean {
  const volume = volumes.get(dead.volume);
  return volume !== undefined && !isStoredOn(volume, node) && container.volumes.includes(volume.name);
}

function mayRestart({ inspected }: ObservedContainer, attempts: string[], { attempted }: Evidence): boolean {
  return (
    inspected !== null && restartBlockerOf(inspected) === null && attempts.some((one) => !attempted.has(one))
  );
}

function attemptsFor({ id }: ObservedContainer, paths: readonly PathCondition[]): string[] {
  return paths.map(({ mounts, volume }) => `${id} after mount ${String(mounts)} of ${volume}`);
}
