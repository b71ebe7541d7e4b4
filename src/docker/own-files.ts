/**
 * Gives a container's own files to its successor with the same image. These are the files that it has added
 * or changed outside of its mounts. The successor also loses the files of the image that it has deleted.
 */
import { posix } from 'node:path';
import { buffer } from 'node:stream/consumers';
import type { Ctx } from '../context.js';
import { AppError } from '../errors.js';
import { isWithin } from '../lib/paths.js';
import { size } from '../lib/size.js';
import { few, forShell, plain } from '../lib/text.js';
import type { DockerClient } from './client.js';
import { type ChangedPath, leavesOf, TooManyChangesError } from './container-layer.js';
import { deleteImageFiles, followLinks } from './image-files.js';
import type { SavedContainer } from './saved-container.js';
import { writeTar } from './tar.js';
import { END_OF_ARCHIVE, type RawEntry, rawEntriesOf } from './tar-reader.js';

type Named = Pick<SavedContainer, 'id' | 'name'>;

/** They are copied while the container is stopped. */
const MAX_BYTES = 2 ** 30;
/** About 100,000 paths. The reading takes twice as many, because the container runs on after the check. */
const MAX_LIST_BYTES = 8 * 2 ** 20;
/** Nearly each container changes these. Alone, they are not worth reading all files of its image. */
const OF_EACH_START = /^(\/var)?\/(run(\/|$)|tmp$)|\/sbin\/docker-init$/;
/** Hardly any program minds if such a file comes back, so it is not worth a request. */
const DISPOSABLE = /^(\/var)?\/(run|tmp|cache)\//;
/** Each takes a request while the container is stopped. A directory with its files counts as one. */
const MAX_DELETIONS = 100;
/**
 * The entry of an archive that lists the paths to delete, with a NUL between them. A container cannot write
 * it, because /dev is a mount. For the same reason it does no harm if a user unpacks the archive.
 */
const DELETION_LIST = '/dev/openebs-deleted-paths';

/** What the successor of a container would get wrong. Each text has its remedy. */
export interface OwnFilesCheck {
  /** Why its files cannot be kept. */
  readonly excess?: string;
  /** Names the files of the image that it has deleted, and that come back. */
  readonly warning?: string;
}

export async function checkOwnFiles(
  ctx: Ctx,
  engine: DockerClient,
  { id, name }: Named,
): Promise<OwnFilesCheck> {
  const describe = (amount: string) =>
    `container ${name} has ${amount} outside of its mounts, too much to copy into its successor ("docker diff ${forShell(name)}" lists it). ` +
    'Move what you need into a mount. Then discard the rest: create the container again, for example with "docker compose up -d --force-recreate"';
  const bytes = await engine.layerBytes(ctx, id);
  if (bytes > MAX_BYTES) return { excess: describe(size(bytes)) };
  try {
    const { returning } = planDeletions(await engine.changedPaths(ctx, id, MAX_LIST_BYTES));
    return returning.length === 0 ? {} : { warning: describeReturning(name, returning) };
  } catch (reason) {
    if (reason instanceof TooManyChangesError) return { excess: describe('very many files') };
    throw reason;
  }
}

/** Splits the deleted paths into those that the successor loses too, and the important ones of the rest. */
function planDeletions(changes: readonly ChangedPath[]): { deleted: string[]; returning: string[] } {
  // The deletions come after the import, and must not remove what that has written.
  const occupied = withAncestors(changes.filter(({ isDeleted }) => !isDeleted));
  const important = changes
    .filter(({ isDeleted, path }) => isDeleted && !DISPOSABLE.test(path) && !occupied.has(path))
    .map(({ path }) => path);
  // The engine's list has lost the bytes of a name that is not UTF-8.
  const deleted = important.filter((path) => !path.includes('\uFFFD')).slice(0, MAX_DELETIONS);
  return { deleted, returning: important.filter((path) => !deleted.includes(path)) };
}

function withAncestors(changes: readonly ChangedPath[]): Set<string> {
  const paths = new Set(changes.map(({ path }) => path));
  // The loop also visits what it adds.
  for (const path of paths) paths.add(posix.dirname(path));
  return paths;
}

function describeReturning(name: string, paths: readonly string[]): string {
  return (
    `container ${name} has deleted files of its image, and these come back in its successor: ${plain(few(paths, 10))} ` +
    `("docker diff ${forShell(name)}" marks them with D). Delete them again afterwards, or first build an image without them`
  );
}

/**
 * Returns the warnings for containers that are about to be replaced.
 * @throws `conflict` if the files of one of them cannot be kept
 */
export async function checkSuccessors(
  ctx: Ctx,
  engine: DockerClient,
  containers: readonly Named[],
): Promise<string[]> {
  const warnings: string[] = [];
  for (const container of containers) {
    const { excess, warning } = await checkOwnFiles(ctx, engine, container);
    if (excess !== undefined) throw new AppError('conflict', excess);
    if (warning !== undefined) warnings.push(warning);
  }
  return warnings;
}

