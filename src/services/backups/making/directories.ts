/**
 * Backs up the directories and local volumes of a project where they are. There is no snapshot of them, so a
 * backup stops the containers of a database while it reads that.
 */
import path from 'node:path';
import type { Ctx } from '../../../context.js';
import { MissingSourceError } from '../../../dataplane/jobs/jobs.js';
import { usedContainersOf } from '../../../docker/container-spec.js';
import type { SavedContainer } from '../../../docker/saved-container.js';
import { AppError } from '../../../errors.js';
import { isWithin } from '../../../lib/paths.js';
import { plain } from '../../../lib/text.js';
import { observeContainers } from '../../../docker/compose-objects.js';
import { LEFTOVERS } from '../../../dataplane/user-files/large-trees.js';
import { UntrustedLinkError } from '../../../dataplane/user-files/open-path.js';
import { describePlace, jobMountOf, type Project, rejectChangedPaths } from '../../projects/front.js';
import {
  type BackupIdentity,
  DATA_PATH,
  DIRECTORY_FILE,
  type SavedPlace,
  directoryFormat,
} from '../format.js';
import { parseLocation } from '../restic/location.js';
import type { Repository } from '../restic/restic.js';
import type { BackupDeps } from '../deps.js';
import { findLabeledAmong, type Labeled } from './labeled-containers.js';
import type { ReadProject } from './projects.js';
import type { Opener, Part } from './sharing.js';

/** A place that has backups of its own. */
export type DirectoryPlace = SavedPlace & { readonly backup: string };

/** The containers that must do something for the backup of some directories. */
export interface Hold {
  /** They are read while the containers are stopped, or between their commands. */
  readonly places: readonly DirectoryPlace[];
  readonly stopped: readonly SavedContainer[];
  readonly labeled: readonly Labeled[];
}

export function directoriesOf({ description }: Pick<ReadProject, 'description'>): DirectoryPlace[] {
  return (description.places ?? []).filter((place): place is DirectoryPlace => place.backup !== undefined);
}

/**
 * Finds the running containers that write to these places, and that stop or have commands in their labels.
 */
export async function findHold(
  ctx: Ctx,
  deps: BackupDeps,
  project: string,
  places: readonly DirectoryPlace[],
): Promise<Hold> {
  const running = (await observeContainers(ctx, deps.engine, project)).containers.filter(
    ({ wasRunning }) => wasRunning,
  );
  const writersOf = (some: readonly DirectoryPlace[]) =>
    running.filter(({ service }) =>
      some.some(({ mounts }) => mounts.some((one) => one.service === service && !one.isReadOnly)),
    );
  const labeled = (await findLabeledAmong(ctx, deps, writersOf(places))).filter(
    ({ post, pre }) => (pre ?? post) !== null,
  );
  const writers = writersOf(places.filter(({ stopsForBackup }) => stopsForBackup));
  // A container loses its network if the one that owns it restarts.
  const follows = ({ spec }: SavedContainer) =>
    usedContainersOf(spec).some((key) => writers.some(({ id }) => id === key));
  const hasCommand = (place: DirectoryPlace) =>
    writersOf([place]).some(({ id }) => labeled.some((one) => one.id === id));
  return {
    places: places.filter((place) => place.stopsForBackup || hasCommand(place)),
    stopped: running.filter((one) => writers.includes(one) || follows(one)),
    labeled,
  };
}

const MAX_SHARING_BYTES = 256 * 2 ** 20;
const MAX_SHARING_FILES = 10_000;

/** Asks for the backup of one place. */
export interface DirectoryUpload {
  readonly identity: BackupIdentity;
  readonly place: DirectoryPlace;
  readonly project: Project;
  /** All places of the project. */
  readonly places: readonly SavedPlace[];
  /** `ownPathsOf`, which the places of one snapshot ask only once. */
  readonly findOwnPaths: () => Promise<string[]>;
}

/** The opener throws `not_found` if the place is gone, or an UntrustedLinkError. */
export function directoryOpener(deps: BackupDeps, upload: DirectoryUpload): Opener {
  return (ctx, use) => withPart(ctx, deps, upload, (part) => use(ctx, part));
}

