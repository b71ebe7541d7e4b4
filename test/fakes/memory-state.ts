import { DatabaseSync } from 'node:sqlite';
import { AppError } from '../../src/errors.js';
import { SqliteState } from '../../src/cluster/state/local/sqlite-state.js';
import { Tables } from '../../src/cluster/state/local/tables.js';
import type { State } from '../../src/cluster/state/state.js';

/**
 * Shared state in memory, for tests. Revisions, comparisons, watches and leases work as in etcd. As with
 * etcd, answers and watch events come later, never inside the call. It passes the same test suite as etcd.
 * @param file keeps the state for the next process; nothing waits for the disk
 */
export function createMemoryState(file = ':memory:'): State {
  return new SqliteState({
    open() {
      const database = new DatabaseSync(file);
      database.exec('PRAGMA synchronous = OFF; PRAGMA journal_mode = MEMORY');
      return new Tables(database);
    },
    save: (tables, work) => tables.atomically(work),
    explain: (reason) => AppError.from(reason),
  });
}
