/**
 * The format of state backups: one gzipped text file. The first line describes the backup, and each other
 * line is one entry. A state backup does not contain:
 * - events
 * - records with a lease: their owner writes them again
 * - the inventory: containers change too quickly, and each host writes its list again
 * - the keys below `keys.transient`
 * - a rotation of the certificate authority: it contains the new private key, and somebody may copy a backup
 *   anywhere. Each host has the rotation on its disk
 * - the passwords with which hosts log in to targets: a restore creates new ones (replace-etcd.ts)
 */
import { hash } from 'node:crypto';
import { promisify } from 'node:util';
import { gunzip, gzip } from 'node:zlib';
import { z } from 'zod';
import type { Ctx } from '../../context.js';
import { AppError } from '../../errors.js';
import type { EtcdState } from '../state/etcd/etcd-state.js';
import { keys } from '../state/keys.js';
import { records } from '../state/records.js';
import type { StateSnapshot } from '../state/state.js';
import { Format } from '../../lib/formats/format.js';

const head = z.object({
  schema: z.literal(1),
  cluster: z.string().min(1),
  incarnation: z.int().nonnegative(),
  createdAt: z.string(),
  revision: z.int(),
  keys: z.int().nonnegative(),
  /** SHA-256 of the lines that follow, hexadecimal. */
  sum: z.string(),
});
/** The first line of a state backup. */
export type StateBackupHead = z.infer<typeof head>;
export const headFormat = new Format('state backup', head);
const line = z.tuple([z.string().min(1), z.string()]);

export interface StateBackup {
  readonly head: StateBackupHead;
  readonly entries: readonly StateBackupEntry[];
}

export type StateBackupEntry = readonly [key: string, value: string];

/**
 * Reads what a backup contains: no events, because they are most of the data, and a restored cluster does not
 * need them.
 */
export function readRecords(ctx: Ctx, etcd: Pick<EtcdState, 'rangeInPages'>): Promise<StateSnapshot> {
  return etcd.rangeInPages(ctx, keys.root, keys.events);
}

/**
 * Returns the content of a backup file.
 * @throws `unavailable` without the record of the cluster
 */
export async function encodeStateBackup({ entries, revision }: StateSnapshot, now: Date): Promise<Buffer> {
  const record = entries.find(({ key }) => key === keys.cluster);
  if (!record)
    throw new AppError(
      'unavailable',
      'cannot create a state backup: etcd has no record of the cluster. If the plugin has just started, try again in a moment. Otherwise etcd may have lost its data: restore a state backup with "docker openebs cluster state-backup restore FILE"',
    );
  const { id, incarnation = 0 } = records.cluster.decode(record.key, record.value);
  const lines = linesOf(entries);
  const first: StateBackupHead = {
    schema: 1,
    cluster: id,
    incarnation,
    createdAt: now.toISOString(),
    revision,
    keys: lines.length,
    sum: hash('sha256', lines.join('\n')),
  };
  return promisify(gzip)(`${headFormat.encode(first)}\n${lines.join('\n')}`);
}

/** Equal for two snapshots whose backups have the same records. */
export function sumOf({ entries }: StateSnapshot): string {
  return hash('sha256', linesOf(entries).join('\n'));
}

function linesOf(entries: StateSnapshot['entries']): string[] {
  const omitted = [keys.authority, keys.inventories, keys.transient];
  return entries
    .filter(({ key, leaseId }) => leaseId === undefined && !omitted.some((prefix) => key.startsWith(prefix)))
    .map(({ key, value }) => JSON.stringify([key, withSecret(key, value, '')]));
}

/**
 * Replaces the secret of an attachment. Returns a damaged record unchanged, so that it does not stop a
 * backup.
 */
export function withSecret(key: string, value: string, chapSecret: string): string {
  if (!key.startsWith(keys.attachments)) return value;
  try {
    return JSON.stringify({ ...(JSON.parse(value) as object), chapSecret });
  } catch {
    return value;
  }
}

/**
 * Parses the content of a backup file.
 * @throws `invalid_argument` if it is damaged
 */
export async function decodeStateBackup(file: string, content: Buffer): Promise<StateBackup> {
  try {
    const text = (await promisify(gunzip)(content)).toString('utf8');
    const end = text.indexOf('\n');
    const first = headFormat.decode(text.slice(0, end), 'it');
    const lines = text.slice(end + 1);
    if (hash('sha256', lines) !== first.sum) throw new AppError('invalid_argument', 'its checksum is wrong');
    const entries = lines === '' ? [] : lines.split('\n').map((one) => line.parse(JSON.parse(one)));
    if (entries.length !== first.keys) throw new AppError('invalid_argument', 'entries are missing');
    return { head: first, entries };
  } catch (cause) {
    const why = cause instanceof AppError ? cause.message : 'unknown format';
    const text = `${file} is not a complete state backup: ${why}. Use another one: "docker openebs cluster state-backup ls" lists them`;
    throw new AppError('invalid_argument', text, { cause });
  }
}
