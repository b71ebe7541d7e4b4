/**
 * Changes the etcd members step by step (plan.ts). If the manager dies, the next one continues from what it
 * finds.
 */
import type { Ctx } from '../../context.js';
import { AppError, hasCode } from '../../errors.js';
import { failPoint } from '../../lib/fail-points.js';
import { sleep } from '../../lib/sleep.js';
import { keys } from '../state/keys.js';
import type { EtcdMaintenance, MemberList, Members } from '../state/members.js';
import { records } from '../state/records.js';
import type { ObservedHost, Observation, ObservedCluster } from './observation.js';
import { type MemberStep, type PlanLimits, planMembers } from './plan.js';
import type { ManagerLock } from './manager-lock.js';

export interface ManagerDeps extends PlanLimits {
  readonly members: Members & EtcdMaintenance;
  readonly lock: ManagerLock;
  readonly observation: Observation;
  /** Each host rereads the member list within this time. */
  readonly noticeMs: number;
}

/**
 * Takes the next step of the plan, if this host has the lock or can get it.
 * @returns whether it changed something, so that the next step can follow at once
 */
export async function manage(ctx: Ctx, deps: ManagerDeps, observed: ObservedCluster): Promise<boolean> {
  const { lock } = deps;
  if (!(await lock.hold(ctx))) return false;
  const step = planMembers(observed, deps);
  // Publishes each step before carrying it out. A host that has lost the lock cannot publish, and stops here.
  if (step.kind === 'none') {
    await lock.write(ctx, step.why);
    return false;
  }
  if (!(await lock.begin(ctx, step.why))) return false;
  ctx.log.info({ step: step.kind, why: step.why }, 'changing the etcd members');
  try {
    await carryOut(ctx, deps, step);
    // Hosts learn of a new voter only from the existing voters. If those were removed too early, the hosts
    // would search for etcd for 20 s.
    if (
      step.kind === 'promote' &&
      observed.members.every(({ learner, host }) => learner || (host?.unwanted ?? true))
    )
      await sleep(deps.noticeMs, ctx.signal);
    return true;
  } catch (reason) {
    // etcd refuses changes for some seconds after each one, and another host may have changed the members
    // first. The next round checks again.
    if (!hasCode(reason, 'unavailable', 'conflict')) throw reason;
    await lock.write(ctx, `${step.why}: ${AppError.from(reason).message}`);
    return false;
  }
}

async function carryOut(
  ctx: Ctx,
  deps: ManagerDeps,
  step: Exclude<MemberStep, { kind: 'none' }>,
): Promise<void> {
  const { members, observation } = deps;
  switch (step.kind) {
    case 'add': {
      await failPoint('before member add');
      const added = await members.addLearner(ctx, step.host.peerUrl);
      await failPoint('after member add');
      return assign(ctx, deps, step.host, added.id);
    }
    case 'assign':
      return assign(ctx, deps, step.host, step.member.id);
    case 'promote':
      await failPoint('before member promote');
      if (!(await members.promote(ctx, step.member.id)))
        throw new AppError('unavailable', 'the new member has not caught up yet');
      await failPoint('after member promote');
      return;
    case 'remove':
      await failPoint('before member remove');
      await members.remove(ctx, step.member.id);
      await failPoint('after member remove');
      if (step.member.learner && step.member.host) observation.pauseHost(step.member.host.node);
      return;
    case 'hand over':
      return members.moveLeader(ctx, step.from.clientUrl, step.to.id);
  }
}

/**
 * Tells the host to start the member. Nobody deletes this record: the host ignores it after the member is
 * removed.
 */
async function assign(
  ctx: Ctx,
  { lock, members }: ManagerDeps,
  host: ObservedHost,
  member: string,
): Promise<void> {
  const list = await members.list(ctx);
  const name = `openebs-${member}`;
  const value = records.duty.encode({
    schema: 1,
    node: host.node,
    member,
    name,
    initialCluster: initialCluster(list, member, name),
    clusterId: list.clusterId,
  });
  const put = { put: keys.duty(host.node), value };
  await lock.write(ctx, `starting an etcd member on host ${host.name}`, [put]);
}

/** At its first start, a new member needs the names and URLs of all members, and of no others. */
function initialCluster({ members }: MemberList, id: string, name: string): string {
  return members
    .flatMap((member) =>
      member.peerUrls.map(
        (url) => `${member.id === id ? name : member.name || `openebs-${member.id}`}=${url}`,
      ),
    )
    .join(',');
}
