/** Starts a new etcd with one member, on this host. The other hosts then switch to it. */
import path from 'node:path';
import type { InputOf } from '../../admin/contract.js';
import { span } from '../../lib/duration.js';
import { quote } from '../../lib/text.js';
import { type Call, type CommandContext, type Output, type Run } from '../command.js';
import { outputOfPlan } from '../consent.js';
import { changeCluster, showMembership, type TimeoutOption } from './change.js';
import { confirmClusterId, type ConfirmOption } from './confirm.js';
import type { changedMembershipJson } from '../json/cluster.js';
import type { JsonOf } from '../json/shape.js';

type RecoverOptions = ConfirmOption & TimeoutOption;

/** Runs `cluster recover`, which uses the records that this host has. */
export const recoverCluster: Run<RecoverOptions, JsonOf<typeof changedMembershipJson>> = async (
  call,
  context,
) => {
  const { id } = await context.admin.get('/v1/cluster');
  const { currentAt } = await context.admin.get('/v1/cluster/recover');
  const source =
    currentAt === null
      ? 'the records that this host has'
      : `this host's copy of the records, which is ${span((Date.now() - Date.parse(currentAt)) / 1000)} old`;
  const what =
    `This starts a new etcd with ${source}. Later changes are lost, but each host adopts the newer volumes on its disks. ` +
    'Continue only if most voting members are permanently lost.';
  const confirm = await confirmClusterId(call, context, what, id);
  if (call.options.yes && !call.options.dryRun && currentAt !== null) context.printError(`using ${source}\n`);
  return recover(call, context, what, { confirm });
};

/** Runs `cluster state-backup restore`, which uses a state backup. */
export const restoreStateBackup: Run<RecoverOptions, JsonOf<typeof changedMembershipJson>> = async (
  call,
  context,
) => {
  const file = path.resolve(call.names[0] ?? '');
  // A new host has a cluster of its own, or none.
  const { id } = await context.admin.get('/v1/cluster/state-backups/cluster', { file });
  const { id: present } = await context.admin.get('/v1/cluster');
  const isForeign = present !== null && present !== id;
  const what =
    (isForeign
      ? `The backup is from another cluster: this host loses all records of its present one, ${present}. `
      : '') +
    `This starts a new etcd with the state backup ${quote(file, 200)}. All records that are newer than the backup are lost. Each host ` +
    'adopts the newer volumes on its disks. If the cluster has a Ceph pool, never restore it beside the running cluster: ' +
    'both would use the same images.';
  // A wrong file must not cost a script its cluster.
  const asked = isForeign ? { ...call, options: { ...call.options, yes: false } } : call;
  return recover(call, context, what, {
    backup: file,
    confirm: await confirmClusterId(asked, context, what, id),
  });
};

async function recover(
  call: Call<RecoverOptions>,
  context: CommandContext,
  what: string,
  body: InputOf<'POST', '/v1/cluster/recover'>,
): Promise<Output<JsonOf<typeof changedMembershipJson>>> {
  if (call.options.dryRun) {
    await context.admin.post('/v1/cluster/recover', { ...body, isPreview: true });
    return outputOfPlan([what]);
  }
  const cluster = await changeCluster(call, context, {
    request: (timeoutMs) => context.admin.post('/v1/cluster/recover', body, timeoutMs),
    // Only this ID shows that the recovery is complete: the cluster looks the same before and after.
    missing: ({ formation }, { change }) => (formation?.change === change ? null : 'replacing etcd'),
  });
  return showMembership(
    cluster,
    'runs the new etcd of the cluster. To check the other hosts: docker openebs status',
  );
}
