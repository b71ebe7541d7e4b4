/** The operation of `pool rm` for the replicated pool. It deletes all copies. */
import { z } from 'zod';
import { AppError } from '../../../errors.js';
import type { OperationKind } from '../../../operations/operation.js';
import { rejectIfUsed } from '../../../volumes/pools/pool-usage.js';
import { hostsOf } from '../observation.js';
import { type Change, type ChangeDeps, ofPool, rejectIfNotFirst, stepsWith } from './change.js';

const parameters = ofPool.extend({
  /** Goes on without the hosts that do not answer, and deletes data of which the cluster has no record. */
  force: z.boolean(),
});
export type RemovalParameters = z.infer<typeof parameters>;
type Removal = Change<RemovalParameters>;

/** The plugin's small images for its tests. Volumes have a dash there. */
const TEST_IMAGE_PREFIX = 'openebs_';

export function removalKind(deps: ChangeDeps): OperationKind<RemovalParameters> {
  const step = stepsWith<RemovalParameters>(deps);
  const withdraw = step('removing the pool from the cluster', async ({ ctx, fsid, operation }) => {
    const { force, name } = operation.parameters;
    if ((await deps.records.cephPools.fetch(ctx, name))?.fsid === fsid)
      await deps.cephPools.remove(ctx, name, force);
  });
  return {
    name: 'pool removal',
    parameters,
    steps: [
      step('checking the pool', check),
      { ...withdraw, isPointOfNoReturn: true },
      step('deleting the copies', erase),
    ],
  };
}

async function check(change: Removal): Promise<void> {
  const { ctx, deps, operation } = change;
  const { force, name } = operation.parameters;
  await rejectIfNotFirst(change);
  const { ceph, members } = await change.observe();
  const hint = `. If the pool is lost for good: docker openebs pool rm --force ${name}`;
  const volumes = [...deps.records.volumes(), ...deps.records.trash.all().map(({ volume }) => volume)];
  const own = volumes.filter(({ replicas }) =>
    replicas.some(({ node, pool }) => node === null && pool === name),
  );
  if (force) return;
  rejectIfUsed(name, own, ceph === null ? hint : '');
  const silent = members.filter(({ node, report }) => node !== null && report === null);
  if (silent.length > 0)
    throw new AppError('conflict', `the removal of pool ${name} needs ${hostsOf(silent)}${hint}`);
  if (ceph === null)
    throw new AppError('conflict', `pool ${name} does not answer, so it may have data${hint}`);
  if (ceph.groups?.length === 0) return;
  const images = (await (await change.admin()).images(ctx)).filter(
    (image) => !image.startsWith(TEST_IMAGE_PREFIX),
  );
  if (images.length === 0) return;
  throw new AppError(
    'in_use',
    `pool ${name} has the data of ${String(images.length)} volume(s) of which the cluster has no record: "docker openebs status" says how to get them back. To delete them, add --force`,
  );
}

/** Asks all hosts, because one that is no member may have an old copy. */
async function erase(change: Removal): Promise<void> {
  const { ctx, deps, fsid, operation } = change;
  const { force, name } = operation.parameters;
  const record = await deps.pool.fetch(ctx);
  if (record?.fsid !== fsid) return;
  const members = record.members.map((member) => deps.pool.nodeOf(member));
  const left: { host: string }[] = [];
  await change.onEach(deps.records.nodeRecords(), ({ id }) =>
    deps.call(ctx, id, 'erase', { fsid }).catch((reason: unknown) => {
      if (!members.includes(id)) return;
      if (!force) throw reason;
      left.push({ host: deps.records.nodeName(id) });
    }),
  );
  ctx.signal.throwIfAborted();
  if (left.length > 0)
    await operation.remark(
      ctx,
      `To free the space on ${hostsOf(left)}, run there: docker openebs pool rm --old-copy ${name}`,
    );
  await deps.pool.change(ctx, (now) => (now?.fsid === fsid ? null : now));
  change.note('destroy');
}
