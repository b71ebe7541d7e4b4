/** The operations that restart daemons while writers go on: `pool resize` and `pool upgrade`. */
import { z } from 'zod';
import { AppError } from '../../../errors.js';
import { roundSize } from '../../../lib/size.js';
import type { OperationKind } from '../../../operations/operation.js';
import { compareVersions, versionShape } from '../ceph/admin.js';
import type { Daemon } from '../ceph/configuration.js';
import { type CephState, copiesOf, osdOf } from '../ceph/state.js';
import { COPIES_FOR_WRITE } from '../record.js';
import { hostsOf, isInQuorum, isServing, type ObservedMember } from '../observation.js';
import {
  type Change,
  type ChangeDeps,
  nodeOf,
  ofPool,
  type OfPool,
  rejectIfNotFirst,
  stepsWith,
} from './change.js';
import { fillFiles } from './members.js';

/** Restarts one daemon of each host, each when writers do not need it. */
async function oneAtATime(
  change: Change,
  daemon: Daemon,
  members: readonly ObservedMember[],
  restart: (member: ObservedMember) => Promise<void>,
): Promise<void> {
  const waiting = new Set(members);
  while (waiting.size > 0) {
    const free: ObservedMember[] = [];
    await change.until(async (ceph) => {
      for (const member of waiting)
        if (free.length === 0 && (await mayStop(change, ceph, daemon, member))) free.push(member);
      if (free.length > 0) return null;
      return `writers would wait while ${hostsOf([...waiting])} restarts, because the pool lacks a copy: "docker openebs status" says why`;
    });
    for (const member of free) {
      change.operation.reportProgress(0, 0, `restarting the ${PARTS[daemon]} of host ${member.host}`);
      await restart(member);
      waiting.delete(member);
    }
  }
}

function isStopped({ copy }: ObservedMember, daemon: Daemon): boolean {
  return copy?.daemons[daemon]?.problem !== null;
}

const PARTS: Readonly<Record<Daemon, string>> = { mon: 'monitor', mgr: 'manager', osd: 'disk' };

async function mayStop(
  change: Change,
  ceph: CephState,
  daemon: Daemon,
  member: ObservedMember,
): Promise<boolean> {
  if (daemon === 'mgr') return true;
  const admin = await change.admin();
  if (daemon === 'mon') return !isInQuorum(ceph, member) || admin.mayStop(change.ctx, 'mon', member.name);
  const osd = osdOf(ceph, member);
  // In a full pool, the writers wait anyway.
  if (!osd?.isUp || ceph.isFull) return true;
  if ((copiesOf(ceph, [osd.id]) ?? 0) < COPIES_FOR_WRITE) return false;
  return admin.mayStop(change.ctx, 'osd', String(osd.id));
}

const resizeParameters = ofPool.extend({
  /** Of each host's file. With null, only hosts whose devices have grown change. */
  sizeBytes: z.number().nullable(),
});
export type ResizeParameters = z.infer<typeof resizeParameters>;

export function resizeKind(deps: ChangeDeps): OperationKind<ResizeParameters> {
  const step = stepsWith<ResizeParameters>(deps);
  return {
    name: 'pool resize',
    parameters: resizeParameters,
    steps: [
      step('checking the hosts', checkResize),
      step('writing the files', fill),
      step('growing the copies', grow),
    ],
  };
}

async function checkResize(change: Change<ResizeParameters>): Promise<void> {
  const { ctx, deps, fsid, operation } = change;
  const { name, sizeBytes } = operation.parameters;
  await rejectIfNotFirst(change);
  const reject = (why: string) => new AppError('conflict', `nothing was changed, because ${why}`);
  const members = (await change.observe()).members.filter(({ copy }) => copy !== null);
  const files = members.flatMap(({ copy }) => (copy?.isOnDevice === false ? copy.sizeBytes : []));
  if (sizeBytes === null && files.length === members.length)
    throw reject(`pool ${name} is in files: give their new size`);
  if (sizeBytes === null) return;
  if (files.length === 0) throw reject(`pool ${name} is on devices: extend them, and give no size`);
  if (sizeBytes < Math.min(...files))
    throw reject(
      `each host gives ${roundSize(Math.min(...files)).text} to pool ${name}, and a pool cannot shrink`,
    );
  for (const member of members.filter(({ copy }) => (copy?.sizeBytes ?? 0) < sizeBytes)) {
    const maxBytes = await deps.call(ctx, nodeOf(member, operation.parameters), 'maxSize', { fsid });
    if (maxBytes !== null && maxBytes < sizeBytes)
      throw reject(
        `the disk of host ${member.host} has room for only ${roundSize(Math.max(0, maxBytes)).text}`,
      );
  }
}

/** Writers wait while the pool is full or an OSD lacks space. Then the rest of each file is only reserved. */
async function fill(change: Change<ResizeParameters>): Promise<void> {
  const { parameters } = change.operation;
  const { members } = await change.observe();
  if (parameters.sizeBytes === null || members.some((member) => isStopped(member, 'osd'))) return;
  const admin = await change.admin();
  const isUrgent = async () => {
    const { isFull, osds } = await admin.observe(change.ctx);
    return isFull || osds.some(({ isUp }) => !isUp);
  };
  await fillFiles(
    change,
    members.map((member) => nodeOf(member, parameters)),
    parameters.sizeBytes,
    isUrgent,
  );
}

