/**
 * Deletes data in the trash for good, and prevents races with a restore.
 *
 * INVARIANTS
 * - A purge first marks the record, which excludes a restore. Only a pool of this host that needs space does
 *   not wait for an unavailable etcd.
 * - Nobody waits for etcd while it holds the lock of a volume. A pool that needs space would wait too.
 * - A purge never touches data outside of the trash, whatever the records say.
 * - The mark says why the purge has begun. So whoever finishes it, also after a kill, reports the true
 *   reason.
 */
import { type Ctx, withDeadline } from '../../context.js';
import type { ReplicaKey, TrashedReplica } from '../../dataplane/pools/pool.js';
import type { Pools } from '../../dataplane/pools/pools.js';
import { failPoint } from '../../lib/fail-points.js';
import { KeyedMutex } from '../../lib/keyed-mutex.js';
import { type DeletionMark, records as codecs } from '../../cluster/state/records.js';
import type { DeletedVolume } from '../records/trash-records.js';
import type { VolumeRecords } from '../records/volume-records.js';
import { activeReplica, isReachableFrom, replicaOf } from '../records/volume.js';
import type { EarlyDeletions } from './early-deletions.js';

export interface PurgesDeps {
  readonly node: string;
  readonly records: VolumeRecords;
  readonly pools: Pools;
}

/**
 * Purges one volume for a pool that needs space. Returns false if the data stays, so that the caller can go
 * on with the next one.
 */
export type UrgentPurge = (data: TrashedReplica) => Promise<boolean>;

type Cause = NonNullable<DeletionMark['cause']>;

const REQUESTED: Cause = { why: 'a user has asked for it', isEarly: false };

/** How long a pool that needs space waits for etcd. */
const MARK_MS = 1000;
/** Another writer of the record may only have corrected it, or have marked it too. */
const MARK_ATTEMPTS = 2;

export class Purges {
  /** IDs of the volumes whose data this process has purged, until their records are gone. */
  readonly stillRecorded = new Set<string>();
  readonly #deps: PurgesDeps;
  readonly #earlyDeletions: EarlyDeletions;
  /** By volume ID: a purge and a restore of the same data never overlap. */
  readonly #locks = new KeyedMutex();
  /**
   * IDs of the volumes whose purge has failed. A full pool retries often, but the failure is logged only
   * once.
   */
  readonly #undeletable = new Set<string>();

  constructor(deps: PurgesDeps, earlyDeletions: EarlyDeletions) {
    this.#deps = deps;
    this.#earlyDeletions = earlyDeletions;
  }

