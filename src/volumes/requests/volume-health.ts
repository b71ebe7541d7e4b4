/**
 * Says whether a volume works, so that all hosts give the same answer. Each host reports the problems that it
 * sees itself, in its record; the answer is made of these reports and of the heartbeats, all from memory.
 */
import { IMPORTING } from '../../docker/importing.js';
import { attempt } from '../../lib/attempt.js';
import type { NameOf } from '../../lib/host-names.js';
import type { SpaceReport } from '../../cluster/state/node-records.js';
import type { NodeRecord, VolumeRecord } from '../../cluster/state/records.js';
import type { ConnectedDeps } from '../connected-deps.js';
import { fileSystemBytesOf } from '../records/growth.js';
import { isUnavailable } from '../records/liveness.js';
import { controllerOf, optionsOf, storingNode } from '../records/volume.js';
import { fullText, stalledProblemOf } from '../space/volume-use.js';
import { describeCloning } from './cloning.js';
import type { VolumeState } from './volume-service.js';

/** The hosts of the cluster, read once for many volumes. */
export interface KnownHosts {
  readonly nodes: readonly NodeRecord[];
  readonly nameOf: NameOf;
}

/** The state of a volume, and why it has that state. */
export interface Health {
  readonly state: VolumeState;
  /** The most serious first. */
  readonly problems: readonly string[];
}

/** Returns the state of the volume and its problems on all hosts. `space` is null if it is unknown. */
export function healthOf(
  deps: ConnectedDeps,
  volume: VolumeRecord,
  hosts: KnownHosts,
  space: SpaceReport | null,
): Health {
  const absence = absenceOf(deps, volume, hosts);
  const reports = reportsOf(deps, volume, hosts);
  const full = space === null ? [] : fullProblemsOf(volume, space);
  const problems = [...(absence?.problems ?? []), ...reports, ...full];
  if (volume.status !== 'ready')
    return { state: volume.status, problems: [...problems, ...failedCopyOf(volume)] };
  if (absence) return { state: absence.state, problems };
  if (isDataMissing(deps, volume, hosts)) return { state: 'lost', problems };
  if (full.length > 0) return { state: 'full', problems };
  return { state: reports.length > 0 ? 'unhealthy' : 'ready', problems };
}

function failedCopyOf(volume: VolumeRecord): string[] {
  const problem = volume.failure === undefined ? null : describeCloning(volume);
  return problem === null ? [] : [problem];
}

function fullProblemsOf(volume: VolumeRecord, { full, files }: SpaceReport): string[] {
  const described = { ...optionsOf(volume), name: volume.name, sizeBytes: fileSystemBytesOf(volume) };
  return full === null ? [] : [fullText(full, described, files.used)];
}

function isDataMissing(deps: ConnectedDeps, volume: VolumeRecord, { nodes }: KnownHosts): boolean {
  const host = controllerOf(volume);
  if (host === deps.node) return isLostHere(deps, volume);
  return nodes.find(({ id }) => id === host)?.problems?.lost?.includes(volume.name) === true;
}

/** Whether this host should have the volume's data, and has found that it is missing. */
export function isLostHere({ work }: ConnectedDeps, { name }: VolumeRecord): boolean {
  return work.problems.get(name)?.isLost === true;
}

/**
 * Returns the health of a volume whose host does not answer. Returns null if that host runs, and its plugin
 * too.
 */
function absenceOf(deps: ConnectedDeps, volume: VolumeRecord, { nameOf }: KnownHosts): Health | null {
  const { liveness, node, records } = deps;
  const host = storingNode(volume) ?? node;
  if (host === node) return null;
  if (liveness.unavailableMs(host) === null || deps.isCutOff()) return { state: 'unknown', problems: [] };
  if (liveness.isStopped(host))
    return {
      state: 'unavailable',
      problems: [
        `the plugin on host ${nameOf(host)}, which has its data, is stopped: enable it there. Running containers keep the volume`,
      ],
    };
  if (!isUnavailable(liveness, host)) return null;
  if (records.isOfCluster(host))
    return {
      state: 'unavailable',
      problems: [`its data is on host ${nameOf(host)}, which is unavailable: bring that host back`],
    };
  const problem = `its data is on host ${nameOf(host)}, which was removed from the cluster: bring that host back, or remove the volume`;
  return { state: 'lost', problems: [problem] };
}

