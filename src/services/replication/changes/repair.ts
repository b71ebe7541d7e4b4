/** The operation of `pool repair`. repair-plan.ts decides what it does. */
import { z } from 'zod';
import type { Ctx } from '../../../context.js';
import { AppError } from '../../../errors.js';
import { failPoint } from '../../../lib/fail-points.js';
import type { OperationKind } from '../../../operations/operation.js';
import { osdOf } from '../ceph/state.js';
import { recordOfFile } from '../pool.js';
import { COPIES, COPIES_FOR_WRITE, membersShape, monitorAddress, type PoolRecord } from '../record.js';
import { hasMonitor, newAddressOf, type ObservedMember } from '../observation.js';
import { type Change, type ChangeDeps, nodeOf, ofPool, rejectIfNotFirst, stepsWith } from './change.js';
import { dropMember, evacuate, register, startMonitors } from './members.js';
import { isStillRunning, planRepair } from './repair-plan.js';

const parameters = ofPool.extend({
  /** The warning of the plan that the user has agreed to. */
  agreed: z.string().nullable(),
});
export type RepairParameters = z.infer<typeof parameters>;

const checkpoint = z.object({
  monitors: membersShape.nullable().default(null),
  /** The names of the members. */
  brokenMonitors: z.array(z.string()).default([]),
});
type Checkpoint = z.infer<typeof checkpoint>;
type Repair = Change<RepairParameters, Checkpoint>;

export function repairKind(deps: ChangeDeps): OperationKind<RepairParameters, Checkpoint> {
  const step = stepsWith<RepairParameters, Checkpoint>(deps);
  return {
    name: 'pool repair',
    parameters,
    checkpoint,
    steps: [
      step('checking the pool', check),
      step('correcting the list of its hosts', setMonitors),
      step('replacing broken monitors', replaceMonitors),
      step('giving up the copies of removed hosts', dropRemoved),
      step('finishing', finish),
    ],
  };
}

/**
 * Returns the record of the pool with this name. If the cluster has lost it, makes it from this host's copy.
 * @throws `not_found`
 */
export async function findRecord(ctx: Ctx, deps: ChangeDeps, name: string): Promise<PoolRecord> {
  const [record, own] = [await deps.pool.fetch(ctx), await deps.ownFile().catch(() => null)];
  if (record?.name === name) return record;
  if (record === null && own?.pool.name === name) return recordOfFile(own);
  throw new AppError(
    'not_found',
    record === null
      ? `the cluster has no replicated pool ${name}. If it has lost its records, run the command on a host that has a copy of the pool`
      : `the replicated pool of this cluster is ${record.name}, not ${name}`,
  );
}

export async function isUsable({ cephPools }: ChangeDeps, name: string): Promise<boolean> {
  return cephPools.has(name) && (await cephPools.checkAllHere())[name]?.state !== 'unusable';
}

async function check(change: Repair): Promise<void> {
  const { ctx, deps, operation } = change;
  const { agreed, name } = operation.parameters;
  await rejectIfNotFirst(change);
  const record = await findRecord(ctx, deps, name);
  const observation = await deps.pool.observe(ctx, record);
  const { brokenMonitors, monitors, blocker, warning } = planRepair(observation, true);
  if (blocker !== null) throw new AppError('conflict', `nothing was changed, because ${blocker}`);
  if (warning !== null && warning !== agreed)
    throw new AppError(
      'conflict',
      `nothing was changed, because pool ${name} has changed meanwhile: repeat the command`,
    );
  await deps.pool.change(ctx, (now) => now ?? record);
  await operation.saveCheckpoint(ctx, {
    monitors,
    brokenMonitors: brokenMonitors.map((member) => member.name),
  });
}

/** A host that does not answer now takes the list from the other monitors when it returns. */
async function setMonitors(change: Repair): Promise<void> {
  const { ctx, deps, fsid, operation } = change;
  const { monitors } = operation.checkpoint();
  if (monitors === null) return;
  const listed = ({ name }: Pick<ObservedMember, 'name'>) => monitors.find((one) => one.name === name);
  const record = await change.record();
  const { members } = await deps.pool.observe(ctx, record);
  const monitorMap = { id: operation.id, members: monitors };
  await change.onEach(
    members.filter((member) => member.copy !== null && listed(member)),
    (member) => deps.call(ctx, nodeOf(member, operation.parameters), 'setMonitors', { fsid, monitorMap }),
  );
  await failPoint('after monitor list');
  await deps.pool.change(
    ctx,
    (now) => now && { ...now, members: [...monitors, ...now.members.filter((one) => !listed(one))] },
  );
  await change.until((ceph) =>
    ceph.monitors.every((one) => listed(one)?.address === one.address)
      ? null
      : 'the monitors still have their former list: "docker openebs status" says why',
  );
  await tellClients(
    change,
    monitors.map(({ address }) => monitorAddress(record, address)),
  );
}

/** Clients follow the monitors by themselves only while one of those that they know answers. */
async function tellClients({ ctx, deps, operation }: Repair, monitors: readonly string[]): Promise<void> {
  const { cephPools } = deps.records;
  const found = await cephPools.fetch(ctx, operation.parameters.name);
  if (found?.fsid !== operation.parameters.fsid || (await cephPools.write(ctx, [{ ...found, monitors }])))
    return;
  throw new AppError('unavailable', 'another host has changed the record of the pool at the same time');
}

async function replaceMonitors(change: Repair): Promise<void> {
  const { ctx, deps, fsid, operation } = change;
  for (const name of operation.checkpoint().brokenMonitors) {
    const ceph = await change.until(() => null);
    const member = (await change.observe()).members.find((one) => one.name === name);
    if (member === undefined || ceph.monitors.some((one) => one.name === name && one.isInQuorum)) continue;
    const node = nodeOf(member, operation.parameters);
    const own = { name, address: newAddressOf(member) ?? member.address };
    await (await change.admin()).removeMonitor(ctx, member);
    const members = [...ceph.monitors.filter((one) => one.name !== name), own];
    await deps.call(ctx, node, 'eraseMonitor', { fsid, members });
    await failPoint('after monitor erase');
    await startMonitors(change, [{ ...own, node }]);
  }
}

async function dropRemoved(change: Repair): Promise<void> {
  const { ctx } = change;
  const admin = await change.admin();
  const before = await change.until(() => null);
  const { members } = await change.observe();
  const removed = members.filter(({ node }) => node === null);
  const isAbandoned = (member: ObservedMember) =>
    (member.node === null || member.copy === null) && !hasMonitor(before, member);
  for (const osd of members.filter(isAbandoned).flatMap((member) => osdOf(before, member) ?? []))
    await admin.markDown(ctx, osd);
  for (const member of removed) {
    const isRunning = isStillRunning(await change.until(() => null), member);
    if (isRunning) await evacuate(change, member);
    await dropMember(change, member, isRunning ? COPIES : 1);
  }
}

async function finish(change: Repair): Promise<void> {
  const { ctx, deps, operation } = change;
  const { agreed, name } = operation.parameters;
  const admin = await change.admin();
  const { ceph } = await change.observeCopies();
  // watch.ts ends this when a second copy is complete.
  if (agreed !== null && ceph.monitors.length < COPIES_FOR_WRITE) await admin.setCopiesForWrite(ctx, 1);
  for (const { id } of (ceph.groups ?? []).filter(({ states }) => states.includes('inconsistent')))
    await admin.repairGroup(ctx, id);
  if (!(await isUsable(deps, name))) {
    if (ceph.groups?.length === 0) await admin.createPool(ctx, ceph.osds.length);
    await register(change, false);
  }
  change.note('repair');
}
