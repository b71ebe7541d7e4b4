/** Works out what `project protect` has to do. It changes nothing. */
import { dirname } from 'node:path';
import { poolPattern } from '../../../config/values.js';
import type { Ctx } from '../../../context.js';
import { FILES_LABEL } from '../../../docker/compose-source.js';
import { isOwnContainer, labelsOf, PROJECT_LABEL } from '../../../docker/container-labels.js';
import { nameOf } from '../../../docker/containers.js';
import { type SavedContainer, uses } from '../../../docker/saved-container.js';
import type { Volume } from '../../../docker/shapes.js';
import { AppError } from '../../../errors.js';
import { isWithin } from '../../../lib/paths.js';
import { asText } from '../../../lib/json.js';
import { quote } from '../../../lib/text.js';
import { normalizeSchedule, scheduleSyntax } from '../../../lib/time-schedule.js';
import { activeReplica } from '../../../volumes/records/volume.js';
import { type Imports, type ImportPlan, localSource, type Source } from '../../imports/front.js';
import { copiedPathsIn } from '../definition/definitions.js';
import type { ProjectDeps } from '../deps.js';
import type { ProjectRecord } from '../hosts/records.js';
import { requireProject } from '../inspection.js';
import { type Definition, ownVolumeNames } from '../model/definition.js';
import { unparsedFilesOf } from '../model/deployment.js';
import { withConversions, withDeclarations } from '../places/conversions.js';
import { hasNoData } from '../places/places.js';
import type { Conversion, ProjectState, Protection } from '../model/state.js';
import type { Place } from '../model/place.js';
import { MAX_SCHEDULED_HOLD_MS } from '../snapshot-schedules.js';
import type { Project } from '../model/project.js';
import {
  type Answers,
  applyAnswers,
  type Choice,
  chooseConversions,
  volumeNameOf,
  withPresentMounts,
} from './choice.js';
import { findGitReasons } from './git.js';
import { locateOverride, overrideFile, type PlannedOverride, planOverride } from './override.js';
import type { ProtectParameters } from './protect-kind.js';

/** Asks for the protection of a project. */
export interface ProtectRequest extends Answers {
  readonly project: string;
  /** The texts of `-o`: schedules of the project, and options of its new volumes. */
  readonly options: Readonly<Record<string, string>>;
  /** The user will give Compose the override file. */
  readonly hasExtraFile: boolean;
  /** The pool of all its volumes, also of those that it has already. */
  readonly pool?: string | undefined;
}

/** What `protect` would do. */
export interface ProtectionPlan {
  /** Each place, as it will be unless it becomes a volume. */
  readonly places: readonly PlannedPlace[];
  /** The names of the containers that it stops, and creates again. */
  readonly recreated: readonly string[];
  /** The openebs volumes that it moves to the pool of the request. */
  readonly moved: readonly string[];
  /** The file that it writes; null if none changes. */
  readonly override: PlannedOverride | null;
  readonly protection: Protection;
  /** What later services will do, such as the schedule of the backups. */
  readonly facts: readonly (readonly [name: string, value: string])[];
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
}

/** One plan, for the user and for the operation. */
export interface Planned {
  readonly shown: ProtectionPlan;
  readonly parameters: ProtectParameters;
}

/** A place that becomes a volume: what the import needs, and what the protection remembers. */
interface NewVolume {
  readonly source: Source;
  readonly conversion: Conversion;
}

const COMPOSE_KEY_LABEL = 'com.docker.compose.volume';
const NO_PROTECTION: Protection = { since: '', options: {}, kept: [], excluded: [], conversions: [] };

export class ProtectionPlanner {
  readonly #deps: ProjectDeps;
  readonly #imports: Imports;

  constructor(deps: ProjectDeps, imports: Imports) {
    this.#deps = deps;
    this.#imports = imports;
  }

