/** Begins imports on this host. It finds most reasons for a failure before it records an operation. */
import type { Ctx } from '../../context.js';
import { isOwnDriver } from '../../docker/containers.js';
import type { Volume } from '../../docker/shapes.js';
import { AppError } from '../../errors.js';
import { PROJECT_LABEL } from '../../docker/container-labels.js';
import type { OperationKind } from '../../operations/operation.js';
import { parseProjectName } from '../projects/manifest.js';
import { observeProject } from '../projects/observation.js';
import { parseVolumeName } from '../../volumes/records/volume.js';
import type { ImportDeps } from './deps.js';
import { importKind } from './import-kind.js';
import { directorySource, type ImportPlan, localSource, rejectUnfitOptions, type Source } from './plan.js';
import { findUsers } from './users.js';

/** What both requests have. */
export interface ImportChoices {
  /** The texts of `-o`. */
  readonly options: Readonly<Record<string, string>>;
  /** Allows recreating any container that uses a local volume of the import. */
  readonly recreate: boolean;
}

/** Asks for the import of one local volume or directory. */
export interface VolumeImportRequest extends ImportChoices {
  readonly volume: string;
  /** An absolute path on the host. Without it, the files come from the local volume with that name. */
  readonly from?: string | undefined;
}

/** Asks for the import of the local volumes that Compose has created for a project. */
export interface ProjectImportRequest extends ImportChoices {
  readonly project: string;
  /** Service -> where Compose has copied secrets and configs into its containers. */
  readonly copiedPaths: Readonly<Record<string, readonly string[]>>;
}

export interface BegunImport {
  /** Null if there is nothing left to import. */
  readonly operation: string | null;
  /** The local volumes that will keep the originals. */
  readonly originals: readonly string[];
}

/** A volume of a project. */
export interface ComposeVolume {
  /** Its name in the Compose file. */
  readonly key: string;
  /** Its name in Docker. */
  readonly name: string;
}

export interface BegunProjectImport extends BegunImport {
  /** The project's volumes that use the openebs driver after the import. */
  readonly volumes: readonly ComposeVolume[];
  /** The local volumes that its containers use, and that stay local: external and anonymous ones. */
  readonly skipped: readonly string[];
}

const KEY_LABEL = 'com.docker.compose.volume';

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
    return this.#begin(ctx, name, { sources: [source], options, recreate, copiedPaths: {} });
  }

  /**
   * Begins the import of all local volumes of a project, in one operation.
   * @throws what `importVolume` throws
   */
  async importProject(ctx: Ctx, request: ProjectImportRequest): Promise<BegunProjectImport> {
    const { project, options, recreate, copiedPaths } = request;
    parseProjectName(project);
    const running = await this.#findRunning(ctx, (plan) => plan.project === project);
    if (running !== undefined) {
      const volumes = running.plan.sources.map(({ name, local }) => composeVolumeOf(name, local?.labels));
      return { ...begunOf(running), volumes, skipped: [] };
    }
    const all = await this.#deps.engine.list(ctx, 'volumes');
    const own = all
      .filter(
        ({ Labels, Driver }) =>
          Labels[PROJECT_LABEL] === project && (Driver === 'local' || isOwnDriver(Driver)),
      )
      // A tmpfs has no files to keep.
      .filter((one) => one.Options['type'] !== 'tmpfs')
      .toSorted((one, other) => (one.Name < other.Name ? -1 : 1));
    const skipped = await this.#findSkipped(ctx, project, own);
    const volumes = own.map(({ Name, Labels }) => composeVolumeOf(Name, Labels));
    const sources = own.filter(({ Driver }) => Driver === 'local').map((one) => localSource(one, all));
    if (sources.length === 0) return { operation: null, originals: [], volumes, skipped };
    const plan = { sources, options, recreate, project, copiedPaths };
    return { ...(await this.#begin(ctx, project, plan)), volumes, skipped };
  }

  async #findSkipped(ctx: Ctx, project: string, own: readonly Volume[]): Promise<string[]> {
    const { containers, volumes } = await observeProject(ctx, this.#deps, project);
    if (containers.length + own.length === 0)
      throw new AppError(
        'not_found',
        `host ${this.#host()} has no containers and no volumes of project ${project}: "docker compose ls -a" lists its projects`,
      );
    const isSkipped = (name: string) => own.every((one) => one.Name !== name);
    return volumes
      .filter(({ name, spec }) => spec.Driver === 'local' && isSkipped(name))
      .map(({ name }) => name);
  }

  #findLocal(name: string, all: readonly Volume[]): Volume {
    const volume = all.find((one) => one.Name === name);
    if (volume?.Driver === 'local') return volume;
    if (volume !== undefined)
      throw new AppError('conflict', `volume ${name} is not a local volume: its driver is ${volume.Driver}`);
    const text = `host ${this.#host()} has no local volume ${name}: run the command on the host that has it, or name a directory with --from`;
    throw new AppError('not_found', text);
  }

  async #begin(ctx: Ctx, subject: string, plan: ImportPlan): Promise<BegunImport> {
    const { populator, node, operations } = this.#deps;
    rejectUnfitOptions(plan.options);
    for (const source of plan.sources) {
      await this.#rejectNamesake(ctx, source);
      await populator.check(ctx, source.name, plan.options);
    }
    await findUsers(ctx, this.#deps, plan);
    const { id } = await operations.begin(ctx, this.kind, { subject, volumes: [], node, parameters: plan });
    return begunOf({ id, plan });
  }

  /**
   * Rejects a local volume if an openebs volume has the same name. The import cannot rename it, and removing
   * either would lose data.
   */
  async #rejectNamesake(ctx: Ctx, { name, directory, local }: Source): Promise<void> {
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

function composeVolumeOf(name: string, labels: Readonly<Record<string, string>> = {}): ComposeVolume {
  return { key: labels[KEY_LABEL] ?? name, name };
}
