/** Carries out `project protect` and `project unprotect` on the host of a project. */
import { dirname } from 'node:path';
import { poolPattern } from '../../../config/values.js';
import type { Ctx } from '../../../context.js';
import { textOf } from '../../../dataplane/user-files/shapes.js';
import { FILES_LABEL } from '../../../docker/compose-source.js';
import { isOwnContainer, labelsOf, PROJECT_LABEL } from '../../../docker/container-labels.js';
import { nameOf } from '../../../docker/containers.js';
import { AppError } from '../../../errors.js';
import { isWithin } from '../../../lib/paths.js';
import { nameByTime } from '../../../lib/snapshot-names.js';
import { asText } from '../../../lib/json.js';
import { quote } from '../../../lib/text.js';
import { normalizeSchedule, scheduleSyntax } from '../../../lib/time-schedule.js';
import type { OperationKind } from '../../../operations/operation.js';
import { activeReplica } from '../../../volumes/records/volume.js';
import { copiedPathsIn } from '../definition/definitions.js';
import { requireProject } from '../inspection.js';
import { type Definition, ownVolumeNames, unparsedFilesOf } from '../manifest.js';
import { withDeclarations } from '../places/conversions.js';
import { hasNoData } from '../places/places.js';
import type { Conversion, Place, Protection } from '../places/shapes.js';
import { MAX_SCHEDULED_HOLD_MS } from '../snapshot-schedules.js';
import type { Project } from '../project.js';
import type { ProtectionDeps } from '../../imports/deps.js';
import type { Imports } from '../../imports/imports.js';
import { type ImportPlan, localSource, type Source } from '../../imports/plan.js';
import {
  type Answers,
  applyAnswers,
  type Choice,
  chooseConversions,
  volumeNameOf,
  withPresentMounts,
} from './choice.js';
import { type ExportPlan, exportKind } from '../../imports/export.js';
import { overrideFile, locateOverride, textOfOverride } from './override.js';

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
  /** The openebs volumes that the command then moves to the pool of the request. */
  readonly moved: readonly string[];
  /** The file that it writes; null if none changes. */
  readonly override: {
    readonly path: string;
    readonly text: string;
    readonly isReadByItself: boolean;
  } | null;
  readonly protection: Protection;
  /** What later services will do, such as the schedule of the backups. */
  readonly facts: readonly (readonly [name: string, value: string])[];
  /** False if the project has all of this already. */
  readonly isNew: boolean;
  /** The operation of an earlier command, which is still running. */
  readonly running: string | null;
}

export interface PlannedPlace {
  readonly place: Place;
  /** The name of the volume that it becomes. */
  readonly volume: string | null;
  /** Why a directory or a local volume stays one. */
  readonly reason: string | null;
  readonly bytes: number | null;
}

interface Planned extends Omit<ProtectionPlan, 'running'> {
  readonly definition: Definition;
  readonly importPlan: ImportPlan;
}

const COMPOSE_KEY_LABEL = 'com.docker.compose.volume';
/** The former directory gets this suffix. */
const FORMER = '.before-openebs';

export class Protections {
  readonly exportKind: OperationKind<ExportPlan>;
  readonly #deps: ProtectionDeps;
  readonly #imports: Imports;

  constructor(deps: ProtectionDeps, imports: Imports) {
    this.#deps = deps;
    this.#imports = imports;
    this.exportKind = exportKind(deps);
    for (const { name } of [imports.kind, this.exportKind]) deps.locks.include(name);
  }

  /**
   * Changes nothing of the project.
   * @throws `not_found`; `invalid_argument`; `conflict` if the user wants a conversion that is impossible
   */
  async plan(ctx: Ctx, request: ProtectRequest): Promise<ProtectionPlan> {
    const running = await this.#imports.runningFor(ctx, request.project);
    if (running !== null) return { ...NOTHING, running };
    const { places, recreated, moved, override, protection, facts, isNew } = await this.#plan(ctx, request);
    return { places, recreated, moved, override, protection, facts, isNew, running };
  }

