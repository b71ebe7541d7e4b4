/**
 * Copies the small directories and single files to which the containers of a project write. Snapshots have
 * these copies. The definition does not, because containers change them at any time.
 */
import path from 'node:path';
import type { Ctx } from '../../../context.js';
import { ENTRY_BYTES } from '../../../dataplane/user-files/trees.js';
import { isOwnContainer, labelsOf, PROJECT_LABEL } from '../../../docker/container-labels.js';
import { nameOf } from '../../../docker/containers.js';
import type { ContainerSummary } from '../../../docker/shapes.js';
import { type TarItem, writeEntries } from '../../../docker/tar.js';
import { hasCode } from '../../../errors.js';
import { isWithin } from '../../../lib/paths.js';
import { plain } from '../../../lib/text.js';
import type { Core } from '../../core.js';
import type { Deployment } from '../model/deployment.js';
import type { SavedDirectory } from '../model/manifest.js';
import type { Place } from '../model/place.js';
import { isLeftBehind } from './place.js';
import { DATABASE_FILE, type Scan } from './scan.js';

/** A project, as far as it decides which directories are copied. */
export interface DirectoryFacts {
  readonly project: string;
  readonly deployment: Deployment;
  readonly places: readonly Place[];
  /** By source, if they were just scanned. */
  readonly scans?: ReadonlyMap<string, Scan>;
}

export interface DirectoryCopies {
  readonly copies: SavedDirectory[];
  /** Path -> why it has no copy, as a clause. */
  readonly refusals: ReadonlyMap<string, string>;
}

/** A move sends no larger one either. */
export const MAX_DIRECTORY_BYTES = 2 ** 20;
/** Of all archives of one manifest. The plugin reads all manifests of a project at once. */
const MAX_ARCHIVE_BYTES = 3 * 2 ** 20;
const SQLITE_HEADER = Buffer.from('SQLite format 3\0');
const DATABASE_NAME = new RegExp(DATABASE_FILE);

/**
 * Copies each place of the kind `directory` that a rollback can safely replace.
 * @param earlier copies that a rollback is about to restore. Their paths come first, also if no container
 *   mounts them now
 */
export async function copySmallDirectories(
  ctx: Ctx,
  core: Core,
  facts: DirectoryFacts,
  earlier: readonly SavedDirectory[] = [],
): Promise<DirectoryCopies> {
  const written = facts.places.filter((place) => place.kind === 'directory' && isLeftBehind(place));
  const paths = new Set([...earlier.map((one) => one.path), ...written.map(({ source }) => source)]);
  const containers = paths.size > 0 ? await core.engine.list(ctx, 'containers') : [];
  const copies: SavedDirectory[] = [];
  const refusals = new Map<string, string>();
  let leftBytes = MAX_ARCHIVE_BYTES;
  for (const source of paths) {
    const former = earlier.find((one) => one.path === source);
    const copy =
      refusalOfPath(facts, source) ??
      refusalOfNeighbours(facts, source, containers) ??
      refusalOfScan(facts.scans?.get(source)) ??
      (await copyDirectory(ctx, core, facts, { source, former }));
    if (typeof copy === 'string') {
      refusals.set(source, copy);
      continue;
    }
    const bytes = Buffer.byteLength(copy.archive ?? '', 'base64');
    if (bytes > leftBytes) {
      refusals.set(source, 'the small directories of a project may have 3 MiB together');
      continue;
    }
    leftBytes -= bytes;
    copies.push(copy);
  }
  return { copies, refusals };
}

/** The host and its other programs can use what is outside, such as certificates. */
function isInProject({ contents, source }: Deployment, file: string): boolean {
  const directories = [source.directory, contents?.realDirectory ?? source.directory];
  return !directories.includes(file) && directories.some((directory) => isWithin(file, directory));
}

const OUTSIDE = 'it is not below the directory of the project';
/** People and other programs put files into these, which a rollback must not take away. */
const EXCHANGE_NAME = /^(consume|imports?|exports?|watch|inbox|backups?|dumps?|downloads?|shares?)$/i;

