/** Reads what restic prints with `--json`. */
import { z } from 'zod';
import { parseJson } from '../../../lib/json.js';
import { type Backup, DATA_PATH } from '../format.js';
import type { BackupEntry, FoundFile } from './restic.js';

/** restic leaves out numbers that are 0. */
const count = z.number().default(0);
const id = z.string().regex(/^[0-9a-f]{64}$/);
const time = z.iso.datetime({ offset: true }).transform((text) => new Date(text).toISOString());
const totals = z.object({
  total_bytes_processed: count,
  total_files_processed: count,
  data_added_packed: count,
});

/** The answer to `cat config`. */
export const configMessage = z.object({ id });

/** Precedes the output of the backup of a volume: how many files it must save (backup-files.ts). */
export const scanMessage = z.object({ message_type: z.literal('scan'), files: z.int() });

/** Comes before that line if one of these files is the list of sparse ones. */
export const sparseListMessage = z.object({ message_type: z.literal('sparse-list') });

/** The first line of a shared snapshot: the tags of its parts, with their numbers (backup-files.ts). */
export const partsMessage = z.object({ message_type: z.literal('parts'), tags: z.array(z.string()) });

/** The progress of `backup`. */
export const backupStatus = z.object({
  message_type: z.literal('status'),
  bytes_done: count,
  total_bytes: count,
});

/** The last line of `backup`. */
export const backupSummary = totals.extend({
  message_type: z.literal('summary'),
  snapshot_id: id,
  backup_start: time,
});
/** What a backup has saved. */
export type ResticSummary = z.infer<typeof backupSummary>;

/** The progress of `restore`, and its last line. */
export const restoreStatus = z.object({
  message_type: z.enum(['status', 'summary']),
  total_bytes: count,
  bytes_restored: count,
  bytes_skipped: count,
  files_restored: count,
  files_skipped: count,
});

/** One item of the answer to `snapshots`. */
export const snapshotMessage = z.object({
  id,
  time,
  hostname: z.string(),
  tags: z.array(z.string()),
  summary: totals.prefault({}),
});
const node = z.object({ path: z.string(), type: z.string(), size: count });

export function sizesOf(
  summary: z.infer<typeof totals>,
): Pick<Backup, 'sizeBytes' | 'fileCount' | 'addedBytes'> {
  return {
    sizeBytes: summary.total_bytes_processed,
    fileCount: summary.total_files_processed,
    addedBytes: summary.data_added_packed,
  };
}

/**
 * Reads the answer to `repair snapshots --dry-run`. Returns the short IDs of the snapshots that lack data.
 */
export function parseDamagedIds(text: string): string[] {
  return text.split(/^(?=snapshot [0-9a-f]{8} of )/m).flatMap((part) => {
    const [, shortId] = /^snapshot ([0-9a-f]{8}) of /.exec(part) ?? [];
    return shortId !== undefined && /^would (?:save new|delete empty) snapshot/m.test(part) ? shortId : [];
  });
}

/** Reads the answer to `ls`, and returns what is below this directory of the snapshot. */
export function parseEntries(text: string, top = DATA_PATH): BackupEntry[] {
  return text.split('\n').flatMap((line) => {
    const { data } = node.safeParse(parseJson(line));
    return data?.path.startsWith(`${top}/`)
      ? [{ path: data.path.slice(top.length), type: data.type, sizeBytes: data.size }]
      : [];
  });
}

const match = z.object({ path: z.string(), type: z.string(), size: count, mtime: time });
const findings = z.array(z.object({ snapshot: id, matches: z.array(match) }));

/** Reads the answer to `find`. */
export function parseFound(text: string): FoundFile[] {
  return findings.parse(parseJson(text)).flatMap(({ matches, snapshot }) =>
    matches.map(({ mtime, path, size, type }) => ({
      id: snapshot,
      path,
      type,
      sizeBytes: size,
      modifiedAt: mtime,
    })),
  );
}
