/** Begins imports on this host. It finds most reasons for a failure before it records an operation. */
import type { Ctx } from '../../context.js';

import type { Volume } from '../../docker/shapes.js';
import { AppError } from '../../errors.js';

import type { OperationKind } from '../../operations/operation.js';

import { parseVolumeName } from '../../volumes/records/volume.js';
import type { ImportDeps } from './deps.js';
import { importKind } from './import-kind.js';
import { directorySource, type ImportPlan, localSource, rejectUnfitOptions, type Source } from './plan.js';
import { findUsers } from './users.js';

/** Asks for the import of one local volume or directory. */
export interface VolumeImportRequest {
  /** The texts of `-o`. */
  readonly options: Readonly<Record<string, string>>;
  /** Allows recreating any container that uses a local volume of the import. */
  readonly recreate: boolean;

  readonly volume: string;
  /** An absolute path on the host. Without it, the files come from the local volume with that name. */
  readonly from?: string | undefined;
}

export interface BegunImport {
  readonly operation: string;
  /** The local volumes that will keep the originals. */
  readonly originals: readonly string[];
}

/** Begins imports. A request for an import that is running returns that one. */
export class Imports {
  /** For the runner. */
  readonly kind: OperationKind<ImportPlan>;
  readonly #deps: ImportDeps;

  constructor(deps: ImportDeps) {
    this.#deps = deps;
    this.kind = importKind(deps);
  }

  /**
   * Begins the import of a local volume or of a directory.
   * @throws `invalid_argument`; `not_found`; `conflict` if the plugin has a volume with the name; `in_use`
   */
  async importVolume(ctx: Ctx, request: VolumeImportRequest): Promise<BegunImport> {
    const { volume: name, from, options, recreate } = request;
    const running = await this.#findRunning(ctx, ({ sources }) =>
      sources.some((one) => one.name === name && (from === undefined || one.directory === from)),
    );
    if (running !== undefined) return begunOf(running);
    const all = await this.#deps.engine.list(ctx, 'volumes');
    const source =
      from === undefined
        ? localSource(this.#findLocal(parseVolumeName(name), all), all)
        : directorySource(name, from, all);
    const plan = { sources: [source], options, recreate, copiedPaths: {} };
    await this.check(ctx, plan);
    return this.begin(ctx, name, plan);
  }

  /** Returns the ID of the import that converts a project now. */
  async runningFor(ctx: Ctx, project: string): Promise<string | null> {
    return (await this.#findRunning(ctx, (plan) => plan.project === project))?.id ?? null;
  }

  /**
   * Finds most reasons for which an import would fail. Changes nothing.
   * @throws what `importVolume` throws
   */
  async check(ctx: Ctx, plan: ImportPlan): Promise<void> {
    rejectUnfitOptions(plan.options);
    for (const source of plan.sources) {
      await this.#rejectNameConflict(ctx, source);
      await this.#deps.populator.check(ctx, source.name, plan.options);
    }
    await findUsers(ctx, this.#deps, plan);
  }

  /** Begins an import that has passed `check`. */
  async begin(ctx: Ctx, subject: string, plan: ImportPlan): Promise<BegunImport> {
    const { node, operations } = this.#deps;
    const { id } = await operations.begin(ctx, this.kind, { subject, volumes: [], node, parameters: plan });
    return begunOf({ id, plan });
  }

  #findLocal(name: string, all: readonly Volume[]): Volume {
    const volume = all.find((one) => one.Name === name);
    if (volume?.Driver === 'local') return volume;
    if (volume !== undefined)
      throw new AppError('conflict', `volume ${name} is not a local volume: its driver is ${volume.Driver}`);
    const text = `host ${this.#host()} has no local volume ${name}: run the command on the host that has it, or name a directory with --from`;
    throw new AppError('not_found', text);
  }

  /**
   * Rejects a local volume if an openebs volume has the same name. The import cannot rename it, and removing
   * either would lose data.
   */
  async #rejectNameConflict(ctx: Ctx, { name, directory, local }: Source): Promise<void> {
    if (local === undefined || (await this.#deps.records.fetchRecord(ctx, name)) === null) return;
    throw new AppError(
      'conflict',
      `the plugin has a volume ${name} already, and the local volume ${name} of host ${this.#host()} is another one. To keep both, ` +
        `stop the containers of the local one, and run "docker openebs volume import NEW_NAME --from ${directory}"`,
    );
  }

  async #findRunning(ctx: Ctx, matches: (plan: ImportPlan) => boolean): Promise<RunningImport | undefined> {
    const { node, operations } = this.#deps;
    return (await operations.runningOf(ctx, this.kind))
      .filter((one) => one.node === node)
      .map(({ id, parameters }) => ({ id, plan: parameters }))
      .find(({ plan }) => matches(plan));
  }

  #host(): string {
    return this.#deps.records.nodeName(this.#deps.node);
  }
}

interface RunningImport {
  readonly id: string;
  readonly plan: ImportPlan;
}

function begunOf({ id, plan }: RunningImport): BegunImport {
  return { operation: id, originals: plan.sources.flatMap(({ keptAs }) => keptAs ?? []) };
}
