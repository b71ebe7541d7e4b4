/** The default scheduler: filters the hosts, then sorts them by a strategy. Pure. */
import { createHash } from 'node:crypto';
import { reserveOf } from '../../dataplane/pools/pool-space.js';
import { type Condition, isMet, type Strategy } from '../../lib/placement.js';
import { formatSize } from '../../lib/size.js';
import { few } from '../../lib/text.js';
import type { CandidateHost, Scheduler, HostVerdict, Workload } from './scheduler.js';

/** The scheduler that decides unless users configure their own. */
export const builtInScheduler: Scheduler = {
  decidesAll: false,
  check: () => Promise.resolve(),
  rank: (_ctx, workload, hosts) => Promise.resolve(rankHosts(workload, hosts)),
};

/**
 * Returns a verdict for each host: first the possible ones, the best first, and then the rejected ones.
 * @param random returns a number from 0 to 1, for the strategy `random`
 */
export function rankHosts(
  workload: Workload,
  hosts: readonly CandidateHost[],
  random: () => number = Math.random,
): readonly HostVerdict[] {
  const rejected: HostVerdict[] = [];
  const candidates: Candidate[] = [];
  for (const host of hosts) {
    const reason = findRejection(workload, host);
    if (reason !== null) rejected.push({ host: host.id, isPossible: false, reason });
    else candidates.push(candidateOf(workload, host, random));
  }
  candidates.sort((one, other) => compare(one.scores, other.scores));
  return [
    ...candidates.map(({ host, reason }) => ({ host: host.id, isPossible: true, reason })),
    ...rejected,
  ];
}

/** A host that has passed all filters. */
interface Candidate {
  readonly host: CandidateHost;
  /** Lower is better, and the first score that differs decides. */
  readonly scores: readonly number[];
  readonly reason: string;
}

function candidateOf(workload: Workload, host: CandidateHost, random: () => number): Candidate {
  const { strategy, name, from } = workload;
  const used = usedShare(workload, host);
  const order: Readonly<Record<Strategy, readonly number[]>> = {
    local: [host.id === from ? 0 : 1, used],
    spread: [used],
    binpack: [-used],
    random: [random()],
  };
  const unmet = countUnmetPreferences(workload, host);
  const count = host.volumes.length + host.containers.length;
  const preferences = unmet === 0 ? '' : `, ${String(unmet)} preference(s) not met`;
  const where = strategy === 'local' && host.id === from ? 'the requesting host, ' : '';
  return {
    host,
    // Among equal hosts, the name of the workload decides: this spreads workloads, and all hosts come to the
    // same result.
    scores: [unmet, ...order[strategy], count, tieBreaker(name, host.id)],
    reason: `${where}${String(Math.round(100 * used))} % of its capacity used or promised to volumes, ${String(host.volumes.length)} volumes${preferences}`,
  };
}

function compare(one: readonly number[], other: readonly number[]): number {
  const index = one.findIndex((score, at) => score !== other[at]);
  return index < 0 ? 0 : (one[index] ?? 0) - (other[index] ?? 0);
}

/**
 * Returns the used share of the host's scarcest resource, including this workload. It is above 1 if the host
 * is overcommitted. It counts the provisioned size of volumes as well as their data, so that a new volume
 * counts immediately.
 */
function usedShare({ needs }: Workload, { pools, memory, processors }: CandidateHost): number {
  const { pool: name = '', bytes = 0 } = needs.disk ?? {};
  const pool = pools[name];
  const disk = pool ? (pool.sizeBytes - pool.freeBytes + pool.promisedBytes + bytes) / pool.sizeBytes : 0;
  const ofMemory = memory ? (memory.usedBytes + (needs.memoryBytes ?? 0)) / memory.bytes : 0;
  const ofProcessors = processors ? (processors.used + (needs.processors ?? 0)) / processors.count : 0;
  return Math.max(disk, ofMemory, ofProcessors);
}

function tieBreaker(name: string, host: string): number {
  return createHash('sha256').update(`${name}\0${host}`).digest().readUInt32BE(0);
}

/** Returns why the host cannot run the workload, or null if it can. */
type Filter = (workload: Workload, host: CandidateHost) => string | null;

