/**
 * Follows the projects of this host that have an openebs volume, or that root has named in a command. It
 * captures their definitions after each `compose up`, and publishes their places.
 *
 * INVARIANTS
 * - It reads no file of any other project, because any host can ask for the backup of a project.
 * - The protection of a project follows its volumes to another host, if that has CLUSTER_API=on. Otherwise
 *   no record gives a project a protection, or changes it.
 * - While no container is created or removed, it reads no file, and does not ask the engine.
 */
import { randomBytes } from 'node:crypto';
import { isDeepStrictEqual } from 'node:util';
import type { Ctx } from '../../context.js';
import { projectFilter } from '../../docker/client.js';
import { PROJECT_LABEL } from '../../docker/container-labels.js';
import type { StreamItem } from '../../docker/docker-event.js';
import { KeyedMutex } from '../../lib/keyed-mutex.js';
import { WorkQueue } from '../../lib/work-queue.js';
import type { Core } from '../core.js';
import type { Definitions } from './definition/definitions.js';
import {
  copiesOf,
  mountsVolume,
  newestOf,
  ownerOf,
  type ProjectRecord,
  type ProjectRecords,
  type ProjectSummary,
  volumesOf,
} from './hosts/records.js';
import { findMissing, lossesOfFiles, watchedFilesOf } from './losses/files.js';
import { reviewLosses } from './losses/review.js';
import { type Definition, ownVolumeNames } from './model/definition.js';
import { isProjectName } from './model/name.js';
import { observeProjectVolumes } from './observed-volumes.js';
import { PathWatch } from './path-watch.js';
import { findUnmountedLogs } from './places/database-logs.js';
import { findUserDisks } from './places/disks.js';
import { isBackedUpInPlace } from './places/place.js';
import { placesOf, type ServiceLabels } from './places/places.js';
import type { Scan, Scanner } from './places/scan.js';
import { readServiceLabels } from './places/service-labels.js';
import { copySmallDirectories } from './places/small-directories.js';
import { measureOwnDirectories } from './places/measurement.js';
import { afterReturnTo } from './snapshots/history.js';
import { inDirectory, type PathChange, type ProjectState, projectStateShape } from './model/state.js';
import type { Place } from './model/place.js';
import type { Project } from './model/project.js';
import type { ProjectStore } from './store.js';

export interface TrackerDeps extends Core {
  readonly definitions: Definitions;
  readonly projectRecords: ProjectRecords;
  readonly store: ProjectStore;
  readonly scan: Scanner;
}

export interface InspectOptions {
  /** Root on this host has named the project, so it counts even without an openebs volume. */
  readonly isNamed?: boolean;
  /**
   * With `isNamed`: the host does not follow the project from now on, so other hosts cannot have it backed
   * up.
   */
  readonly isPreview?: boolean;
  /** Also looks into its directories and local volumes, in a job. */
  readonly scans?: boolean;
  /** Returns it with its files as they are now, and the places that follow from these. */
  readonly readsFiles?: boolean;
  /** Changes that root has seen, and accepts. They count only if these are still all changes. */
  readonly accepted?: readonly PathChange[];
}

/** The key that asks for a search among all containers. No project has this name. */
const ALL = '*';
/** Compose creates the containers of a project within a moment. */
const DEBOUNCE_MS = 1500;
/** A container can make many links with long targets, and all projects of a host share one record. */
const MAX_RECORDED_CHANGES = 5;

export class ProjectTracker {
  readonly #deps: TrackerDeps;
  readonly #queue: WorkQueue;
  readonly #paths: PathWatch;
  readonly #locks = new KeyedMutex();
  /** By project: the record that this process has written last. */
  readonly #published = new Map<string, string>();
  /** By project: what its state file has. Schedules ask each minute, and read only memory. */
  readonly #states = new Map<string, ProjectState>();
  readonly #listeners: ((project: string) => void)[] = [];
  readonly #inspectionListeners: ((name: string, project: Project | null) => void)[] = [];

