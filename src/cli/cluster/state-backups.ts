/** Creates and lists state backups: copies of the records of the cluster. recovery.ts restores them. */
import { exitCodes, Failure, type Run } from '../command.js';
import { type ListOptions, listOf } from '../output/listing.js';
import { count, size } from '../output/table.js';
import { LOG_COMMAND } from '../../lib/finding.js';
import type { stateBackupJson, stateBackupRowJson } from '../json/cluster.js';
import type { JsonOf } from '../json/shape.js';

/** This is enough for a large etcd on a slow disk. */
const BACKUP_MS = 300_000;

/**
 * Runs `cluster state-backup`. Standard output has only the path, so that a script can pass it to `cluster
 * state-backup restore`.
 */
export const makeStateBackup: Run<unknown, JsonOf<typeof stateBackupJson>> = async (_call, context) => {
  const [created] = (await context.admin.post('/v1/cluster/state-backups', {}, BACKUP_MS)).backups;
  if (created === undefined)
    throw new Failure(
      exitCodes.failed,
      `the plugin created no state backup and gave no reason: see its log (${LOG_COMMAND})`,
    );
  const { file, keys, bytes } = created;
  const saved = `saved the records of the cluster (${count(keys, 'key')}, ${size(bytes)}), but not the data in volumes`;
  const note = `${saved}. Copy the file to another machine, because it is only on this host`;
  return { document: created, text: `${file}\n`, notes: [note] };
};

export const listStateBackups: Run<ListOptions, readonly JsonOf<typeof stateBackupRowJson>[]> = async (
  call,
  context,
) => {
  const { backups } = await context.admin.get('/v1/cluster/state-backups');
  const heads = ['FILE', 'CREATED', 'CLUSTER', 'KEYS', 'SIZE', 'REVISION'];
  const rowOf = ({ file, createdAt, cluster, keys, bytes, revision }: (typeof backups)[number]) => [
    file,
    createdAt,
    cluster,
    String(keys),
    size(bytes),
    String(revision),
  ];
  const notes = call.options.quiet
    ? []
    : ['these files contain the records of the cluster, but not the data in volumes'];
  const items = backups.map((one) => ({ ...one, created: one.createdAt, size: size(one.bytes) }));
  return { ...listOf({ items, heads, rowOf }, call.options), notes };
};