/** The first reason is shown, so the most helpful filters come first. */
const filters: readonly Filter[] = [
  ({ node }, host) => (node === null || hasName(host, node) ? null : `is not the requested host ${node}`),
  (_workload, { unavailableMs }) =>
    unavailableMs !== null && unavailableMs > 0
      ? `has been unavailable for ${String(Math.ceil(unavailableMs / 1000))} s`
      : null,
  (_workload, { isDrained }) => (isDrained ? 'is drained' : null),
  ({ needs }, { facts }) => {
    const found = facts['architecture'];
    const isOther = needs.architecture !== undefined && found !== undefined && found !== needs.architecture;
    return isOther ? `has architecture ${found}, but ${needs.architecture ?? ''} is needed` : null;
  },
  ({ constraints }, host) => firstUnmet(constraints, (key) => factsOf(host, key)),
  ({ affinities }, host) => firstUnmet(affinities, (key) => contentsOf(host, key)),
  findLackOfRoom,
  ({ needs }, { ports }) => {
    const taken = needs.ports?.find((port) => ports.includes(port));
    return taken === undefined ? null : `port ${String(taken)} is in use`;
  },
  ({ needs: { memoryBytes = 0 } }, { memory }) => {
    if (memory === undefined || memoryBytes <= memory.bytes - memory.usedBytes) return null;
    return `has ${formatSize(Math.max(0, memory.bytes - memory.usedBytes))} of memory available, but ${formatSize(memoryBytes)} is needed`;
  },
  ({ needs: { processors: needed = 0 } }, { processors }) => {
    if (processors === undefined || needed <= processors.count - processors.used) return null;
    return `has ${String(Math.max(0, processors.count - processors.used))} processor(s) available, but ${String(needed)} are needed`;
  },
];

function findRejection(workload: Workload, host: CandidateHost): string | null {
  for (const filter of filters) {
    const reason = filter(workload, host);
    if (reason !== null) return reason;
  }
  return null;
}

/** How many preferences (conditions with `~`) the host does not meet. */
function countUnmetPreferences({ constraints, affinities }: Workload, host: CandidateHost): number {
  const unmet = (conditions: readonly Condition[], valuesOf: (key: string) => readonly string[]) =>
    conditions.filter((condition) => condition.isSoft && !isMet(condition, valuesOf(condition.key))).length;
  return unmet(constraints, (key) => factsOf(host, key)) + unmet(affinities, (key) => contentsOf(host, key));
}

/** True if `name` is the host's ID or its hostname. The case of a hostname does not matter. */
export function hasName({ id, hostname }: Pick<CandidateHost, 'id' | 'hostname'>, name: string): boolean {
  return id === name || hostname.toLowerCase() === name.toLowerCase();
}

function firstUnmet(
  conditions: readonly Condition[],
  valuesOf: (key: string) => readonly string[],
): string | null {
  const unmet = conditions.find(
    (condition) => !condition.isSoft && !isMet(condition, valuesOf(condition.key)),
  );
  if (!unmet) return null;
  const found = valuesOf(unmet.key);
  const what = found.length === 0 ? `it has no ${unmet.key}` : `its ${unmet.key} is ${few(found, 3)}`;
  return `does not meet ${unmet.text}: ${what}`;
}

/** Docker Swarm's names for facts about a host, and the names used here. */
const otherNames: Readonly<Record<string, string>> = {
  'node.platform.arch': 'architecture',
  'node.platform.os': 'ostype',
  'node.hostname': 'node',
  'node.id': 'node',
};

/** The value of a label or of an engine fact. Labels win, because users set them. */
function factsOf({ id, hostname, labels, facts }: CandidateHost, key: string): readonly string[] {
  const name = otherNames[key.toLowerCase()] ?? key.replace(/^(node|engine)\.labels\./i, '');
  const label = Object.hasOwn(labels, name) ? labels[name] : undefined;
  if (label !== undefined) return [label];
  if (name === 'node') return [id, hostname];
  const fact = name === key || key.toLowerCase() in otherNames ? facts[name.toLowerCase()] : undefined;
  return fact === undefined ? [] : [fact];
}

function contentsOf({ volumes, containers }: CandidateHost, key: string): readonly string[] {
  if (key === 'volume') return volumes;
  if (key === 'container') return containers.flatMap(({ id, name }) => [id, name]);
  return containers.map(({ image }) => image);
}

/** Returns why the pools of the host cannot take the workload, or null if they can. */
export function findLackOfRoom({ needs: { disk }, node }: Workload, { pools }: CandidateHost): string | null {
  if (!disk) return null;
  const pool = Object.hasOwn(pools, disk.pool) ? pools[disk.pool] : undefined;
  if (!pool) return `has no pool ${disk.pool}`;
  // A thin volume takes space only when data is written. So it may exceed the available space if the user
  // names the host.
  const availableBytes = Math.max(0, pool.freeBytes - reserveOf(pool));
  if ((node !== null && disk.atOnce !== true) || availableBytes >= disk.bytes) return null;
  return `has ${formatSize(availableBytes)} available in pool ${disk.pool}, but ${formatSize(disk.bytes)} is needed`;
}
