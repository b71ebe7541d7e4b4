/** Lets one request or operation at a time change a project. */
import { type Ctx, withDeadline } from '../../context.js';
import { AppError } from '../../errors.js';
import { KeyedMutex } from '../../lib/keyed-mutex.js';
import type { OperationRecord } from '../../cluster/state/records.js';
import type { ProjectDeps } from './deps.js';
import { parseProjectName } from './manifest.js';
import { PROJECT_GATHERING, PROJECT_MOVE } from './move/plan.js';
import { settleUnfinished } from './removal.js';
import { PROJECT_ROLLBACK } from './rollback-kind.js';
import { PROJECT_SNAPSHOT } from './snapshot-kind.js';

/** The plugin does not notice when the user ends the command, so a request must not act much later than it was made. */
const WAIT_TIMEOUT_MS = 20_000;

/** Serializes the changes of each project. */
export class ProjectLocks {
  readonly #deps: ProjectDeps;
  readonly #mutex = new KeyedMutex();
  readonly #awaited = new Set<string>();

  constructor(deps: ProjectDeps) {
    this.#deps = deps;
  }

  /** True while a request waits for the end of this operation. */
  isAwaited(operation: string): boolean {
    return this.#awaited.has(operation);
  }

  /** Returns the newest operation of a project on this host. No older one is still running. */
  async newest(ctx: Ctx, project: string): Promise<OperationRecord | undefined> {
    const all = await this.#deps.operations.list(ctx);
    return all.findLast(
      ({ kind, node, subject }) =>
        [PROJECT_SNAPSHOT, PROJECT_ROLLBACK, PROJECT_MOVE, PROJECT_GATHERING].includes(kind) &&
        subject === project &&
        node === this.#deps.node,
    );
  }

  /**
   * Runs a change when no other one runs, and nothing unfinished is left.
   * @throws `conflict` if an operation of the project does not end soon
   */
  run<Result>(ctx: Ctx, project: string, change: () => Promise<Result>): Promise<Result> {
    return this.#mutex.run(parseProjectName(project), ctx.signal, async () => {
      const newest = await this.newest(ctx, project);
      if (newest?.state === 'running') await this.#awaitEnd(ctx, newest);
      await settleUnfinished(ctx, this.#deps, project);
      return change();
    });
  }

  async #awaitEnd(ctx: Ctx, { id, kind, subject }: OperationRecord): Promise<void> {
    const limited = withDeadline(ctx, WAIT_TIMEOUT_MS);
    this.#awaited.add(id);
    try {
      await this.#deps.operations.awaitEnd(limited, id);
    } catch (cause) {
      if (!limited.signal.aborted) throw cause;
      const text = `the ${kind} of ${subject} is still running: wait until "docker openebs operation ls" shows its end`;
      throw new AppError('conflict', text, { cause });
    } finally {
      this.#awaited.delete(id);
    }
  }
}
