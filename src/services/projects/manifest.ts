/**
 * What a project snapshot keeps besides the snapshots of its volumes. It contains secrets: it never goes into
 * shared state or a log.
 */
import { z } from 'zod';
import { type SavedFile, savedFileShape } from '../../dataplane/user-files/shapes.js';
import {
  type SavedContainer,
  savedContainerShape,
  type SavedImage,
  savedImageShape,
  savedNetworkShape,
} from '../../docker/saved-container.js';
import { volumeSpecShape } from '../../docker/shapes.js';
import { AppError } from '../../errors.js';
import { isWithin } from '../../lib/paths.js';
import { quote } from '../../lib/text.js';

const declaredMount = z.object({
  service: z.string(),
  /** An absolute path; the name of a volume in the file; or empty for an anonymous one. */
  source: z.string(),
  /** As Docker has it. */
  target: z.string(),
  /** In the long syntax, Compose compares targets as they are written. */
  writtenTarget: z.string().optional(),
  isReadOnly: z.boolean(),
});
/** A mount in the user's Compose files. */
export type DeclaredMount = z.infer<typeof declaredMount>;

const unparsedFile = z.object({ path: z.string(), reason: z.string() });
/** A file that exceeds a limit of the parser. The reason is a clause, such as "it is nested too deeply". */
export type UnparsedFile = z.infer<typeof unparsedFile>;

/** Why nothing copies one of `untrustedPaths`. */
export const UNTRUSTED =
  'it is outside of the project, and a container can write to a Compose file or an env file, so it may have named this path';

/** What the reader has found in the files (definition/reader.ts). */
const contents = z.object({
  /** The directory of the project without symbolic links, if its path has any. */
  realDirectory: z.string().optional(),
  /** The paths of all Compose files, also those from `include` and `extends`. */
  composeFiles: z.array(z.string()),
  /** Those among them from `extends`. */
  extendedFiles: z.array(z.string()).optional(),
  services: z.array(z.object({ name: z.string(), profiles: z.array(z.string()) })),
  /** The services that each Compose file has. */
  servicesByFile: z.array(z.object({ path: z.string(), services: z.array(z.string()) })).optional(),
  /** Where Compose copies the secrets and configs that come from no file. */
  copiedPaths: z.array(z.object({ service: z.string(), path: z.string() })).optional(),
  /** Without those that depend on a variable of a shell. */
  mounts: z.array(declaredMount).optional(),
  buildContexts: z.array(z.string()),
  /** The variables that have a value in an env file, or by the place of the project. */
  setVariables: z.array(z.string()).optional(),
  /** The variables that have neither a value in an env file nor a default. */
  unsetVariables: z.array(z.string()),
  /** The files that Compose needs, and that have no copy. */
  lacking: z.array(z.object({ path: z.string(), reason: z.string(), isUntrusted: z.boolean().optional() })),
  /**
   * The files, mounts and build contexts that a container may have chosen (definition/trust.ts). Such a file
   * is lacking, with `isUntrusted`, until root has accepted it.
   */
  untrustedPaths: z.array(z.string()).optional(),
  /** What these files name and declare is missing in the other fields. */
  unparsed: z.array(unparsedFile).optional(),
  /** The paths that no longer exist. Their copies are from an earlier reading. */
  deleted: z.array(z.string()),
  /** The program that runs Compose for the user, such as Portainer. */
  manager: z.object({ name: z.string(), namesFiles: z.boolean() }).optional(),
});

const service = z.object({
  name: z.string(),
  /** What Compose writes into the label `config-hash` of the service's containers. */
  hash: z.string(),
  /** False if the label also depends on the ID of another container, so that it never equals `hash`. */
  hasComparableHash: z.boolean(),
  /** The image reference in the Compose file, such as `postgres:18`. */
  image: z.string(),
  /** True if a plain `compose up` gives it a container: it has no profile, and is not scaled to 0. */
  isDefault: z.boolean(),
  /**
   * Where Compose copies secrets and configs into its containers, because they come from no file that it
   * could mount.
   */
  copiedPaths: z.array(z.string()),
});
/** A service, as Compose understands it from the files. */
export type Service = z.infer<typeof service>;

export const configurationShape = z.object({
  source: z.object({
    directory: z.string(),
    files: z.array(z.string()).readonly(),
    envFiles: z.array(z.string()).readonly(),
  }),
  /** The ID of the node that has these paths, if Compose has used the socket for the whole cluster. */
  home: z.string().optional(),
  files: z.array(savedFileShape),
  contents: contents.optional(),
  /** Null if the command could not ask Compose. */
  services: z.array(service).nullable(),
  /** Docker's names of the volumes in the files. */
  volumes: z.array(z.string()),
});
/**
 * The files of a project at one time, and what they mean. Only the command can ask Compose for the services.
 */
export type Configuration = z.infer<typeof configurationShape>;

/** True if a file is not in the directory of its project, whatever the links in its path say. */
export function isOutside(
  { realPath }: SavedFile,
  { contents, source }: Pick<Configuration, 'contents' | 'source'>,
): boolean {
  return !isWithin(realPath, contents?.realDirectory ?? source.directory);
}

