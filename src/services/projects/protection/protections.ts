/** Begins `project protect` and `project unprotect` on the host of a project. */
import type { Ctx } from '../../../context.js';
import { checkSuccessors } from '../../../docker/own-files.js';
import { AppError } from '../../../errors.js';
import type { OperationKind } from '../../../operations/operation.js';
import type { OperationWith } from '../../../operations/operations.js';
import { type ExportPlan, type Imports, replacedAmong } from '../../imports/front.js';
import { isProjectName } from '../model/name.js';
import type { ProjectService } from '../snapshots/project-service.js';
import { commitCostIn, COST_IN_IMAGE } from './commit-cost.js';
import { checkOptions } from './options.js';
import { ProjectOriginals } from './originals.js';
import { describeOtherBackups } from './other-backups.js';
import { rejectIfOverridden } from './override-file.js';
import {
  copiedPathsOf,
  type Planned,
  ProtectionPlanner,
  type ProtectRequest,
  type ProtectionPlan,
} from './planner.js';
import { defaultPoolOf } from './pool-choice.js';
import { protectKind, type ProtectParameters, saveWithImport, UNLOCKED_STEPS } from './protect-kind.js';
import { describeUnmountedData } from './unmounted-data.js';
import { unprotectKind } from './unprotect-kind.js';

export interface RemovalPreview extends ExportPlan {
  readonly warnings: readonly string[];
}

/** A request for what is running already returns that operation. */
export class Protections {
  readonly originals: ProjectOriginals;
  readonly #projects: ProjectService;
  readonly #imports: Imports;
  readonly #planner: ProtectionPlanner;
  readonly #protectKind: OperationKind<ProtectParameters>;
  readonly #unprotectKind: OperationKind<ExportPlan>;

