/**
 * The records of shared state in a SQLite database, with etcd's revisions, comparisons and leases. All calls
 * are synchronous. Call those that write inside `atomically`.
 */
import type { DatabaseSync, SQLOutputValue } from 'node:sqlite';
import { AppError } from '../../../errors.js';
import type { KeyChange, Comparison, Entry, Operation, StateSnapshot, Transaction } from '../state.js';
import { holds } from '../transaction.js';

/** What a write has changed, and the revision after it. */
export interface Step {
  readonly revision: number;
  readonly changes: readonly KeyChange[];
}

const SCHEMA = `
  CREATE TABLE IF NOT EXISTS entries (
    key TEXT PRIMARY KEY, value TEXT NOT NULL,
    createRevision INTEGER NOT NULL, modRevision INTEGER NOT NULL, leaseId TEXT);
  CREATE TABLE IF NOT EXISTS leases (id TEXT PRIMARY KEY, ttlMs INTEGER NOT NULL);
  CREATE TABLE IF NOT EXISTS revision (now INTEGER NOT NULL);
  INSERT INTO revision SELECT 1 WHERE NOT EXISTS (SELECT 1 FROM revision)`;
const COLUMNS = 'key, value, createRevision, modRevision, leaseId';
/** Sorts after all characters that keys contain. */
const LAST = '\u{10ffff}';

/** The SQL statements on one open database. */
export class Tables {
  readonly #database: DatabaseSync;
  readonly #sql;

  constructor(database: DatabaseSync) {
    this.#database = database;
    database.exec(SCHEMA);
    this.#sql = {
      get: database.prepare(`SELECT ${COLUMNS} FROM entries WHERE key = ?`),
      list: database.prepare(`SELECT ${COLUMNS} FROM entries WHERE key >= ? AND key < ? ORDER BY key`),
      later: database.prepare('SELECT 1 FROM entries WHERE key >= ? AND key < ? AND modRevision > ? LIMIT 1'),
      put: database.prepare(
        `INSERT INTO entries (${COLUMNS}) VALUES (?, ?, ?, ?, ?) ON CONFLICT (key) DO UPDATE SET
         value = excluded.value, modRevision = excluded.modRevision, leaseId = excluded.leaseId RETURNING ${COLUMNS}`,
      ),
      delete: database.prepare('DELETE FROM entries WHERE key = ? RETURNING key'),
      revision: database.prepare('SELECT now FROM revision'),
      advance: database.prepare('UPDATE revision SET now = ?'),
      leases: database.prepare('SELECT id, ttlMs FROM leases'),
      hasLease: database.prepare('SELECT 1 FROM leases WHERE id = ?'),
      grant: database.prepare('INSERT INTO leases VALUES (?, ?) ON CONFLICT (id) DO NOTHING'),
      endLease: database.prepare('DELETE FROM leases WHERE id = ?'),
      deleteLeased: database.prepare('DELETE FROM entries WHERE leaseId = ? RETURNING key'),
    };
  }

  [Symbol.dispose](): void {
    this.#database.close();
  }

  /** Saves everything that `work` writes, or nothing if it throws. When this returns, it is on disk. */
  atomically<T>(work: () => T): T {
    this.#database.exec('BEGIN IMMEDIATE');
    try {
      const result = work();
      this.#database.exec('COMMIT');
      return result;
    } catch (reason) {
      // SQLite has already rolled back after some errors.
      if (this.#database.isTransaction) this.#database.exec('ROLLBACK');
      throw reason;
    }
  }

  get(key: string): Entry | null {
    const row = this.#sql.get.get(key);
    return row === undefined ? null : entryOf(row);
  }

  list(prefix: string): StateSnapshot {
    return { entries: this.#sql.list.all(prefix, prefix + LAST).map(entryOf), revision: this.#revision() };
  }

  /**
   * Carries out a transaction. Returns null if a comparison does not hold.
   * @throws AppError `conflict`, before it writes, for a put under a lease that is gone
   */
  transact({ if: comparisons, then: operations }: Transaction): Step | null {
    if (!comparisons.every((comparison) => this.#holds(comparison))) return null;
    for (const operation of operations) this.#rejectIfLeaseIsGone(operation);
    return this.#step((next) => operations.flatMap((operation) => this.#apply(operation, next)));
  }

  leases(): readonly { readonly id: string; readonly ttlMs: number }[] {
    return this.#sql.leases.all().map(({ id, ttlMs }) => ({ id: String(id), ttlMs: Number(ttlMs) }));
  }

  /** Does nothing if the lease exists. */
  grant(id: string, ttlMs: number): void {
    this.#sql.grant.run(id, ttlMs);
  }

  /** Deletes the lease with its keys. */
  end(id: string): Step {
    this.#sql.endLease.run(id);
    return this.#step(() => this.#sql.deleteLeased.all(id).map(deletionOf));
  }

  #revision(): number {
    return Number(this.#sql.revision.get()?.['now']);
  }

  #step(work: (next: number) => readonly KeyChange[]): Step {
    const now = this.#revision();
    const changes = work(now + 1);
    if (changes.length === 0) return { revision: now, changes };
    this.#sql.advance.run(now + 1);
    return { revision: now + 1, changes };
  }

  #holds(comparison: Comparison): boolean {
    if ('prefix' in comparison) {
      const { prefix, noPutAfter } = comparison;
      return this.#sql.later.get(prefix, prefix + LAST, noPutAfter) === undefined;
    }
    const entry = this.get(comparison.key);
    return holds(comparison, new Map(entry === null ? [] : [[entry.key, entry]]));
  }

  #rejectIfLeaseIsGone(operation: Operation): void {
    if ('delete' in operation || operation.lease === undefined) return;
    if (this.#sql.hasLease.get(operation.lease.id) !== undefined) return;
    throw new AppError('conflict', 'this write is rejected, because its lease no longer exists: try again');
  }

  #apply(operation: Operation, next: number): KeyChange[] {
    if ('delete' in operation) return this.#sql.delete.all(operation.delete).map(deletionOf);
    const { put: key, value, lease } = operation;
    const rows = this.#sql.put.all(key, value, next, next, lease?.id ?? null);
    return rows.map((row) => ({ type: 'put', entry: entryOf(row) }));
  }
}

type Row = Record<string, SQLOutputValue>;

function entryOf(row: Row): Entry {
  // The cast: the statements of this file select exactly these columns.
  const { leaseId, ...entry } = row as unknown as Omit<Entry, 'leaseId'> & {
    readonly leaseId: string | null;
  };
  return leaseId === null ? entry : { ...entry, leaseId };
}

function deletionOf({ key }: Row): KeyChange {
  return { type: 'delete', key: String(key) };
}
