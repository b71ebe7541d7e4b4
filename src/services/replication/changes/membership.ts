/** The operations that give the pool another host, and that take one out of it. */
import { z } from 'zod';
import { AppError } from '../../../errors.js';
import type { OperationKind } from '../../../operations/operation.js';
import { compareVersions } from '../ceph/admin.js';
import { osdOf } from '../ceph/state.js';
import { mediumShape } from '../member/routes.js';
import { COPIES, COPIES_FOR_WRITE, isOfNode, MAX_MEMBERS, memberShape, settingsShape } from '../record.js';
import { hasWorkingCopy, isInQuorum, type PoolObservation, type ObservedMember } from '../observation.js';
import { Change, type ChangeDeps, ofPool, rejectIfNotFirst, stepsWith } from './change.js';
import { type CheckedHost, checkHosts } from './host-checks.js';
import {
  dropMember,
  evacuate,
  dropBlocker,
  evacuationBlocker,
  fillFiles,
  startDisks,
  startMonitors,
} from './members.js';

const additionParameters = ofPool.extend({
  node: z.string(),
  medium: mediumShape,
  /** The host's present copy is given up even if only one other is complete. */
  force: z.boolean(),
});
export type AdditionParameters = z.infer<typeof additionParameters>;

const additionCheckpoint = z.object({ hosts: z.array(memberShape.extend({ node: z.string() })).default([]) });
type AdditionCheckpoint = z.infer<typeof additionCheckpoint>;
type Addition = Change<AdditionParameters, AdditionCheckpoint>;

/** It ends when the host serves. Ceph then copies the data by itself. */
export function additionKind(deps: ChangeDeps): OperationKind<AdditionParameters, AdditionCheckpoint> {
  const step = stepsWith<AdditionParameters, AdditionCheckpoint>(deps);
  const hostsOf = ({ operation }: Addition) => operation.checkpoint().hosts;
  return {
    name: 'pool extension',
    parameters: additionParameters,
    checkpoint: additionCheckpoint,
    steps: [
      step('checking the host', checkAddition),
      step('getting the Ceph image', loadImage),
      step('giving up lost copies', dropLostCopies),
      step('reserving the space', reserve),
      step('starting the monitor', (change) => startMonitors(change, hostsOf(change))),
      step('starting the disk', async (change) => {
        await startDisks(change, hostsOf(change));
        await (await change.admin()).spreadOver(change.ctx, (await change.record()).members.length);
        change.note('add-host', { host: deps.records.nodeName(change.operation.parameters.node) });
      }),
    ],
    undo: (ctx, operation) => undoAddition(new Change(ctx, deps, operation)),
  };
}

/** Those whose hosts were removed from the cluster, and the broken copy of the host that is added again. */
function lostMembers({ ceph, members }: PoolObservation, node: string): ObservedMember[] {
  return members.filter(
    (member) => (member.node === null || member.node === node) && !hasWorkingCopy(ceph, member),
  );
}

function leastCopiesFor(member: ObservedMember, { force }: AdditionParameters): number {
  return force || member.node === null ? 1 : COPIES_FOR_WRITE;
}

export async function checkAddition(change: Addition): Promise<void> {
  const { ctx, operation } = change;
  const { force, medium, name, node } = operation.parameters;
  await rejectIfNotFirst(change);
  const observation = await change.observeCopies();
  const { ceph, members, record } = observation;
  const own = members.find((member) => member.node === node);
  if (own && hasWorkingCopy(ceph, own))
    throw new AppError('conflict', `host ${own.host} has a working copy of pool ${name}`);
  if (own?.copy?.daemons.osd?.problem === null && osdOf(ceph, own) && !force)
    throw new AppError(
      'conflict',
      `the disk of host ${own.host} shows no fault: it is starting, or the other hosts do not reach it. To replace its copy anyway, add --force`,
    );
  const lost = lostMembers(observation, node);
  for (const member of lost) {
    const blocker = dropBlocker(ceph, member, leastCopiesFor(member, operation.parameters));
    if (blocker !== null)
      throw new AppError('conflict', `nothing was changed, because pool ${name} ${blocker}`);
  }
  if (members.length - lost.length >= MAX_MEMBERS)
    throw new AppError(
      'conflict',
      `pool ${name} has ${String(MAX_MEMBERS)} hosts, and cannot have more: use "pool resize"`,
    );
  const running = members.flatMap((member): CheckedHost[] =>
    member.node !== null && member !== own && member.report && isInQuorum(ceph, member)
      ? [{ ...member, node: member.node }]
      : [],
  );
  const hosts = await checkHosts(change, { nodes: [node], medium, port: record.port, members: running });
  await operation.saveCheckpoint(ctx, { hosts });
}