  constructor(projects: ProjectService, imports: Imports) {
    const { deps } = projects;
    this.originals = new ProjectOriginals(deps, imports);
    this.#projects = projects;
    this.#imports = imports;
    this.#planner = new ProtectionPlanner(deps, imports);
    this.#protectKind = protectKind(projects, imports, this.originals);
    this.#unprotectKind = unprotectKind(deps, imports);
    projects.locks.include(this.#protectKind.name, UNLOCKED_STEPS);
    projects.locks.include(this.#unprotectKind.name);
    imports.replacements.copiedPathsOf = async (project) => {
      const definition = isProjectName(project) ? await deps.store.findDefinition(project) : null;
      return definition ? copiedPathsOf(definition) : {};
    };
    imports.onReplace((ctx, plan) => saveWithImport(ctx, projects, plan));
    imports.onReplace(async (_ctx, { project }, kept) => {
      if (project !== undefined) await this.originals.add(project, kept);
    });
  }

  /** For the runner. */
  get kinds(): readonly OperationKind[] {
    return [this.#protectKind, this.#unprotectKind];
  }

  /**
   * Says what `protect` would do, or names the operation of an earlier command. Changes nothing.
   * @throws `not_found`; `invalid_argument`; `conflict` if the user wants a conversion that is impossible
   */
  async plan(ctx: Ctx, request: ProtectRequest): Promise<ProtectionPlan | { readonly running: string }> {
    const running = await this.#findRunning(ctx, this.#protectKind, request.project);
    if (running) {
      await checkOptions(this.#projects.deps, request);
      return { running: running.id };
    }
    const { shown } = await this.#planAndCheck(ctx, request);
    return { ...shown, facts: [...shown.facts, ...(await this.#warningsOf(ctx, request, shown))] };
  }

  /** Only the user needs these, so `protect` does not wait for them again. */
  async #warningsOf(
    ctx: Ctx,
    { project }: ProtectRequest,
    { createsPool, moved, places, pool, protection, recreated }: ProtectionPlan,
  ): Promise<ProtectionPlan['facts']> {
    const { deps } = this.#projects;
    const { containers = [] } = (await deps.store.findDefinition(project)) ?? {};
    const ofSuccessors = await checkSuccessors(
      ctx,
      deps.engine,
      containers.filter(({ name }) => recreated.includes(name)),
    );
    const warnings = await describeUnmountedData(ctx, deps.engine, containers);
    warnings.push(...ofSuccessors.map((text): [string, string] => ['warning', text]));
    for (const extension of deps.reports.extensions)
      warnings.push(...((await extension.warningsOnProtection?.(ctx, project, protection.options)) ?? []));
    const converted = places.filter(({ volume }) => volume !== null).map(({ place }) => place);
    if (moved.length + converted.length === 0) return warnings;
    const speed = createsPool ? COST_IN_IMAGE : await commitCostIn(deps, pool ?? defaultPoolOf(deps));
    return [['speed', speed], ...(await describeOtherBackups(ctx, deps, converted)), ...warnings];
  }

  /**
   * Begins the operation, and returns its ID; null if the project has all of the plan already.
   * @param agreed the keys of the places whose conversion the user has seen
   * @throws as `plan`; `conflict` if the plan has changed since
   */
  protect(ctx: Ctx, request: ProtectRequest, agreed: readonly string[]): Promise<string | null> {
    const { node, operations } = this.#projects.deps;
    const { project } = request;
    return this.#projects.locks.run(ctx, project, async () => {
      const planned = await this.#planAsAgreed(ctx, request, agreed);
      const failure =
        planned.shown.isNew && planned.shown.createsPool ? await this.#createPool(ctx, request) : null;
      const { parameters, shown } =
        failure === null ? planned : await this.#planAsAgreed(ctx, request, agreed, failure);
      if (!shown.isNew) return null;
      const { id } = await operations.begin(ctx, this.#protectKind, {
        subject: project,
        volumes: [],
        node,
        parameters,
      });
      return id;
    });
  }

  async #planAsAgreed(
    ctx: Ctx,
    request: ProtectRequest,
    agreed: readonly string[],
    poolFailure?: string,
  ): Promise<Planned> {
    const { parameters, shown } = await this.#planAndCheck(ctx, request, poolFailure);
    if (shown.places.some(({ place, volume }) => volume !== null && !agreed.includes(place.key)))
      throw new AppError(
        'conflict',
        `project ${request.project} has changed since its plan was shown: repeat the command`,
      );
    return { parameters, shown };
  }

  async #planAndCheck(ctx: Ctx, request: ProtectRequest, poolFailure?: string): Promise<Planned> {
    const { parameters, shown } = await this.#planner.plan(ctx, request, poolFailure);
    if (parameters.importPlan.sources.length > 0) await this.#imports.check(ctx, parameters.importPlan);
    return { parameters, shown };
  }

  /**
   * Returns why the pool `instant` could not be created, or null.
   * @throws that failure, if the user has named the pool
   */
  async #createPool(ctx: Ctx, { options, pool }: ProtectRequest): Promise<string | null> {
    const { instantPool, node } = this.#projects.deps;
    try {
      await instantPool.create(ctx, node);
      return null;
    } catch (reason) {
      if (ctx.signal.aborted || (pool ?? options['pool']) !== undefined) throw reason;
      return AppError.from(reason).message;
    }
  }

