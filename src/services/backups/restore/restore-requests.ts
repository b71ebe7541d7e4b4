/** What the command `backup restore` and the plugin tell each other. */
import { z } from 'zod';
import type { Deployment } from '../../projects/front.js';
import type { SavedNetwork } from '../../../docker/saved-container.js';
import { type Backup, backupShape, type SavedPlace } from '../format.js';
import type { PublishedImage } from './images.js';

export const restoreRequestShape = z.strictObject({
  repository: z.string().optional(),
  /** The repository is one of several that `--all` reads, so it yields to newer backups elsewhere. */
  isOneOfAll: z.literal(true).optional(),
  /** Without a volume and a project, the user wants everything. */
  volume: z.string().optional(),
  project: z.string().optional(),
  /** Ignores later backups. Milliseconds since 1970. */
  atMs: z.number().min(0).max(8e15).optional(),
  /** Beginnings of IDs. Each chooses its backup, and those that were made together with it. */
  ids: z.array(z.string().min(1)).readonly(),
  /** Only these files and directories of the volume. Empty: all. */
  paths: z.array(z.string()).readonly(),
  /** The name of a new volume that gets the files. */
  as: z.string().optional(),
  /** A directory of this host that gets the files, in place of a volume. */
  directory: z.string().startsWith('/').optional(),
  /** The host and the pool of new volumes. */
  node: z.string().optional(),
  pool: z.string().optional(),
  /** The size of a new volume, as for the option `size`. By default, the former one. */
  size: z.string().optional(),
  /** Stops the containers that use the volume, and starts them again afterwards. */
  restart: z.boolean(),
});
export type RestoreRequest = z.infer<typeof restoreRequestShape>;

export const plannedRestoreShape = z.strictObject({
  backup: backupShape,
  /** The name of a volume, or the path of a directory. */
  target: z.string(),
  /** create: a new volume. replace: files of an existing one. extract: into a directory. */
  action: z.enum(['create', 'replace', 'extract']),
  /** With `create`: a volume of this name was lost with this removed host. The restore removes it first. */
  lostWith: z.string().optional(),
  /** The ID of the operation that does it already. */
  running: z.string().optional(),
});
/** What will happen with one backup. */
export type PlannedRestore = z.infer<typeof plannedRestoreShape>;

export interface RestorePlan {
  /** Name of the repository. */
  readonly repository: string;
  readonly restores: readonly PlannedRestore[];
  /** The volumes that `--all` leaves alone, because they are restored already. */
  readonly present: readonly string[];
  /** The backups of the files of projects. */
  readonly projects: readonly Backup[];
  /** The backups of their directories and local volumes. The command chooses those that a project needs. */
  readonly directories: readonly Backup[];
  /** With `isOneOfAll`: the repositories that have what it leaves out. */
  readonly otherRepositories?: readonly string[];
  readonly notes: readonly string[];
  /** What it leaves out although the user has asked for it, and why. */
  readonly problems: readonly string[];
}

export const beginRequestShape = z.strictObject({
  request: restoreRequestShape,
  planned: plannedRestoreShape,
  /** The operations with the same value download one after the other. */
  queue: z.string().max(64),
});
/** Asks for the operation that restores one backup of a plan. */
export type BeginRequest = z.infer<typeof beginRequestShape>;

/** An operation that restores. */
export interface BegunRestore {
  readonly operation: string;
  readonly notes: readonly string[];
}

/** The files of a project as its backup has them. Their paths are untrusted. */
export interface RestoredProject extends Pick<Deployment, 'source' | 'files'> {
  readonly name: string;
  /** The profiles of the services that had containers. */
  readonly profiles?: readonly string[];
  /** The directories of this host in which containers can make links. */
  readonly writablePaths?: readonly string[];
}

export const placeholderShape = z.strictObject({
  name: z.string(),
  service: z.string(),
  /** Which replica of the service it stands for. */
  number: z.string(),
  mounts: z
    .array(z.strictObject({ volume: z.string(), target: z.string(), isReadOnly: z.boolean() }))
    .readonly(),
});
/** A container of a backup, with those of its volumes that no Compose file names. */
export type Placeholder = z.infer<typeof placeholderShape>;

/** A volume that belongs at a path of this host. */
export interface ListedPath {
  readonly volume: string;
  readonly path: string;
  /** False if that volume was removed, or replaced by a new one. */
  readonly isCurrent: boolean;
}

/** The files of a project, with what the user should know before starting it. */
export interface ProjectBackup extends RestoredProject {
  /** Docker's names of the volumes in its files. */
  readonly volumes: readonly string[];
  readonly places: readonly SavedPlace[];
  readonly images: readonly PublishedImage[];
  readonly placeholders: readonly Placeholder[];
  /** The networks that Compose does not create. */
  readonly externalNetworks: readonly Pick<SavedNetwork, 'name' | 'spec'>[];
  /** What the backup lacks, although the project needs it. */
  readonly gaps: readonly string[];
  /** Those of all projects of this host. */
  readonly listedPaths?: readonly ListedPath[];
  /** What keeps it from running on this host. */
  readonly warnings?: readonly string[];
  readonly notes: readonly string[];
}

/** Names the backup of a project's files. */
export interface ProjectFilesRequest {
  readonly repository: string;
  readonly backup: Backup;
}
