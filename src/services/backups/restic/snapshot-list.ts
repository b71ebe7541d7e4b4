/**
 * Reads the answer to `restic snapshots --json`, one snapshot at a time. Whoever has the password can add
 * snapshots of any size, and these must neither fill the memory nor make the list fail.
 */
import type { z } from 'zod';
import { parseJson } from '../../../lib/json.js';
import {
  type Backup,
  byTime,
  FILES_TAG,
  identityOf,
  INCOMPLETE_TAG,
  NO_SPARSE_LIST_TAG,
  SPARSE_LIST_TAG,
} from '../format.js';
import { MAX_BACKUPS } from '../limits.js';
import { sizesOf, snapshotMessage } from './messages.js';
import { partsOf } from './shared-snapshots.js';

/** A snapshot of the plugin has about 1 KiB, and that of a directory also has its exclusions. */
const MAX_SNAPSHOT_BYTES = 1 << 20;
const MARK = new RegExp(`^${INCOMPLETE_TAG}([0-9a-f]{64})$`);
const [QUOTE, BACKSLASH, OPEN, CLOSE] = Buffer.from('"\\{}');

export class SnapshotList {
  readonly #backups: Backup[] = [];
  readonly #markedIds = new Set<string>();
  /** The ID of each backup in a shared snapshot -> that of the snapshot. */
  readonly #sharedIds = new Map<string, string>();
  /** The IDs of the snapshots with `NO_SPARSE_LIST_TAG`. */
  readonly #withoutSparseList = new Set<string>();
  /** The text of the current snapshot, as far as it fits. */
  readonly #text = Buffer.allocUnsafe(MAX_SNAPSHOT_BYTES);
  #bytes = 0;
  #depth = 0;
  #isInString = false;
  #isEscaped = false;

  /** Takes the next part of the answer. Returns false once that has more than `MAX_BACKUPS`. */
  add(chunk: Buffer): boolean {
    for (const byte of chunk) this.#addByte(byte);
    return this.#backups.length <= MAX_BACKUPS;
  }

  /** Returns the backups of the plugin, also the incomplete ones, the oldest first. */
  backups(): Backup[] {
    return this.#backups
      .map((one): Backup =>
        this.#markedIds.has(this.snapshotIdOf(one)) ? { incomplete: 'marked', ...one } : one,
      )
      .toSorted(byTime);
  }

  snapshotIdOf({ id }: Backup): string {
    return this.#sharedIds.get(id) ?? id;
  }

  /** False also if only an attempt to read that list can tell. */
  hasNoSparseList(backup: Backup): boolean {
    return this.#withoutSparseList.has(this.snapshotIdOf(backup));
  }

  #addByte(byte: number): void {
    if (this.#depth === 0 && byte !== OPEN) return;
    if (this.#bytes < MAX_SNAPSHOT_BYTES) this.#text[this.#bytes] = byte;
    this.#bytes += 1;
    if (this.#isEscaped) this.#isEscaped = false;
    else if (byte === QUOTE) this.#isInString = !this.#isInString;
    else if (this.#isInString) this.#isEscaped = byte === BACKSLASH;
    else if (byte === OPEN) this.#depth += 1;
    else if (byte === CLOSE) this.#depth -= 1;
    if (this.#depth > 0) return;
    if (this.#bytes <= MAX_SNAPSHOT_BYTES) this.#addSnapshot(this.#text.toString('utf8', 0, this.#bytes));
    this.#bytes = 0;
  }

  #addSnapshot(text: string): void {
    const { data: snapshot } = snapshotMessage.safeParse(parseJson(text));
    if (snapshot === undefined) return;
    const { hostname, id, summary, tags, time } = snapshot;
    for (const tag of tags) {
      const [, markedId] = MARK.exec(tag) ?? [];
      if (markedId !== undefined && this.#markedIds.size < MAX_BACKUPS) this.#markedIds.add(markedId);
    }
    if (tags.includes(NO_SPARSE_LIST_TAG) && this.#withoutSparseList.size < MAX_BACKUPS)
      this.#withoutSparseList.add(id);
    for (const part of partsOf({ id, tags, time, ...sizesOf(summary) })) {
      this.#sharedIds.set(part.id, id);
      this.#backups.push(lacksFiles(snapshot) ? { ...part, incomplete: 'lacks files' } : part);
    }
    const identity = identityOf(hostname, tags);
    if (identity === null) return;
    const fileCount = summary.total_files_processed - (tags.includes(SPARSE_LIST_TAG) ? 1 : 0);
    const backup = { ...identity, id, time: identity.takenAt ?? time, ...sizesOf(summary), fileCount };
    this.#backups.push(lacksFiles(snapshot) ? { ...backup, incomplete: 'lacks files' } : backup);
  }
}

/**
 * `restic repair snapshots` adds the tag `repaired` to a copy from which it has removed the damaged parts.
 */
function lacksFiles({ summary, tags }: z.infer<typeof snapshotMessage>): boolean {
  const expected = tags.find((tag) => tag.startsWith(FILES_TAG))?.slice(FILES_TAG.length) ?? 0;
  return summary.total_files_processed < Number(expected) || tags.includes('repaired');
}
