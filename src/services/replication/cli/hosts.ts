/** What the commands for hosts do for a host that has a copy of the replicated pool. */
import type { AdminClient } from '../../../admin/client.js';
import { askToLeave, type LeaveOptions, previewLeaving } from '../../../cli/cluster/membership.js';
import { type CommandContext, exitCodes, Failure, type Output, type Run } from '../../../cli/command.js';
import { type DrainOptions, resolveNode } from '../../../cli/node-settings.js';
import type { PlanOptions } from '../../../cli/consent.js';
import type { planJson } from '../../../cli/json/common.js';
import type { JsonOf } from '../../../cli/json/shape.js';
import { followMove } from '../../../cli/operations.js';
import { waitFor } from '../../../cli/wait.js';
import type { MemberView, PoolView } from '../health.js';
import { REQUEST_MS } from './pools.js';

const SETTLING_MS = 30_000;

interface ForceOption {
  readonly force: boolean;
}

interface Membership {
  readonly pool: PoolView;
  readonly member: MemberView;
}

/** Returns null also if the plugin serves no pools now. */
async function membershipOf(
  { admin }: Pick<CommandContext, 'admin'>,
  node: string,
): Promise<Membership | null> {
  const { pool } = await admin.get('/v1/replicated-pool', {}, REQUEST_MS).catch(() => ({ pool: null }));
  const member = pool?.members.find((one) => one.node === node);
  return pool && member ? { pool, member } : null;
}

/** While all hosts work, they need each other only for moments, such as after `pool add` or a reboot. */
function settledMembership(context: CommandContext, node: string): Promise<Membership | null> {
  const endMs = performance.now() + SETTLING_MS;
  const isSettling = ({ member, pool }: Membership) =>
    !member.mayStop && pool.members.every(({ isServing }) => isServing) && performance.now() < endMs;
  return waitFor(context, {
    timeoutMs: Infinity,
    poll: () => membershipOf(context, node),
    missing: (found) =>
      found && isSettling(found) ? `waiting for the copies of pool ${found.pool.name}` : null,
  });
}

function withNotes(output: Output<never>, ...notes: string[]): Output<never> {
  return { ...output, notes: [...(output.notes ?? []), ...notes] };
}

export function withRebootAdvice(drain: Run): Run<DrainOptions & PlanOptions> {
  return async (call, context) => {
    const output = await drain(call, context);
    if (call.options.undo || call.options.dryRun) return output;
    const found = await settledMembership(context, (await resolveNode(context, call.names[0] ?? '')).node.id);
    if (found === null) return output;
    const { member, pool } = found;
    if (member.mayStop)
      return withNotes(output, `it keeps its copy of pool ${pool.name}, and may be rebooted now`);
    const advice = `do not reboot it yet: pool ${pool.name} needs it. Wait until "docker openebs status" says that a host may be rebooted`;
    return { ...withNotes(output, advice), exitCode: exitCodes.failed };
  };
}

function hasThreeOthers({ member, pool }: Membership): boolean {
  return pool.members.filter((one) => one !== member && one.isServing).length >= 3;
}

/** @throws Failure if too few hosts would have a copy */
export async function notesOnLeaving(admin: AdminClient, node: string): Promise<string[]> {
  const found = await membershipOf({ admin }, node);
  if (found === null) return [];
  const { name } = found.pool;
  if (hasThreeOthers(found)) return [`its copy of pool ${name} moves to the other hosts of that pool`];
  throw new Failure(
    exitCodes.failed,
    `this host has not left, because pool ${name} needs three other hosts that work: add one with "docker openebs pool add ${name} HOST"`,
  );
}

export function afterLeavingPool(leave: Run): Run<LeaveOptions, JsonOf<typeof planJson>> {
  return async (call, context) => {
    const { admin } = context;
    const { node } = await admin.get('/v1/cluster');
    const found = await membershipOf(context, node);
    if (found === null) return leave(call, context);
    const { name } = found.pool;
    if (call.options.force)
      return withNotes(
        await leave(call, context),
        `this host still serves its copy of pool ${name}. On another host, "docker openebs status" says how to replace it`,
      );
    if (call.options.dryRun) {
      const notes = await notesOnLeaving(admin, node);
      await admin.post('/v1/replicated-pool/leave-checks', { name }, REQUEST_MS);
      return previewLeaving(context, notes);
    }
    // Otherwise the plugin refuses.
    if (hasThreeOthers(found)) await askToLeave(context, call.options);
    await followMove(context, (await admin.post('/v1/replicated-pool/leave', { name }, REQUEST_MS)).id);
    context.printError(`this host has no copy of pool ${name} any more\n`);
    const agreed = { ...call, options: { ...call.options, yes: true } };
    return leave(agreed, context);
  };
}

export function withRemovalFromPool(remove: Run): Run<ForceOption> {
  return async (call, context) => {
    const { admin } = context;
    const found = await membershipOf(context, (await resolveNode(context, call.names[0] ?? '')).node.id);
    if (found === null) return remove(call, context);
    const { member, pool } = found;
    if (!call.options.force) rejectIfNeeded(found);
    const output = await remove(call, context);
    const { name } = pool;
    // A host that still runs registers again, and a pool that is down needs the user's consent.
    if (member.isServing) return withNotes(output, `its copy of pool ${name} still works, and stays`);
    if (pool.copies === null)
      return withNotes(
        output,
        `when you have removed all lost hosts, run: docker openebs pool repair ${name}`,
      );
    await followMove(
      context,
      (await admin.post('/v1/replicated-pool/repair', { name, agreed: null }, REQUEST_MS)).id,
    );
    const advice = `pool ${name} lacks a copy until you run: docker openebs pool add ${name} HOST`;
    const keys = `it still has the keys of pool ${name}: if you do not trust it, block the pool's ports for it`;
    return withNotes(output, keys, ...(pool.members.length > 3 ? [] : [advice]));
  };
}

function rejectIfNeeded({ member, pool }: Membership): void {
  if (!member.isServing && (pool.copies ?? 0) >= 2) return;
  const why = member.isServing
    ? `its copy of pool ${pool.name} works: run "docker openebs cluster leave" on that host`
    : `pool ${pool.name} does not have two other copies now. If the host can be repaired, bring it back. If it is lost for good, add --force`;
  throw new Failure(exitCodes.failed, `host ${member.host} is still needed: ${why}`);
}
