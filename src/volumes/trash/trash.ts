/**
 * Empties the trash of this host: when the time of a deleted volume is over, when a user asks for it, and when its pool needs the
 * space. storing/plan.ts moves volumes into the trash and out of it.
 *
 * INVARIANTS
 * - The pools say what is in the trash, and the records follow them. So space can be reclaimed without etcd, and the trash survives a
 *   restore of older records.
 * - A purge first marks the record, which excludes a restore. Only a pool that needs space does not wait for an unavailable etcd.
 * - A purge never touches data outside of the trash, whatever the records say.
 */
import { type Ctx, withDeadline } from '../../context.js';
import { type PoolDisk, reserveOf, shortfallOf } from '../../dataplane/store/pool-space.js';
import type { ReplicaKey, Store, TrashedReplica } from '../../dataplane/store/store.js';
import { AppError, hasCode } from '../../errors.js';
import { failPoint } from '../../lib/fail-points.js';
import { KeyedMutex } from '../../lib/keyed-mutex.js';
import { unlessAborted } from '../../lib/sleep.js';
import { type Deletion, records as codecs, type VolumeRecord } from '../../state/records.js';
import type { DeletedVolume } from '../records/trash-records.js';
import type { VolumeRecords } from '../records/volume-records.js';
import { isStoredOn, replicaOf, storingNode, withActiveReplica } from '../records/volume.js';
import { isDuplicateNode } from '../volume-errors.js';
import { Expiry } from './expiry.js';

/** What the trash works with. */
export interface TrashDeps {
  readonly node: string;
  readonly records: VolumeRecords;
  readonly store: Store;
  /** TRASH_KEEP. */
  readonly trashKeepMs: number;
  readonly duplicate?: { readonly host: string | null };
  readonly isBeingTakenDown?: () => boolean;
}

/** Returns how many more free bytes a disk needs, if the trash occupies `trashBytes` of it. Nothing is purged for 0 or less. */
export type Demand = (disk: PoolDisk, trashBytes: number) => number;

/** Makes sure that nobody restores a volume. Returns false if it must stay. */
type Mark = (volumeId: string) => Promise<boolean>;

/** How long a pool that needs space waits for etcd. */
const MARK_MS = 1000;
const TIDY_MS = 60_000;

/** The trash of all pools of this host. */
export class Trash {
  readonly #deps: TrashDeps;
  readonly #expiry: Expiry;
  /** By volume ID: a purge and a restore of the same data never overlap. */
  readonly #volumeTurns = new KeyedMutex();
  /** By disk ID: two callers that need the same space do not both purge for it. */
  readonly #diskTurns = new KeyedMutex();
  /** IDs of the volumes whose data this process has purged, until their records are gone. */
  readonly #purged = new Set<string>();
  /** IDs of the volumes whose purge has failed. A full pool retries often, and the log says it only once. */
  readonly #undeletable = new Set<string>();

  constructor(deps: TrashDeps) {
    this.#deps = deps;
    this.#expiry = new Expiry(deps.trashKeepMs);
  }

