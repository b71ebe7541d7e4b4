/** Shows the records of all hosts to users. */
import type { FailoverRecord, TakeoverStep } from './failover-record.js';
import { isUnavailable } from '../../volumes/records/liveness.js';
import type { FailoverDeps } from './deps.js';
import { lostEtcdHosts, quorumProblems } from './standby/quorum.js';
import { lastVersionOf } from './standby/record-changes.js';
import { areMountable, isPaused } from './takeover/decision.js';
import { hasEviction } from './takeover/evictions.js';
import { containerNameOf } from './records.js';

/** A project or a single container that has asked for failover. Hosts are given by name, not by ID. */
export interface FailoverView {
  readonly name: string;
  readonly kind: 'project' | 'container';
  readonly host: string;
  /**
   * - `ready`: its standby has all that it needs.
   * - `preparing`: its host is choosing a standby, or sending images.
   * - `unready`: it cannot fail over now, or only with what its standby already has (`hasLastVersion`).
   * - `down`: its host is lost, and the standby has only a former version.
   * - `stopped`: none of its containers should run.
   * - `starting`, `failed`: `host` has taken it over, and it does not run there yet.
   */
  readonly state: 'ready' | 'preparing' | 'unready' | 'down' | 'stopped' | 'starting' | 'failed';
  readonly standby: string | null;
  /** Why it is unready or does not start, with the remedies. */
  readonly problems: readonly string[];
  /** Set if it is unready, but its standby is alive and keeps a version that it may start. */
  readonly hasLastVersion?: boolean;
  /** The host whose loss has left it unready. In the state `ready`, its own host. */
  readonly unavailableHost?: string;
  /** The files of Compose of which its standby has another version. */
  readonly differentFiles?: readonly string[];
  /** From whom a failover would separate it, with the remedies. */
  readonly separations?: readonly string[];
  /** In the state `starting`. */
  readonly step?: TakeoverStep;
  /** Set if its host is lost, and the standby is about to take over, or waits for FAILOVER_PAUSE first. */
  readonly takeover?: 'due' | 'paused';
  readonly failovers: number;
  /** The hosts from which it has failed over, and which have not removed its containers yet. */
  readonly formerHosts?: readonly string[];
}

/** Answers from the cache, also without etcd. */
export function listFailovers(deps: FailoverDeps, records = deps.failovers.all()): FailoverView[] {
  const nameOf = deps.records.nodeNames();
  const isCurrent = (record: FailoverRecord) =>
    isUnavailable(deps.liveness, record.node)
      ? // Nothing will ever update the record of a removed host that had no standby.
        deps.records.isOfCluster(record.node) || lastVersionOf(record) !== undefined
      : // The record of removed containers stays for a moment, because they may be in an update.
        record.takeover !== undefined || record.observed?.containers.length !== 0;
  const all = records.filter(isCurrent).toSorted((one, other) => one.name.localeCompare(other.name));
  return all.flatMap((record) => {
    const container = containerNameOf(record.name);
    const standby = (isDown(deps, record) ? record.former?.standby : record.standby) ?? null;
    const view: FailoverView = {
      name: container ?? record.name,
      kind: container === null ? 'project' : 'container',
      host: nameOf(record.node),
      standby: standby === null ? null : nameOf(standby),
      failovers: record.number,
      ...stateOf(deps, record),
    };
    const removal =
      container === null ? `docker compose -p ${record.name} down` : `docker rm -f ${container}`;
    const problemOf = (node: string) =>
      record.strays?.includes(node)
        ? `it is a stray copy of the one on host ${view.host}: remove it with "${removal}"`
        : `host ${view.host} runs one with the same name: rename one of them`;
    const nameConflicts = record.nameConflicts
      // After a failover, the old host removes its copy when it is back.
      .filter((node) => deps.records.isOfCluster(node) && !isUnavailable(deps.liveness, node))
      .filter((node) => !hasEviction(deps.cache, node, record.name))
      .map((node): FailoverView => ({
        ...view,
        host: nameOf(node),
        standby: null,
        state: 'unready',
        problems: [problemOf(node)],
        failovers: 0,
      }));
    const { differentFiles, separations } = record;
    const warnings = { ...(differentFiles && { differentFiles }), ...(separations && { separations }) };
    const fallback = view.state === 'unready' && hasLastVersion(deps, record) && { hasLastVersion: true };
    const formerHosts = deps.records
      .nodeRecords()
      .filter(({ id }) => id !== record.node && hasEviction(deps.cache, id, record.name))
      .map(({ id }) => nameOf(id));
    return [
      { ...view, ...warnings, ...fallback, ...(formerHosts.length > 0 && { formerHosts }) },
      ...nameConflicts,
    ];
  });
}

/** True if the host of a project was lost while no standby had its newest version. */
function isDown({ liveness }: FailoverDeps, record: FailoverRecord): boolean {
  const { former, node, running, takeover, version } = record;
  if (former === undefined || takeover || version !== null) return false;
  return running.length > 0 && isUnavailable(liveness, node);
}

function hasLastVersion({ liveness }: FailoverDeps, { standby, version }: FailoverRecord): boolean {
  return standby !== null && version !== null && !isUnavailable(liveness, standby);
}

function stateOf(
  deps: FailoverDeps,
  record: FailoverRecord,
): Pick<FailoverView, 'state' | 'problems' | 'step' | 'takeover' | 'unavailableHost'> {
  const { liveness, records } = deps;
  const { takeover, node, problems, running, seeksStandby, standby, version } = record;
  if (takeover) {
    const { problem, state, step } = takeover;
    return { state, problems: [problem ?? []].flat(), ...(step && { step }) };
  }
  const lost = isUnavailable(liveness, node) && { unavailableHost: records.nodeName(node) };
  if (isDown(deps, record)) return { state: 'down', problems };
  if (running.length === 0) return { state: 'stopped', problems: [], ...lost };
  if (lost && hasLastVersion(deps, record) && areMountable(deps, record)) {
    const isWaiting = isPaused(deps, node) && record.isRequested !== true;
    return { state: 'ready', problems: [], takeover: isWaiting ? 'paused' : 'due', ...lost };
  }
  if (seeksStandby && !lost) return { state: 'preparing', problems: [] };
  if (problems.length > 0) return { state: 'unready', problems };
  const isReady = standby !== null && version !== null;
  const needed = isReady && (!lost || isUnavailable(liveness, standby)) ? standby : node;
  const unavailableHost = records.nodeName(needed);
  if (isUnavailable(liveness, needed))
    return { state: 'unready', problems: [`host ${unavailableHost} is unavailable`], unavailableHost };
  if (!isReady) return { state: 'preparing', problems: [] };
  const ofQuorum = quorumProblems(deps, node);
  if (ofQuorum.length === 0) return { state: 'ready', problems: [] };
  const [cause] = lostEtcdHosts(deps, node);
  return { state: 'unready', problems: ofQuorum, ...(cause !== undefined && { unavailableHost: cause }) };
}