  constructor(life: Ctx, deps: TrackerDeps) {
    this.#deps = deps;
    this.#paths = new PathWatch(deps);
    this.#queue = new WorkQueue(life, {
      what: 'read the definition of a project',
      run: (key) => (key === ALL ? this.#addAll(life) : this.inspect(life, key)).then(() => null),
      concurrency: 1,
      slotMs: 60_000,
      debounceMs: DEBOUNCE_MS,
    });
    this.#queue.add(ALL);
    deps.definitions.onUnparsedEdits((project) => {
      this.#queue.add(project);
    });
  }

  onEvent(item: StreamItem): void {
    if (item.kind === 'dropout' && item.dropout.reason !== 'renewed') this.#queue.add(ALL);
    if (item.kind !== 'event' || item.event.type !== 'container') return;
    const { action, attributes } = item.event;
    const project = attributes[PROJECT_LABEL] ?? '';
    if (['create', 'destroy'].includes(action) && isProjectName(project)) this.#queue.add(project);
  }

  /** Calls the listener when this host has changed or withdrawn the record of a project. */
  onRecord(listener: (project: string) => void): void {
    this.#listeners.push(listener);
  }

  /** Calls the listener with the result of each inspection. */
  onInspection(listener: (name: string, project: Project | null) => void): void {
    this.#inspectionListeners.push(listener);
  }

  /** Inspects a project soon, although none of its containers has changed. */
  lookAgain(project: string): void {
    this.#queue.add(project);
  }

  /** Looks again at the projects whose record is lost, or that another host has too. */
  check(): void {
    const { node, projectRecords } = this.#deps;
    const all = projectRecords.known();
    const own = all.filter((record) => record.node === node);
    for (const name of this.#published.keys())
      if (!own.some((one) => one.name === name)) this.#queue.add(name);
    for (const record of own)
      if (this.#hasLeft(record) || this.#predecessorOf(record) || this.#hasLostVolume(record))
        this.#queue.add(record.name);
  }

  /** Inspects the projects with a path that leads elsewhere, or is gone. Docker has no event for that. */
  async checkPaths(): Promise<void> {
    for (const project of this.#paths.projects())
      if (await this.#paths.hasChanged(project)) this.#queue.add(project);
  }

  /** True if the last inspection has found no changed path, and nothing has happened since. */
  async hasSamePaths(project: string): Promise<boolean> {
    if (this.#queue.has(project) || this.#states.get(project)?.changedPaths !== undefined) return false;
    return !(await this.#paths.hasChanged(project));
  }

  /**
   * Returns the protected projects of this host, without stray copies. Any host can write a record, so their
   * protection comes from the files of this host. All that acts by itself for a project asks here.
   */
  protectedProjects(): ProjectRecord[] {
    const { node, projectRecords, records } = this.#deps;
    const all = projectRecords.known();
    return all
      .filter((record) => record.node === node && ownerOf(records, record, all) === undefined)
      .flatMap((record) => {
        const state = this.#states.get(record.name);
        return state?.protection ? { ...record, ...summaryOf(record.name, state, record.places) } : [];
      });
  }

  /** Captures and publishes a project. Returns null if this host does not follow it. */
  inspect(ctx: Ctx, project: string, options: InspectOptions = {}): Promise<Project | null> {
    return this.#locks.run(project, ctx.signal, async () => {
      await this.#deps.pauses.awaitAllUrgent();
      const found = await this.#inspect(ctx, project, options);
      for (const listener of this.#inspectionListeners) listener(project, found);
      return found;
    });
  }

  /** Changes the state of a project, also of one that has no containers yet, and publishes it. */
  async change(ctx: Ctx, project: string, change: (now: ProjectState) => ProjectState): Promise<void> {
    await this.#locks.run(project, ctx.signal, async () => {
      await this.#saveState(project, change((await this.#readState(project)) ?? newState()));
    });
    // The queue retries, so shared state that is unavailable does not fail the change.
    await this.inspect(ctx, project).catch(() => {
      this.#queue.add(project);
    });
  }

  /** Notes which directories the newest snapshot has as files, if this host follows the project. */
  async noteSmallDirectories(ctx: Ctx, project: string, smallDirectories: string[]): Promise<void> {
    const state = await this.#deps.store.findState(project);
    if (state && !isDeepStrictEqual(state.smallDirectories ?? [], smallDirectories))
      await this.change(ctx, project, (now) => ({ ...now, smallDirectories }));
  }

  /** Notes that a project has returned to its state of that time, if this host follows it. */
  async noteRollback(ctx: Ctx, project: string, time: string): Promise<void> {
    if ((await this.#deps.store.findState(project)) === null) return;
    await this.change(ctx, project, (now) => ({
      ...now,
      rolledBack: afterReturnTo(time, now.rolledBack ?? [], new Date()),
    }));
  }

  /**
   * Takes over the protection of a project without volumes that has come from this node. A project with
   * volumes needs no such call, because these show where it has come from.
   */
  async adopt(ctx: Ctx, project: string, from: string): Promise<void> {
    const { engine, projectRecords, config } = this.#deps;
    const former = projectRecords.known().find(({ name, node }) => node === from && name === project);
    if (!config.clusterApi || former?.protection === undefined || mountsVolume(former)) return;
    if ((await engine.labeledContainers(ctx, project)).length === 0) return;
    // The sender repeats its call after a crash, and the user may have changed the protection here since.
    const isAdopted = (now: ProjectState) =>
      now.id === former.id &&
      (now.generation ?? 0) > (former.generation ?? 0) &&
      (now.protection?.since ?? '') >= (former.protection?.since ?? '');
    await this.change(ctx, project, (now) => (isAdopted(now) ? now : succeeding(former, now)));
  }

  /**
   * Keeps a project on this host after a move has failed. Its target may have adopted it already, with the
   * next generation.
   */
  async reclaim(ctx: Ctx, project: string): Promise<void> {
    if ((await this.#deps.store.findState(project))?.protection === undefined) return;
    await this.change(ctx, project, (now) => ({ ...now, generation: (now.generation ?? 0) + 2 }));
  }

  /** Returns the places of a definition, without a change of anything. */
  async placesOf(ctx: Ctx, definition: Omit<Definition, 'networks'>, state?: ProjectState): Promise<Place[]> {
    const {
      databases = {},
      ownDirectories,
      protection,
      smallDirectories,
      unmountedLogs,
    } = state ?? (await this.#deps.store.findState(definition.project)) ?? {};
    const labels = new Map<string, ServiceLabels>();
    for (const container of definition.containers)
      labels.set(container.service, await readServiceLabels(ctx, this.#deps.engine, container));
    const hasPaths = definition.volumes.some(({ path }) => path !== undefined);
    const mountpoints = hasPaths ? await findUserDisks(this.#deps) : [];
    return placesOf({
      definition,
      databases,
      ownDirectories,
      protection,
      smallDirectories,
      unmountedLogs,
      labels,
      mountpoints,
    });
  }

  async #addAll(ctx: Ctx): Promise<void> {
    const { engine, store, node, projectRecords } = this.#deps;
    const users = (await engine.userContainers(ctx)).filter(({ volumes }) => volumes.length > 0);
    const recorded = projectRecords.known().filter((record) => record.node === node);
    const names = [...users.map(({ project = '' }) => project), ...recorded.map(({ name }) => name)];
    for (const name of [...names, ...(await store.projects())].filter(isProjectName)) this.#queue.add(name);
  }

  async #inspect(ctx: Ctx, name: string, options: InspectOptions): Promise<Project | null> {
    const { definitions, engine, node } = this.#deps;
    const { isNamed = false, isPreview = false } = options;
    if (isNamed) await definitions.rejectIfCopy(name);
    const stored = await this.#readState(name);
    const isFollowed = stored !== null || (isNamed && !isPreview) || (await this.#mountsVolume(ctx, name));
    const definition = isFollowed || isNamed ? await definitions.capture(ctx, name) : null;
    if (definition === null) return this.#withdraw(ctx, name).then(() => null);

    // The project may have changed its host, or its directory.
    let state = stored ?? newState();
    let places = await this.placesOf(ctx, definition, state);
    const hasContainers = (await engine.labeledContainers(ctx, name)).length > 0;
    const record = { ...summaryOf(name, state, places), hasContainers, node };
    if (this.#hasLeft(record)) return this.#forget(ctx, name).then(() => null);
    const predecessor = this.#predecessorOf(record);
    if (predecessor) state = succeeding(predecessor, state);
    const { directory } = definition.deployment.source;
    if (state.protection && directory !== '')
      state = { ...state, protection: inDirectory(state.protection, directory) };

    const scans = new Map<string, Scan>();
    if (options.scans || state.ownDirectories?.of !== directory) {
      const savedProjects = [name, ...this.protectedProjects().map((one) => one.name)];
      const facts = { deployment: definition.deployment, places, savedProjects };
      const ownDirectories = await measureOwnDirectories(
        ctx,
        this.#deps,
        facts,
        options.scans ? scans : undefined,
      );
      state = { ...state, ownDirectories };
      places = await this.placesOf(ctx, definition, state);
    }
    if (options.scans) {
      const unmeasured = places.filter(({ source }) => scans.get(source)?.omitted === undefined);
      for (const [source, scan] of await this.scan(ctx, unmeasured)) scans.set(source, scan);
      const unmountedLogs = await findUnmountedLogs(ctx, engine, definition.containers, scans);
      state = { ...state, databases: databasesOf(scans), unmountedLogs };
    }
    // Also once after a move or a failover. From then on, each snapshot corrects the list.
    if (places.some(({ kind }) => kind === 'directory') && (options.scans || !state.smallDirectories)) {
      const facts = { project: name, deployment: definition.deployment, places, scans };
      const { copies } = await copySmallDirectories(ctx, this.#deps, facts);
      state = { ...state, smallDirectories: copies.map(({ path }) => path) };
    }
    places = await this.placesOf(ctx, definition, state);
    const deployed = { definition, state, places, scans };

    // A change can be in a file that the user has edited, so only a new reading shows its end.
    const files = hasContainers ? watchedFilesOf(deployed, node) : [];
    const missing = await findMissing(this.#deps, name, files);
    const isEdited =
      state.changedPaths !== undefined || state.hasUntrustedEdits === true || missing.length > 0;
    const present = options.readsFiles || isEdited ? await this.#withPresentFiles(ctx, deployed) : null;
    const untrusted = present ? untrustedEditsOf(deployed, present) : [];
    places = [...places, ...untrusted];
    const project = options.readsFiles && present ? present : { ...deployed, places };
    if (!isFollowed) return project;
    state = await this.#paths.compare(deployed, present, options.accepted);
    state = { ...state, hasUntrustedEdits: untrusted.length > 0 ? true : undefined };
    const deleted = present ? lossesOfFiles(deployed, present, missing) : [];
    state = reviewLosses(this.#deps.records, { ...deployed, state }, deleted);
    this.#paths.noteFiles(name, { files, missing });

    if (JSON.stringify(projectStateShape.parse(state)) !== JSON.stringify(stored))
      await this.#saveState(name, state);
    const isInUse = hasContainers || state.protection !== undefined || ownVolumeNames(definition).length > 0;
    if (isInUse) await this.#publish(ctx, { ...summaryOf(name, state, places), hasContainers });
    else await this.#withdraw(ctx, name);
    return { ...project, state };
  }

  async #withPresentFiles(ctx: Ctx, project: Project): Promise<Project> {
    const definition = await this.#deps.definitions.withPresentFiles(ctx, project.definition);
    return { ...project, definition, places: await this.placesOf(ctx, definition, project.state) };
  }

  async #readState(project: string): Promise<ProjectState | null> {
    const state = await this.#deps.store.findState(project);
    if (state) this.#states.set(project, state);
    else this.#states.delete(project);
    return state;
  }

  async #saveState(project: string, state: ProjectState): Promise<void> {
    await this.#deps.store.saveState(project, state);
    this.#states.set(project, state);
  }

  /** Looks into the places that backups read. For the job, Docker would create a missing local volume. */
  async scan(ctx: Ctx, places: readonly Place[]): Promise<ReadonlyMap<string, Scan>> {
    const { config, engine, pauses, scan } = this.#deps;
    await pauses.awaitAllUrgent();
    const local = (await engine.list(ctx, 'volumes', { driver: ['local'] })).map(({ Name }) => Name);
    const isMissing = ({ kind, source }: Place) => kind === 'local volume' && !local.includes(source);
    const separate = places.filter((place) => place.isLeftOut || isBackedUpInPlace(place));
    return scan(
      ctx,
      places.filter((place) => isBackedUpInPlace(place) && !isMissing(place)),
      [...separate.map(({ source }) => source), config.dataDirectory].filter((one) => one !== undefined),
    );
  }

  /** A label of a volume proves nothing: any host can restore a volume with the label of any project. */
  async #mountsVolume(ctx: Ctx, project: string): Promise<boolean> {
    const listed = await this.#deps.engine.list(ctx, 'containers', projectFilter(project));
    if (listed.every((container) => this.#deps.engine.volumesOf(container).length === 0)) return false;
    const { volumes } = await observeProjectVolumes(ctx, this.#deps, project);
    return volumes.some(({ id, isMounted }) => id !== null && isMounted);
  }

  /** True if the project is on another host now, which has its protection. */
  #hasLeft(record: ProjectRecord): boolean {
    const { projectRecords, records, config } = this.#deps;
    const owner = ownerOf(records, record, projectRecords.known());
    const isTakenOver = record.protection === undefined || (config.clusterApi && owner?.id === record.id);
    return !record.hasContainers && owner !== undefined && isTakenOver;
  }

  /**
   * Returns the record of the host from which the project has come, unless this one has its state already.
   */
  #predecessorOf(record: ProjectRecord): ProjectRecord | undefined {
    const { node, projectRecords, records, config } = this.#deps;
    if (!config.clusterApi || record.protection !== undefined) return undefined;
    const all = [...projectRecords.known().filter((one) => one.node !== node), record];
    // A dead host keeps its record through later moves.
    return newestOf(
      copiesOf(record, all).filter(
        (other) => other.protection && other.id !== record.id && ownerOf(records, other, all) === record,
      ),
    );
  }

  /**
   * Docker's event for a removed volume does not name its project, and it has none for a converted directory
   * that a renamed project has inherited.
   */
  #hasLostVolume(record: ProjectRecord): boolean {
    const { pathMounts, records } = this.#deps;
    const isInherited = (name: string) =>
      pathMounts.all().some(({ project, volume }) => volume === name && project !== record.name);
    return (
      records.current && volumesOf(record).some((name) => !records.readableVolume(name) || isInherited(name))
    );
  }

  async #publish(ctx: Ctx, summary: ProjectSummary): Promise<void> {
    // The failures are the part of health/.
    const former = await this.#deps.projectRecords.change(ctx, summary.name, (now) => ({
      ...summary,
      failure: now?.failure,
      failedUpdate: now?.failedUpdate,
    }));
    const text = JSON.stringify(summary);
    // A listener may inspect the project, which must not call it again.
    if (former !== undefined && this.#published.get(summary.name) === text) return;
    this.#published.set(summary.name, text);
    for (const listener of this.#listeners) listener(summary.name);
  }

  async #withdraw(ctx: Ctx, project: string): Promise<void> {
    const { node, projectRecords } = this.#deps;
    this.#paths.forget(project);
    const isRecorded = projectRecords.known().some((one) => one.node === node && one.name === project);
    if (isRecorded || this.#published.has(project))
      await projectRecords.change(ctx, project, () => undefined);
    if (this.#published.delete(project)) for (const listener of this.#listeners) listener(project);
  }

  async #forget(ctx: Ctx, project: string): Promise<void> {
    await this.#deps.store.forget(project);
    this.#states.delete(project);
    await this.#withdraw(ctx, project);
  }
}

/** An edit for which Compose creates no container never reaches the stored definition. */
function untrustedEditsOf(deployed: Project, present: Project): Place[] {
  return present.places
    .filter(({ isLeftOut, kind }) => kind === 'untrusted path' && !isLeftOut)
    .filter(({ key }) => !deployed.places.some((one) => one.key === key))
    .slice(0, MAX_RECORDED_CHANGES);
}

function newState(): ProjectState {
  const id = randomBytes(16).toString('hex');
  return { id, lineage: id, databases: {} };
}

function succeeding(
  { generation = 0, id, lineage, protection, rolledBack, restoredAloneAt }: ProjectRecord,
  own: ProjectState,
): ProjectState {
  return { ...own, id, lineage, protection, rolledBack, restoredAloneAt, generation: generation + 1 };
}

function summaryOf(
  name: string,
  state: ProjectState,
  places: readonly Place[],
): Omit<ProjectSummary, 'hasContainers'> {
  const { acceptedLosses, generation, id, lineage, losses, protection, rolledBack, snapshotSkip } = state;
  const changedPaths = state.changedPaths?.slice(0, MAX_RECORDED_CHANGES);
  const withData = places.filter(({ kind }) => !['definition', 'read-only', 'no data'].includes(kind));
  return {
    name,
    id,
    lineage,
    generation,
    restoredAloneAt: state.restoredAloneAt,
    protection,
    rolledBack,
    snapshotSkip,
    changedPaths,
    losses,
    acceptedLosses,
    places: withData,
  };
}

function databasesOf(scans: ReadonlyMap<string, Scan>): ProjectState['databases'] {
  return Object.fromEntries(
    [...scans].flatMap(([source, { database }]) => (database ? [[source, database]] : [])),
  );
}
