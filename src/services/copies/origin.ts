/** The state from which a copy is made: the project as it is now, or one of its snapshots. */
import path from 'node:path';
import type { Ctx } from '../../context.js';
import type { SavedContainer } from '../../docker/saved-container.js';
import { readEntries, type TarItem } from '../../docker/tar.js';
import { AppError } from '../../errors.js';
import type { FileRights } from '../../lib/files.js';
import type { JsonObject } from '../../lib/json.js';
import { isWithin } from '../../lib/paths.js';
import { limited } from '../../dataplane/user-files/saved-files.js';
import { treeOfFile } from '../../dataplane/user-files/trees.js';
import type { SavedFile } from '../../dataplane/user-files/shapes.js';
import { type Deployment, type Place, rejectChangedPaths, type SavedVolume } from '../projects/front.js';
import type { CopyDeps } from './deps.js';

/** Data that another service writes into a directory of the copy (restored.ts). */
export interface Restoration {
  /** The pool that has this directory: what `poolForRestoring` has returned. */
  readonly pool: string;
  /** By the source of a mount: the name of its file or directory in that directory. */
  readonly entries: ReadonlyMap<string, string>;
  /** The services that are not among the containers, and why. */
  readonly leftOut: readonly (readonly [service: string, why: string])[];
  /**
   * Fills the directory. An operation that it begins has the ID of the copy in its parameter `copy`.
   * @param mounted the names of the entries that the copy mounts
   */
  restore(ctx: Ctx, mounted: readonly string[]): Promise<void>;
}

/** It contains secrets. */
export interface Origin {
  readonly project: string;
  /** For users, such as `snapshot daily-1`. */
  readonly source: string;
  /** That of the project. Empty if it is unknown. */
  readonly directory: string;
  /** Who owns that, if it is known. */
  readonly owner: Pick<FileRights, 'gid' | 'uid'> | undefined;
  /** Each comes after those that it depends on. Those with `wasRunning` start in the copy. */
  readonly containers: readonly SavedContainer[];
  /** By service: its hooks, as Compose has them. No container says which it had. */
  readonly hooks?: ReadonlyMap<string, JsonObject>;
  readonly volumes: readonly SavedVolume[];
  readonly places: readonly Place[];
  /** By the name of a volume: its option `from`. Without it, the volumes are cloned as they are now. */
  readonly parts?: ReadonlyMap<string, string>;
  /** By the source of a mount: its files at that time. The others are read now. */
  readonly trees: ReadonlyMap<string, readonly TarItem[]>;
  /** For a backup. The copy gets only those other mounts that are `places`. */
  readonly restoration?: Restoration;
  /** The places with data that `project protect` would turn into volumes. */
  readonly unprotected: readonly Place[];
}

/** @throws `not_found`; `conflict` if a path is not where root has agreed to */
export async function presentOrigin(ctx: Ctx, { projects }: CopyDeps, project: string): Promise<Origin> {
  // A protected project knows its databases already, and a scan takes a second.
  const scans = (await projects.findState(project))?.protection === undefined;
  const found = await projects.inspect(ctx, project, {
    isNamed: true,
    isPreview: true,
    withSecrets: true,
    scans,
  });
  if (found === null || found.definition.containers.length === 0)
    throw new AppError(
      'not_found',
      `this host has no containers of a Compose project ${project}: "docker openebs project ls" lists the projects`,
    );
  rejectChangedPaths(found);
  const { definition, places, state } = found;
  const { kept = [], unconverted = [] } = state.protection ?? {};
  const needsVolume = ({ database, isShare, kind, mounts }: Place) =>
    database !== undefined
      ? kind !== 'volume'
      : kind === 'local volume' && !isShare && mounts.some((one) => !one.isReadOnly);
  return {
    project,
    source: 'now',
    ...homeOf(definition.deployment),
    containers: allIfNoneRan(definition.containers),
    volumes: definition.volumes,
    places,
    trees: new Map(),
    unprotected: places.filter(
      (place) => needsVolume(place) && !place.isLeftOut && ![...kept, ...unconverted].includes(place.key),
    ),
  };
}

/** @throws `not_found`; `conflict` if the snapshot lacks the data of a volume */
export async function snapshotOrigin(
  ctx: Ctx,
  { projects }: CopyDeps,
  project: string,
  snapshot: string,
): Promise<Origin> {
  const { manifest, parts, places } = await projects.readSnapshot(ctx, project, snapshot);
  const { containers, deployment, directories = [], volumes } = manifest;
  const lacking = volumes.find(({ id, isMounted, name }) => id !== null && isMounted && !parts.has(name));
  if (lacking || containers.length === 0)
    throw new AppError(
      'conflict',
      `snapshot ${snapshot} has no ${lacking ? `data of volume ${lacking.name}` : 'containers'}: choose another one of "docker openebs snapshot ls -p ${project}"`,
    );
  const trees = treesOfFiles(deployment.files);
  for (const { archive, path: source } of directories)
    if (archive !== null) trees.set(source, await readEntries(Buffer.from(archive, 'base64')));
  return {
    project,
    source: `snapshot ${snapshot}`,
    ...homeOf(deployment),
    containers: allIfNoneRan(containers),
    volumes,
    places,
    parts,
    trees,
    unprotected: [],
  };
}

export function homeOf({ files, source: { directory } }: Deployment): Pick<Origin, 'directory' | 'owner'> {
  const rights = files.find((file) => file.copy && path.dirname(file.path) === directory)?.copy?.directory;
  return { directory, owner: rights && { uid: rights.uid, gid: rights.gid } };
}

/** A job that has ended, such as a migration, has done its work in the data. So it stays stopped. */
function allIfNoneRan(containers: readonly SavedContainer[]): readonly SavedContainer[] {
  if (containers.some(({ wasRunning }) => wasRunning)) return containers;
  return containers.map((one) => ({ ...one, wasRunning: true }));
}

/** Returns the small read-only mounts of a definition, and its single files, by their paths. */
export function treesOfFiles(files: readonly SavedFile[]): Map<string, readonly TarItem[]> {
  const saved = files
    .filter(({ copy }) => copy !== null)
    .map((file) => ({ ...file, path: path.resolve('/', file.path) }));
  const directories = new Map(
    saved.flatMap(({ copy, path: file }) => (copy ? [[path.dirname(file), limited(copy.directory)]] : [])),
  );
  const sources = new Set(saved.flatMap(({ mount, path: file }) => [file, mount ?? file]));
  return new Map(
    Array.from(sources, (source) => {
      const items = saved
        .filter((file) => isWithin(file.path, source))
        .flatMap((file) => itemsOf(file, source, directories));
      return [source, [...new Map(items.map((item) => [item.entry.name, item])).values()]];
    }),
  );
}

/**
 * Returns a file with the directories from `top` down to it.
 * @param directories the rights of those that have a file. Any other one must let everybody pass
 */
function itemsOf(file: SavedFile, top: string, directories: ReadonlyMap<string, FileRights>): TarItem[] {
  const names = path.relative(path.dirname(top), file.path).split('/');
  return treeOfFile(file).items.flatMap(({ content, entry }) =>
    names.map((_, index) => {
      const name = names.slice(0, index + 1).join('/');
      if (index === names.length - 1) return { content, entry: { ...entry, name } };
      const rights = directories.get(path.join(path.dirname(top), name)) ?? { uid: 0, gid: 0, mode: 0o755 };
      return { content: Buffer.alloc(0), entry: { ...entry, ...rights, name, type: 'directory' } };
    }),
  );
}
