/** Brings a host into the pool's Ceph, and takes it out. Each function finds out what is left to do. */
import { AppError } from '../../../errors.js';
import { failPoint } from '../../../lib/fail-points.js';
import { CLIENT_USER, RBD_POOL } from '../ceph/admin.js';
import { FULL_SHARE } from '../ceph/configuration.js';
import { type CephState, copiesOf, keepsQuorumWithout, osdOf } from '../ceph/state.js';
import { COPIES, drainPortOf, type Member, monitorAddress, portsOf } from '../record.js';
import { isInQuorum, isServing, type ObservedMember } from '../observation.js';
import type { Change } from './change.js';
import type { CheckedHost } from './host-checks.js';

/**
 * Lets the hosts write their files up to this size, side by side, and reports the progress.
 * @param isUrgent ends the work early if it returns true
 */
export async function fillFiles(
  change: Change,
  nodes: readonly string[],
  sizeBytes: number,
  isUrgent = () => Promise.resolve(false),
): Promise<void> {
  const { ctx, deps, fsid, operation } = change;
  const leftBytes = new Map(nodes.map((node) => [node, sizeBytes]));
  await change.onEach(nodes, async (node) => {
    while (leftBytes.get(node) !== 0 && !(await isUrgent())) {
      leftBytes.set(node, await deps.call(ctx, node, 'fill', { fsid, sizeBytes }));
      operation.reportProgress(
        sizeBytes - Math.max(...leftBytes.values()),
        sizeBytes,
        'filling the file of each host with zeros',
      );
    }
  });
}

/** Starts the monitors of prepared hosts, and waits until they vote. */
export async function startMonitors(change: Change, hosts: readonly CheckedHost[]): Promise<void> {
  const { ctx, deps, fsid } = change;
  await change.onEach(hosts, ({ name, node }) =>
    deps.call(ctx, node, 'start', { fsid, daemon: 'mon', id: name }),
  );
  const ceph = await untilAll(change, hosts, isInQuorum, 'monitor');
  await deps.pool.noteMembers(ctx, fsid, ceph);
}

/** Starts the OSDs and the managers of hosts whose monitors run, and waits until the OSDs serve. */
export async function startDisks(change: Change, hosts: readonly CheckedHost[]): Promise<void> {
  const { ctx, deps, fsid } = change;
  const admin = await change.admin();
  await change.onEach(hosts, async (host) => {
    const { copy } = await deps.call(ctx, host.node, 'report', null);
    if (copy?.fsid !== fsid)
      throw new AppError('conflict', `host ${deps.records.nodeName(host.node)} has lost its new copy`);
    const { id, secret } = await admin.addOsd(ctx, copy.osdUuid);
    await failPoint('after new osd');
    const ofManager = await admin.keyOfManager(ctx, host);
    await deps.call(ctx, host.node, 'start', { fsid, daemon: 'mgr', id: host.name, secret: ofManager });
    // Last, so that a host whose OSD serves is complete.
    await deps.call(ctx, host.node, 'start', { fsid, daemon: 'osd', id: String(id), secret });
  });
  await untilAll(change, hosts, isServing, 'disk');
}

async function untilAll(
  change: Change,
  hosts: readonly CheckedHost[],
  works: (ceph: CephState, member: Member) => boolean,
  part: string,
): Promise<CephState> {
  const ports = portsOf(await change.record());
  return change.until((ceph) => {
    const late = hosts.find((host) => !works(ceph, host));
    if (late === undefined) return null;
    return `the ${part} of host ${change.deps.records.nodeName(late.node)} has not joined the others: check ${ports} between the hosts`;
  });
}