function refusalOfPath({ deployment, places }: DirectoryFacts, source: string): string | null {
  if (!isInProject(deployment, source)) return OUTSIDE;
  if (EXCHANGE_NAME.test(path.basename(source))) return 'other programs may put files there, by its name';
  const withPath = places.filter(({ key }) => path.isAbsolute(key));
  const volume = withPath.find(
    ({ key, kind }) => kind === 'volume' && (isWithin(key, source) || isWithin(source, key)),
  );
  if (volume) return `${volume.key} is an openebs volume`;
  const leftOut = withPath.find(({ isLeftOut, key }) => isLeftOut && isWithin(key, source));
  return leftOut ? `${leftOut.key} is left out` : null;
}

const TOO_LARGE = 'it has more than 1 MiB';
/** A scan counts whole blocks, so 2,000 tiny files take 8 MiB. */
const MAX_SCANNED_BYTES = 16 * MAX_DIRECTORY_BYTES;

function refusalOfScan(
  { bytes, files }: Pick<Scan, 'bytes' | 'files'> = { bytes: 0, files: 0 },
): string | null {
  return files * ENTRY_BYTES > MAX_DIRECTORY_BYTES || bytes > MAX_SCANNED_BYTES ? TOO_LARGE : null;
}

/** A container that mounts a parent, such as a file manager, does not count. */
function refusalOfNeighbours(
  { project }: DirectoryFacts,
  source: string,
  containers: readonly ContainerSummary[],
): string | null {
  const user = containers
    .filter((one) => !isOwnContainer(one) && labelsOf(one)[PROJECT_LABEL] !== project)
    .find(({ Mounts }) => Mounts.some(({ Source, Type }) => Type === 'bind' && isWithin(Source, source)));
  return user ? `container ${nameOf(user)} uses it too` : null;
}

interface Wanted {
  readonly source: string;
  readonly former: SavedDirectory | undefined;
}

/** Returns the copy, or why there is none. */
async function copyDirectory(
  ctx: Ctx,
  { userDisk }: Core,
  facts: DirectoryFacts,
  { source, former }: Wanted,
): Promise<SavedDirectory | string> {
  try {
    const { items, realPath } = await userDisk.readTree(ctx, source, MAX_DIRECTORY_BYTES);
    if (!isInProject(facts.deployment, realPath)) return OUTSIDE;
    if (former && former.realPath !== realPath) return `it now leads to ${plain(realPath)}`;
    if (items === null) return TOO_LARGE;
    if (items.length === 0) return former ? { path: source, realPath, archive: null } : 'it does not exist';
    const refusal = items.map((item) => refusalOfItem(facts, source, item)).find((one) => one !== null);
    if (refusal !== undefined) return refusal;
    const archive = writeEntries(items.filter(({ entry }) => entry.type !== 'special'));
    return { path: source, realPath, archive: archive.toString('base64') };
  } catch (reason) {
    // Whatever a container does there must not prevent the snapshot of the rest.
    if (ctx.signal.aborted || !hasCode(reason, 'conflict', 'unavailable')) throw reason;
    return reason.message;
  }
}

function refusalOfItem(
  { deployment, places }: DirectoryFacts,
  source: string,
  { content, entry }: TarItem,
): string | null {
  const file = path.join(source, ...entry.name.split('/').slice(1));
  const name = path.basename(file);
  // The files are read one after the other while the containers run.
  const isDatabase =
    DATABASE_NAME.test(name) || content.subarray(0, SQLITE_HEADER.length).equals(SQLITE_HEADER);
  if (entry.type === 'file' && isDatabase) return `${plain(file)} belongs to a database`;
  if (name === '.git') return 'it has a git repository, whose commits must not go back';
  if (entry.type !== 'symlink') return null;
  // After a rollback, Docker or Compose would follow a link that root has removed since.
  const used = [...places.map((place) => place.source), ...deployment.files.map((one) => one.path)];
  return used.some((one) => isWithin(one, file))
    ? `the project uses the symbolic link ${plain(file)} in it`
    : null;
}
