/**
 * The contract of project snapshots for commands. A project lives on one host, so each method is about this
 * host only.
 */
import type { Parent } from '../../cluster/state/operation-record.js';
import type { Ctx } from '../../context.js';
import type { SnapshotCost } from '../../dataplane/pools/snapshots.js';
import type { SavedFile } from '../../dataplane/user-files/shapes.js';
import type { ComposeSource } from '../../docker/compose-source.js';
import type { SavedImage } from '../../docker/saved-container.js';
import type { Startup } from '../../docker/startup.js';
import type { Deployment } from './model/deployment.js';
import type { Manifest } from './model/manifest.js';
import type { Update } from './model/update.js';
import type { RollbackChoice } from './rollback/command.js';
import type { Finding } from '../../lib/finding.js';

/**
 * Takes, lists and removes project snapshots. A change waits briefly for an earlier one of the same
 * project, and then throws `conflict`. Each method throws `invalid_argument` for a wrong name.
 */
export interface ProjectRequests {
  readonly rollbacks: RollbackRequests;
  /** The snapshots that users rely on but that are unusable, or soon will be. */
  readonly problems: { all(ctx: Ctx): Promise<Finding[]> };
  /** Lists the projects that have containers or snapshots. */
  names(ctx: Ctx): Promise<string[]>;
  /**
   * Lists the snapshots of a project, and checks whether each can be used. Null if `names` does not have it.
   */
  list(ctx: Ctx, project: string): Promise<ListedProject | null>;
  /** Describes a project, also one that does not exist. */
  describe(ctx: Ctx, project: string): Promise<ProjectView>;
  /** Returns what a snapshot of its volumes costs now. */
  estimate(ctx: Ctx, project: string): Promise<SnapshotCost>;
  /**
   * Begins a snapshot.
   * @throws `not_found` if this host has nothing of the project
   */
  snapshot(ctx: Ctx, request: ProjectSnapshotRequest): Promise<BegunSnapshot>;
  /**
   * Removes a snapshot for good.
   * @throws `not_found`
   */
  remove(ctx: Ctx, project: string, snapshot: string): Promise<void>;
}

/** Rolls projects back, under the same rules as `ProjectRequests`. */
export interface RollbackRequests {
  /** Returns the name of the default snapshot for a rollback of the data alone. Null if none has data. */
  newestData(ctx: Ctx, project: string): Promise<string | null>;
  /**
   * Says what a rollback would do. Changes nothing.
   * @throws `not_found`; `conflict` if something that it needs is missing
   */
  plan(ctx: Ctx, request: ProjectRollbackRequest): Promise<RollbackPlan>;
  /**
   * Begins a rollback. Returns the same rollback if it is running.
   * @throws as `plan`
   */
  begin(ctx: Ctx, request: ProjectRollbackRequest): Promise<BegunRollback>;
  /** Says whether these containers, which a rollback has started, have come up. It does not wait. */
  checkStartup(ctx: Ctx, containers: readonly string[]): Promise<Startup>;
}

/** A project on this host. It has no secrets. */
export interface ProjectView {
  readonly name: string;
  /** The names of its containers. */
  readonly containers: readonly string[];
  /** From its containers; without any, from the last deployment. */
  readonly source: ComposeSource;
  /** The ID of the node that has these paths. */
  readonly home: string;
  /** The paths that its containers mount read-only. */
  readonly mounted: readonly string[];
  /** Equal for containers with the same names, images and configurations. */
  readonly version: string;
  /** The oldest is first. */
  readonly snapshots: readonly ProjectSnapshotView[];
  /** The names of snapshots whose manifest cannot be read. */
  readonly damaged: readonly string[];
  /** The snapshot of an update is not among `snapshots` yet. */
  readonly isSavingUpdate: boolean;
}

/** A project snapshot. It has no secrets. */
export interface ProjectSnapshotView
  extends SnapshotSummary, Pick<Manifest, 'sequence' | 'notes' | 'notesOnPlaces' | 'rollback'> {
  readonly volumes: readonly string[];
  readonly images: readonly string[];
  /** As in `ProjectView`. */
  readonly version: string;
  /** The places to which its containers write, and that keep their newer data in a rollback. */
  readonly leftBehind: readonly string[];
  /** The small directories and single files to which its containers write, and that it has as files. */
  readonly directories: readonly string[];
  /** The paths of the host that its containers mount. */
  readonly boundPaths: readonly string[];
  /** What a rollback may write or delete. */
  readonly files: readonly FileView[];
}

/** A file of a snapshot, without its content. */
export interface FileView extends Pick<SavedFile, 'path' | 'realPath'> {
  /** Its real path is not in the directory of the project. */
  readonly isOutside: boolean;
  /** It did not exist, so a rollback deletes it. */
  readonly isAbsent?: boolean;
}

/** Whether a rollback to a snapshot would find all that it needs. */
export interface Usability {
  /** `unknown`: the host or the pool of a volume does not answer. */
  readonly usable: 'yes' | 'no' | 'unknown';
  /** What is missing, each with its remedy if there is one. */
  readonly blockers: readonly string[];
  /** What will be missing soon, would be skipped, or could not be checked. */
  readonly warnings: readonly string[];
  /** The snapshots that still exist, as `VOLUME@NAME`, of the volumes that still have their names. */
  readonly intactParts: readonly string[];
  /** The digests of the removed images that a pull can bring back. */
  readonly pullable: readonly string[];
}

export interface ListedProject extends ProjectView {
  readonly snapshots: readonly ListedSnapshot[];
}