/** Ceph allows a newer daemon of the same release beside older ones. */
async function loadImage(change: Addition): Promise<void> {
  const { ctx, deps, operation } = change;
  const { name, node } = operation.parameters;
  const version = await deps.call(ctx, node, 'loadImage', null);
  const running = (await change.observe()).members.flatMap(({ copy }) => copy?.daemons.mon?.version ?? []);
  const other = running.find((one) => one.release !== version.release || compareVersions(version, one) < 0);
  if (other === undefined) return;
  const remedy =
    compareVersions(version, other) < 0
      ? 'upgrade its plugin'
      : `run "docker openebs pool upgrade ${name}" first, or give the host the older plugin`;
  throw new AppError(
    'conflict',
    `nothing was changed, because pool ${name} runs Ceph ${other.number}, and host ${deps.records.nodeName(node)} has ${version.number}: ${remedy}`,
  );
}

async function dropLostCopies(change: Addition): Promise<void> {
  const { ctx, deps, fsid, operation } = change;
  const { node } = operation.parameters;
  for (const member of lostMembers(await change.observeCopies(), node))
    await dropMember(change, member, leastCopiesFor(member, operation.parameters));
  if (await isMember(change))
    throw new AppError(
      'conflict',
      `the copy on host ${deps.records.nodeName(node)} works again, so it stays`,
    );
  await deps.call(ctx, node, 'erase', { fsid });
}

/** Asks Ceph, because only a copy that it does not know may be deleted. */
async function isMember(change: Addition): Promise<boolean> {
  const ceph = await (await change.admin()).observe(change.ctx);
  const { node } = change.operation.parameters;
  const hasOsd = change.operation.checkpoint().hosts.some((host) => osdOf(ceph, host) !== undefined);
  return hasOsd || ceph.monitors.some((one) => isOfNode(one, node));
}

async function reserve(change: Addition): Promise<void> {
  const { ctx, deps, operation } = change;
  const record = await change.record();
  const { osds } = await (await change.admin()).observe(ctx);
  // A missing copy must not wait for the zeros.
  const lacksCopy = osds.filter(({ isUp }) => isUp).length < COPIES;
  const pool = settingsShape.parse(lacksCopy ? { ...record, isQuick: true } : record);
  for (const { node, ...member } of operation.checkpoint().hosts) {
    const monitorMap = { id: operation.id, members: [...record.members, member] };
    const { medium } = operation.parameters;
    await deps.call(ctx, node, 'prepare', { pool, member, medium, monitorMap });
    if ('sizeBytes' in medium) await fillFiles(change, [node], medium.sizeBytes);
  }
}

/** A host whose monitor may have joined stays: the next `pool add` replaces it. */
async function undoAddition(change: Addition): Promise<void> {
  const { ctx, deps, fsid, operation } = change;
  const { node } = operation.parameters;
  // Before its checks, the copy is that of another operation.
  if (operation.checkpoint().hosts.length === 0) return;
  const report = await deps.call(ctx, node, 'report', null).catch(() => null);
  if (report?.copy?.fsid === fsid && Object.keys(report.copy.daemons).length === 0)
    await deps.call(ctx, node, 'erase', { fsid }).catch(() => undefined);
}

const departureParameters = ofPool.extend({ node: z.string() });
export type DepartureParameters = z.infer<typeof departureParameters>;

/**
 * The pool has three copies all the time. If this ends early, watch.ts gives the host its share of the data
 * again.
 */
export function departureKind(deps: ChangeDeps): OperationKind<DepartureParameters> {
  const step = stepsWith<DepartureParameters>(deps);
  const find = async (change: Change<DepartureParameters>) =>
    (await change.observe()).members.find((member) => isOfNode(member, change.operation.parameters.node));
  const takeOut = step('taking the host out of the pool', async (change) => {
    const member = await find(change);
    if (member) await dropMember(change, member, COPIES);
    // An interrupted try has taken it out of Ceph, but not out of the record.
    else await deps.pool.noteMembers(change.ctx, change.fsid, await change.until(() => null));
  });
  return {
    name: 'pool reduction',
    parameters: departureParameters,
    steps: [
      step('checking the other hosts', checkDeparture),
      step('moving its data to the other hosts', async (change) => {
        const member = await find(change);
        if (member) await evacuate(change, member);
      }),
      { ...takeOut, isPointOfNoReturn: true },
      step('deleting its copy', async ({ ctx, fsid, operation }) => {
        await deps.call(ctx, operation.parameters.node, 'erase', { fsid });
      }),
    ],
  };
}

export async function checkDeparture(change: Change<DepartureParameters>): Promise<void> {
  const { name, node } = change.operation.parameters;
  await rejectIfNotFirst(change);
  const { ceph, members } = await change.observeCopies();
  const member = members.find((one) => isOfNode(one, node));
  const blocker = member && evacuationBlocker(name, ceph, member);
  if (blocker) throw new AppError('in_use', `host ${member.host} is still needed, because ${blocker}`);
}
