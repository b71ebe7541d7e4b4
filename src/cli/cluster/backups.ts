/**
 * Backups of the records. `restore` starts a new etcd from a backup, `recover` from the data of this host. It has one member, on
 * this host, and the other hosts then switch to it.
 */
import path from 'node:path';
import type { BackupsMessage, ClusterMessage, RequestOf } from '../../admin/messages.js';
import { quote } from '../../lib/text.js';
import {
  type Call,
  type CommandContext,
  exitCodes,
  Failure,
  type Output,
  type QuietOption,
  type Run,
} from '../command.js';
import { count, size, table } from '../output/table.js';
import { readLog } from '../unreachable.js';
import {
  changeCluster,
  confirmed,
  type ConfirmOption,
  showMembership,
  type TimeoutOption,
} from './change.js';

type RecoverOptions = ConfirmOption & TimeoutOption;

const PATH = '/v1/cluster/backups';
/** Enough for a large etcd on a slow disk. */
const BACKUP_MS = 300_000;

/** Standard output has only the path, so that a script can pass it to `cluster restore`. */
export const makeBackup: Run = async (_call, context) => {
  const [created] = (await context.admin.post<BackupsMessage>(PATH, {}, BACKUP_MS)).backups;
  if (created === undefined)
    throw new Failure(
      exitCodes.failed,
      `the plugin created no backup and gave no reason: see its log (${readLog})`,
    );
  const { file, keys, bytes } = created;
  const saved = `saved the records of the cluster (${count(keys, 'key')}, ${size(bytes)}), but not the data in volumes`;
  const note = `${saved}. Copy the file to another machine, because it is only on this host`;
  return { document: created, text: `${file}\n`, notes: [note] };
};

export const listBackups: Run<QuietOption> = async (call, context) => {
  const { backups } = await context.admin.get<BackupsMessage>(PATH);
  const rows = backups.map(({ file, createdAt, cluster, keys, bytes, revision }) => [
    ...[file, createdAt, cluster],
    ...[String(keys), size(bytes), String(revision)],
  ]);
  const text = call.options.quiet
    ? backups.map(({ file }) => `${file}\n`).join('')
    : table(['FILE', 'CREATED', 'CLUSTER', 'KEYS', 'SIZE', 'REVISION'], rows);
  const notes = call.options.quiet
    ? []
    : ['these files contain the records of the cluster, but not the data in volumes'];
  return { document: { backups }, items: backups, text, notes };
};

export const recoverCluster: Run<RecoverOptions> = async (call, context) => {
  const { id } = await context.admin.get<ClusterMessage>('/v1/cluster');
  const what =
    "This starts a new etcd with the data of this host's member. Records that only the other members have " +
    'are lost. Continue only if most voting members are permanently lost.';
  return recover(call, context, { confirm: await confirmed(call, context, what, id) });
};

export const restoreCluster: Run<RecoverOptions> = async (call, context) => {
  const file = path.resolve(call.names[0] ?? '');
  const id = await clusterOfBackup(context, file);
  const what =
    `This starts a new etcd with the backup ${quote(file, 200)}. All records that are newer than the backup are lost. The data of ` +
    'volumes that are not in the backup stays on the hosts.';
  return recover(call, context, { backup: file, confirm: await confirmed(call, context, what, id) });
};

/**
 * Takes the cluster ID from the list of backups, because a host that has lost its data does not know its former cluster. If the
 * file is not in the list, resolves to the ID of this host's cluster. Null if that is unknown too: the plugin then checks the
 * typed ID.
 */
async function clusterOfBackup({ admin }: CommandContext, file: string): Promise<string | null> {
  const { backups } = await admin.get<BackupsMessage>(PATH).catch((reason: unknown): BackupsMessage => {
    if (reason instanceof Failure) return { backups: [] };
    throw reason;
  });
  const known = backups.find((backup) => backup.file === file)?.cluster;
  return known ?? (await admin.get<ClusterMessage>('/v1/cluster')).id;
}

async function recover(
  call: Call<RecoverOptions>,
  context: CommandContext,
  body: RequestOf<'recover'>,
): Promise<Output> {
  const cluster = await changeCluster(call, context, {
    path: '/v1/cluster/recover',
    body,
    // Only this ID shows that the recovery is complete: the cluster looks the same before and after.
    missing: ({ formation }, { change }) => (formation?.change === change ? null : 'replacing etcd'),
  });
  return showMembership(
    cluster,
    'runs the new etcd of the cluster. To check the other hosts: docker openebs status',
  );
}