export interface ListedSnapshot extends ProjectSnapshotView, Usability {
  /** Empty: it has expired. */
  readonly whyKept: readonly string[];
}

export interface ProjectSnapshotRequest {
  readonly project: string;
  readonly name?: string | undefined;
  /** The files as they are now. Without it, the snapshot has those of the stored definition. */
  readonly onDisk?: Deployment | undefined;
  /** Only for a schedule. */
  readonly periods?: readonly string[] | undefined;
  /** An operation that takes the snapshot as its child. */
  readonly parent?: Parent | undefined;
  readonly maxHoldMs?: number | undefined;
}

/** A snapshot whose operation runs. */
export interface BegunSnapshot {
  readonly operation: string;
  readonly snapshot: ProjectSnapshotView;
}

/** Where a rollback may write files. */
export interface FileConsent {
  /** The ID of the node that has the files. Without it, that of the project. */
  readonly home?: string | undefined;
  /** The real paths that the plan has shown. Outside of the project's directory, no other file changes. */
  readonly agreedPaths?: readonly string[] | undefined;
}

export interface ProjectRollbackRequest extends RollbackChoice, FileConsent {
  /** The files as they are now, with all those of the snapshot. */
  readonly onDisk: Deployment;
}

/** What a rollback would do. It has no secrets. */
export interface RollbackPlan {
  readonly project: string;
  readonly snapshot: SnapshotSummary;
  readonly keepData: boolean;
  readonly dataOnly: boolean;
  /** The same rollback, if an earlier command has begun it. */
  readonly running: BegunRollback | null;
  /** The snapshots of the updates that it undoes, the oldest first. */
  readonly updates: readonly SnapshotSummary[];
  /** Those whose containers get another image or configuration. */
  readonly services: readonly ServiceChange[];
  /** The containers that run afterwards. */
  readonly started: readonly string[];
  readonly files: readonly FileChange[];
  /** The volumes whose newer data is set aside. */
  readonly volumes: readonly string[];
  /** The small directories and single files whose newer data is set aside. */
  readonly directories: readonly string[];
  /** The places that keep their newer data. */
  readonly unchanged: readonly string[];
  /** A sentence for each small directory of the snapshot that it must leave as it is. */
  readonly refusals: readonly string[];
  /** A sentence for each other consequence that the user may not expect. */
  readonly warnings: readonly string[];
}

export interface SnapshotSummary extends Pick<Manifest, 'name' | 'kind' | 'createdAt'> {
  readonly update?: UpdateSummary | undefined;
}

export interface UpdateSummary extends Pick<Update, 'services' | 'isLate' | 'failure'> {
  /** How many updates share the snapshot. Missing if it is one. */
  readonly count?: number | undefined;
}

/** The image of a service before and after a rollback. Null: it has no container. */
export interface ServiceChange {
  readonly service: string;
  readonly now: SavedImage | null;
  readonly after: SavedImage | null;
  /** It runs now, but did not at the time of the snapshot. */
  readonly stops?: boolean;
}

export interface FileChange extends FileView {
  readonly action: 'write' | 'delete';
}

/** A newer volume that a rollback has renamed, because a volume of the snapshot needs its name. */
export interface SetAsideVolume {
  readonly name: string;
  readonly newName: string;
}

/** A rollback whose operation runs. It has no secrets. */
export interface BegunRollback {
  readonly operation: string;
  /** What the plugin has done before it began the operation. */
  readonly preparations: readonly string[];
  /** The volumes that get the data of the snapshot. */
  readonly volumes: readonly string[];
  /**
   * The volumes that keep their data: a failed rollback has consumed their snapshot, or an earlier one had no
   * space to take it.
   */
  readonly unchangedVolumes: readonly string[];
  /** The volumes of the snapshot that no longer exist. No container had them then. */
  readonly skippedVolumes: readonly string[];
  readonly setAside: readonly SetAsideVolume[];
  /** The snapshot with the newer state. */
  readonly keptAs: string;
  /**
   * After a failed attempt: the snapshot of the state before that attempt. `keptAs` then has the state after
   * it.
   */
  readonly firstKeptAs?: string | undefined;
  /** The paths of the files that it writes or deletes. */
  readonly changedFiles: readonly string[];
  /** The containers that it starts. */
  readonly started: readonly string[];
  /** The services of these files that had no container at the time of the snapshot. */
  readonly missingServices: readonly string[];
}

/** Moves projects between hosts. Unlike `ProjectRequests`, it works for the projects of all hosts. */
export interface ProjectMoveRequests {
  /**
   * Begins the move of a project, or returns the one to that host that runs already. It has stopped nothing
   * if it throws.
   * @throws `not_found`; `conflict` with all blockers; `invalid_argument` if CLUSTER_API is off on one of
   *   the two hosts
   */
  begin(ctx: Ctx, request: ProjectMoveRequest): Promise<BegunMove>;
}

export interface ProjectMoveRequest {
  readonly project: string;
  /** The ID of the new host. */
  readonly node: string;
  /** Accepts that local volumes and directories stay behind. */
  readonly force: boolean;
  /** Only checks the move, and returns its notes. */
  readonly isPreview?: boolean | undefined;
  /** The files as they are now. Without it, the plugin reads them, and cannot ask Compose. */
  readonly onDisk?: Deployment | undefined;
}

/** The answer to a `ProjectMoveRequest`. */
export interface BegunMove {
  /** Null for a preview, and if the project is on that host already. */
  readonly operation: string | null;
  /** It is on that host already. */
  readonly isThere?: boolean | undefined;
  /** What is copied, and what will be different there. */
  readonly notes: readonly string[];
}