async function grow(change: Change<ResizeParameters>): Promise<void> {
  const { ctx, deps, fsid, operation } = change;
  const { sizeBytes } = operation.parameters;
  const { members } = await change.observe();
  const growCopy = (member: ObservedMember) =>
    deps.call(ctx, nodeOf(member, operation.parameters), 'grow', { fsid, sizeBytes });
  const stopped = members.filter((member) => isStopped(member, 'osd'));
  const missed: ObservedMember[] = [];
  // One that has stopped for lack of space starts again. A broken one must not keep the others from growing.
  for (const member of stopped)
    if (member.copy === null || !(await growCopy(member).catch(() => 0))) missed.push(member);
  await oneAtATime(
    change,
    'osd',
    members.filter((member) => !stopped.includes(member)),
    async (member) => {
      const grownBytes = await growCopy(member);
      // Only the restarted OSD reports the new size. BlueStore does not count a few blocks.
      await change.until((ceph) =>
        isServing(ceph, member) && (osdOf(ceph, member)?.sizeBytes ?? 0) > grownBytes - 2 ** 24
          ? null
          : `the disk of host ${member.host} is not back with its new size: "docker openebs status" says why`,
      );
    },
  );
  const admin = await change.admin();
  const { osds } = await change.observeCopies().then(({ ceph }) => ceph);
  for (const osd of osds.filter((one) => one.sizeBytes > 0)) await admin.weigh(ctx, osd);
  change.note('resize', sizeBytes === null ? {} : { size: roundSize(sizeBytes).text });
  if (missed.length > 0)
    await operation.remark(
      ctx,
      `not grown, and limiting the pool: ${hostsOf(missed)}. Repeat the command when all copies work`,
    );
}

const upgradeCheckpoint = z.object({ version: versionShape.optional() });
type UpgradeCheckpoint = z.infer<typeof upgradeCheckpoint>;
type Upgrade = Change<OfPool, UpgradeCheckpoint>;

/** Ceph upgrades across at most this many releases. */
const MAX_RELEASES = 2;

/** The order of the daemons is Ceph's. */
export function upgradeKind(deps: ChangeDeps): OperationKind<OfPool, UpgradeCheckpoint> {
  const step = stepsWith<OfPool, UpgradeCheckpoint>(deps);
  return {
    name: 'pool upgrade',
    parameters: ofPool,
    checkpoint: upgradeCheckpoint,
    steps: [
      step('checking the hosts', checkUpgrade),
      step('upgrading the monitors', (change) => upgradeAll(change, 'mon')),
      step('upgrading the managers', (change) => upgradeAll(change, 'mgr')),
      step('upgrading the disks', (change) => upgradeAll(change, 'osd')),
      step('finishing', async (change) => {
        const { ctx, operation } = change;
        const { version } = operation.checkpoint();
        if (version === undefined) return;
        await (await change.admin()).requireRelease(ctx, version.release);
        await operation.remark(ctx, `pool ${operation.parameters.name} runs Ceph ${version.number}`);
        change.note('upgrade', { version: version.number });
      }),
    ],
  };
}

const reject = (why: string) => new AppError('conflict', `nothing was changed, because ${why}`);

/** The checks of an upgrade that load no image. Returns the members. */
export async function checkUpgradeHosts(change: Change): Promise<readonly ObservedMember[]> {
  await rejectIfNotFirst(change);
  const { members } = await change.observe();
  const absent = members.filter(({ copy }) => copy === null);
  if (absent.length > 0)
    throw reject(`an upgrade needs ${hostsOf(absent)}: "docker openebs status" says what to do`);
  return members;
}

async function checkUpgrade(change: Upgrade): Promise<void> {
  const { ctx, deps, operation } = change;
  const members = await checkUpgradeHosts(change);
  const offered = await Promise.all(
    members.map((member) => deps.call(ctx, nodeOf(member, operation.parameters), 'loadImage', null)),
  );
  const [version] = offered;
  if (version === undefined) return;
  if (offered.some(({ number }) => number !== version.number))
    throw reject(
      'the plugins of the hosts have different versions of Ceph: upgrade the plugin on all hosts first',
    );
  for (const running of members.flatMap(({ copy }) =>
    Object.values(copy?.daemons ?? {}).map((one) => one.version),
  )) {
    const both = `the pool runs Ceph ${running.number}, and the plugin has ${version.number}`;
    if (compareVersions(version, running) < 0)
      throw reject(`${both}. Ceph cannot go back to an older version`);
    if (Number.parseInt(version.number) - Number.parseInt(running.number) > MAX_RELEASES)
      throw reject(`${both}. Ceph skips at most one release: upgrade with an older plugin first`);
  }
  await operation.saveCheckpoint(ctx, { version });
}

async function upgradeAll(change: Upgrade, daemon: Daemon): Promise<void> {
  const { ctx, deps, fsid, operation } = change;
  const { ceph: before, members } = await change.observe();
  const older = members.filter(({ copy }) => copy?.daemons[daemon]?.isCurrent !== true);
  const works = { mon: isInQuorum, mgr: (ceph: CephState) => ceph.hasManager, osd: isServing }[daemon];
  const untilBack = (member: ObservedMember) =>
    change.until((ceph) =>
      works(ceph, member)
        ? null
        : `the ${PARTS[daemon]} of host ${member.host} is not back: "docker openebs status" says why`,
    );
  // A daemon that fails with the new version must keep the others on the old one, also in a repeated step.
  if (before !== null && daemon !== 'mgr' && older.length > 0)
    for (const member of members.filter((one) => !older.includes(one))) await untilBack(member);
  const upgrade = async (member: ObservedMember) => {
    await deps.call(ctx, nodeOf(member, operation.parameters), 'upgrade', { fsid, daemon });
    if (daemon !== 'mon' || (await change.observe()).ceph !== null) await untilBack(member);
  };
  // If their image was removed, Ceph answers only after this.
  const stopped = older.filter((member) => isStopped(member, daemon));
  for (const member of stopped) await upgrade(member);
  await oneAtATime(
    change,
    daemon,
    older.filter((member) => !stopped.includes(member)),
    upgrade,
  );
}
