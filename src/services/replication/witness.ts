/**
 * Ends the wait for a lost host early if the pool sees it dead too. That wait protects no data: it only
 * avoids needless failovers. So it stays wherever the host may be back in a moment.
 */
import { findPortProblem } from '../../cluster/neighbours.js';
import { type Ctx, withDeadline } from '../../context.js';
import { type NextRun, WorkQueue } from '../../lib/work-queue.js';
import { isLost, isUnavailable } from '../../volumes/records/liveness.js';
import type { Core } from '../core.js';
import { osdOf } from './ceph/state.js';
import type { ReplicatedPool } from './pool.js';
import { isOfNode, type PoolRecord } from './record.js';

export interface WitnessDeps extends Pick<Core, 'failoverAfterMs' | 'link' | 'liveness' | 'records'> {
  readonly config: Pick<Core['config'], 'heartbeatMs'>;
  readonly pool: Pick<ReplicatedPool, 'admin' | 'known'>;
}

/** The default of FAILOVER_AFTER. Whoever has set a longer time wants to wait. */
const MAX_SHORTENED_MS = 45_000;
const RETRY_MS = 1000;
const CONNECT_MS = 700;
const CEPH_MS = 5000;

/** Runs until the signal aborts. */
export function witnessLosses(ctx: Ctx, deps: WitnessDeps): void {
  if (deps.config.heartbeatMs + deps.failoverAfterMs > MAX_SHORTENED_MS) return;
  const { liveness, pool, records } = deps;
  /** By node: the last reason in the log. */
  const reasons = new Map<string, string | null>();
  const check = async (node: string): Promise<NextRun> => {
    const record = pool.known();
    if (record === null || !isUnavailable(liveness, node) || isLost(deps, node)) return null;
    const reason = await findReasonToWait(ctx, deps, record, node);
    const host = records.nodeName(node);
    if (reason === null) ctx.log.info({ host }, 'the replicated pool confirms that a host is lost');
    else if (reason !== reasons.get(node))
      ctx.log.info({ host, reason }, 'waiting for a host that may be back');
    reasons.set(node, reason);
    if (reason === null) liveness.confirmLoss(node);
    return reason === null ? null : RETRY_MS;
  };
  const queue = new WorkQueue(ctx, {
    what: 'ask the replicated pool about a lost host',
    run: check,
    backoff: { minMs: RETRY_MS, maxMs: RETRY_MS },
  });
  liveness.onLoss((node) => {
    reasons.delete(node);
    queue.add(node);
  });
}

/** Returns why the host may be back in a moment; null if it is dead. */
async function findReasonToWait(
  ctx: Ctx,
  deps: WitnessDeps,
  record: PoolRecord,
  node: string,
): Promise<string | null> {
  const { config, failoverAfterMs, liveness, pool } = deps;
  const member = record.members.find((one) => isOfNode(one, node));
  if (member === undefined) return 'it has no copy of the pool';
  // As after a restart of a switch or a power failure: the other host may only be slower.
  if (liveness.steadyMs() < config.heartbeatMs + failoverAfterMs) return 'this host has just been away too';
  const admin = await pool.admin(record);
  const [osds, isAnswering] = await Promise.all([
    admin.osds(withDeadline(ctx, CEPH_MS)),
    kernelAnswers(deps, node),
  ]);
  if (isAnswering) return 'its kernel answers';
  return osdOf({ osds }, member)?.isUp === false ? null : 'its copy of the pool answers';
}

/** A crash of Docker ends etcd and Ceph too. But its host then refuses a connection, and is back soon. */
async function kernelAnswers({ link }: WitnessDeps, node: string): Promise<boolean> {
  const address = link.hosts().find((host) => host.node === node)?.address;
  if (!address) return true;
  const problem = await findPortProblem(address.host, address.port, CONNECT_MS);
  return problem === null || problem === 'refused';
}
