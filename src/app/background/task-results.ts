/** Remembers which background tasks fail, for `docker openebs status`. */
import { type Ctx, withDeadline } from '../../context.js';
import { AppError } from '../../errors.js';
import { findEtcdError } from '../../cluster/state/etcd-error.js';

/**
 * One step of the background work. `name` is its key in the health report (admin/status/finding.ts has its
 * title).
 */
export interface Task {
  readonly name: string;
  readonly run: (limited: Ctx) => Promise<void>;
}

/** This is long enough to import the image on a slow disk. */
const TIMEOUT_MS = 180_000;

/** Runs tasks, and keeps the error of each one until it succeeds. */
export class TaskResults {
  readonly #ctx: Ctx;
  readonly #failures = new Map<string, { readonly message: string; readonly isOfEtcd: boolean }>();

  constructor(ctx: Ctx) {
    this.#ctx = ctx;
  }

  /** Runs the task, and returns true if it has succeeded. Logs each new error once. Never rejects. */
  async attempt({ name, run }: Task): Promise<boolean> {
    const ctx = this.#ctx;
    try {
      await run(withDeadline(ctx, TIMEOUT_MS));
      this.#failures.delete(name);
      return true;
    } catch (err) {
      const { message } = AppError.from(err);
      if (this.#failures.get(name)?.message !== message && !ctx.signal.aborted)
        ctx.log.warn({ err, what: name }, 'a maintenance task failed; retrying');
      this.#failures.set(name, { message, isOfEtcd: Boolean(findEtcdError(err)) });
      return false;
    }
  }

  /** Returns the error of each task that fails, by its name. */
  problems(): Record<string, string> {
    return Object.fromEntries([...this.#failures].map(([name, { message }]) => [name, message]));
  }

  /** Returns the names of the tasks that have failed in a call to etcd. */
  blockedByEtcd(): string[] {
    return [...this.#failures].filter(([, { isOfEtcd }]) => isOfEtcd).map(([name]) => name);
  }
}
