/**
 * Shared state in a SQLite database that belongs to this process alone: in a file (local-state.ts), or in
 * memory (in tests). Writes that arrive together are saved together, with one flush. If that fails, none of
 * them has changed anything.
 *
 * SQLite is synchronous: while the disk flushes, this process does nothing else.
 *
 * Leases need no keepalive: a lease that this process has granted or taken over lives until it is revoked.
 * The lease of an earlier process lives for another TTL, counted from the moment when the database is opened,
 * so that somebody can take it over.
 */
import { setImmediate as yieldToEventLoop } from 'node:timers/promises';
import type { Ctx } from '../../../context.js';
import { AppError } from '../../../errors.js';
import { createBudget } from '../budget.js';
import { randomLeaseId } from '../leases.js';
import type {
  Entry,
  Lease,
  StateSnapshot,
  State,
  Transaction,
  TransactResult,
  Watch,
  WatchEvent,
  WatchListener,
} from '../state.js';
import { checkTransaction } from '../transaction.js';
import type { Step, Tables } from './tables.js';

/** Where the database is kept: in a file, or in memory. */
export interface DatabaseLocation {
  /** While this throws, each call fails with that error. */
  open(): Tables;
  /**
   * Saves everything that `work` writes to the tables, or nothing.
   * @throws if it cannot be saved
   */
  save<T>(tables: Tables, work: () => T): T;
  /** Adds the remedy. Returns an AppError unchanged. */
  explain(reason: unknown): AppError;
}

/**
 * Writes to the tables, and returns a function that runs after the commit. It may throw an AppError only
 * before its first write.
 */
type Work<T> = (tables: Tables) => () => T;

interface Call {
  readonly work: Work<void>;
  readonly reject: (reason: unknown) => void;
}

const RETRY_MS = 1000;

/** Implements `State` on the tables of tables.ts. */
export class SqliteState implements State {
  readonly #location: DatabaseLocation;
  #opened: Tables | null = null;
  #isClosed = false;
  #waiting: Call[] = [];
  readonly #watches = new Set<{ readonly prefix: string; readonly emit: WatchListener }>();
  /** Leases of this process. */
  readonly #held = new Map<string, AbortController>();

  constructor(location: DatabaseLocation) {
    this.#location = location;
  }

  get(ctx: Ctx, key: string): Promise<Entry | null> {
    return this.#read(ctx, (tables) => tables.get(key));
  }

  range(ctx: Ctx, prefix: string): Promise<StateSnapshot> {
    return this.#read(ctx, (tables) => tables.list(prefix));
  }

