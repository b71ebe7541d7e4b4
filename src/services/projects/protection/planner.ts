/** Works out what `project protect` has to do. It changes nothing. */
import { dirname } from 'node:path';
import type { VolumeRecord } from '../../../cluster/state/records.js';
import type { Ctx } from '../../../context.js';
import { isOwnContainer } from '../../../docker/container-labels.js';
import { nameOf } from '../../../docker/containers.js';
import { withDependantsOf } from '../../../docker/saved-container.js';
import { AppError } from '../../../errors.js';
import { isWithin } from '../../../lib/paths.js';
import type { PathMount } from '../../../volumes/paths/list.js';
import {
  type Imports,
  type ImportPlan,
  localSource,
  type Source,
  withoutSizeLimit,
} from '../../imports/front.js';
import { copiedPathsIn } from '../definition/secrets.js';
import type { ProjectDeps } from '../deps.js';
import type { ExtensionReport } from '../extension.js';
import type { ProjectRecord } from '../hosts/records.js';
import { requireProject } from '../inspection.js';
import { type Definition, ownVolumeNames } from '../model/definition.js';
import { unparsedFilesOf } from '../model/deployment.js';
import { hasNoData } from '../places/places.js';
import { type ProjectState, type Protection, protectionShape } from '../model/state.js';
import { MAX_FILES } from '../places/scan.js';
import { findUnusedPlaces } from '../places/measurement.js';
import type { Place } from '../model/place.js';
import { MAX_SCHEDULED_HOLD_MS } from '../snapshots/limits.js';
import type { Project } from '../model/project.js';
import { type Answers, applyAnswers, chooseConversions, volumeNameOf } from './choice.js';
import { findGitReasons } from './git.js';
import { checkOptions, type GivenOptions, rejectUnusedOptions } from './options.js';
import { choosePool, defaultPoolOf, type PoolChoice } from './pool-choice.js';
import type { ProtectParameters } from './protect-kind.js';

/** Asks for the protection of a project. */
export interface ProtectRequest extends Answers, GivenOptions {
  readonly project: string;
}

/** What `protect` would do. */
export interface ProtectionPlan {
  /** Each place, as it will be unless it becomes a volume. */
  readonly places: readonly PlannedPlace[];
  /** The names of the containers that it stops. */
  readonly stopped: readonly string[];
  /** Those among them that it creates again. */
  readonly recreated: readonly string[];
  /** Where its new and its moved volumes go; null: to the default pool. */
  readonly pool: string | null;
  /** It creates that pool first. */
  readonly createsPool: boolean;
  /** Why the project cannot have the pool with instant snapshots that it needs. */
  readonly poolBlocker: string | null;
  /** The openebs volumes that it moves to that pool. */
  readonly moved: readonly string[];
  /** The other containers that it restarts, because they mount a parent of a directory. */
  readonly restarted: readonly string[];
  readonly protection: Protection;
  /** What later services will do, such as the schedule of the backups. */
  readonly facts: readonly (readonly [name: string, value: string])[];
  /** Why a script must not go on. Each has its remedy. */
  readonly objections: readonly string[];
  /** False if the project has all of this already. */
  readonly isNew: boolean;
}

export interface PlannedPlace {
  readonly place: Place;
  /** The name of the volume that it becomes. */
  readonly volume: string | null;
  /** Why a directory or a local volume stays one. */
  readonly reason: string | null;
  readonly bytes: number | null;
  /** The scan has ended early, so it has more than `bytes`. */
  readonly hasMore: boolean;
}

/** One plan, for the user and for the operation. */
export interface Planned {
  readonly shown: ProtectionPlan;
  readonly parameters: ProtectParameters;
}

/** A place that becomes a volume. */
interface NewVolume {
  readonly place: Place;
  readonly source: Source;
}

const NO_PROTECTION: Protection = { since: '', options: {}, kept: [], excluded: [], converted: [] };

export class ProtectionPlanner {
  readonly #deps: ProjectDeps;
  readonly #imports: Imports;

  constructor(deps: ProjectDeps, imports: Imports) {
    this.#deps = deps;
    this.#imports = imports;
  }