  /**
   * Saves the answers and the schedules, and begins the conversions. Returns their operation; null without
   * any.
   * @param agreed the keys of the places whose conversion the user has seen
   * @throws as `plan`; `conflict` if the plan has changed since
   */
  protect(ctx: Ctx, request: ProtectRequest, agreed: readonly string[]): Promise<string | null> {
    const { disk, locks, tracker } = this.#deps;
    const { project } = request;
    return locks.run(ctx, project, async () => {
      const { definition, importPlan, isNew, override, places, protection } = await this.#plan(ctx, request);
      const added = places.filter(({ place, volume }) => volume !== null && !agreed.includes(place.key));
      if (added.length > 0)
        throw new AppError(
          'conflict',
          `project ${project} has changed since its plan was shown: repeat the command`,
        );
      if (!isNew) return null;
      const hasConversions = importPlan.sources.length > 0;
      if (hasConversions) await this.#imports.check(ctx, importPlan);
      else if (override) await disk.write(ctx, overrideFile(definition, override.path, override.text));
      // The provider's copies of the files lack the new override file.
      if (override) await this.#deps.files.deleteDeployments(project);
      const saved = {
        ...protection,
        since: new Date().toISOString(),
        ...(override && !hasConversions && { override: override.path }),
      };
      await tracker.change(ctx, project, (now) => ({ ...now, protection: saved, snapshotSkip: undefined }));
      return hasConversions ? (await this.#imports.begin(ctx, project, importPlan)).operation : null;
    });
  }

  /**
   * Says what `unprotect` would copy back. Changes nothing.
   * @throws `conflict` if the project is not protected, or if something else uses one of these volumes
   */
  async planRemoval(ctx: Ctx, project: string): Promise<ExportPlan> {
    const { definitions, engine, files, records } = this.#deps;
    const running = await this.#runningExport(ctx, project);
    if (running) return running.parameters;
    const { protection } = (await files.findState(project)) ?? {};
    if (protection === undefined) throw new AppError('conflict', `project ${project} is not protected`);
    const stored = await definitions.capture(ctx, project);
    const conversions: ExportPlan['conversions'] = [];
    for (const conversion of protection.conversions) {
      const record = await records.fetch(ctx, conversion.volume);
      const inspected = await engine.inspect(ctx, 'volumes', conversion.volume);
      if (record !== null && inspected?.Status.id === record.id)
        conversions.push({ ...conversion, id: record.id, labels: inspected.Labels });
    }
    const hasContainers = (await engine.labeledContainers(ctx, project)).length > 0;
    if (!hasContainers && conversions.some(({ from }) => from === 'anonymous volume'))
      throw new AppError(
        'conflict',
        `only containers can keep the anonymous volumes of project ${project}: run "docker compose up -d" first`,
      );
    const copied = (stored?.containers ?? []).map(
      ({ service }) => [service, stored ? copiedPathsIn(stored.deployment, service) : []] as const,
    );
    return { project, conversions, override: protection.override, copiedPaths: Object.fromEntries(copied) };
  }

  /**
   * Begins the way back to plain Docker, or returns the operation that is on it.
   * @throws as `planRemoval`
   */
  async unprotect(ctx: Ctx, project: string): Promise<string> {
    const { locks, node, operations } = this.#deps;
    const running = await this.#runningExport(ctx, project);
    if (running) return running.id;
    return locks.run(ctx, project, async () => {
      const parameters = await this.planRemoval(ctx, project);
      const volumes = parameters.conversions.map(({ volume }) => volume);
      return (await operations.begin(ctx, this.exportKind, { subject: project, volumes, node, parameters }))
        .id;
    });
  }

  async #runningExport(ctx: Ctx, project: string) {
    const { node, operations } = this.#deps;
    const all = await operations.runningOf(ctx, this.exportKind);
    return all.find((one) => one.node === node && one.parameters.project === project);
  }

