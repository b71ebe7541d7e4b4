import type { Ctx } from '../../context.js';
import type { CephPool } from '../../dataplane/pools/ceph/client/ceph.js';
import { AppError } from '../../errors.js';
import { type CephPoolRecord, cephPoolRecord } from '../../cluster/state/ceph-pool-record.js';
import { keys } from '../../cluster/state/keys.js';
import type { RecordCache } from '../../cluster/state/record-cache.js';
import { records, type VolumeRecord } from '../../cluster/state/records.js';
import type { Comparison, State } from '../../cluster/state/state.js';
import { unchanged } from '../../cluster/state/transaction.js';
import { decodeAll } from './known-volumes.js';
import type { Transact } from './record-writer.js';

/** Reads from the cache. Each write returns false if another host has changed the records first. */
export class CephPoolRecords {
  readonly #state: State;
  readonly #cache: RecordCache;
  readonly #transact: Transact;
  readonly #listeners: (() => void)[] = [];

  constructor(state: State, cache: RecordCache, transact: Transact) {
    this.#state = state;
    this.#cache = cache;
    // The cache announces only the changes of other hosts.
    this.#transact = async (ctx, decision) => {
      const isWritten = await transact(ctx, decision);
      if (isWritten) for (const listener of this.#listeners) listener();
      return isWritten;
    };
  }

  /** True also for a damaged record, so that its volumes never count as those of a directory. */
  has(name: string): boolean {
    return this.#cache.get(keys.cephPool(name)) !== null;
  }

  /** Skips damaged records. */
  all(): CephPoolRecord[] {
    return decodeAll(cephPoolRecord, this.#cache.list(keys.cephPools));
  }

  /** Like `all`, in the form that the Ceph client takes. */
  pools(): CephPool[] {
    return this.all().map(cephPoolOf);
  }

  /** Calls the listener after any host has changed a record. */
  onChange(listener: () => void): void {
    this.#listeners.push(listener);
    this.#cache.onChange((changed) => {
      if (changed.some((key) => key.startsWith(keys.cephPools))) listener();
    });
  }

  /** Reads one record from shared state into the cache. Null also if it is damaged. */
  async fetch(ctx: Ctx, name: string): Promise<CephPoolRecord | null> {
    return cephPoolRecord.decodeToReplace(await this.#cache.refresh(ctx, keys.cephPool(name)));
  }

  /** The name of the cluster's default pool; undefined if each host has its own. */
  defaultPool(): string | undefined {
    return this.all().find(({ isDefault }) => isDefault === true)?.name;
  }

  /**
   * Returns the conditions for writing this volume's replicas: nobody has removed their Ceph pools meanwhile.
   */
  stillExistFor({ replicas }: VolumeRecord): Comparison[] {
    return replicas.flatMap(({ pool }) => {
      const entry = this.#cache.get(keys.cephPool(pool));
      return entry ? [unchanged(entry.key, entry)] : [];
    });
  }

  /**
   * Checks in shared state that a pool which the cache has still exists.
   * @throws `not_found`
   */
  async rejectIfRemoved(ctx: Ctx, name: string): Promise<void> {
    if (!this.has(name) || (await this.#cache.refresh(ctx, keys.cephPool(name))) !== null) return;
    throw new AppError('not_found', `pool ${name} was removed a moment ago: choose another one`);
  }

  /** Adds or replaces records. */
  write(ctx: Ctx, changed: readonly CephPoolRecord[]): Promise<boolean> {
    const then = changed.map((one) => ({ put: keys.cephPool(one.name), value: cephPoolRecord.encode(one) }));
    return this.#transact(ctx, { if: then.map(({ put }) => unchanged(put, this.#cache.get(put))), then });
  }

  /**
   * Deletes the record, unless a volume has changed since `check` has seen all of them.
   * @param check gets the volumes in shared state, with those in the trash, and prevents the removal by
   * throwing
   */
  async delete(ctx: Ctx, name: string, check: (volumes: readonly VolumeRecord[]) => void): Promise<boolean> {
    const conditions: Comparison[] = [];
    const volumes: VolumeRecord[] = [];
    for (const prefix of [keys.volumes, keys.trash]) {
      const { entries, revision } = await this.#state.range(ctx, prefix);
      conditions.push({ prefix, noPutAfter: revision });
      volumes.push(...entries.map(({ key, value }) => records.volume.decode(key, value)));
    }
    check(volumes);
    return this.#transact(ctx, { if: conditions, then: [{ delete: keys.cephPool(name) }] });
  }
}

/** Returns what the Ceph client needs of a record. */
export function cephPoolOf(record: Omit<CephPool, 'key'> & { readonly secret: string }): CephPool {
  const { name, fsid, monitors, user, secret, rbdPool, namespace, replicated } = record;
  return { name, fsid, monitors, user, key: secret, rbdPool, namespace, ...(replicated && { replicated }) };
}