  /** @throws `not_found`; `invalid_argument`; `conflict` if the user wants a conversion that is impossible */
  async plan(ctx: Ctx, request: ProtectRequest): Promise<Planned> {
    const { hasExtraFile, project } = request;
    const inspected = await this.#inspect(ctx, project);
    const { definition, scans, state } = inspected;
    const savedProtection = state.protection ?? NO_PROTECTION;
    const { ofProject, ofVolumes } = this.#splitOptions(request);
    const ofPool = await this.#optionsOfPool(request);

    // Which places become volumes, and which volumes move.
    const { choices, excluded, kept, overrideLocation, places } = await this.#choose(ctx, inspected, request);
    const newVolumes = await this.#newVolumesOf(ctx, definition, choices);
    const newConversions = newVolumes.map(({ conversion }) => conversion);
    const moves = this.#movesTo(request.pool, places);
    const moved = moves.map(({ volume }) => volume);

    // The override file names the volumes of earlier commands too.
    const declaredMounts = definition.deployment.contents?.mounts;
    const existingConversions = withPresentMounts(savedProtection.conversions, places, declaredMounts);
    const allConversions = withConversions(existingConversions, newConversions);
    const override = planOverride(definition, overrideLocation, allConversions);

    // The default schedule is chosen once, when the project has a volume that a snapshot could keep.
    const options = { ...ofPool, ...savedProtection.options, ...ofProject };
    const hasVolumes = newVolumes.length + ownVolumeNames(definition).length > 0;
    if (options['snapshots'] === undefined && hasVolumes) {
      const newBytes = newConversions.reduce((sum, { source }) => sum + (scans.get(source)?.bytes ?? 0), 0);
      options['snapshots'] = await this.#defaultSchedule(ctx, definition, {
        newBytes,
        pool: ofVolumes['pool'],
        moved,
      });
    }

    // All that root agrees to. The operation saves it in the state file of this host.
    const protection: Protection = {
      ...savedProtection,
      kept,
      excluded,
      options,
      conversions: existingConversions,
    };
    const isChanged = JSON.stringify(protection) !== JSON.stringify(state.protection);

    const shown: ProtectionPlan = {
      places: places.map((place) => ({
        place,
        volume: newConversions.find(({ source }) => source === place.source)?.volume ?? null,
        reason: choices.find((choice) => choice.place === place)?.reason ?? null,
        bytes: scans.get(place.source)?.bytes ?? null,
      })),
      recreated: containersWith(definition, newConversions),
      moved,
      override,
      protection,
      facts: await this.#askLaterServices(this.#recordOf(project, { ...state, protection }, places)),
      isNew: isChanged || newVolumes.length > 0 || moves.length > 0 || override !== null,
    };
    const importPlan: ImportPlan = {
      sources: newVolumes.map(({ source }) => source),
      options: ofVolumes,
      project,
      copiedPaths: copiedPathsOf(definition),
      recreate: false,
      conversions: newConversions,
    };
    if (override) {
      const file = overrideFile(definition, override.path, override.text);
      importPlan.override = { file, isRead: override.isReadByItself || hasExtraFile };
    }
    return { shown, parameters: { project, protection, importPlan, moves } };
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
    // The new override file would lack the services of that file.
    if (unparsed)
      throw new AppError(
        'conflict',
        `the plugin does not parse ${unparsed.path} of project ${project}, because ${unparsed.reason}: correct or delete the file`,
      );
    return { ...inspected, definition };
  }

  /** Applies the user's answers, and gathers the facts from which choice.ts decides the rest. */
  async #choose(ctx: Ctx, inspected: Project, request: ProtectRequest) {
    const { node, tracker } = this.#deps;
    const { hasExtraFile, project } = request;
    const { definition, scans, state } = inspected;
    const { contents, files, home = node, source } = definition.deployment;
    const { directory } = source;
    // A backup names the gaps of the files as they are now.
    const edited = (await tracker.placesOf(ctx, definition, state)).filter(
      ({ key }) => !inspected.places.some((one) => one.key === key),
    );
    const { protection, wanted } = applyAnswers(
      {
        directory,
        places: [...inspected.places, ...edited],
        project,
        protection: state.protection ?? NO_PROTECTION,
      },
      request,
    );
    // An answer can leave a place out, or accept a path.
    const places = await tracker.placesOf(ctx, definition, { ...state, protection });
    const { foreignMounts, neighbour } = await this.#neighbours(ctx, definition);
    const overrideLocation = locateOverride(definition, { isAtHome: home === node, neighbour });
    const sources = [...places.map((place) => place.source), ...foreignMounts.keys()];
    const paths = sources.filter((one) => one.startsWith('/'));
    const existingFiles = files.filter(({ copy }) => copy !== null).map(({ path }) => path);
    const choices = chooseConversions({
      project,
      directory,
      places,
      scans,
      protection,
      wanted,
      files: [...existingFiles, ...(contents?.buildContexts ?? [])],
      foreignMounts,
      realPaths: await this.#realPathsOf(ctx, paths),
      gitReasons: await findGitReasons(ctx, this.#deps, places),
      overrideBlocker: hasExtraFile && overrideLocation.path !== null ? null : overrideLocation.blocker,
    });
    return { choices, excluded: protection.excluded, kept: protection.kept, overrideLocation, places };
  }

  /** Returns what they will do for the project. One that cannot keep its promise throws. */
  async #askLaterServices(record: ProjectRecord): Promise<ProtectionPlan['facts']> {
    const { extensions } = this.#deps.reports;
    for (const extension of extensions) await extension.rejectIfUnable?.(record);
    return extensions.flatMap((extension) => extension.reportOn?.(record).facts ?? []);
  }

  #recordOf(project: string, state: ProjectState, places: readonly Place[]): ProjectRecord {
    return { ...state, name: project, node: this.#deps.node, hasContainers: true, places: [...places] };
  }

  /** @throws `invalid_argument`; `not_found` or `unavailable` if the pool cannot be used */
  async #optionsOfPool({ options, pool }: ProtectRequest): Promise<Record<string, string>> {
    const { pools } = this.#deps;
    if (pool === undefined) return {};
    if (!poolPattern.test(pool) || (options['pool'] ?? pool) !== pool)
      throw new AppError(
        'invalid_argument',
        `invalid pool ${quote(pool)}: name one of "docker openebs pool ls", and only once`,
      );
    await pools.of(pool).disk();
    if (pools.of(pool).hasHost) return {};
    return Object.fromEntries(
      this.#deps.reports.extensions.flatMap((one) => Object.entries(one.optionsInSharedPool ?? {})),
    );
  }

  #movesTo(pool: string | undefined, places: readonly Place[]): ProtectParameters['moves'] {
    if (pool === undefined) return [];
    return places
      .filter(({ isLeftOut, kind }) => kind === 'volume' && !isLeftOut)
      .flatMap(({ source }) => this.#deps.records.readableVolume(source) ?? [])
      .filter((volume) => activeReplica(volume).pool !== pool)
      .map(({ name }) => ({ volume: name, pool }));
  }

  /** @throws `invalid_argument` */
  #splitOptions({
    options,
    pool,
  }: ProtectRequest): Record<'ofProject' | 'ofVolumes', Record<string, string>> {
    const readers = new Map([
      ['snapshots', readSnapshotSchedule],
      ...this.#deps.reports.extensions.flatMap((extension) => Object.entries(extension.options ?? {})),
    ]);
    const [ofProject, ofVolumes]: [Record<string, string>, Record<string, string>] = [{}, {}];
    for (const [name, text] of Object.entries(options)) {
      const read = readers.get(name);
      if (read) ofProject[name] = read(text);
      else ofVolumes[name] = text;
    }
    if (pool !== undefined) ofVolumes['pool'] = pool;
    return { ofProject, ofVolumes };
  }

  /** A pool that copies each snapshot gets few, and none if writers would wait for long. */
  async #defaultSchedule(
    ctx: Ctx,
    definition: Definition,
    added: {
      readonly newBytes: number;
      readonly pool: string | undefined;
      readonly moved: readonly string[];
    },
  ): Promise<string> {
    const { defaults, pools } = this.#deps;
    const { snapshots } = this.#deps;
    const volumes = ownVolumeNames(definition).filter((name) => !added.moved.includes(name));
    const costs = [
      ...(volumes.length > 0 ? [await snapshots.estimate(ctx, volumes)] : []),
      ...(added.newBytes > 0 || volumes.length === 0
        ? [await pools.of(added.pool ?? defaults.pool).estimateSnapshot(added.newBytes)]
        : []),
    ];
    if (costs.every(({ isInstant }) => isInstant)) return 'hourly:24,daily:7';
    // Leaves room for the data to grow.
    return costs.reduce((sum, { holdMs }) => sum + holdMs, 0) <= MAX_SCHEDULED_HOLD_MS / 2
      ? 'daily:2'
      : 'none';
  }

  /** Leaves out what managers, monitors and backup tools mount: the whole system, or all projects. */
  async #neighbours(ctx: Ctx, { containers, deployment, project }: Definition) {
    const all = await this.#deps.engine.list(ctx, 'containers');
    const others = all.filter((one) => !isOwnContainer(one) && !containers.some(({ id }) => id === one.Id));
    const neighbour = others
      .filter(({ Labels }) => Labels[FILES_LABEL]?.split(',')[0] === (deployment.source.files[0] ?? ''))
      .map(({ Labels }) => Labels[PROJECT_LABEL])
      .find((name) => name !== project);
    const foreignMounts = new Map(
      others.flatMap((container) =>
        container.Mounts.flatMap(({ Name, Source, Type }) => {
          if (Type === 'volume') return [[Name, nameOf(container)] as const];
          const isGeneral =
            Type !== 'bind' || hasNoData(Source) || isWithin(deployment.source.directory, Source);
          return isGeneral ? [] : [[Source, nameOf(container)] as const];
        }),
      ),
    );
    return { foreignMounts, neighbour };
  }

  /** Also resolves the directory of each path. One that cannot be resolved stands for itself. */
  async #realPathsOf(ctx: Ctx, paths: readonly string[]): Promise<Map<string, string>> {
    const real = new Map<string, string>();
    for (const one of new Set([...paths, ...paths.map((file) => dirname(file))]))
      real.set(one, await this.#deps.userDisk.realPathOf(ctx, one).catch(() => one));
    return real;
  }

  async #newVolumesOf(
    ctx: Ctx,
    { deployment, project }: Definition,
    choices: readonly Choice[],
  ): Promise<NewVolume[]> {
    const { engine, records } = this.#deps;
    const all = await engine.list(ctx, 'volumes');
    const taken = new Set([...all.map(({ Name }) => Name), ...records.volumes().map(({ name }) => name)]);
    const newVolumes: NewVolume[] = [];
    for (const { place } of choices.filter(({ reason }) => reason === null)) {
      const freeName = volumeNameOf(project, place, taken);
      const { conversion, source } =
        place.kind === 'directory'
          ? fromDirectory(place, freeName, await this.#imports.pathForOriginal(ctx, project, place.source))
          : fromLocalVolume(project, place, freeName, all);
      taken.add(source.name);
      newVolumes.push({ source, conversion: withDeclarations(conversion, deployment.contents?.mounts) });
    }
    return newVolumes;
  }
}

