/** Answers the command `backup restore --project` or `--all`, and begins its operation. */
import type { Ctx } from '../../../../context.js';
import { AppError } from '../../../../errors.js';
import { KeyedMutex } from '../../../../lib/keyed-mutex.js';
import { checkpointOf } from '../../../../operations/operation.js';
import type { BackupDeps } from '../../deps.js';
import { openBackup, projectBackupOf, readProjectDescription } from '../descriptions.js';
import type { ProjectBackup, ProjectFilesRequest } from '../restore-requests.js';
import type { Restores } from '../restores.js';
import { LAST_STEP, projectNamesOf, type ProjectRestoreKind, projectRestoreKind } from './kind.js';
import { listedPathsOf } from './paths.js';
import { type ProjectRestore, type ProjectRestoreResult, type RestoreCommand } from './request.js';
import type { ProjectDescription } from '../../format.js';
import { type Blocker, needsOfBackup } from '../../../projects/front.js';

/** A project is often restored over itself, and the command that starts it creates its external networks. */
const EXPECTED: readonly Blocker['code'][] = ['project_exists', 'bridge_missing', 'network_missing'];

export class ProjectRestores {
  readonly kind: ProjectRestoreKind;
  readonly #deps: BackupDeps;
  readonly #beginning = new KeyedMutex();

  constructor(deps: BackupDeps, restores: Restores) {
    this.#deps = deps;
    this.kind = projectRestoreKind(deps, restores);
  }

  /** Reads the backup of a project's files, for the plan. */
  async read(ctx: Ctx, { backup, repository }: ProjectFilesRequest): Promise<ProjectBackup> {
    const open = await openBackup(ctx, this.#deps, repository, backup);
    const description = await readProjectDescription(ctx, open);
    const project = projectBackupOf(backup, description);
    return {
      ...project,
      writablePaths: await this.#deps.userDisk.writablePaths(ctx),
      listedPaths: listedPathsOf(this.#deps),
      warnings: await this.#checkHost(ctx, project.name, description),
    };
  }

  /** It refuses nothing, because the user may want only the data. */
  async #checkHost(ctx: Ctx, project: string, { objects }: ProjectDescription): Promise<string[]> {
    if (objects === undefined) return [];
    try {
      const { blockers } = await this.#deps.projects.checkHost(ctx, needsOfBackup(project, objects));
      return blockers
        .filter(({ code }) => !EXPECTED.includes(code))
        .map(({ text }) => `project ${project} can be restored, but cannot run here yet: this host ${text}`);
    } catch (reason) {
      return [`cannot check whether project ${project} can run here: ${AppError.from(reason).message}`];
    }
  }

  /**
   * Returns the ID of the operation that the same command has begun on this host, or null.
   * @throws `conflict` if another command is restoring that project
   */
  async findRunning(ctx: Ctx, { fingerprint, project }: RestoreCommand): Promise<string | null> {
    const { node, operations } = this.#deps;
    const overlaps = (other: RestoreCommand) =>
      project === undefined || other.project === undefined || other.project === project;
    const all = await operations.runningOf(ctx, this.kind);
    const running = all.find((one) => one.node === node && overlaps(one.parameters.command));
    if (running === undefined) return null;
    if (running.parameters.command.fingerprint === fingerprint) return running.id;
    const text = `another restore of ${running.subject} is running: wait for its end, or run "docker openebs operation cancel ${running.id}"`;
    throw new AppError('conflict', text);
  }

  /**
   * Returns the ID of the operation.
   * @throws as `findRunning`, and `conflict` if another operation is changing one of the projects
   */
  begin(ctx: Ctx, parameters: ProjectRestore): Promise<string> {
    const { node, operations } = this.#deps;
    const { command } = parameters;
    const request = { subject: command.project ?? 'all projects', volumes: [], node, parameters };
    return this.#beginning.run(node, ctx.signal, async () => {
      const running = await this.findRunning(ctx, command);
      const begin = async () => (await operations.begin(ctx, this.kind, request)).id;
      return running ?? this.#withLocks(ctx, projectNamesOf(parameters), begin);
    });
  }

  #withLocks(ctx: Ctx, [name, ...others]: readonly string[], begin: () => Promise<string>): Promise<string> {
    if (name === undefined) return begin();
    return this.#deps.projects.withLock(ctx, name, () => this.#withLocks(ctx, others, begin));
  }

  /**
   * Returns what an operation has done. It has problems unless the operation has succeeded.
   * @throws `not_found`
   */
  async resultOf(ctx: Ctx, id: string): Promise<ProjectRestoreResult> {
    const operation = await this.#deps.operations.get(ctx, id);
    const { error, remarks, step, subject } = operation;
    const result = checkpointOf(this.kind, operation);
    if (step === LAST_STEP) return result;
    const cause = error || `the restore of ${subject} was canceled`;
    return { ...result, problems: [...result.problems, cause, ...remarks] };
  }
}
