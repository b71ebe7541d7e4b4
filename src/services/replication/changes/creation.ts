/** The operation of `pool create --replicas`. Until its last step, a failure removes all that it has made. */
import { z } from 'zod';
import { AppError } from '../../../errors.js';
import type { OperationKind } from '../../../operations/operation.js';
import { mediumShape } from '../member/routes.js';
import { memberShape, type PoolRecord, settingsShape } from '../record.js';
import { Change, type ChangeDeps, ofPool, rejectIfNotFirst, stepsWith } from './change.js';
import { checkHosts } from './host-checks.js';
import { fillFiles, register, startDisks, startMonitors } from './members.js';

const parameters = ofPool.extend({
  port: settingsShape.shape.port,
  isEncrypted: z.boolean(),
  isQuick: z.boolean().optional(),
  isDefault: z.boolean(),
  nodes: z.array(z.string()),
  medium: mediumShape,
});
export type CreationParameters = z.infer<typeof parameters>;

const checkpoint = z.object({ hosts: z.array(memberShape.extend({ node: z.string() })).default([]) });
type Checkpoint = z.infer<typeof checkpoint>;
type Creation = Change<CreationParameters, Checkpoint>;

export function creationKind(deps: ChangeDeps): OperationKind<CreationParameters, Checkpoint> {
  const step = stepsWith<CreationParameters, Checkpoint>(deps);
  const hostsOf = ({ operation }: Creation) => operation.checkpoint().hosts;
  return {
    name: 'pool creation',
    parameters,
    checkpoint,
    steps: [
      step('checking the hosts', check),
      step('getting the Ceph image', loadImages),
      step('reserving the space', reserve),
      step('starting the monitors', (change) => startMonitors(change, hostsOf(change))),
      step('starting the disks', (change) => startDisks(change, hostsOf(change))),
      step('creating the pool', async (change) =>
        (await change.admin()).createPool(change.ctx, hostsOf(change).length),
      ),
      step('measuring its speed', measure),
      { ...step('adding the pool to the cluster', finish), isPointOfNoReturn: true },
    ],
    undo: (ctx, operation) => undo(new Change(ctx, deps, operation)),
  };
}

async function check(change: Creation): Promise<void> {
  const { ctx, deps, operation } = change;
  await rejectIfNotFirst(change);
  rejectSecondPool(await deps.pool.fetch(ctx));
  const hosts = await checkHosts(change, { ...operation.parameters, members: [] });
  await operation.saveCheckpoint(ctx, { hosts });
}

/** @throws `conflict` if the cluster has a replicated pool */
export function rejectSecondPool(record: PoolRecord | null): void {
  if (record === null) return;
  throw new AppError(
    'conflict',
    `the cluster has the replicated pool ${record.name}, and can have only one: make it larger with "docker openebs pool resize" or "pool add"`,
  );
}

async function loadImages(change: Creation): Promise<void> {
  const { ctx, deps, operation } = change;
  const versions = new Set<string>();
  await change.onEach([...new Set([deps.node, ...operation.parameters.nodes])], async (node) => {
    versions.add((await deps.call(ctx, node, 'loadImage', null)).number);
  });
  if (versions.size === 1) return;
  const text = `nothing was changed, because the hosts have Ceph ${[...versions].join(' and ')}: give all the same version of the plugin`;
  throw new AppError('conflict', text);
}

async function reserve(change: Creation): Promise<void> {
  const { ctx, deps, fsid, operation } = change;
  const { isEncrypted, isQuick, medium, name, port } = operation.parameters;
  const { hosts } = operation.checkpoint();
  const members = hosts.map((host) => memberShape.parse(host));
  const [adminSecret, monitorSecret] = [await deps.tools.newKey(ctx), await deps.tools.newKey(ctx)];
  const record = await deps.pool.change(
    ctx,
    (now) =>
      now ?? {
        name,
        fsid,
        port,
        isEncrypted,
        ...(isQuick && { isQuick }),
        adminSecret,
        monitorSecret,
        members,
      },
  );
  if (record?.fsid !== fsid) rejectSecondPool(record);
  const pool = settingsShape.parse(record);
  const monitorMap = { id: operation.id, members };
  await change.onEach(hosts, ({ node, ...member }) =>
    deps.call(ctx, node, 'prepare', { pool, member, medium, monitorMap }),
  );
  if ('sizeBytes' in medium) await fillFiles(change, operation.parameters.nodes, medium.sizeBytes);
}

async function measure(change: Creation): Promise<void> {
  const { ctx, deps, operation } = change;
  const replicated = await (await change.admin()).measureCommits(ctx);
  const local = await deps.measureDisk();
  const shown = (commits: number) => commits.toLocaleString('en');
  await operation.remark(
    ctx,
    `One writer commits ${shown(replicated)} times a second in it, and ${shown(local)} times in a local volume of host ${deps.records.nodeName(deps.node)}.`,
  );
}

async function finish(change: Creation): Promise<void> {
  const { ctx, operation } = change;
  for (const remark of await register(change, operation.parameters.isDefault)) ctx.log.warn(remark);
  change.note('create', { hosts: String(operation.parameters.nodes.length) });
}

async function undo({ ctx, deps, fsid, operation }: Creation): Promise<void> {
  const { name, nodes } = operation.parameters;
  if ((await deps.pool.fetch(ctx))?.fsid !== fsid) return;
  // Volumes may be in it already.
  if ((await deps.records.cephPools.fetch(ctx, name))?.fsid === fsid) return;
  const results = await Promise.allSettled(nodes.map((node) => deps.call(ctx, node, 'erase', { fsid })));
  ctx.signal.throwIfAborted();
  const left = nodes.filter((_node, index) => results[index]?.status === 'rejected');
  const hosts = left.map((node) => deps.records.nodeName(node)).join(', ');
  await operation.remark(
    ctx,
    left.length === 0
      ? 'nothing is left of the pool'
      : `To free the space on ${hosts}, run there: docker openebs pool rm --old-copy ${name}`,
  );
  await deps.pool.change(ctx, (now) => (now?.fsid === fsid ? null : now));
}
