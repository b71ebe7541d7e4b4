/** The files of a definition, and what they mean. They contain secrets. */
import { z } from 'zod';
import { type SavedFile, savedFileShape } from '../../../dataplane/user-files/shapes.js';
import { savedImageShape } from '../../../docker/saved-container.js';
import { isWithin } from '../../../lib/paths.js';

const declaredMount = z.object({
  service: z.string(),
  /** An absolute path; the name of a volume in the file; or empty for an anonymous one. */
  source: z.string(),
  /** As Docker has it. */
  target: z.string(),
  isReadOnly: z.boolean(),
});

/** A mount in the user's Compose files. */
export type DeclaredMount = z.infer<typeof declaredMount>;

const unparsedFile = z.object({ path: z.string(), reason: z.string() });

/**
 * A file with an error, or beyond a limit of the parser. The reason is a clause, such as "it is nested too
 * deeply".
 */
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
  services: z.array(
    z.object({ name: z.string(), profiles: z.array(z.string()), buildContext: z.string().optional() }),
  ),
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
  manager: z.object({ name: z.string() }).optional(),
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

export const deploymentShape = z.object({
  source: z.object({
    directory: z.string(),
    files: z.array(z.string()).readonly(),
    envFiles: z.array(z.string()).readonly(),
  }),
  /** The ID of the node that has these paths, if Compose has used the socket for the whole cluster. */
  home: z.string().optional(),
  files: z.array(savedFileShape),
  /** When a restart has last made the containers read changed mounted files, RFC 3339. */
  restartedAt: z.string().optional(),
  contents: contents.optional(),
  /** Null if the command could not ask Compose. */
  services: z.array(service).nullable(),
  /** Docker's names of the volumes in the files. */
  volumes: z.array(z.string()),
  /** What its references meant at that time. Empty until the host of the project has looked them up. */
  images: z.array(savedImageShape),
  /** The variables that only a shell has set when Compose created the containers of a service. */
  shellVariables: z.array(z.object({ service: z.string(), name: z.string() })).optional(),
  /** The files that have changed since this reading, and can no longer be parsed. */
  unparsedEdits: z.array(unparsedFile).optional(),
});

/**
 * The files of a project at one time, and what they mean. Only the command can ask Compose for the services.
 */
export type Deployment = z.infer<typeof deploymentShape>;

/** Returns the Compose files and env files of one reading, with the mounted files of another. */
export function withMountedFilesOf(files: readonly SavedFile[], others: readonly SavedFile[]): SavedFile[] {
  const own = files.filter(({ mount }) => mount === undefined);
  const mounted = others.filter(
    ({ mount, path }) => mount !== undefined && !own.some((one) => one.path === path),
  );
  return [...own, ...mounted];
}

/** True if a file is not in the directory of its project, whatever the links in its path say. */
export function isOutside(
  { realPath }: SavedFile,
  { contents, source }: Pick<Deployment, 'contents' | 'source'>,
): boolean {
  return !isWithin(realPath, contents?.realDirectory ?? source.directory);
}

/** Returns the files of a project that exceed a limit of the parser, as of the last reading. */
export function unparsedFilesOf({ contents, unparsedEdits = [] }: Deployment): UnparsedFile[] {
  return [...(contents?.unparsed ?? []), ...unparsedEdits];
}

export function hasComposeFile({ files, source }: Pick<Deployment, 'files' | 'source'>): boolean {
  return files.some(({ copy, path }) => copy !== null && source.files.includes(path));
}

/**
 * Adds the saved files that are gone, if the Compose files are gone too, as with a deleted directory.
 * Otherwise a user has deleted a file on purpose.
 */
export function withLostFilesOf(present: Deployment, saved: Deployment): Deployment {
  if (hasComposeFile(present)) return present;
  const existing = present.files.filter(({ copy }) => copy !== null);
  const lost = saved.files.filter(({ path }) => !existing.some((one) => one.path === path));
  return { ...present, files: [...existing, ...lost] };
}
