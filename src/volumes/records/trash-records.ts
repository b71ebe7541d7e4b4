/**
 * The records of deleted volumes. The record of a volume moves between the key with its name and the key with
 * its ID in one transaction. A restore and a purge both compare the record in the trash, so only one of them
 * succeeds.
 */
import type { Ctx } from '../../context.js';
import { reusingLast } from '../../lib/shared-calls.js';
import { keys } from '../../cluster/state/keys.js';
import type { RecordCache, RecordedChange } from '../../cluster/state/record-cache.js';
import {
  type DeletionMark,
  type EarlyDeletion,
  records,
  type TargetRecord,
  type VolumeRecord,
} from '../../cluster/state/records.js';
import type { Comparison, Entry } from '../../cluster/state/state.js';
import { unchanged } from '../../cluster/state/transaction.js';
import { deleteIdKey, idKeys, putIdKey } from './id-keys.js';
import { decodeAll } from './known-volumes.js';
import type { Transact } from './record-writer.js';

/** The record of a volume in the trash. */
export interface DeletedVolume {
  readonly volume: VolumeRecord;
  readonly deletion: DeletionMark;
  /** True in a transaction while the record is still as it was read. */
  readonly isUnchanged: Comparison;
}

/**
 * Each host keeps these records in memory. They expire by their number, not by their age, so that a wrong
 * clock does not remove them.
 */
const MAX_EARLY_DELETIONS = 200;

/** Reads from the cache. Each write returns false if another host has changed the records first. */
export class TrashRecords {
  readonly #cache: RecordCache;
  readonly #transact: Transact;
  /** Each lookup of a volume asks for its name, and a busy host has thousands of deleted volumes. */
  readonly #indexOf = reusingLast((entries: readonly Entry[]) => {
    const all = entries
      .flatMap(({ key }) => this.get(key.slice(keys.trash.length)) ?? [])
      .sort((one, other) => other.deletion.deletedAt.localeCompare(one.deletion.deletedAt));
    return { all, byName: Map.groupBy(all, ({ volume }) => volume.name) };
  });

  constructor(cache: RecordCache, transact: Transact) {
    this.#cache = cache;
    this.#transact = transact;
  }

  /** Lists the deleted volumes of all hosts, the most recently deleted first. Skips damaged records. */
  all(): readonly DeletedVolume[] {
    return this.#indexOf(this.#cache.list(keys.trash)).all;
  }

  /** Like `all`, but only those that had this name. */
  named(name: string): readonly DeletedVolume[] {
    return this.#indexOf(this.#cache.list(keys.trash)).byName.get(name) ?? [];
  }

  /** Null also for a damaged record. */
  get(volumeId: string): DeletedVolume | null {
    const key = keys.deletedVolume(volumeId);
    const entry = this.#cache.get(key);
    const [volume] = decodeAll(records.volume, entry ? [entry] : []);
    return volume?.deletion
      ? { volume, deletion: volume.deletion, isUnchanged: unchanged(key, entry) }
      : null;
  }

  /** Reads one record from shared state into the cache. */
  async fetch(ctx: Ctx, volumeId: string): Promise<DeletedVolume | null> {
    await this.#cache.refresh(ctx, keys.deletedVolume(volumeId));
    return this.get(volumeId);
  }

  /** Calls the listener when another host has changed a record in the trash. */
  onChange(listener: () => void): void {
    this.#cache.onChange((changed) => {
      if (changed.some((key) => key.startsWith(keys.trash))) listener();
    });
  }

  /**
   * Moves the record of a volume into the trash, which frees its name. Pass the record that the cache has
   * now.
   */
  moveIn(ctx: Ctx, volume: VolumeRecord, deletion: DeletionMark): Promise<boolean> {
    const key = keys.volume(volume.name);
    return this.#transact(ctx, {
      if: [unchanged(key, this.#cache.get(key))],
      then: [
        { delete: key },
        deleteIdKey(volume),
        { delete: keys.attachment(volume.id) },
        put(volume, deletion),
      ],
    });
  }

  /**
   * Replaces a record in the trash with those of the restored volume. Fails also if its name is taken, and
   * during a teardown.
   */
  moveOut(
    ctx: Ctx,
    deleted: DeletedVolume,
    volume: VolumeRecord,
    target: TargetRecord | null,
  ): Promise<boolean> {
    const key = keys.volume(volume.name);
    return this.#transact(ctx, {
      if: [deleted.isUnchanged, { key, absent: true }, { key: keys.teardown, absent: true }],
      then: [
        { delete: keys.deletedVolume(volume.id) },
        { put: key, value: records.volume.encode(volume) },
        putIdKey(volume, target),
      ],
    });
  }

  /** Adds or replaces the record of a volume that is in the trash. `known`: the record that it replaces. */
  write(
    ctx: Ctx,
    known: DeletedVolume | null,
    volume: VolumeRecord,
    deletion: DeletionMark,
  ): Promise<boolean> {
    return this.#transact(ctx, { if: stillDeleted(volume.id, known), then: [put(volume, deletion)] });
  }

  /** Forbids the restore of a volume, so that its host can delete the data. */
  markPurging(ctx: Ctx, known: DeletedVolume, cause?: DeletionMark['cause']): Promise<boolean> {
    return this.write(ctx, known, known.volume, { ...known.deletion, isPurging: true, cause });
  }

  /** Lists the volumes of all hosts that were purged before their time, the most recently purged first. */
  earlyDeletions(): EarlyDeletion[] {
    return records.earlyDeletion
      .decodeAll(this.#cache.list(keys.earlyDeletions))
      .sort((one, other) => other.purgedAt.localeCompare(one.purgedAt));
  }

  /** Records an early deletion. If there are many, it replaces the oldest one. */
  async addEarlyDeletion(ctx: Ctx, deletion: EarlyDeletion): Promise<void> {
    const others = this.earlyDeletions().filter(({ volumeId }) => volumeId !== deletion.volumeId);
    const surplus = others.slice(MAX_EARLY_DELETIONS - 1);
    const value = records.earlyDeletion.encode({ schema: 1, ...deletion });
    await this.#transact(ctx, {
      if: [],
      then: [
        { put: keys.earlyDeletion(deletion.volumeId), value },
        ...surplus.map(({ volumeId }) => ({ delete: keys.earlyDeletion(volumeId) })),
      ],
    });
  }

  /**
   * Removes a record from the trash. Without `known`, it confirms that shared state has no record of the
   * volume at all.
   */
  drop(ctx: Ctx, volumeId: string, known: DeletedVolume | null): Promise<boolean> {
    return this.#transact(ctx, {
      if: stillDeleted(volumeId, known),
      then: [{ delete: keys.deletedVolume(volumeId) }],
    });
  }
}

/** Compares the keys that contain the ID, because a restored volume can have any name. */
function stillDeleted(volumeId: string, known: DeletedVolume | null): Comparison[] {
  return [
    known?.isUnchanged ?? { key: keys.deletedVolume(volumeId), absent: true },
    ...idKeys(volumeId).map((key): Comparison => ({ key, absent: true })),
  ];
}

function put(volume: VolumeRecord, deletion: DeletionMark): RecordedChange {
  return { put: keys.deletedVolume(volume.id), value: records.volume.encode({ ...volume, deletion }) };
}
