/** Lets a standby start the last version that it has, because a user has asked for it. */
import { keys } from '../../../cluster/state/keys.js';
import type { Ctx } from '../../../context.js';
import { AppError } from '../../../errors.js';
import { SINGLE_CONTAINER } from '../../../docker/container-labels.js';
import { isUnavailable } from '../../../volumes/records/liveness.js';
import { lastVersionOf, withRequestedFailover } from '../standby/record-changes.js';
import { titleOf } from '../records.js';
import type { FailoverDeps } from '../deps.js';
import type { FailoverRecord } from '../failover-record.js';
import { isMountable } from './decision.js';

/** What a failover on request would start. */
export interface FailoverPlan {
  /** The name of the host. */
  readonly standby: string;
  /** How long ago the standby has received its version. Null if that is not known. */
  readonly ageSeconds: number | null;
  /** The project has changed since. */
  readonly isOutdated: boolean;
  readonly isStopped: boolean;
  /** Why the standby has not got the newest version. */
  readonly problems: readonly string[];
}

/**
 * Changes nothing.
 * @param name of a project or a single container
 * @throws `not_found`; `conflict` unless its host is lost, and its standby can start it
 */
export function planFailover(deps: FailoverDeps, name: string): FailoverPlan {
  const { last, record } = requireRequestable(deps, name);
  const { sentAt, standby, version } = last;
  return {
    standby: deps.records.nodeName(standby),
    ageSeconds: sentAt === undefined ? null : Math.max(0, (Date.now() - Date.parse(sentAt)) / 1000),
    isOutdated: version === record.former?.version,
    isStopped: record.running.length === 0,
    problems: record.problems,
  };
}

/**
 * Changes only the record. The standby then takes over as in any other failover.
 * @throws as `planFailover`
 */
export async function requestFailover(ctx: Ctx, deps: FailoverDeps, name: string): Promise<void> {
  const { failovers, records } = deps;
  const { record } = requireRequestable(deps, name);
  const after = await failovers.change(
    ctx,
    record.name,
    (now) => (now?.node === record.node ? withRequestedFailover(now) : now),
    { if: [{ key: keys.alive(record.node), absent: true }], then: [] },
  );
  if (after?.isRequested === true || after?.node !== record.node) return;
  throw new AppError('conflict', `host ${records.nodeName(record.node)} of ${titleOf(record.name)} is back`);
}

function requireRequestable(deps: FailoverDeps, name: string) {
  const record = deps.failovers.get(name) ?? deps.failovers.get(SINGLE_CONTAINER + name);
  if (record === null)
    throw new AppError(
      'not_found',
      `${name} has not asked for failover: see "docker openebs project ls", and "docker openebs backup ls" for its backups`,
    );
  const last = lastVersionOf(record);
  const blocker = blockerOf(deps, record);
  if (last !== undefined && blocker === null) return { last, record };
  const none =
    'no other host has a version of it: bring its host back, or run "docker compose up" on another';
  throw new AppError('conflict', `cannot fail ${titleOf(record.name)} over: ${blocker ?? none}`);
}

function blockerOf(deps: FailoverDeps, record: FailoverRecord): string | null {
  const { liveness, records } = deps;
  const host = `host ${records.nodeName(record.node)}`;
  if (!isUnavailable(liveness, record.node))
    return record.takeover
      ? `${host} has taken it over already: see "docker openebs status"`
      : `its ${host} is alive: use "docker openebs project move"`;
  if (record.takeover) return `${host} was lost while it took over: bring that host or the former one back`;
  const volume = record.volumes.find((one) => !isMountable(deps, one));
  if (volume !== undefined)
    return `volume ${volume} is stored on a lost host, or an operation is changing its data: see "docker openebs status"`;
  const standby = lastVersionOf(record)?.standby;
  return standby !== undefined && isUnavailable(liveness, standby)
    ? `its standby ${records.nodeName(standby)} is unavailable too: bring one of the two back`
    : null;
}