  /**
   * Adds to `planRemoval` what only the user needs.
   * @throws as that; `conflict` if the files of a container cannot be kept
   */
  async previewRemoval(ctx: Ctx, project: string): Promise<RemovalPreview> {
    const { engine, store } = this.#projects.deps;
    const plan = await this.planRemoval(ctx, project);
    if (await this.#findRunning(ctx, this.#unprotectKind, project)) return { ...plan, warnings: [] };
    const { containers = [] } = (await store.findDefinition(project)) ?? {};
    const volumes = plan.conversions.map(({ volume }) => volume);
    return { ...plan, warnings: await checkSuccessors(ctx, engine, replacedAmong(containers, volumes)) };
  }

  /**
   * Says what `unprotect` would copy back. Changes nothing.
   * @throws `conflict` if the project is not protected, or if something else uses one of these volumes
   */
  async planRemoval(ctx: Ctx, project: string): Promise<ExportPlan> {
    const { definitions, engine, pathMounts, records, store, tracker } = this.#projects.deps;
    const running = await this.#findRunning(ctx, this.#unprotectKind, project);
    if (running) return running.parameters;
    const { protection } = (await store.findState(project)) ?? {};
    const ownPaths = () => pathMounts.all().filter((one) => one.project === project);
    // A mount notices that its parent was just renamed. A volume that is lost is handled below.
    await Promise.allSettled(ownPaths().map(({ volume }) => pathMounts.mount(ctx, [volume])));
    const paths = ownPaths();
    if (protection === undefined && paths.length === 0)
      throw new AppError('conflict', `project ${project} is not protected`);
    const stored = await definitions.capture(ctx, project);
    if (stored) await rejectIfOverridden(ctx, this.#projects.deps, stored, protection?.overrideFile);
    else if (protection?.overrideFile ?? protection?.converted.some((key) => !key.startsWith('/')))
      throw new AppError(
        'conflict',
        `the plugin has no readable definition of project ${project}, so it cannot tell which data to return: run "docker compose up -d" in its directory, and repeat the command`,
      );
    const places = stored ? await tracker.placesOf(ctx, stored) : [];
    const converted = places.filter(
      ({ key, kind }) => kind === 'volume' && protection?.converted.includes(key),
    );
    const conversions: ExportPlan['conversions'] = [];
    for (const volume of new Set([
      ...paths.map((one) => one.volume),
      ...converted.map((one) => one.source),
    ])) {
      const { Labels: labels = {}, Status } = (await engine.inspect(ctx, 'volumes', volume)) ?? {};
      const { path } = paths.find((one) => one.volume === volume) ?? {};
      const { id } = (await records.fetch(ctx, volume)) ?? {};
      if (id !== undefined && Status?.id === id) conversions.push({ volume, id, labels, path });
      else if (path !== undefined) await this.#rejectUnlessLost(ctx, volume, id !== undefined);
    }
    const lost = paths
      .map(({ path }) => path)
      .filter((path) => !conversions.some((one) => one.path === path));
    return {
      project,
      conversions,
      ...(lost.length > 0 && { lost }),
      copiedPaths: stored ? copiedPathsOf(stored) : {},
    };
  }

  /**
   * Begins the way back to plain Docker, or returns the operation that is on it.
   * @throws as `planRemoval`
   */
  async unprotect(ctx: Ctx, project: string): Promise<string> {
    const { node, operations } = this.#projects.deps;
    const running = await this.#findRunning(ctx, this.#unprotectKind, project);
    if (running) return running.id;
    return this.#projects.locks.run(ctx, project, async () => {
      const parameters = await this.planRemoval(ctx, project);
      const volumes = parameters.conversions.map(({ volume }) => volume);
      const { id } = await operations.begin(ctx, this.#unprotectKind, {
        subject: project,
        volumes,
        node,
        parameters,
      });
      return id;
    });
  }

  /** Such a path only loses its entry, so its data must really be gone. */
  async #rejectUnlessLost(ctx: Ctx, volume: string, hasRecord: boolean): Promise<void> {
    if (hasRecord)
      throw new AppError('conflict', `another volume of this host hides volume ${volume}: remove that one`);
    if ((await this.#projects.deps.engine.volumeUsers(ctx, volume)).length > 0)
      throw new AppError(
        'in_use',
        `volume ${volume} no longer exists: restore it, or stop the project first`,
      );
  }

  async #findRunning<Parameters extends { readonly project: string }>(
    ctx: Ctx,
    kind: OperationKind<Parameters>,
    project: string,
  ): Promise<OperationWith<Parameters> | undefined> {
    const { node, operations } = this.#projects.deps;
    const all = await operations.runningOf(ctx, kind);
    return all.find((one) => one.node === node && one.parameters.project === project);
  }
}
