/**
 * Gives a container's own files to its successor with the same image. These are the files that it has added
 * or changed outside of its mounts. The engine cannot delete a file, so those of the image all come back,
 * and each plan names them.
 */
import { posix } from 'node:path';
import type { Ctx } from '../context.js';
import { AppError } from '../errors.js';
import { isWithin } from '../lib/paths.js';
import { size } from '../lib/size.js';
import { few, forShell, plain } from '../lib/text.js';
import type { DockerClient } from './client.js';
import { leavesOf, TooManyChangesError } from './container-layer.js';
import type { SavedContainer } from './saved-container.js';
import { END_OF_ARCHIVE, type RawEntry, rawEntriesOf } from './tar-reader.js';

type Named = Pick<SavedContainer, 'id' | 'name'>;

/** They are copied while the container is stopped. */
const MAX_BYTES = 2 ** 30;
/** About 100,000 paths. The reading takes twice as many, because the container runs on after the check. */
const MAX_LIST_BYTES = 8 * 2 ** 20;
/** Nearly each container changes these. Alone, they are not worth reading all files of its image. */
const OF_EACH_START = /^(\/var)?\/(run(\/|$)|tmp$)|\/sbin\/docker-init$/;
/** No program minds if such a file comes back. */
const DISPOSABLE = /^(\/var)?\/(run|tmp|cache)\//;
/** As in Linux. */
const MAX_LINKS = 40;

/** What the successor of a container would get wrong. Each text has its remedy. */
export interface OwnFilesCheck {
  /** Why its files cannot be kept. */
  readonly excess?: string;
  /** Names the files of the image that it has deleted. */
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
    const deleted = (await engine.changedPaths(ctx, id, MAX_LIST_BYTES))
      .filter(({ isDeleted, path }) => isDeleted && !DISPOSABLE.test(path))
      .map(({ path }) => path);
    return deleted.length === 0 ? {} : { warning: describeDeleted(name, deleted) };
  } catch (reason) {
    if (reason instanceof TooManyChangesError) return { excess: describe('very many files') };
    throw reason;
  }
}

function describeDeleted(name: string, paths: readonly string[]): string {
  return (
    `container ${name} has deleted files of its image, which come back in its successor: ${plain(few(paths, 10))} ` +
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
 * Returns the files of a stopped container as a tar archive; null if it has none, or is gone. It mounts none
 * of its volumes, which may be aside or on another host by now.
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
  const changes = (await engine.changedPaths(ctx, id, 2 * MAX_LIST_BYTES)).filter(
    ({ isDeleted }) => !isDeleted,
  );
  const isOwn = (path: string) => !mountpoints.some((one) => isWithin(path, posix.resolve('/', one)));
  if (!leavesOf(changes).some(({ path }) => isOwn(path) && !OF_EACH_START.test(path))) return null;
  const paths = changes.map(({ path }) => path).filter(isOwn);
  return selectFiles(() => engine.exportFiles(ctx, id), paths, mountpoints);
}

/** Gives the files to a new container. Returns false if that is gone, or has run, and so has newer ones. */
export async function writeOwnFiles(
  ctx: Ctx,
  engine: DockerClient,
  container: string,
  read: () => Promise<AsyncIterable<Buffer> | null>,
): Promise<boolean> {
  const { State } = (await engine.inspect(ctx, 'containers', container)) ?? {};
  if (State === undefined || State.Running || Date.parse(State.FinishedAt) > 0) return false;
  const archive = await read();
  if (archive !== null) await engine.importFiles(ctx, container, archive);
  return true;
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
  const mounted = mountpoints.map((one) => followLinks(one, links));
  for (const { head, name } of empty) if (!mounted.includes(keyOf(name))) yield head;
  yield END_OF_ARCHIVE;
}

/** For bytes that are not UTF-8, the engine and Node write different numbers of replacement characters. */
function keyOf(path: string): string {
  return posix.resolve('/', path).replace(/\uFFFD+/g, '\uFFFD');
}

function followLinks(path: string, links: ReadonlyMap<string, string>): string {
  const names = path.split('/');
  let [real, followed] = ['/', 0];
  for (let name = names.shift(); name !== undefined; name = names.shift()) {
    const target = followed < MAX_LINKS ? links.get(posix.join(real, name)) : undefined;
    if (target === undefined) real = posix.join(real, name);
    else {
      followed += 1;
      names.unshift(...target.split('/'));
      if (posix.isAbsolute(target)) real = '/';
    }
  }
  return real;
}
