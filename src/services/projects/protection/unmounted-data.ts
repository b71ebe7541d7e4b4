/**
 * Finds the data that containers keep outside of their mounts, for the plan. It is lost at the next update,
 * and no backup has it.
 */
import { posix } from 'node:path';
import { type Ctx, withDeadline } from '../../../context.js';
import type { DockerClient } from '../../../docker/client.js';
import { type ChangedPath, leavesOf } from '../../../docker/container-layer.js';
import type { SavedContainer } from '../../../docker/saved-container.js';
import { size } from '../../../lib/size.js';
import { Slots } from '../../../lib/slots.js';
import { few } from '../../../lib/text.js';
import { DATABASE_FILE } from '../places/scan.js';
import { estimateSizes } from './layer-sizes.js';

type Container = Pick<SavedContainer, 'id' | 'name'>;
type Fact = readonly [name: string, value: string];

/** For all containers together. The engine walks through all files of an image to list the changes. */
const TIME_LIMIT_MS = 45_000;
const PARALLEL_CONTAINERS = 3;
const MAX_LINES = 3;
const MAX_NAMES = 3;
const MAX_PATH_LENGTH = 120;
/** A directory with less is not worth a line, unless it has a database. */
const NOTABLE_BYTES = 10 * 2 ** 20;

const ADVICE = 'No backup has this, and the next update deletes it: give it a mount';

const DATABASE = new RegExp(DATABASE_FILE);
/** What a container makes again by itself: temporary files, caches, logs, and installed programs. */
const DISPOSABLE = [
  /^\/(dev|run|var\/(lock|run)|(usr\/(local\/)?)?(s?bin|include|lib(32|64|exec)?))\//,
  /^\/etc\/(aliases\.db$|(mail|pki|postfix)\/)/,
  /^\/(var\/lib\/(apk|apt|dnf|dpkg|rpm)|usr\/share\/(doc|fonts|locale|man))\//,
  /\/([._]?(caches?|logs?|te?mp)|[^/]*[-_.]cache|__pycache__|node_modules|site-packages|\.npm|\.pki)\//i,
  /\.(lock|log|pid|pyc|sock|tmp)$/,
];

/** Returns a few lines for the plan; none if no container has anything notable. */
export async function describeUnmountedData(
  ctx: Ctx,
  engine: DockerClient,
  containers: readonly Container[],
): Promise<Fact[]> {
  const limited = withDeadline(ctx, TIME_LIMIT_MS);
  const slots = new Slots(PARALLEL_CONTAINERS);
  const examine = async (container: Container) => {
    const { name } = container;
    try {
      return { name, found: await slots.run(limited.signal, () => findData(limited, engine, container)) };
    } catch (err) {
      ctx.signal.throwIfAborted();
      ctx.log.warn({ container: name, err }, 'cannot list the files outside of its mounts');
      return { name, found: [] };
    }
  };
  const notable = (await Promise.all(containers.map(examine))).filter(({ found }) => found.length > 0);
  const lines = notable
    .slice(0, MAX_LINES)
    .map(({ found, name }) => `${few(found, MAX_NAMES)} in container ${name}. ${ADVICE}`);
  const others = notable.slice(MAX_LINES).map(({ name }) => name);
  if (others.length > 0) lines.push(`also data in ${few(others)}: "docker diff" lists it`);
  return lines.map((line) => ['unprotected', line]);
}

/** Describes each notable directory: those with a database first, then the largest. */
async function findData(ctx: Ctx, engine: DockerClient, { id }: Container): Promise<string[]> {
  const inspected = await engine.inspect(ctx, 'containers', id);
  if (inspected === null) return [];
  const changes = (await engine.changedPaths(ctx, id)).filter(({ isDeleted }) => !isDeleted);
  const mountpoints = inspected.Mounts.map(({ Destination }) => posix.join(Destination, '/'));
  const files = leavesOf(changes).filter(
    ({ path }) => !mountpoints.some((one) => `${path}/`.startsWith(one)),
  );
  const added = new Set(changes.filter(({ isAdded }) => isAdded).map(({ path }) => path));
  const data = files.filter(isData).map(({ path }) => path);
  if (data.length === 0) return [];

  const layerBytes = await engine.layerBytes(ctx, id);
  if (layerBytes < NOTABLE_BYTES && !data.some(isDatabase)) return [];
  const directories = [...Map.groupBy(data, (path) => directoryOf(path, added))];
  const rest = files.filter((file) => !isData(file)).map(({ path }) => path);
  // To measure a file, the engine would mount the volumes of a stopped container.
  const measure = inspected.State.Running ? (path: string) => engine.fileBytes(ctx, id, path) : null;
  const [, ...sizes] = await estimateSizes(
    [rest, ...directories.map(([, paths]) => paths)],
    layerBytes,
    measure,
  );

  return directories
    .map(([directory, paths], index) => ({
      directory,
      database: paths.find(isDatabase),
      bytes: sizes[index] ?? 0,
    }))
    .filter(({ bytes, database }) => database !== undefined || bytes >= NOTABLE_BYTES)
    .toSorted((one, other) => Number(!one.database) - Number(!other.database) || other.bytes - one.bytes)
    .map(({ bytes, database, directory }) => {
      const withDatabase = database
        ? `, with the database ${shorten(posix.relative(directory, database))}`
        : '';
      return `${shorten(directory)} (about ${size(bytes)}${withDatabase})`;
    });
}

/** Many images change the owner of all their files at the start, so a file of the image rarely counts. */
function isData({ isAdded, path }: ChangedPath): boolean {
  return (isAdded || isDatabase(path)) && !DISPOSABLE.some((pattern) => pattern.test(path));
}

function isDatabase(path: string): boolean {
  return DATABASE.test(posix.basename(path));
}

/** Returns the outermost directory of a file that the image lacks, or else its own directory. */
function directoryOf(file: string, added: ReadonlySet<string>): string {
  let directory = posix.dirname(file);
  while (directory !== '/' && added.has(posix.dirname(directory))) directory = posix.dirname(directory);
  return directory;
}

function shorten(path: string): string {
  return path.length > MAX_PATH_LENGTH ? `${path.slice(0, MAX_PATH_LENGTH)}...` : path;
}