/**
 * True if the start of restic would take longer than reading the place. Holes count, because restic reads all
 * parts of a shared snapshot again when one is added.
 */
export function mayShareSnapshot({ scans }: Project, { source }: DirectoryPlace): boolean {
  const { bytes = Infinity, files = Infinity, holeBytes = 0 } = scans.get(source) ?? {};
  return bytes + holeBytes <= MAX_SHARING_BYTES && files <= MAX_SHARING_FILES;
}

async function withPart<Result>(
  ctx: Ctx,
  deps: BackupDeps,
  upload: DirectoryUpload,
  use: (part: Part) => Promise<Result>,
): Promise<Result> {
  const { identity, place } = upload;
  const { isFile = false, kind, source } = place;
  const gone = new AppError(
    'not_found',
    `${describePlace(place)} does not exist: mount its disk, or put it back`,
  );
  // For a job, Docker would create a volume that is missing.
  if (kind === 'local volume' && (await deps.engine.inspect(ctx, 'volumes', source)) === null) throw gone;
  const content = directoryFormat.encodeReadably({ project: identity.project, source });
  try {
    const target = isFile ? path.join(DATA_PATH, path.basename(source)) : DATA_PATH;
    return await deps.userDisk.withMount(ctx, jobMountOf(place, target), async (mount) => {
      if (!mount.isVolume) rejectChangedPaths(upload.project, { [source]: mount.source });
      return use({
        identity,
        live: { mount, excludes: await excludesOf(deps, upload, mount.source) },
        files: [{ path: DIRECTORY_FILE, content }],
      });
    });
  } catch (reason) {
    throw reason instanceof MissingSourceError ? gone : reason;
  }
}

/**
 * Leaves out the other places and the mounted volumes below it, and what would make the backup contain
 * itself or all volumes.
 * @param realPath that of the place
 */
async function excludesOf(
  { pathMounts }: BackupDeps,
  { findOwnPaths, place, places, project }: DirectoryUpload,
  realPath: string,
): Promise<string[]> {
  if (place.kind === 'local volume') return [];
  const others = places
    .filter((one) => (one.backup !== undefined || one.isLeftOut) && isWithin(one.source, place.source))
    .map(({ source }) => path.join(realPath, path.relative(place.source, source)));
  const mounted = pathMounts.all().map((one) => one.path);
  const omitted = (project.scans.get(place.source)?.omitted ?? []).map((one) => path.join(realPath, one));
  const inside = [...others, ...omitted, ...mounted, ...(await findOwnPaths())].filter(
    (other) => other !== realPath && isWithin(other, realPath),
  );
  const literal = (other: string) =>
    path.join(DATA_PATH, path.relative(realPath, other)).replaceAll(/[\\[\]*?]/g, '\\$&');
  return [...new Set(inside.map(literal)), ...LEFTOVERS];
}

/** Returns the real paths of the plugin's own directories, which no backup may contain. */
export function ownPathsOf(
  ctx: Ctx,
  { config, paths, userDisk }: BackupDeps,
  repository: Repository,
): Promise<string[]> {
  const location = parseLocation(repository.url);
  const own = [
    ['the state directory', paths.state],
    ['the data directory', config.dataDirectory],
    [`repository ${repository.name}`, location.kind === 'directory' ? location.path : undefined],
  ] as const;
  return Promise.all(
    own.flatMap(([name, one]) => (one === undefined ? [] : realPathOfOwn(ctx, userDisk, name, one))),
  );
}

/** No Compose file names these directories, so an untrusted link needs another remedy. */
async function realPathOfOwn(
  ctx: Ctx,
  userDisk: BackupDeps['userDisk'],
  name: string,
  directory: string,
): Promise<string> {
  try {
    return await userDisk.realPathOf(ctx, directory);
  } catch (reason) {
    if (!(reason instanceof UntrustedLinkError)) throw reason;
    const [link, mount] = [plain(reason.link), plain(reason.mount)];
    throw new AppError(
      'conflict',
      `${name} is behind the symbolic link ${link}, which a container may have made, because it can write to ${mount}: ` +
        `mount ${mount} read-only in all containers, or replace the link with a bind mount of its target`,
    );
  }
}