  /**
   * Moves data out of the trash, after a purge of it that is in progress.
   * @throws LostDataError if it was purged
   */
  takeOut(ctx: Ctx, replica: ReplicaKey): Promise<void> {
    return this.#locks.run(replica.volumeId, ctx.signal, () =>
      this.#deps.pools.of(replica.pool).restore(replica),
    );
  }

  /**
   * Purges a volume that is due, unless somebody restores it first. Returns false then.
   * @param why the reason to record, unless the record is already marked
   * @throws if etcd or the pool is unavailable
   */
  async purge(ctx: Ctx, data: TrashedReplica, why: string): Promise<boolean> {
    const cause = await this.#mark(ctx, data, { why, isEarly: false });
    if (cause === null || !(await this.#delete(ctx, data))) return false;
    await this.#finish(ctx, data, cause);
    return true;
  }

  /**
   * Begins a series of purges for writes that need space. An unavailable etcd delays the series only once.
   */
  urgently(ctx: Ctx, why: string): UrgentPurge {
    const early: Cause = { why, isEarly: true };
    let hasEtcd = true;
    const mark = async (replica: ReplicaKey) => {
      try {
        if (hasEtcd) return await this.#mark(withDeadline(ctx, MARK_MS), replica, early);
      } catch {
        hasEtcd = false;
      }
      // Without etcd, only the pools of this host may purge. In a shared pool, a host that still has etcd may
      // be restoring the volume.
      return this.#deps.pools.of(replica.pool).hasHost ? early : null;
    };
    return async (data) => {
      const wasRestorable = this.#deps.records.trash.get(data.volumeId)?.deletion.isPurging === false;
      const cause = await mark(data);
      if (cause === null) return false;
      try {
        if (!(await this.#delete(ctx, data))) return false;
      } catch (err) {
        this.#logFailure(ctx, data, err);
        if (wasRestorable) await this.#unmark(ctx, data).catch(() => undefined);
        return false;
      }
      // Finishes in the background, because that takes long on a busy disk, and a writer waits for the space.
      // It must also outlive the caller's signal.
      void this.#finish({ ...ctx, signal: new AbortController().signal }, data, cause);
      return true;
    };
  }

  /**
   * Reports the purge of a volume whose data is gone, if its mark says that it was early. Call it before the
   * record is removed.
   */
  async reportInterrupted(ctx: Ctx, { volume, deletion }: DeletedVolume): Promise<void> {
    if (deletion.cause?.isEarly !== true) return;
    const data = { ...replicaOf(volume), allocatedBytes: deletion.allocatedBytes };
    await this.#report(ctx, data, volume.name, deletion.cause.why);
  }

  /**
   * Returns the IDs of the volumes that exist according to the cache. If the trash has data of them, that
   * data is about to be restored.
   */
  wantedIds(): ReadonlySet<string> {
    const existing = this.#deps.records.volumes().filter(({ status }) => status !== 'removing');
    return new Set(existing.map(({ id }) => id));
  }

  /** True if a record describes this data, and not a copy of it on another host or in another pool. */
  describes({ volume }: DeletedVolume, { pool }: ReplicaKey): boolean {
    return isReachableFrom(volume, this.#deps.node) && activeReplica(volume).pool === pool;
  }

  /**
   * Makes sure that nobody restores the data. Returns the cause of the first mark, or null if a restore was
   * faster.
   * @throws if etcd is unavailable
   */
  async #mark(ctx: Ctx, replica: ReplicaKey, cause: Cause): Promise<Cause | null> {
    const { trash } = this.#deps.records;
    for (let attempt = 0; attempt < MARK_ATTEMPTS; attempt++) {
      const known = await trash.fetch(ctx, replica.volumeId);
      if (known?.deletion.isPurging === true) return known.deletion.cause ?? REQUESTED;
      if (known !== null && !this.describes(known, replica)) return cause;
      const marking = known ? trash.markPurging(ctx, known, cause) : trash.drop(ctx, replica.volumeId, null);
      if (await marking) return cause;
    }
    return null;
  }

  /**
   * Allows the restore of data that has survived a purge. Otherwise a pool that is read-only for a while
   * would lose its whole trash.
   */
  async #unmark(ctx: Ctx, replica: ReplicaKey): Promise<void> {
    const { pools, records } = this.#deps;
    const known = records.trash.get(replica.volumeId);
    if (
      known?.deletion.isPurging !== true ||
      (await pools.of(replica.pool).findInTrash(replica))?.hasData !== true
    )
      return;
    const deletion = { ...known.deletion, isPurging: false, cause: undefined };
    await records.trash.write(withDeadline(ctx, MARK_MS), known, known.volume, deletion);
  }

  /** Returns false if the volume exists again. */
  async #delete(ctx: Ctx, replica: ReplicaKey): Promise<boolean> {
    const { volumeId } = replica;
    await failPoint('before purge');
    const isDeleted = await this.#locks.run(volumeId, ctx.signal, async () => {
      if (this.wantedIds().has(volumeId)) return false;
      await this.#deps.pools.of(replica.pool).purge(replica);
      return true;
    });
    if (isDeleted) await failPoint('after purge');
    return isDeleted;
  }

  /** Reports a purge, and removes the record. Never rejects. */
  async #finish(ctx: Ctx, data: TrashedReplica, { why, isEarly }: Cause): Promise<void> {
    const { volumeId, pool, location, label } = data;
    const known = this.#deps.records.trash.get(volumeId);
    const volume = known?.volume ?? codecs.volume.decodeOrNull({ key: location, value: label ?? '' });
    const name = volume?.name ?? volumeId;
    ctx.log[isEarly ? 'warn' : 'info'](
      { volume: name, volumeId, pool, why },
      'purged a volume from the trash',
    );
    // The volume itself can still be restored: this was a copy of it.
    if (known !== null && !this.describes(known, data)) return;
    if (isEarly) await this.#report(ctx, data, name, why);
    if (known !== null) await this.#dropRecord(ctx, known);
  }

  #report(
    ctx: Ctx,
    { volumeId, pool, allocatedBytes }: Pick<TrashedReplica, 'volumeId' | 'pool' | 'allocatedBytes'>,
    name: string,
    why: string,
  ): Promise<void> {
    const { node, records } = this.#deps;
    const [host, purgedAt] = [records.nodeName(node), new Date().toISOString()];
    return this.#earlyDeletions.report(ctx, { volumeId, name, pool, host, allocatedBytes, purgedAt, why });
  }

  /**
   * Removes the record of a purged volume. If the record is not marked, etcd was unavailable, and tidying.ts
   * removes it later.
   */
  async #dropRecord(ctx: Ctx, known: DeletedVolume): Promise<void> {
    const { trash } = this.#deps.records;
    const { id } = known.volume;
    const isDropped =
      known.deletion.isPurging &&
      (await trash.drop(withDeadline(ctx, MARK_MS), id, known).catch(() => false));
    if (!isDropped) this.stillRecorded.add(id);
  }

  #logFailure(ctx: Ctx, { volumeId, pool }: ReplicaKey, err: unknown): void {
    if (!this.#undeletable.has(volumeId))
      ctx.log.warn({ volumeId, pool, err }, 'cannot purge a volume from the trash');
    this.#undeletable.add(volumeId);
  }
}