  async transact(ctx: Ctx, transaction: Transaction): Promise<TransactResult> {
    checkTransaction(transaction);
    return this.#write<TransactResult>(ctx, (tables) => {
      const step = tables.transact(transaction);
      if (step === null) return () => ({ ok: false, reason: 'compare_failed' });
      return () => {
        this.#publish(step);
        return { ok: true, revision: step.revision };
      };
    });
  }

  watch(prefix: string, listener: WatchListener): Watch {
    const closed = new AbortController();
    const emit = (event: WatchEvent) => {
      try {
        if (!closed.signal.aborted && !this.#isClosed) listener(event);
      } catch {
        // An error in one listener must not affect the others. The same holds for watches of etcd.
      }
    };
    const watch = { prefix, emit };
    const begin = () => {
      if (closed.signal.aborted || this.#isClosed) return;
      try {
        const snapshot = this.#tables().list(prefix);
        this.#watches.add(watch);
        emit({ type: 'snapshot', snapshot });
      } catch {
        setTimeout(begin, RETRY_MS).unref();
      }
    };
    setImmediate(begin);
    return {
      close: () => {
        closed.abort();
        this.#watches.delete(watch);
      },
    };
  }

  async lease(ctx: Ctx, ttlMs: number, known?: string): Promise<Lease> {
    const id = known ?? randomLeaseId();
    const over = await this.#write(ctx, (tables) => {
      tables.grant(id, ttlMs);
      return () => this.#hold(id);
    });
    return {
      id,
      lost: over.signal,
      ageMs: () => 0,
      revoke: async (revokeCtx) => {
        this.#release(id, over);
        try {
          await this.#write(revokeCtx, (tables) => this.#end(tables, id));
        } catch (reason) {
          this.#endLater(id, ttlMs);
          throw reason;
        }
      },
    };
  }

  close(): Promise<void> {
    if (this.#isClosed) return Promise.resolve();
    this.#saveWaiting();
    this.#isClosed = true;
    for (const [id, over] of this.#held) {
      over.abort(
        new AppError('canceled', `the lease ${id} is no longer renewed: this process closed its records`),
      );
    }
    this.#opened?.[Symbol.dispose]();
    return Promise.resolve();
  }

  #tables(): Tables {
    if (this.#isClosed)
      throw new AppError(
        'unavailable',
        'the records of this host are unavailable, because the plugin is stopping or restarting: try again when it runs',
      );
    if (this.#opened) return this.#opened;
    const tables = this.#location.open();
    this.#opened = tables;
    for (const { id, ttlMs } of tables.leases()) this.#endLater(id, ttlMs);
    return tables;
  }

  async #read<T>(ctx: Ctx, query: (tables: Tables) => T): Promise<T> {
    await yieldToEventLoop();
    rejectIfOver(ctx);
    try {
      return query(this.#tables());
    } catch (reason) {
      throw this.#location.explain(reason);
    }
  }

  #write<T>(ctx: Ctx, work: Work<T>): Promise<T> {
    return new Promise((resolve, reject) => {
      const call: Call = {
        work(tables) {
          rejectIfOver(ctx);
          const finish = work(tables);
          return () => {
            resolve(finish());
          };
        },
        reject,
      };
      if (this.#waiting.push(call) === 1)
        setImmediate(() => {
          this.#saveWaiting();
        });
    });
  }

  #saveWaiting(): void {
    const calls = this.#waiting;
    this.#waiting = [];
    if (calls.length > 0) this.#save(calls);
  }

  #save(calls: readonly Call[]): void {
    let finish: readonly (() => void)[];
    try {
      const tables = this.#tables();
      finish = this.#location.save(tables, () => calls.map((call) => carryOut(call, tables)));
    } catch (cause) {
      const reason = this.#location.explain(cause);
      finish = calls.map(({ reject }) => () => {
        reject(reason);
      });
    }
    for (const one of finish) one();
  }

  #hold(id: string): AbortController {
    const over = this.#held.get(id) ?? new AbortController();
    this.#held.set(id, over);
    return over;
  }

  #release(id: string, over = this.#held.get(id)): void {
    over?.abort(new AppError('conflict', `the lease ${id} was revoked`));
    if (this.#held.get(id) === over) this.#held.delete(id);
  }

  #end(tables: Tables, id: string): () => void {
    const step = tables.end(id);
    return () => {
      // Other parts of this process may have taken the lease over in the meantime.
      this.#release(id);
      this.#publish(step);
    };
  }

  /** Ends the lease after this time, unless somebody in this process has taken it over. */
  #endLater(id: string, ms: number): void {
    const end = () => {
      if (this.#isClosed || this.#held.has(id)) return;
      const reject = () => {
        this.#endLater(id, RETRY_MS);
      };
      // Save immediately, not with the queued calls: one of them may take the lease over.
      this.#save([{ work: (tables) => this.#end(tables, id), reject }]);
    };
    setTimeout(end, ms).unref();
  }

  #publish({ revision, changes: all }: Step): void {
    for (const { prefix, emit } of this.#watches) {
      const changes = all.filter((change) =>
        (change.type === 'put' ? change.entry.key : change.key).startsWith(prefix),
      );
      if (changes.length > 0)
        setImmediate(() => {
          emit({ type: 'changes', revision, changes });
        });
    }
  }
}

function carryOut({ work, reject }: Call, tables: Tables): () => void {
  try {
    return work(tables);
  } catch (reason) {
    if (!(reason instanceof AppError)) throw reason;
    return () => {
      reject(reason);
    };
  }
}

function rejectIfOver(ctx: Ctx): void {
  if (ctx.signal.aborted) throw createBudget(ctx, 0).failure('reading or writing the records of this host');
}