/** In a cluster each problem begins with the host that reports it, because its remedy is for that host. */
function reportsOf(deps: ConnectedDeps, volume: VolumeRecord, { nodes, nameOf }: KnownHosts): string[] {
  const { liveness, node } = deps;
  const own = reportedProblemOf(deps, volume);
  const others = nodes.filter(({ id }) => id !== node);
  if (others.length === 0) return own === null ? [] : [own];
  const reports = others
    .filter(({ id }) => !isUnavailable(liveness, id) && !liveness.isStopped(id))
    .map(({ id, problems }) => ({ id, problem: problemIn(problems?.volumes ?? {}, volume.name) }));
  return [{ id: node, problem: own }, ...reports]
    .flatMap(({ id, problem }) => (problem === null ? [] : [`on ${nameOf(id)}: ${problem}`]))
    .sort();
}

/** A volume can have a name such as "constructor". */
function problemIn(problems: Readonly<Record<string, string>>, name: string): string | null {
  return Object.hasOwn(problems, name) ? (problems[name] ?? null) : null;
}

/** The problem that this host has with the volume, also one that concerns no other host. */
export function ownProblemOf(deps: ConnectedDeps, { id, name }: VolumeRecord): string | null {
  const measured = deps.use.of(id);
  const problem = deps.work.problems.get(name)?.text ?? (measured && stalledProblemOf(measured));
  return problem ?? (waitsForImage(deps, id) ? IMPORTING : null);
}

/**
 * Whether another host wants a volume of this one, whose target cannot start during the import of its image.
 */
function waitsForImage({ isImportingImage, node, records }: ConnectedDeps, volumeId: string): boolean {
  if (!isImportingImage() || records.readableTarget(volumeId)?.node !== node) return false;
  const attachment = attempt(() => records.attachment(volumeId));
  return attachment ? attachment.node !== node && attachment.admitted !== true : false;
}

/**
 * Returns the problem that this host reports to the others. There is none if this host neither stores nor
 * uses the volume, because a mount that failed here says nothing about the volume.
 */
export function reportedProblemOf(deps: ConnectedDeps, volume: VolumeRecord): string | null {
  const { node, records, work } = deps;
  const problem = ownProblemOf(deps, volume);
  if (problem === null) return null;
  const isHere = [controllerOf(volume), records.holder(volume.id)].includes(node);
  // A host can have lost the attachment while its containers still have the device.
  return isHere || work.problems.get(volume.name)?.hasDeadDevice === true ? problem : null;
}

/**
 * These limits keep the host's record in etcd small. Beyond `MAX_TEXTS`, other hosts only learn that there is
 * a problem. Lost data is always reported in full: without the report, users cannot forget the volume
 * (forgetting.ts).
 */
const MAX_TEXTS = 50;
const MAX_PROBLEMS = 1000;
const SEE_THERE = 'there is a problem: "docker volume inspect" on that host shows it';

/** Shortens the problems for this host's record. Both are by volume name. */
export function limitProblems(
  problems: readonly (readonly [string, string])[],
  lostNames: ReadonlySet<string>,
): Record<string, string> {
  const lost = problems.filter(([name]) => lostNames.has(name));
  const others = problems
    .filter(([name]) => !lostNames.has(name))
    .map(([name, problem], index) => [name, index < MAX_TEXTS ? problem : SEE_THERE] as const);
  return Object.fromEntries([...lost, ...others].slice(0, MAX_PROBLEMS));
}
