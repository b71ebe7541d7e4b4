/** The interface through which later services work on projects. build.ts names the code of each method. */
import type { Ctx } from '../../context.js';
import type { SavedContainer } from '../../docker/saved-container.js';
import type { Container } from '../../docker/shapes.js';
import type { ProjectExtension } from './extension.js';
import type { ProjectRecord } from './hosts/records.js';
import type { Definition, ProjectObjects } from './model/definition.js';
import type { Manifest } from './model/manifest.js';
import type { Project } from './model/project.js';
import type { ProjectState } from './model/state.js';
import type { Needs } from './preflight/needs.js';
import type { ProjectNeeds } from './preflight/preflight.js';
import type { PreflightResult } from './preflight/result.js';
import type { BegunSnapshot, ProjectSnapshotRequest } from './project-requests.js';
import type { Neighbour } from './rollback/neighbours.js';
import type { ComposeFiles } from './sending/compose-files.js';
import type { Shipment } from './sending/shipment.js';
import type { SnapshotContents } from './snapshots/reading.js';
import type { InspectOptions } from './tracker.js';
import type { ProjectVolumes } from './observed-volumes.js';

export interface InspectRequest extends InspectOptions {
  /** Also reads the secrets and configs that Compose has copied into its containers. */
  readonly withSecrets?: boolean;
}

/** Unless a method says otherwise, it acts on this host. A definition contains secrets. */
export interface Projects {
  // List. These answer from memory.
  /** The records of all hosts. Any host can write them, so they are no reason to act. */
  known(): readonly ProjectRecord[];
  /** Like `known`, without stray copies. */
  owners(): ProjectRecord[];
  /** Those that root has protected on this host. All that acts by a schedule asks here. */
  protectedHere(): ProjectRecord[];

  // Define.
  /** Brings the definition and the places up to date. Null if this host does not follow the project. */
  inspect(ctx: Ctx, name: string, options?: InspectRequest): Promise<Project | null>;
  /**
   * Returns what the engine has now. It reads no file, so it works for any project.
   * @param members its containers, if the caller has them. All volumes that they mount then count as its own
   */
  observe(ctx: Ctx, name: string, members?: readonly Container[]): Promise<ProjectObjects>;
  /** Like `observe`, but quicker. */
  observeVolumes(ctx: Ctx, name: string): Promise<ProjectVolumes>;
  /** Returns the containers outside of the project, and the services of other projects that are down. */
  neighboursOf(ctx: Ctx, name: string): Promise<Neighbour[]>;
  /** Null if this host does not follow the project. */
  findState(name: string): Promise<ProjectState | null>;
  /** The host follows the project from then on, also if it has no containers yet. */
  changeState(ctx: Ctx, name: string, change: (now: ProjectState) => ProjectState): Promise<void>;
  /** True while an operation may have stopped its containers, and will start the same ones again. */
  isInterrupted(ctx: Ctx, name: string, objects: ProjectObjects): Promise<boolean>;

  // Check a host, and send. Those that pack throw `conflict` if a path is not where root has agreed to.
  /** Packs the files that Compose reads. */
  packFiles(ctx: Ctx, name: string, containers: readonly SavedContainer[]): Promise<ComposeFiles>;
  /** Finds what the project needs of another host, and packs the small files that it mounts. */
  readNeeds(ctx: Ctx, name: string, objects: ProjectObjects, compose: ComposeFiles): Promise<ProjectNeeds>;
  /** Compares this host with the needs that another one has read, or with `needsOfBackup`. */
  checkHost(ctx: Ctx, needs: Needs): Promise<PreflightResult>;
  /** Gives another host the images, and returns the definition that `create` takes there. */
  send(ctx: Ctx, shipment: Shipment): Promise<Definition>;

  // Run. Each of these can be repeated.
  /** Creates what is missing, also external networks, and leaves the containers stopped. */
  create(ctx: Ctx, definition: Definition): Promise<void>;
  /**
   * Keeps these volumes mounted during the work. Skips those that do not exist.
   * @throws `unavailable` if one cannot be mounted
   */
  withVolumes(ctx: Ctx, volumes: readonly string[], work: () => Promise<void>): Promise<void>;
  /**
   * Starts the containers that have `wasRunning`.
   * @throws `unavailable` if a volume cannot be mounted
   */
  start(ctx: Ctx, containers: readonly SavedContainer[]): Promise<void>;
  /** Also unmounts its volumes from their paths. */
  stop(ctx: Ctx, name: string, containers: readonly SavedContainer[]): Promise<void>;
  /** Removes stopped containers with the project's own networks and paths. Its volumes stay. */
  remove(ctx: Ctx, name: string, containers: SavedContainer[]): Promise<void>;
  /** Completes a failover from this node: takes over the project's protection, and tells the user's URLs. */
  adopt(ctx: Ctx, name: string, from: string): Promise<void>;

  /** Returns its complete snapshots, the oldest first. */
  listSnapshots(name: string): Promise<Manifest[]>;
  /** Begins an operation. No service can begin a rollback: only a user can. */
  snapshot(ctx: Ctx, request: ProjectSnapshotRequest): Promise<BegunSnapshot>;
  /** @throws `not_found` */
  readSnapshot(ctx: Ctx, name: string, snapshot: string): Promise<SnapshotContents>;

  /** Returns the operation of this host that is replacing the containers of the project, if any. */
  changeOf(ctx: Ctx, name: string): Promise<'move' | 'rollback' | null>;
  /**
   * Keeps a lost host from going on with such a change when it returns: the project has newer data then.
   * @returns the nodes to which it was moving the project
   */
  cancelChanges(ctx: Ctx, name: string, node: string): Promise<string[]>;
  /** @throws `conflict` if an operation that changes the project does not end soon */
  withLock<Result>(ctx: Ctx, name: string, change: () => Promise<Result>): Promise<Result>;

  /** Call it while the service starts. */
  extend(extension: ProjectExtension): void;
}
