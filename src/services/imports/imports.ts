/** Begins imports on this host. It finds most reasons for a failure before it records an operation. */
import type { Parent } from '../../cluster/state/operation-record.js';
import type { OperationRecord } from '../../cluster/state/records.js';
import type { Ctx } from '../../context.js';
import { checkSuccessors } from '../../docker/own-files.js';
import type { Volume } from '../../docker/shapes.js';
import { AppError } from '../../errors.js';
import { nameByTime } from '../../lib/snapshot-names.js';
import type { OperationKind, RunningOperation } from '../../operations/operation.js';
import type { OperationWith } from '../../operations/operations.js';
import { parseVolumeName } from '../../volumes/records/volume.js';
import type { Core } from '../core.js';
import type { DirectoriesOf } from './directories.js';
import { Export, type ExportPlan } from './export.js';
import { importKind, type ReplaceHook } from './import-kind.js';
import { KeptOriginals } from './kept-originals.js';
import { directorySource, type ImportPlan, localSource, rejectUnfitOptions, type Source } from './plan.js';
import { LocalNames } from './local-names.js';
import { describeNewPath, describeReaders } from './other-backups.js';
import { Replacements } from './replacements.js';
import { findUsers, localNames, replacedAmong } from './users.js';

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
  /** What the user must know before containers stop. */
  readonly warnings: readonly string[];
}

export interface ImportPreview extends Pick<BegunImport, 'originals' | 'warnings'> {
  /** The names of those that it creates again. */
  readonly containers: readonly string[];
}

/** Begins imports. A request for an import that is running returns that one. */
export class Imports {
  /** For the runner. */
  readonly kind: OperationKind<ImportPlan>;
  readonly originals: KeptOriginals;
  readonly localNames: LocalNames;
  readonly replacements: Replacements;
  readonly #core: Core;
  readonly #directoriesOf: DirectoriesOf;
  readonly #hooks: ReplaceHook[] = [];

  constructor(core: Core, directoriesOf: DirectoriesOf) {
    this.#core = core;
    this.#directoriesOf = directoriesOf;
    this.kind = importKind(core, directoriesOf, this.#hooks);
    this.originals = new KeptOriginals(core, directoriesOf);
    this.localNames = new LocalNames(core.engine, directoriesOf);
    this.replacements = new Replacements(core, this.localNames);
  }

  /** Each import repeats the hook until it succeeds, before any container can write to the new volumes. */
  onReplace(hook: ReplaceHook): void {
    this.#hooks.push(hook);
  }

  /**
   * Begins the import of a local volume or of a directory.
   * @throws `invalid_argument`; `not_found`; `conflict` if the plugin has a volume with the name; `in_use`
   */
  async importVolume(ctx: Ctx, request: VolumeImportRequest): Promise<BegunImport> {
    const running = await this.#findRunning(ctx, request);
    if (running !== undefined)
      return { operation: running.id, originals: originalsOf(running.parameters), warnings: [] };
    const plan = await this.#planOf(ctx, request);
    const { originals, warnings } = await this.#preview(ctx, plan);
    return { operation: (await this.begin(ctx, request.volume, plan)).id, originals, warnings };
  }

  /**
   * Says what `importVolume` would do. Changes nothing.
   * @throws what that throws
   */
  async previewVolume(ctx: Ctx, request: VolumeImportRequest): Promise<ImportPreview> {
    return this.#preview(ctx, await this.#planOf(ctx, request));
  }

  async #preview(ctx: Ctx, plan: ImportPlan): Promise<ImportPreview> {
    const checked = await this.check(ctx, plan);
    const leaving = plan.sources.filter(({ keptAs }) => keptAs !== undefined);
    const directories = leaving.map(({ directory }) => directory);
    const warnings = [
      ...leaving.map(({ directory, name }) => `for your own backup: ${describeNewPath(name, directory)}`),
      ...(await describeReaders(ctx, this.#core, directories)),
      ...checked.warnings,
    ];
    return { originals: originalsOf(plan), containers: checked.containers, warnings };
  }

  async #planOf(
    ctx: Ctx,
    { volume: name, from, options, recreate }: VolumeImportRequest,
  ): Promise<ImportPlan> {
    const all = await this.#core.engine.list(ctx, 'volumes');
    const source =
      from === undefined
        ? localSource(this.#findLocal(parseVolumeName(name), all), all)
        : directorySource(name, from, all);
    return { sources: [source], options, recreate, copiedPaths: {} };
  }

  /**
   * Finds most reasons for which an import would fail, and returns the containers that it stops. Changes
   * nothing.
   * @throws what `importVolume` throws
   */
  async check(ctx: Ctx, plan: ImportPlan): Promise<Omit<ImportPreview, 'originals'>> {
    rejectUnfitOptions(plan.options);
    for (const source of plan.sources) {
      await this.#rejectNameConflict(ctx, source);
      await this.#core.populator.check(ctx, source.name, plan.options);
    }
    const { engine } = this.#core;
    const users = await findUsers(ctx, engine, plan);
    const warnings = await checkSuccessors(ctx, engine, replacedAmong(users, localNames(plan)));
    return { containers: users.map(({ name }) => name), warnings };
  }

  /** Begins an import that has passed `check`. */
  begin(ctx: Ctx, subject: string, plan: ImportPlan, parent?: Parent): Promise<OperationRecord> {
    const { node, operations } = this.#core;
    return operations.begin(ctx, this.kind, { subject, volumes: [], node, parameters: plan, parent });
  }

  /**
   * Plans the import of a directory into a volume that is then mounted at its path.
   * @param named the path as containers name it
   */
  async sourceAtPath(ctx: Ctx, name: string, named: string): Promise<Source> {
    const directory = await this.#core.userDisk.realPathOf(ctx, named);
    const place = await this.#directoriesOf(name).hidingPlaceOf(ctx, directory);
    const renamedTo = nameByTime(new Date(), new Set(), `${place}/${name}-`);
    return { name, directory, atPath: { named, renamedTo } };
  }

  /** Returns the way back from an import, for the steps of an operation that has reserved the volumes. */
  exportOf(operation: RunningOperation<ExportPlan>): Export {
    return new Export(this.#core, this.#directoriesOf(operation.id), operation);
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
    if (local === undefined || (await this.#core.records.fetchRecord(ctx, name)) === null) return;
    throw new AppError(
      'conflict',
      `the plugin has a volume ${name} already, and the local volume ${name} of host ${this.#host()} is another one. To keep both, ` +
        `stop the containers of the local one, and run "docker openebs volume import NEW_NAME --from ${directory}"`,
    );
  }

  async #findRunning(
    ctx: Ctx,
    { from, volume }: VolumeImportRequest,
  ): Promise<OperationWith<ImportPlan> | undefined> {
    const { node, operations } = this.#core;
    const isRequested = ({ directory, name }: Source) =>
      name === volume && (from === undefined || directory === from);
    const all = await operations.runningOf(ctx, this.kind);
    return all.find((one) => one.node === node && one.parameters.sources.some(isRequested));
  }

  #host(): string {
    return this.#core.records.nodeName(this.#core.node);
  }
}

function originalsOf({ sources }: ImportPlan): string[] {
  return sources.flatMap(({ keptAs }) => keptAs ?? []);
}