/** Lets the cluster's hosts use the pool. Returns what the user should know. */
export async function register(change: Change, isDefault: boolean): Promise<string[]> {
  const { ctx, deps } = change;
  const [record, admin] = [await change.record(), await change.admin()];
  return deps.cephPools.create(ctx, {
    name: record.name,
    fsid: record.fsid,
    monitors: record.members.map(({ address }) => monitorAddress(record, address)),
    user: CLIENT_USER,
    secret: await admin.keyOfClient(ctx),
    rbdPool: RBD_POOL,
    namespace: '',
    replicated: { drainPort: drainPortOf(record) },
    isDefault,
    force: true,
  });
}

/** Returns why the other hosts cannot take the data of this one; null if they can. */
export function evacuationBlocker(name: string, ceph: CephState, member: ObservedMember): string | null {
  const own = osdOf(ceph, member);
  const others = ceph.osds.filter((one) => one !== own && one.isUp && one.isIn);
  if (others.length < COPIES)
    return `pool ${name} needs three other hosts that work, and has ${String(others.length)}: add one with "docker openebs pool add ${name} HOST"`;
  const usedBytes = [...others, ...(own ? [own] : [])].reduce((sum, one) => sum + one.usedBytes, 0);
  const sizeBytes = others.reduce((sum, one) => sum + one.sizeBytes, 0);
  if (usedBytes < 0.9 * FULL_SHARE * sizeBytes) return null;
  return `the other hosts of pool ${name} have no room for its data: run "docker openebs pool resize ${name} SIZE", or add a host`;
}

/** Waits until the other hosts have three copies of everything. */
export async function evacuate(change: Change, member: ObservedMember): Promise<void> {
  const admin = await change.admin();
  const osd = osdOf(await admin.observe(change.ctx), member);
  if (osd === undefined) return;
  await admin.setIn(change.ctx, osd, false);
  await change.until((ceph) =>
    copiesOf(ceph, [osd.id]) === COPIES
      ? null
      : `the other hosts do not have the data of host ${member.host} yet: "docker openebs status" says why`,
  );
}

/**
 * Takes a host out of Ceph for good. Its copy stays on its disk, but is of no use any more.
 * @param leastCopies how many complete copies the other hosts must have
 * @throws `conflict`, and changes nothing, if the pool needs the host
 */
export async function dropMember(change: Change, member: ObservedMember, leastCopies: number): Promise<void> {
  const { ctx, deps, fsid } = change;
  const admin = await change.admin();
  const { ceph } = await change.observeCopies();
  const blocker = dropBlocker(ceph, member, leastCopies);
  if (blocker !== null) throw new AppError('conflict', `pool ${change.operation.parameters.name} ${blocker}`);
  const osd = osdOf(ceph, member);
  if (osd) await admin.removeOsd(ctx, osd);
  await failPoint('after osd removal');
  await admin.removeMember(ctx, member);
  await failPoint('after monitor removal');
  const now = await change.until(({ monitors }) =>
    monitors.some(({ name }) => name === member.name) ? `the monitors still count host ${member.host}` : null,
  );
  await deps.pool.noteMembers(ctx, fsid, now);
  change.note('remove-host', { host: member.host });
}

/** Returns a clause about the pool; null if it can do without the member. */
export function dropBlocker(ceph: CephState, member: ObservedMember, leastCopies: number): string | null {
  const osd = osdOf(ceph, member);
  const copies = osd === undefined ? COPIES : (copiesOf(ceph, [osd.id]) ?? 0);
  if (copies === 0)
    return `has data of which no other host that is up has a current copy, so it needs host ${member.host}: bring the hosts back. If they are lost, remove the pool, and restore the backups`;
  if (copies < leastCopies && leastCopies === COPIES)
    return `would not have three copies of all data without host ${member.host}: "docker openebs status" says why`;
  if (copies < leastCopies)
    return `would have only one copy of some data without host ${member.host}: wait until "docker openebs status" shows two, or add --force if that copy is lost`;
  if (keepsQuorumWithout(ceph, member)) return null;
  return `would stop without host ${member.host}, because other hosts of it are down: bring these back first`;
}
