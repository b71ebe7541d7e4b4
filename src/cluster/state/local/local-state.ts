/**
 * Shared state of a single host: a SQLite database in a file. A write is on disk before it is answered, so it
 * survives a killed process and a power failure. SQLite lets only one process open the file.
 */
import { accessSync, constants, type Stats, statSync } from 'node:fs';
import { mkdir } from 'node:fs/promises';
import path from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { AppError, type ErrorCode } from '../../../errors.js';
import { exists } from '../../../lib/files.js';
import { failPoint } from '../../../lib/fail-points.js';
import type { Entry, State } from '../state.js';
import { type DatabaseLocation, SqliteState } from './sqlite-state.js';
import { Tables } from './tables.js';

export interface LocalStateOptions {
  /** A directory for this state alone, mode 0700, as this process sees it. */
  readonly directory: string;
  /** The path of the same directory on the host. */
  readonly shown: string;
}

const FILE = 'state';
/** Increase it with the first change of the tables that this version cannot read. */
const VERSION = 1;

/**
 * Creates the directory. The returned state never recreates it: if its disk disappears, calls fail.
 * @throws the error of the file system
 */
export async function openLocalState(options: LocalStateOptions): Promise<State> {
  await mkdir(options.directory, { recursive: true, mode: 0o700 });
  return new SqliteState(new StateFile(options));
}

/**
 * Reads the entries with a prefix from the file of a state that is not open. Returns null if there is no
 * file.
 * @throws AppError like the state itself
 */
export async function readLocalState(
  options: LocalStateOptions,
  prefix: string,
): Promise<readonly Entry[] | null> {
  if (!(await exists(path.join(options.directory, FILE)))) return null;
  const file = new StateFile(options);
  try {
    using tables = file.open();
    return tables.list(prefix).entries;
  } catch (reason) {
    throw file.explain(reason);
  }
}

class StateFile implements DatabaseLocation {
  readonly #file: string;
  readonly #shown: string;
  #opened: Stats | undefined;

  constructor({ directory, shown }: LocalStateOptions) {
    this.#file = path.join(directory, FILE);
    this.#shown = path.join(shown, FILE);
  }

  open(): Tables {
    // SQLite does not say why it cannot open a file.
    accessSync(path.dirname(this.#file), constants.W_OK);
    const database = new DatabaseSync(this.#file);
    try {
      // Set the locking mode first: SQLite then needs no shared memory.
      database.exec('PRAGMA locking_mode = EXCLUSIVE; PRAGMA journal_mode = WAL; PRAGMA synchronous = FULL');
      this.#check(database);
      this.#opened = statSync(this.#file);
      return new Tables(database);
    } catch (reason) {
      database.close();
      throw reason;
    }
  }

  save<T>(tables: Tables, work: () => T): T {
    this.#rejectIfReplaced();
    void failPoint('before state write');
    const result = tables.atomically(() => {
      const written = work();
      void failPoint('before state flush');
      return written;
    });
    void failPoint('after state flush');
    return result;
  }

  explain(reason: unknown): AppError {
    if (reason instanceof AppError) return reason;
    const { code = '', errcode = 0 } = reason as { readonly code?: string; readonly errcode?: number };
    const known = remedies[code] ?? remedies[errcode & 0xff];
    const [kind, remedy] = known ?? ['unavailable', String(reason)];
    return new AppError(kind, `cannot use ${this.#shown}: ${remedy}`, { cause: reason });
  }

  /** SQLite would continue to write to a file that has been removed. */
  #rejectIfReplaced(): void {
    const found = statSync(this.#file, { throwIfNoEntry: false });
    if (found?.ino === this.#opened?.ino && found?.dev === this.#opened?.dev) return;
    throw new AppError(
      'unavailable',
      `${this.#shown} was removed or replaced while the plugin used it: put it back. Or disable and enable the plugin, ` +
        'to use what is there now',
    );
  }

  #check(database: DatabaseSync): void {
    const version = Number(database.prepare('PRAGMA user_version').get()?.['user_version']);
    if (version > VERSION)
      throw new AppError(
        'unavailable',
        `${this.#shown} was written by a newer version of this plugin: upgrade the plugin`,
      );
    const found = database.prepare('PRAGMA quick_check(1)').get()?.['quick_check'];
    if (found !== 'ok') throw Object.assign(new Error(String(found)), { errcode: SQLITE_CORRUPT });
    if (version < VERSION) database.exec(`PRAGMA user_version = ${String(VERSION)}`);
  }
}

const SQLITE_CORRUPT = 11;
const restore =
  'the plugin neither uses nor changes it. Disable the plugin, replace the directory by a backup of it, and enable the plugin';
const readOnly = 'its file system is mounted read-only: repair it, then mount it read-write';

/** By the error codes of the file system, and of SQLite (https://sqlite.org/rescode.html). */
const remedies: Readonly<Record<string, readonly [ErrorCode, string]>> = {
  ENOENT: ['unavailable', 'its directory is missing: restore it, or mount its disk'],
  EROFS: ['unavailable', readOnly],
  5: ['unavailable', 'another process of the plugin still uses it. Try again in a moment'],
  8: ['unavailable', readOnly],
  10: ['unavailable', 'its disk fails, or its quota is used up: check the kernel log and the quota'],
  [SQLITE_CORRUPT]: ['unavailable', `it is damaged: ${restore}`],
  13: ['no_space', 'its disk is full: free some space, and the plugin continues at once'],
  26: ['unavailable', `it is damaged: ${restore}`],
};