function fromDirectory({ mounts, source }: Place, name: string, renamedTo: string): NewVolume {
  return {
    source: { name, directory: source, renamedTo },
    conversion: { volume: name, from: 'directory', source, mounts },
  };
}

/** @param freeName for an anonymous volume. Any other keeps its name */
function fromLocalVolume(
  project: string,
  { key, mounts, source }: Place,
  freeName: string,
  all: readonly Volume[],
): NewVolume {
  const volume = all.find(({ Name }) => Name === source);
  if (volume === undefined)
    throw new AppError('conflict', `volume ${source} was removed meanwhile: repeat the command`);
  const isAnonymous = key !== source;
  if (isAnonymous)
    return {
      source: { name: freeName, directory: volume.Mountpoint, anonymousVolume: source },
      conversion: { volume: freeName, from: 'anonymous volume', source, mounts },
    };
  const labels = labelsOf(volume);
  const composeKey = labels[PROJECT_LABEL] === project ? asText(labels[COMPOSE_KEY_LABEL]) : '';
  return {
    source: localSource(volume, all),
    conversion: {
      volume: source,
      from: 'local volume',
      source,
      mounts,
      ...(composeKey !== '' && { composeKey }),
    },
  };
}

/** Returns the names of the containers that mount one of these places, and of those that use them. */
function containersWith({ containers }: Definition, conversions: readonly Conversion[]): string[] {
  const services = conversions.flatMap(({ mounts }) => mounts).map(({ service }) => service);
  const mounting = containers.filter(({ service }) => services.includes(service));
  return withDependants(mounting, containers).map(({ name }) => name);
}

function withDependants(some: SavedContainer[], all: readonly SavedContainer[]): SavedContainer[] {
  const more = all.filter((one) => !some.includes(one) && some.some((other) => uses(one, other)));
  return more.length === 0 ? some : withDependants([...some, ...more], all);
}

/** Returns for each service where Compose has copied secrets and configs into its containers. */
export function copiedPathsOf({ containers, deployment }: Definition): ImportPlan['copiedPaths'] {
  return Object.fromEntries(containers.map(({ service }) => [service, copiedPathsIn(deployment, service)]));
}

function readSnapshotSchedule(text: string): string {
  const schedule = normalizeSchedule(text);
  if (schedule !== null) return schedule || 'none';
  throw new AppError('invalid_argument', `invalid option snapshots ${quote(text)}: use ${scheduleSyntax}`);
}