  /**
   * @param poolFailure why the pool of an earlier plan could not be created
   * @throws `not_found`; `invalid_argument`; `conflict` if the user wants a conversion that is impossible
   */
  async plan(ctx: Ctx, request: ProtectRequest, poolFailure?: string): Promise<Planned> {
    const { project } = request;
    const { ofPool, ofProject, ofVolumes } = await checkOptions(this.#deps, request);
    const inspected = await this.#inspect(ctx, project);
    const { definition, state } = inspected;
    const savedProtection = state.protection ?? NO_PROTECTION;

    // Which places become volumes, and which volumes move.
    const { choices, excluded, kept, places, scans } = await this.#choose(ctx, inspected, request);
    const converted = choices.filter(({ reason }) => reason === null).map(({ place }) => place);
    const newVolumes = await this.#newVolumesOf(ctx, project, converted);
    const sources = newVolumes.map(({ source }) => source);
    const paths = await this.#pathsToRenew(ctx, definition);
    const newBytes = converted.reduce((sum, { source }) => sum + (scans.get(source)?.bytes ?? 0), 0);
    const data = {
      volumes: this.#volumesOf(places),
      newBytes: converted.length > 0 ? newBytes : null,
      isProtected: state.protection !== undefined,
    };
    if (newVolumes.length === 0) rejectUnusedOptions(this.#deps, ofVolumes, data.volumes);
    const choice: PoolChoice =
      poolFailure === undefined
        ? await choosePool(this.#deps, request, data)
        : { moved: [], blocker: poolFailure };
    const { moved, pool } = choice;
    const moves = pool === undefined ? [] : moved.map((volume) => ({ volume, pool }));

    // The default schedule is chosen once, when the project has a volume that a snapshot could keep.
    const options = { ...ofPool, ...savedProtection.options, ...ofProject };
    const own = [...new Set([...ownVolumeNames(definition), ...paths.map(({ volume }) => volume)])];
    const hasVolumes = newVolumes.length + own.length > 0;
    if (options['snapshots'] === undefined && hasVolumes)
      options['snapshots'] = await this.#defaultSchedule(ctx, own, choice, newBytes);

    // All that root agrees to. The operation saves it in the state file of this host.
    const unconverted = choices
      .filter(({ place, reason }) => reason !== null && place.database !== undefined)
      .map(({ place }) => place.key);
    const protection: Protection = {
      ...savedProtection,
      kept,
      excluded,
      options,
      converted: [...new Set([...savedProtection.converted, ...converted.map(({ key }) => key)])],
      unconverted: unconverted.length > 0 ? unconverted : undefined,
    };
    const isChanged = JSON.stringify(protectionShape.parse(protection)) !== JSON.stringify(state.protection);

    const stopped = containersWith(definition, converted);
    const directories = sources.flatMap(({ atPath, directory }) =>
      atPath ? { ...atPath, path: directory } : [],
    );
    const parents = await this.#deps.pathMounts.findParents(ctx, directories);
    const reports = await this.#askLaterServices(this.#recordOf(project, { ...state, protection }, places));
    const isFirstOrConverts = state.protection === undefined || converted.length > 0;
    const shown: ProtectionPlan = {
      places: places.map((place) => ({
        place,
        volume: newVolumes.find((one) => one.place === place)?.source.name ?? null,
        reason: choices.find((choice) => choice.place === place)?.reason ?? null,
        bytes: scans.get(place.source)?.bytes ?? null,
        hasMore: (scans.get(place.source)?.files ?? 0) >= MAX_FILES,
      })),
      stopped,
      recreated: containersWith(
        definition,
        converted.filter(({ kind }) => kind === 'local volume'),
      ),
      pool: pool ?? null,
      createsPool: choice.isMissing === true,
      poolBlocker: choice.blocker ?? null,
      moved,
      restarted: parents.filter((name) => !stopped.includes(name)),
      protection,
      facts: reports.flatMap(({ facts }) => facts),
      objections: isFirstOrConverts ? reports.flatMap(({ objection }) => objection ?? []) : [],
      isNew: isChanged || sources.length + moves.length + paths.length > 0,
    };
    const lacksXfs = poolFailure !== undefined && !(await this.#deps.instantPool.hasXfs());
    const importPlan: ImportPlan = {
      sources,
      options: withoutSizeLimit({
        ...(lacksXfs && { fs: 'ext4' }),
        ...ofVolumes,
        ...(pool !== undefined && { pool }),
      }),
      project,
      copiedPaths: copiedPathsOf(definition),
      recreate: false,
      protection,
    };
    return { shown, parameters: { project, protection, paths, importPlan, moves, poolFailure } };
  }

  /** Returns the project with its files as they are now. */
  async #inspect(ctx: Ctx, project: string): Promise<Project> {
    const { definitions, records } = this.#deps;
    const inspected = await requireProject(ctx, this.#deps, project);
    const owner = this.#deps.reports.ownerOf(this.#recordOf(project, inspected.state, inspected.places));
    if (owner !== undefined)
      throw new AppError(
        'conflict',
        `project ${project} and its volumes are on host ${records.nodeName(owner.node)}: run the command there`,
      );
    const definition = await definitions.withPresentFiles(ctx, inspected.definition);
    const [unparsed] = unparsedFilesOf(definition.deployment);
    // The plan would lack the places of that file.
    if (unparsed)
      throw new AppError(
        'conflict',
        `the plugin does not parse ${unparsed.path} of project ${project}, because ${unparsed.reason}: correct or delete the file`,
      );
    return { ...inspected, definition };
  }

  /** Applies the user's answers, and gathers the facts from which choice.ts decides the rest. */
  async #choose(ctx: Ctx, inspected: Project, request: ProtectRequest) {
    const { tracker } = this.#deps;
    const { project } = request;
    const { definition, state } = inspected;
    const { contents, files, source } = definition.deployment;
    const { directory } = source;
    // A backup names the gaps of the files as they are now.
    const edited = (await tracker.placesOf(ctx, definition, state)).filter(
      ({ key }) => !inspected.places.some((one) => one.key === key),
    );
    const measured = { deployment: definition.deployment, places: inspected.places };
    const unused = await findUnusedPlaces(ctx, this.#deps, measured, request.exclude);
    const { protection, wanted } = applyAnswers(
      {
        directory,
        places: [...inspected.places, ...edited, ...unused],
        project,
        protection: state.protection ?? NO_PROTECTION,
      },
      request,
    );
    // An answer can leave a place out, or accept a path.
    const places = await tracker.placesOf(ctx, definition, { ...state, protection });
    const scans = await this.#scansOf(ctx, inspected, places);
    const foreignMounts = await this.#foreignMounts(ctx, definition);
    const sources = [...places.map((place) => place.source), ...foreignMounts.keys()];
    const paths = sources.filter((one) => one.startsWith('/'));
    const existingFiles = files.filter(({ copy }) => copy !== null).map(({ path }) => path);
    const realPaths = await this.#realPathsOf(ctx, paths);
    const choices = chooseConversions({
      project,
      directory,
      places,
      scans,
      protection,
      wanted,
      files: [...existingFiles, ...(contents?.buildContexts ?? [])],
      foreignMounts,
      realPaths,
      gitReasons: await findGitReasons(ctx, this.#deps, places),
      mountBlockers: await this.#mountBlockersOf(ctx, { ...inspected, scans }, realPaths),
    });
    return { choices, excluded: protection.excluded, kept: protection.kept, places, scans };
  }

  /** The inspection has not looked into a place that was left out until now. */
  async #scansOf(
    ctx: Ctx,
    { places: former, scans }: Project,
    places: readonly Place[],
  ): Promise<Project['scans']> {
    const isBack = ({ isLeftOut, key }: Place) =>
      !isLeftOut && former.some((one) => one.key === key && one.isLeftOut);
    if (!places.some(isBack)) return scans;
    return new Map([...(await this.#deps.tracker.scan(ctx, places)), ...scans]);
  }

  async #mountBlockersOf(ctx: Ctx, { places, scans }: Project, realPaths: ReadonlyMap<string, string>) {
    const blockers = new Map<string, string>();
    for (const { source } of places.filter(({ kind }) => kind === 'directory')) {
      const { isMounted = false, type } = scans.get(source) ?? {};
      if (type !== 'directory' || isMounted) continue;
      const blocker = await this.#deps.pathMounts.blockerOf(ctx, realPaths.get(source) ?? source);
      if (blocker !== null) blockers.set(source, blocker);
    }
    return blockers;
  }

  /**
   * Returns the paths whose volume was restored under its name, and those that the project has got by a
   * rename of its directory or of itself.
   */
  async #pathsToRenew(ctx: Ctx, { project, volumes }: Definition): Promise<PathMount[]> {
    const { engine, pathMounts, records } = this.#deps;
    const renewed: PathMount[] = [];
    for (const { renamedFrom, ...mount } of pathMounts.all()) {
      const { id } = records.readableVolume(mount.volume) ?? {};
      const isBound = volumes.some(({ isMounted, name }) => name === mount.volume && isMounted);
      const isOwn = mount.project === project;
      const isInherited =
        isBound && !isOwn && (await engine.labeledContainers(ctx, mount.project)).length === 0;
      const isChanged = isOwn && (renamedFrom === undefined ? id !== mount.id : isBound);
      if (id !== undefined && (isInherited || isChanged)) renewed.push({ ...mount, id, project });
    }
    return renewed;
  }

  /** Returns what they will do for the project. One that cannot keep its promise throws. */
  async #askLaterServices(record: ProjectRecord): Promise<ExtensionReport[]> {
    const { extensions } = this.#deps.reports;
    for (const extension of extensions) await extension.rejectIfUnable?.(record);
    return extensions.flatMap((extension) => extension.reportOn?.(record) ?? []);
  }

  #recordOf(project: string, state: ProjectState, places: readonly Place[]): ProjectRecord {
    return { ...state, name: project, node: this.#deps.node, hasContainers: true, places: [...places] };
  }

  #volumesOf(places: readonly Place[]): VolumeRecord[] {
    return places
      .filter(({ isLeftOut, kind }) => kind === 'volume' && !isLeftOut)
      .flatMap(({ source }) => this.#deps.records.readableVolume(source) ?? []);
  }

  /** A pool that copies each snapshot gets few, and none if writers would wait for long. */
  async #defaultSchedule(
    ctx: Ctx,
    own: readonly string[],
    { isMissing = false, moved, pool = defaultPoolOf(this.#deps) }: PoolChoice,
    newBytes: number,
  ): Promise<string> {
    const { pools, snapshots } = this.#deps;
    const volumes = own.filter((name) => !moved.includes(name));
    // A pool that the plugin is about to create has instant snapshots.
    const asksPool = !isMissing && (newBytes > 0 || volumes.length === 0);
    const costs = [
      ...(volumes.length > 0 ? [await snapshots.estimate(ctx, volumes)] : []),
      ...(asksPool ? [await pools.of(pool).estimateSnapshot(newBytes)] : []),
    ];
    if (costs.every(({ isInstant }) => isInstant)) return 'hourly:24,daily:7';
    // Leaves room for the data to grow.
    return costs.reduce((sum, { holdMs }) => sum + holdMs, 0) <= MAX_SCHEDULED_HOLD_MS / 2
      ? 'daily:2'
      : 'none';
  }

  /** Leaves out what managers, monitors and backup tools mount: the whole system, or all projects. */
  async #foreignMounts(ctx: Ctx, { containers, deployment }: Definition): Promise<Map<string, string>> {
    const all = await this.#deps.engine.list(ctx, 'containers');
    const others = all.filter((one) => !isOwnContainer(one) && !containers.some(({ id }) => id === one.Id));
    return new Map(
      others.flatMap((container) =>
        container.Mounts.flatMap(({ Name, Source, Type }) => {
          if (Type === 'volume') return [[Name, nameOf(container)] as const];
          const isGeneral =
            Type !== 'bind' || hasNoData(Source) || isWithin(deployment.source.directory, Source);
          return isGeneral ? [] : [[Source, nameOf(container)] as const];
        }),
      ),
    );
  }

  /** Also resolves the directory of each path. One that cannot be resolved stands for itself. */
  async #realPathsOf(ctx: Ctx, paths: readonly string[]): Promise<Map<string, string>> {
    const real = new Map<string, string>();
    for (const one of new Set([...paths, ...paths.map((file) => dirname(file))]))
      real.set(one, await this.#deps.userDisk.realPathOf(ctx, one).catch(() => one));
    return real;
  }

  /** A local volume keeps its name. */
  async #newVolumesOf(ctx: Ctx, project: string, places: readonly Place[]): Promise<NewVolume[]> {
    const { engine, records } = this.#deps;
    const all = await engine.list(ctx, 'volumes');
    const taken = new Set([...all.map(({ Name }) => Name), ...records.volumes().map(({ name }) => name)]);
    const newVolumes: NewVolume[] = [];
    for (const place of places) {
      const local = all.find(({ Name }) => Name === place.source);
      if (place.kind !== 'directory' && local === undefined)
        throw new AppError('conflict', `volume ${place.source} was removed meanwhile: repeat the command`);
      const source = local
        ? localSource(local, all)
        : await this.#imports.sourceAtPath(ctx, volumeNameOf(project, place.source, taken), place.source);
      taken.add(source.name);
      newVolumes.push({ place, source });
    }
    return newVolumes;
  }
}

/** Returns the names of the containers that mount one of these places, and of those that use them. */
function containersWith({ containers }: Definition, places: readonly Place[]): string[] {
  const services = places.flatMap(({ mounts }) => mounts).map(({ service }) => service);
  const mounting = containers.filter(({ service }) => services.includes(service));
  return withDependantsOf(mounting, containers).map(({ name }) => name);
}

/** Returns for each service where Compose has copied secrets and configs into its containers. */
export function copiedPathsOf({ containers, deployment }: Definition): ImportPlan['copiedPaths'] {
  return Object.fromEntries(containers.map(({ service }) => [service, copiedPathsIn(deployment, service)]));
}