  /**
   * Moves the data of a volume into the trash. If its pool is too full even for that, it purges the oldest volumes, and deletes the
   * data only when the trash is empty.
   * @throws `no_space` if the trash has volumes that cannot be purged
   */
  async put(ctx: Ctx, volume: VolumeRecord): Promise<void> {
    if (await this.#tryPut(volume)) return;
    const replica = replicaOf(volume);
    const { pool } = replica;
    const mark = this.#urgentMark(ctx);
    for (const data of await this.#trashOnDiskOf(pool))
      if ((await this.#purgeForSpace(ctx, data, mark)) && (await this.#tryPut(volume))) return;
    if ((await this.#trashOnDiskOf(pool)).length > 0) {
      const text = `volume ${volume.name} cannot move to the trash, because pool ${pool} is full: free some space on its disk`;
      throw new AppError('no_space', text);
    }
    ctx.log.warn(
      { volume: volume.name, pool },
      'deleting the volume for good: its pool is too full for a trash',
    );
    await this.#deps.store.delete(replica);
  }

  /** Returns false if the pool is too full. */
  async #tryPut(volume: VolumeRecord): Promise<boolean> {
    const { store } = this.#deps;
    const replica = replicaOf(volume);
    try {
      await store.trash(replica, codecs.volume.encode(volume));
      return true;
    } catch (reason) {
      if (!hasCode(reason, 'no_space')) throw reason;
      // The store may have failed after it had moved the data.
      return (await store.sizeOf(replica)) === null;
    }
  }

  /** Moves the record of a volume after its data. If there was no data to keep, it deletes the record. */
  async record(ctx: Ctx, volume: VolumeRecord): Promise<void> {
    const { records, store } = this.#deps;
    const data = await store.findInTrash(replicaOf(volume));
    if (data === null) return records.delete(ctx, volume);
    // From here on, a correction of the clock cannot shorten its time.
    this.#expiry.see(data.volumeId, data.deletedAtMs);
    const now = records.volume(volume.name);
    // Meanwhile a user may have asked to skip the trash. The next plan then deletes the data.
    if (now?.id !== volume.id || now.goesToTrash !== true) return;
    if (!(await records.trash.moveIn(ctx, now, this.#deletionOf(data)))) await records.fetch(ctx, now.name);
  }

  /** Moves data out of the trash. @throws LostDataError if it was purged */
  takeOut(ctx: Ctx, replica: ReplicaKey): Promise<void> {
    return this.#volumeTurns.run(replica.volumeId, ctx.signal, () => this.#deps.store.restore(replica));
  }

  /** Purges until the pool can give this many bytes to a volume. Purges nothing if even the whole trash is too small for that. */
  async makeRoom(ctx: Ctx, pool: string, bytes: number): Promise<void> {
    await this.reclaim(ctx, pool, (disk, trashBytes) => {
      const missingBytes = reserveOf(disk) + bytes - disk.freeBytes;
      return missingBytes <= trashBytes ? missingBytes : 0;
    });
  }

  /**
   * Purges the oldest volumes on the disk of a pool while `demand` asks for more. Returns true if it has freed space. Never throws:
   * the caller finds out by itself that the pool is full or has failed.
   */
  async reclaim(ctx: Ctx, pool: string, demand: Demand): Promise<boolean> {
    try {
      const disk = await this.#deps.store.diskOf(pool);
      if (demand(disk, Infinity) <= 0) return false;
      const purging = this.#diskTurns.run(disk.id, ctx.signal, () => this.#reclaim(ctx, pool, demand));
      return await unlessAborted(purging, ctx.signal);
    } catch (err) {
      ctx.log.debug({ pool, err }, 'cannot take space back from the trash');
      return false;
    }
  }

  /** Acts at once when a user on another host asks for a purge. */
  follow(ctx: Ctx): void {
    const { node, records } = this.#deps;
    const isRequested = ({ volume, deletion }: DeletedVolume) =>
      deletion.isPurging && isStoredOn(volume, node);
    records.trash.onChange(() => {
      if (records.trash.all().some(isRequested)) void this.tidy(withDeadline(ctx, TIDY_MS));
    });
  }

  /** Purges what is due, and corrects the records. A timer calls it. Never throws: the next call retries. */
  async tidy(ctx: Ctx): Promise<void> {
    const { isBeingTakenDown, records, store } = this.#deps;
    if (isBeingTakenDown?.() === true || isDuplicateNode(this.#deps)) return;
    const stored = await store.listTrash();
    for (const pool of new Set(stored.map((data) => data.pool))) await this.reclaim(ctx, pool, shortfallOf);
    if (!records.current) return;
    const recorded = records.trash.all();
    const storedIds = new Set(stored.map(({ volumeId }) => volumeId));
    this.#expiry.keepOnly(new Set([...storedIds, ...recorded.map(({ volume }) => volume.id)]));
    for (const data of stored) await this.#inTurn(ctx, data.volumeId, () => this.#tidyData(ctx, data));
    for (const known of recorded.filter(({ volume }) => !storedIds.has(volume.id)))
      await this.#inTurn(ctx, known.volume.id, () => this.#tidyRecord(ctx, known));
  }

  async #inTurn(ctx: Ctx, volumeId: string, work: () => Promise<void>): Promise<void> {
    // A call to a disk that hangs ignores the signal.
    await unlessAborted(this.#volumeTurns.run(volumeId, ctx.signal, work), ctx.signal).catch(
      (err: unknown) => {
        ctx.log.debug({ volumeId, err }, 'cannot tidy the trash yet: retrying');
      },
    );
  }

  async #tidyData(ctx: Ctx, replica: ReplicaKey): Promise<void> {
    const known = this.#deps.records.trash.get(replica.volumeId);
    const data = await this.#deps.store.findInTrash(replica);
    if (data === null) return;
    const isOver = this.#expiry.isOver(data.volumeId, data.deletedAtMs);
    if (!isOver && data.hasData && known?.deletion.isPurging !== true) return this.#correct(ctx, data, known);
    if (await this.#mark(ctx, data.volumeId)) await this.#purge(ctx, data, 'it was due');
  }

  /** Records data that older records, or those of another cluster, do not know. Also applies a new TRASH_KEEP, and adopts the data of a former host. */
  async #correct(ctx: Ctx, data: TrashedReplica, known: DeletedVolume | null): Promise<void> {
    const { node, records } = this.#deps;
    const deletion = this.#deletionOf(data);
    if (known && !this.#isOutdated(known, deletion)) return;
    const labeled = codecs.volume.decodeOrNull({ key: data.location, value: data.label ?? '' });
    const volume = labeled ?? known?.volume;
    if (volume?.id !== data.volumeId || records.hasRecordOf(volume.id)) return;
    await records.trash.write(ctx, known, withActiveReplica(volume, { node, pool: data.pool }), deletion);
  }

  /** A host that was installed again has a new ID, and its trash is recorded under the former one. */
  #isOutdated(known: DeletedVolume, { expiresAt }: Deletion): boolean {
    const { node, records } = this.#deps;
    const host = storingNode(known.volume) ?? node;
    return host === node ? known.deletion.expiresAt !== expiresAt : !records.isOfCluster(host);
  }

  /** Removes a record whose data is gone. That of a host which has left the cluster stays until it expires: the host may return. */
  async #tidyRecord(ctx: Ctx, known: DeletedVolume): Promise<void> {
    const { node, records } = this.#deps;
    const { volume, deletion } = known;
    const host = storingNode(volume) ?? node;
    const isObsolete =
      host === node
        ? await this.#isGone(known)
        : !records.isOfCluster(host) && Date.parse(deletion.expiresAt) <= Date.now();
    if (isObsolete && (await records.trash.drop(ctx, volume.id, known))) this.#purged.delete(volume.id);
  }

  async #isGone({ volume, deletion }: DeletedVolume): Promise<boolean> {
    const { store } = this.#deps;
    const replica = replicaOf(volume);
    if ((await store.findInTrash(replica)) !== null) return false;
    if (this.#purged.has(volume.id)) return true;
    if (deletion.isPurging) {
      await store.requireDisk(replica.pool);
      return true;
    }
    // The records are older than a restore of this volume. The user needs this one to restore it again.
    if ((await store.sizeOf(replica)) !== null) return false;
    // An empty pool may lack its disk.
    if (!this.#expiry.isOver(volume.id, Date.parse(deletion.deletedAt)))
      await store.requirePool(replica.pool);
    return true;
  }

  async #reclaim(ctx: Ctx, pool: string, demand: Demand): Promise<boolean> {
    const { store } = this.#deps;
    const candidates = await this.#trashOnDiskOf(pool);
    let trashBytes = candidates.reduce((sum, { allocatedBytes }) => sum + allocatedBytes, 0);
    let hasFreed = false;
    const mark = this.#urgentMark(ctx);
    for (const data of candidates) {
      if (ctx.signal.aborted || demand(await store.diskOf(pool), trashBytes) <= 0) break;
      trashBytes -= data.allocatedBytes;
      if (await this.#purgeForSpace(ctx, data, mark)) hasFreed = true;
    }
    return hasFreed;
  }

  /** Marks for a pool that needs space. An unavailable etcd delays the caller only once. */
  #urgentMark(ctx: Ctx): Mark {
    let hasEtcd = true;
    return async (volumeId) => {
      try {
        if (hasEtcd) return await this.#mark(withDeadline(ctx, MARK_MS), volumeId);
      } catch {
        hasEtcd = false;
      }
      return !this.#isWanted(volumeId);
    };
  }

  /** Returns false if the data stays, so that the caller can go on with the next volume. */
  #purgeForSpace(ctx: Ctx, data: TrashedReplica, mark: Mark): Promise<boolean> {
    const { volumeId, location } = data;
    return this.#volumeTurns.run(volumeId, ctx.signal, async () => {
      const before = this.#deps.records.trash.get(volumeId);
      if (!(await mark(volumeId))) return false;
      try {
        await this.#purge(ctx, data, 'its pool needs the space');
        return true;
      } catch (err) {
        if (!this.#undeletable.has(volumeId))
          ctx.log.warn({ location, err }, 'cannot purge a volume from the trash');
        this.#undeletable.add(volumeId);
        if (before?.deletion.isPurging === false) await this.#unmark(ctx, data).catch(() => undefined);
        return false;
      }
    });
  }

  /** Allows the restore of data that has survived a purge. Otherwise a pool that is read-only for a while would lose its whole trash. */
  async #unmark(ctx: Ctx, replica: ReplicaKey): Promise<void> {
    const { records, store } = this.#deps;
    const known = records.trash.get(replica.volumeId);
    if (known?.deletion.isPurging !== true || (await store.findInTrash(replica))?.hasData !== true) return;
    const deletion = { ...known.deletion, isPurging: false };
    await records.trash.write(withDeadline(ctx, MARK_MS), known, known.volume, deletion);
  }

  /** The oldest comes first. Several pools can share one disk. */
  async #trashOnDiskOf(pool: string): Promise<TrashedReplica[]> {
    const { store } = this.#deps;
    const { id } = await store.diskOf(pool);
    const all = await store.listTrash();
    const sharing = new Set<string>();
    for (const other of new Set(all.map((data) => data.pool)))
      if ((await store.diskOf(other).catch(() => null))?.id === id) sharing.add(other);
    return all.filter((data) => sharing.has(data.pool) && !this.#isWanted(data.volumeId));
  }

  /** True if the cache says that the volume exists, so its data is about to leave the trash. */
  #isWanted(volumeId: string): boolean {
    return this.#deps.records.volumes().some(({ id, status }) => id === volumeId && status !== 'removing');
  }

  /** Makes sure that nobody restores the volume. Returns false if somebody was faster. @throws if etcd is unavailable */
  async #mark(ctx: Ctx, volumeId: string): Promise<boolean> {
    const { node, records } = this.#deps;
    const known = await records.trash.fetch(ctx, volumeId);
    if (known === null) return records.trash.drop(ctx, volumeId, null);
    // The record of another host is not about this copy of the data.
    if (known.deletion.isPurging || !isStoredOn(known.volume, node)) return true;
    return records.trash.markPurging(ctx, known);
  }

  async #purge(ctx: Ctx, data: TrashedReplica, why: string): Promise<void> {
    const { node, records, store } = this.#deps;
    const { volumeId, pool } = data;
    await failPoint('before purge');
    await store.purge(ctx, data);
    await failPoint('after purge');
    const known = records.trash.get(volumeId);
    ctx.log.info({ volume: known?.volume.name, volumeId, pool, why }, 'purged a volume from the trash');
    if (known === null || !isStoredOn(known.volume, node)) return;
    // An unmarked record means that etcd is unavailable. `tidy` removes what stays.
    const isDropped =
      known.deletion.isPurging &&
      (await records.trash.drop(withDeadline(ctx, MARK_MS), volumeId, known).catch(() => false));
    if (!isDropped) this.#purged.add(volumeId);
  }

  #deletionOf({ deletedAtMs, allocatedBytes }: TrashedReplica): Deletion {
    return {
      deletedAt: new Date(deletedAtMs).toISOString(),
      expiresAt: new Date(deletedAtMs + this.#deps.trashKeepMs).toISOString(),
      allocatedBytes,
      isPurging: false,
    };
  }
}
