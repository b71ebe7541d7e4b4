/** The records of Ceph pools. */
import type { Ctx } from '../../context.js';
import type { CephPool } from '../../dataplane/ceph/ceph.js';
import { type CephPoolRecord, cephPoolRecord } from '../../state/ceph-pool-record.js';
import { keys } from '../../state/keys.js';
import type { RecordCache } from '../../state/record-cache.js';
import { unchanged } from '../../state/transaction.js';
import { decodeAll } from './known-volumes.js';
import type { Decision } from './trash-records.js';

/** Writes to shared state and to the cache. Returns false if a condition was false. */
type Transact = (ctx: Ctx, decision: Decision) => Promise<boolean>;

/** Reads from the cache. Each write returns false if another host has changed the records first. */
export class CephPoolRecords {
  readonly #cache: RecordCache;
  readonly #transact: Transact;

  constructor(cache: RecordCache, transact: Transact) {
    this.#cache = cache;
    this.#transact = transact;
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

  /** Adds or replaces the record. */
  write(ctx: Ctx, record: CephPoolRecord): Promise<boolean> {
    const key = keys.cephPool(record.name);
    return this.#transact(ctx, {
      if: [unchanged(key, this.#cache.get(key))],
      then: [{ put: key, value: cephPoolRecord.encode(record) }],
    });
  }
}

/** Returns what the Ceph client needs of a record. */
export function cephPoolOf(record: CephPoolRecord): CephPool {
  const { name, fsid, monitors, user, secret, rbdPool, namespace } = record;
  return { name, fsid, monitors, user, key: secret, rbdPool, namespace };
}