/**
 * Returns the files and the deletions of a stopped container as a tar archive; null if it has none, or is
 * gone. It mounts none of its volumes, which may be aside or on another host by now.
 */
export async function readOwnFiles(
  ctx: Ctx,
  engine: DockerClient,
  id: string,
): Promise<AsyncIterable<Buffer> | null> {
  const inspected = await engine.inspect(ctx, 'containers', id);
  // A read-only container has only mountpoints, and the engine would refuse to write them.
  if (inspected === null || inspected.HostConfig['ReadonlyRootfs'] === true) return null;
  const mountpoints = inspected.Mounts.map(({ Destination }) => Destination);
  const changes = await engine.changedPaths(ctx, id, 2 * MAX_LIST_BYTES);
  const { deleted } = planDeletions(changes);
  const isOwn = (path: string) =>
    path !== DELETION_LIST && !mountpoints.some((one) => isWithin(path, posix.resolve('/', one)));
  const written = changes.filter(({ isDeleted }) => !isDeleted);
  const hasFiles = leavesOf(written).some(({ path }) => isOwn(path) && !OF_EACH_START.test(path));
  if (!hasFiles && deleted.length === 0) return null;
  const paths = written.map(({ path }) => path).filter(isOwn);
  return archiveOf(
    hasFiles ? selectFiles(() => engine.exportFiles(ctx, id), paths, mountpoints) : [],
    deleted,
  );
}

async function* archiveOf(
  entries: AsyncIterable<Buffer> | Iterable<Buffer>,
  deleted: readonly string[],
): AsyncGenerator<Buffer> {
  yield* entries;
  yield deleted.length === 0
    ? END_OF_ARCHIVE
    : writeTar([{ name: DELETION_LIST.slice(1), content: deleted.join('\0') }]);
}

/**
 * Gives the files to a new container. Returns false if that is gone, or has run, and so has newer ones.
 * @param warn gets a text for the user if deleted files come back that the plan could not foresee
 */
export async function writeOwnFiles(
  ctx: Ctx,
  engine: DockerClient,
  name: string,
  read: () => Promise<AsyncIterable<Buffer> | null>,
  warn?: (warning: string) => void,
): Promise<boolean> {
  const inspected = await engine.inspect(ctx, 'containers', name);
  if (inspected === null) return false;
  // Another container, with other mounts, can take the name meanwhile.
  const { Id, Mounts, State } = inspected;
  if (State.Running || Date.parse(State.FinishedAt) > 0) return false;
  const archive = await read();
  if (archive === null) return true;
  const deleted: string[] = [];
  await engine.importFiles(ctx, Id, takeDeletions(archive, deleted));
  const mountpoints = Mounts.map(({ Destination }) => Destination);
  const left = await deleteImageFiles(ctx, engine, Id, deleted, mountpoints);
  if (left.length > 0)
    warn?.(
      `container ${name} had deleted files of its image, and these have come back: ${plain(few(left, 10))} ` +
        "(the plugin's log says why). Delete them again, unless they are in a mount or contain one",
    );
  return true;
}

/** Passes an archive on without its list of deletions, and adds those to `deleted`. */
async function* takeDeletions(archive: AsyncIterable<Buffer>, deleted: string[]): AsyncGenerator<Buffer> {
  for await (const { body, head, name, size: bytes } of rawEntriesOf(archive)) {
    if (keyOf(name) === DELETION_LIST)
      deleted.push(...(await buffer(body())).toString('utf8', 0, bytes).split('\0'));
    else {
      yield head;
      yield* body();
    }
  }
  yield END_OF_ARCHIVE;
}

/**
 * A mount can name its target through a symbolic link, as /var/run. The engine would give the owner and the
 * mode of that empty mountpoint to what is mounted there. So empty entries wait until all links are known.
 */
async function* selectFiles(
  exportAll: () => Promise<AsyncIterable<Buffer>>,
  paths: readonly string[],
  mountpoints: readonly string[],
): AsyncGenerator<Buffer> {
  const wanted = new Set(paths.map(keyOf));
  const parents = new Set(paths.map((path) => keyOf(posix.dirname(path))));
  const links = new Map<string, string>();
  const empty: RawEntry[] = [];
  for await (const entry of rawEntriesOf(await exportAll())) {
    const path = keyOf(entry.name);
    if (entry.target !== undefined) links.set(path, entry.target);
    if (!wanted.has(path)) continue;
    if (entry.size === 0 && !parents.has(path)) empty.push(entry);
    else {
      yield entry.head;
      yield* entry.body();
    }
  }
  const mounts = await Promise.all(mountpoints.map((one) => followLinks(one, (path) => links.get(path))));
  for (const { head, name } of empty) if (!mounts.some(({ real }) => real === keyOf(name))) yield head;
}

/** For bytes that are not UTF-8, the engine and Node write different numbers of replacement characters. */
function keyOf(path: string): string {
  return posix.resolve('/', path).replace(/\uFFFD+/g, '\uFFFD');
}