export const deploymentShape = configurationShape.extend({
  images: z.array(savedImageShape),
  /** The variables that only a shell has set when Compose created the containers of a service. */
  shellVariables: z.array(z.object({ service: z.string(), name: z.string() })).optional(),
  /** The files that have changed since this reading, and can no longer be parsed. */
  unparsedEdits: z.array(unparsedFile).optional(),
});
/** A configuration, with the images to which its references resolved at that time. */
export type Deployment = z.infer<typeof deploymentShape>;

/** Returns the files of a project that exceed a limit of the parser, as of the last reading. */
export function unparsedFilesOf({ contents, unparsedEdits = [] }: Deployment): UnparsedFile[] {
  return [...(contents?.unparsed ?? []), ...unparsedEdits];
}

const volume = z.object({
  name: z.string(),
  /** The ID of an openebs volume; null if its data is not kept, because another driver or project has it. */
  id: z.string().nullable(),
  /** True if a container of the project mounts it. */
  isMounted: z.boolean(),
  /**
   * A rollback did not change this volume, and had no space for its snapshot. Undoing that rollback keeps the
   * volume's current data.
   */
  lacksSnapshot: z.boolean().optional(),
  spec: volumeSpecShape,
});
export type SavedVolume = z.infer<typeof volume>;

export const definitionShape = z.object({
  project: z.string(),
  /** Each comes after those that it depends on. */
  containers: z.array(savedContainerShape),
  networks: z.array(savedNetworkShape),
  volumes: z.array(volume),
  deployment: deploymentShape,
});
/**
 * All that a project needs on an empty host, besides its data and the content of its images. Snapshots,
 * backups, moves and standbys carry it in this form. It contains secrets.
 */
export type Definition = z.infer<typeof definitionShape>;

export const manifestShape = definitionShape.extend({
  schema: z.literal(1),
  /** The snapshots of its volumes have the same name. */
  name: z.string(),
  /**
   * That of the project (`ProjectState`). Without volumes, nothing else tells it from a project with the same
   * name.
   */
  lineage: z.string().optional(),
  /** Orders the snapshots of a project, because the clock can be set back. */
  sequence: z.int(),
  /** update: taken by the provider service. rollback: the state that a rollback has replaced. */
  kind: z.enum(['manual', 'update', 'schedule', 'rollback']),
  /** Only for the kind `update`: how many such snapshots were to stay. Only lists use it. */
  keep: z.int().optional(),
  /** Only for the kind `schedule`: the periods for which it counts, such as `daily`. */
  periods: z.array(z.string()).readonly().optional(),
  /** RFC 3339. */
  createdAt: z.string(),
  /** Users see only complete ones. The others tell the next process what to clean up. */
  state: z.enum(['draft', 'complete', 'removing']),
  /**
   * Only for the kind `rollback`: the volumes that the rollback brought back into the project, under their
   * names at that time. They also have a snapshot of this name, but are not part of the state that this
   * manifest describes.
   */
  incoming: z.array(volume).optional(),
  /**
   * Only in the kind `rollback`: the volumes whose data an earlier attempt has rolled back already. They get
   * no snapshot.
   */
  finished: z.array(volume).optional(),
  /** What a rollback cannot bring back, for users. */
  notes: z.array(z.string()),
  /** The places to which its containers write, and that keep their newer data in a rollback. */
  leftBehind: z.array(z.string()).optional(),
  /** Only in the draft of an update: what Compose is about to apply. */
  next: deploymentShape.optional(),
});
/** A project snapshot. */
export type Manifest = z.infer<typeof manifestShape>;

/** The objects of a project in the engine. */
export type ProjectObjects = Pick<Manifest, 'containers' | 'networks' | 'volumes'>;

/** Returns the names of the openebs volumes. */
export function ownVolumeNames({ volumes }: Pick<Manifest, 'volumes'>): string[] {
  return volumes.filter(({ id }) => id !== null).map(({ name }) => name);
}

/** Returns the openebs volumes that have a snapshot with the name of the manifest. */
export function volumesWithSnapshot({
  volumes,
  incoming = [],
}: Pick<Manifest, 'volumes' | 'incoming'>): SavedVolume[] {
  return [...volumes, ...incoming].filter(({ id, lacksSnapshot }) => id !== null && lacksSnapshot !== true);
}

/**
 * Returns the images that a rollback needs. If several have the same reference, the last one gets the tag.
 * That happens because a stopped service with a profile keeps its image through many updates.
 */
export function imagesOf({
  containers,
  deployment,
}: Pick<Manifest, 'containers' | 'deployment'>): SavedImage[] {
  const hadTag = ({ image: { id, reference } }: SavedContainer) =>
    Number(deployment.images.some((one) => one.id === id && one.reference === reference));
  const used = containers
    .toSorted(
      (one, other) => hadTag(one) - hadTag(other) || Number(one.wasRunning) - Number(other.wasRunning),
    )
    .map((one) => one.image);
  const unused = deployment.images.filter(
    ({ reference }) => !used.some((one) => one.reference === reference),
  );
  return [...unused, ...used];
}

/** True for a name that Compose allows, and that fits into a path and a tag. */
export function isProjectName(name: string): boolean {
  return /^[a-z0-9][a-z0-9_-]{0,99}$/.test(name);
}

/**
 * Checks the name of a project, and returns it.
 * @throws `invalid_argument`
 */
export function parseProjectName(name: string): string {
  if (isProjectName(name)) return name;
  throw new AppError(
    'invalid_argument',
    `invalid project name ${quote(name)}: use the name that "docker compose ls" shows, with at most 100 characters`,
  );
}