  async #plan(ctx: Ctx, request: ProtectRequest): Promise<Planned> {
    const deps = this.#deps;
    const { project } = request;
    const inspected = await requireProject(ctx, deps, project);
    const { scans, state } = inspected;
    this.#rejectStrayCopy(project, inspected);
    const definition = await deps.definitions.withPresentFiles(ctx, inspected.definition);
    const [unparsed] = unparsedFilesOf(definition.deployment);
    // The new override file would lack the services of that file.
    if (unparsed)
      throw new AppError(
        'conflict',
        `the plugin does not parse ${unparsed.path} of project ${project}, because ${unparsed.reason}: correct or delete the file`,
      );
    const { files, home = deps.node, source } = definition.deployment;
    const { ofProject, ofVolumes } = this.#splitOptions(request.options);
    const ofPool = await this.#optionsOfPool(request);
    if (request.pool !== undefined) ofVolumes['pool'] = request.pool;
    const former = state.protection ?? NOTHING.protection;
    const { directory } = source;
    const { protection: answered, wanted } = applyAnswers(
      { directory, places: inspected.places, project, protection: former },
      request,
    );
    const places = await deps.tracker.placesOf(ctx, definition, { ...state, protection: answered });
    const { foreignMounts, neighbour } = await this.#neighbours(ctx, definition);
    const placed = locateOverride(definition, { isAtHome: home === deps.node, neighbour });
    const paths = [...places.map((place) => place.source), ...foreignMounts.keys()];
    const choices = chooseConversions({
      project,
      directory,
      places,
      scans,
      protection: answered,
      wanted,
      files: [
        ...files.filter(({ copy }) => copy !== null).map(({ path }) => path),
        ...(definition.deployment.contents?.buildContexts ?? []),
      ],
      foreignMounts,
      realPaths: await this.#realPathsOf(
        ctx,
        paths.filter((one) => one.startsWith('/')),
      ),
      overrideBlocker: request.hasExtraFile && placed.path !== null ? null : placed.blocker,
    });
    const sources = await this.#sourcesOf(ctx, definition, choices);
    const earlier = withPresentMounts(former.conversions, places, definition.deployment.contents?.mounts);
    const conversions = [
      ...earlier.filter((one) => !sources.some(({ name }) => name === one.volume)),
      ...sources.flatMap(({ conversion }) => conversion ?? []),
    ];
    const text = textOfOverride(definition, conversions);
    const isNeeded = conversions.some(
      ({ composeKey, from }) =>
        from !== 'local volume' || (composeKey !== undefined && placed.blocker === null),
    );
    const present = files.find(
      (one) => one.path === placed.path && !definition.deployment.contents?.deleted.includes(one.path),
    );
    const override =
      placed.path !== null && isNeeded && textOf(present) !== text
        ? { path: placed.path, text, isReadByItself: placed.blocker === null }
        : null;
    const bytesOf = (place: Place) => scans.get(place.source)?.bytes ?? null;
    const planned = places.map((place) => ({
      place,
      volume: sources.find(({ conversion }) => conversion?.source === place.source)?.name ?? null,
      reason: choices.find((choice) => choice.place === place)?.reason ?? null,
      bytes: bytesOf(place),
    }));
    const newBytes = planned.reduce(
      (sum, { bytes, volume }) => sum + (volume === null ? 0 : (bytes ?? 0)),
      0,
    );
    const options = { ...ofPool, ...answered.options, ...ofProject };
    const moved = this.#volumesOutside(request.pool, places);
    // The default can change while the project has no volume that a snapshot could keep.
    if (options['snapshots'] === undefined && sources.length + ownVolumeNames(definition).length > 0)
      options['snapshots'] = await this.#defaultSchedule(ctx, definition, {
        newBytes,
        pool: ofVolumes['pool'],
        moved,
      });
    const protection = { ...answered, options, conversions: earlier };
    const record = { ...state, protection, name: project, node: deps.node, hasContainers: true, places };
    for (const extension of deps.reports.extensions) await extension.rejectIfUnable?.(record);
    const services = sources
      .flatMap(({ conversion }) => conversion?.mounts ?? [])
      .map(({ service }) => service);
    const copied = definition.containers.map(
      ({ service }) => [service, copiedPathsIn(definition.deployment, service)] as const,
    );
    return {
      definition,
      places: planned,
      recreated: definition.containers
        .filter(({ service }) => services.includes(service))
        .map(({ name }) => name),
      moved,
      override,
      protection,
      facts: deps.reports.extensions.flatMap((extension) => extension.reportOn(record).facts),
      isNew:
        state.protection === undefined ||
        sources.length + moved.length > 0 ||
        override !== null ||
        JSON.stringify(protection) !== JSON.stringify(former),
      importPlan: {
        sources,
        options: ofVolumes,
        project,
        copiedPaths: Object.fromEntries(copied),
        recreate: false,
        ...(override && {
          override: {
            file: overrideFile(definition, override.path, text),
            isRead: override.isReadByItself || request.hasExtraFile,
          },
        }),
      },
    };
  }

  /** @throws `invalid_argument`; `not_found` or `unavailable` if the pool cannot be used */
  async #optionsOfPool({ options, pool }: ProtectRequest): Promise<Record<string, string>> {
    const { pools, reports } = this.#deps;
    if (pool === undefined) return {};
    if (!poolPattern.test(pool) || (options['pool'] ?? pool) !== pool)
      throw new AppError(
        'invalid_argument',
        `invalid pool ${quote(pool)}: name one of "docker openebs pool ls", and only once`,
      );
    await pools.of(pool).disk();
    if (pools.of(pool).hasHost) return {};
    return Object.fromEntries(
      reports.extensions.flatMap((one) => Object.entries(one.optionsInSharedPool ?? {})),
    );
  }

  #volumesOutside(pool: string | undefined, places: readonly Place[]): string[] {
    const own = places.filter(({ isLeftOut, kind }) => kind === 'volume' && !isLeftOut);
    const volumes = own.flatMap(({ source }) => this.#deps.records.readableVolume(source) ?? []);
    return volumes
      .filter((one) => pool !== undefined && activeReplica(one).pool !== pool)
      .map(({ name }) => name);
  }

  #rejectStrayCopy(project: string, { places, state }: Project): void {
    const { node, records, reports } = this.#deps;
    const owner = reports.ownerOf({
      ...state,
      name: project,
      node,
      hasContainers: true,
      places: [...places],
    });
    if (owner === undefined) return;
    throw new AppError(
      'conflict',
      `project ${project} and its volumes are on host ${records.nodeName(owner.node)}: run the command there`,
    );
  }

  /** @throws `invalid_argument` */
  #splitOptions(
    options: ProtectRequest['options'],
  ): Record<'ofProject' | 'ofVolumes', Record<string, string>> {
    const readers = new Map([
      ['snapshots', readSnapshotSchedule],
      ...this.#deps.reports.extensions.flatMap((extension) => Object.entries(extension.options)),
    ]);
    const [ofProject, ofVolumes]: [Record<string, string>, Record<string, string>] = [{}, {}];
    for (const [name, text] of Object.entries(options)) {
      const read = readers.get(name);
      if (read) ofProject[name] = read(text);
      else ofVolumes[name] = text;
    }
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
    const { defaults, pools, snapshots } = this.#deps;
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
      real.set(one, await this.#deps.disk.realPathOf(ctx, one).catch(() => one));
    return real;
  }

  async #sourcesOf(
    ctx: Ctx,
    { deployment, project }: Definition,
    choices: readonly Choice[],
  ): Promise<Source[]> {
    const { engine, records } = this.#deps;
    const all = await engine.list(ctx, 'volumes');
    const taken = new Set([...all.map(({ Name }) => Name), ...records.volumes().map(({ name }) => name)]);
    const sources: Source[] = [];
    for (const { place } of choices.filter(({ reason }) => reason === null)) {
      const { key, kind, mounts, source } = place;
      const volume = all.find(({ Name }) => Name === source);
      if (kind === 'local volume' && volume === undefined)
        throw new AppError('conflict', `volume ${source} was removed meanwhile: repeat the command`);
      const name = volume && key === source ? source : volumeNameOf(project, place, taken);
      taken.add(name);
      const conversion = (from: Conversion['from']) =>
        withDeclarations({ volume: name, from, source, mounts }, deployment.contents?.mounts);
      if (volume === undefined) {
        const isFree = (await this.#deps.directoriesOf(project).inspect(ctx, `${source}${FORMER}`)) === null;
        const renamedTo = isFree
          ? `${source}${FORMER}`
          : nameByTime(new Date(), new Set(), `${source}${FORMER}-`);
        sources.push({ name, directory: source, renamedTo, conversion: conversion('directory') });
      } else if (key !== source)
        sources.push({ name, directory: volume.Mountpoint, conversion: conversion('anonymous volume') });
      else {
        const isOfProject = labelsOf(volume)[PROJECT_LABEL] === project;
        const composeKey = isOfProject ? asText(labelsOf(volume)[COMPOSE_KEY_LABEL]) : '';
        sources.push({
          ...localSource(volume, all),
          conversion: { ...conversion('local volume'), ...(composeKey !== '' && { composeKey }) },
        });
      }
    }
    return sources;
  }
}

const NOTHING: Omit<ProtectionPlan, 'running'> = {
  places: [],
  recreated: [],
  moved: [],
  override: null,
  protection: { since: '', options: {}, kept: [], excluded: [], conversions: [] },
  facts: [],
  isNew: false,
};

function readSnapshotSchedule(text: string): string {
  const schedule = normalizeSchedule(text);
  if (schedule !== null) return schedule || 'none';
  throw new AppError('invalid_argument', `invalid option snapshots ${quote(text)}: use ${scheduleSyntax}`);
}
