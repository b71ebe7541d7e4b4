/** Lets one request or operation at a time change a project. */
import { z } from 'zod';
import { type Ctx, withDeadline } from '../../context.js';
import { AppError, hasCode } from '../../errors.js';
import { failPoint } from '../../lib/fail-points.js';
import { KeyedMutex } from '../../lib/keyed-mutex.js';
import type { Parent } from '../../cluster/state/operation-record.js';
import type { OperationRecord } from '../../cluster/state/records.js';
import type { OperationKind } from '../../operations/operation.js';
import { isUnavailable } from '../../volumes/records/liveness.js';
import type { Core } from '../core.js';
import type { ProjectDeps } from './deps.js';
import type { ProjectObjects } from './model/definition.js';
import { parseProjectName } from './model/name.js';
import { PROJECT_GATHERING, PROJECT_MOVE } from './move/plan.js';
import { settleUnfinished } from './snapshots/removal.js';
import { PROJECT_ROLLBACK } from './rollback/rollback-kind.js';
import { PROJECT_SNAPSHOT } from './snapshots/snapshot-kind.js';

/**
 * Short, because the plugin does not notice an interrupted command, and must not act long after the user has
 * given up.
 */
const WAIT_TIMEOUT_MS = 20_000;

const KINDS = [PROJECT_SNAPSHOT, PROJECT_ROLLBACK, PROJECT_MOVE, PROJECT_GATHERING];
/** These replace the containers. */
const REPLACING_KINDS = [PROJECT_MOVE, PROJECT_ROLLBACK];
const withProject = z.object({ project: z.string() });
const withTarget = z.object({ node: z.string() });
const withProjects = z.object({ projects: z.array(z.string()) });

/** Returns the project for which an operation of any kind works, if its parameters name one. */
export function projectOf({ parameters }: OperationRecord): string | undefined {
  return withProject.safeParse(parameters).data?.project;
}

/** True if the parameters of an operation name this project, as `project` or among `projects`. */
export function isForProject(operation: OperationRecord, project: string): boolean {
  const { projects = [] } = withProjects.safeParse(operation.parameters).data ?? {};
  return projectOf(operation) === project || projects.includes(project);
}

/** Another operation of the project has not ended in time. */
export class ProjectBusyError extends AppError {}

/** Serializes the changes of each project. */
export class ProjectLocks {
  readonly #deps: ProjectDeps;
  readonly #mutex = new KeyedMutex();
  /** Kind -> the steps in which it does not have the lock. */
  readonly #kinds = new Map<string, readonly string[]>(KINDS.map((kind) => [kind, []]));

  constructor(deps: ProjectDeps) {
    this.#deps = deps;
  }

  /** Counts the operations of another kind as changes of the project that their parameters name. */
  include(kind: string, unlockedSteps: readonly string[] = []): void {
    this.#kinds.set(kind, unlockedSteps);
  }

  /** Returns the operation that changes a project of this host now: of a parent and its child, the parent. */
  async running(ctx: Ctx, project: string): Promise<OperationRecord | undefined> {
    const changes = (await this.#deps.operations.running(ctx)).filter((one) => this.#changes(one, project));
    return changes.find((one) => this.#hasLock(one));
  }

  /** Like `running`, but also finds one that has ended. */
  async newest(ctx: Ctx, project: string): Promise<OperationRecord | undefined> {
    return (await this.#deps.operations.list(ctx)).findLast((one) => this.#changes(one, project));
  }

  /**
   * Runs a change exclusively, after cleaning up unfinished snapshots.
   * @throws ProjectBusyError `conflict` if an operation of the project does not end soon
   */
  run<Result>(ctx: Ctx, project: string, change: () => Promise<Result>): Promise<Result> {
    return this.#mutex.run(parseProjectName(project), ctx.signal, async () => {
      await this.#deps.definitions.rejectIfCopy(project);
      const running = await this.running(ctx, project);
      if (running) await this.#awaitRelease(ctx, running);
      await settleUnfinished(ctx, this.#deps, project);
      return change();
    });
  }

  /** Begins the operation that keeps the lock when the change of `run` has returned. Returns its ID. */
  async begin<Parameters extends { readonly project: string }>(
    ctx: Ctx,
    kind: OperationKind<Parameters>,
    parameters: Parameters,
    parent?: Parent,
  ): Promise<string> {
    const { node, operations } = this.#deps;
    await failPoint('before project operation');
    const request = { subject: parameters.project, volumes: [], node, parameters, parent };
    return (await operations.begin(ctx, kind, request)).id;
  }

  #changes(operation: OperationRecord, project: string): boolean {
    const { kind, node } = operation;
    return this.#kinds.has(kind) && node === this.#deps.node && isForProject(operation, project);
  }

  #hasLock({ kind, step }: OperationRecord): boolean {
    return !this.#kinds.get(kind)?.includes(step);
  }

  async #awaitRelease(ctx: Ctx, { id, kind, subject }: OperationRecord): Promise<void> {
    const limited = withDeadline(ctx, WAIT_TIMEOUT_MS);
    const unlocked = new AbortController();
    const waiting = { ...limited, signal: AbortSignal.any([limited.signal, unlocked.signal]) };
    try {
      await this.#deps.operations.awaitEnd(waiting, id, (now) => {
        if (!this.#hasLock(now)) unlocked.abort();
      });
    } catch (cause) {
      if (unlocked.signal.aborted) return;
      if (!limited.signal.aborted) throw cause;
      const text = `the ${kind} of ${subject} is still running: wait until "docker openebs operation ls" shows its end`;
      throw new ProjectBusyError('conflict', text, { cause });
    }
  }
}

/**
 * True while an operation, such as a backup, may have stopped the project's containers temporarily. False
 * during a move or a rollback of the project: these replace the containers.
 */
export async function isInterrupted(
  ctx: Ctx,
  { liveness, operations }: Core,
  name: string,
  { volumes }: ProjectObjects,
): Promise<boolean> {
  // The operation of a lost host may never end.
  const running = (await operations.running(ctx)).filter(({ node }) => !isUnavailable(liveness, node));
  const kinds = running.filter((operation) => projectOf(operation) === name).map(({ kind }) => kind);
  if (kinds.some((kind) => REPLACING_KINDS.includes(kind))) return false;
  const reserved = running.flatMap((operation) => operation.volumes.map(({ id }) => id));
  return kinds.length > 0 || volumes.some(({ id }) => id !== null && reserved.includes(id));
}

export async function changeOf(ctx: Ctx, core: Core, name: string): Promise<'move' | 'rollback' | null> {
  const [operation] = await replacementsOn(ctx, core, name, core.node);
  if (operation === undefined) return null;
  return operation.kind === PROJECT_MOVE ? 'move' : 'rollback';
}

/** Skips an operation that has passed its point of no return. Returns the targets of the canceled moves. */
export async function cancelChanges(ctx: Ctx, core: Core, name: string, node: string): Promise<string[]> {
  const targets: string[] = [];
  for (const { ending, id, kind, parameters } of await replacementsOn(ctx, core, name, node))
    try {
      if (ending) continue;
      await core.operations.cancel(ctx, id);
      if (kind === PROJECT_MOVE) targets.push(withTarget.parse(parameters).node);
    } catch (reason) {
      if (!hasCode(reason, 'conflict', 'not_found')) throw reason;
    }
  return targets;
}

async function replacementsOn(ctx: Ctx, { operations }: Core, name: string, node: string) {
  return (await operations.running(ctx)).filter(
    (one) => one.node === node && REPLACING_KINDS.includes(one.kind) && projectOf(one) === name,
  );
}
