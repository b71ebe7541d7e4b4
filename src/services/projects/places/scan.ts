/** Looks into directories and local volumes of this host, with plugin/roles/Scan.pm. */
import { randomBytes } from 'node:crypto';
import type { Ctx } from '../../../context.js';
import { type JobMount, type Jobs, MissingSourceError } from '../../../dataplane/jobs/jobs.js';
import { AppError } from '../../../errors.js';
import { plain } from '../../../lib/text.js';
import type { UserDisk } from '../../../dataplane/user-files/disk.js';
import { guardJobs } from '../../../dataplane/user-files/guarded-jobs.js';
import { LEFTOVERS } from '../../../dataplane/user-files/large-trees.js';
import { UntrustedLinkError } from '../../../dataplane/user-files/open-path.js';
import { hasNoData } from './places.js';
import type { Place } from '../model/place.js';

/** What is in a place. */
export interface Scan {
  /**
   * - `special`: a socket, a pipe or a device; or a link leads to a directory of the system.
   * - `untrusted link`: its path has a link that a container can have made. Nothing has looked behind it.
   */
  readonly type: 'directory' | 'file' | 'special' | 'untrusted link';
  /** What its files occupy, and their number. The scan ends at `MAX_FILES`. */
  readonly bytes: number;
  readonly files: number;
  /** The bytes in holes, of those files in its backup whose holes are so long that a restore keeps them. */
  readonly holeBytes?: number;
  /** It is the root of a file system, has one below it, or is on a network share. */
  readonly isMounted: boolean;
  /** The relative path of a file that only a database has. */
  readonly database: string | undefined;
  /** Only for the directory of a project: the relative paths that its backup leaves out (measurement.ts). */
  readonly omitted?: readonly string[];
}

/**
 * Scans places, by their sources. One that does not exist is missing from the result.
 * @param excluded the paths that the backup of a place above them leaves out
 */
export type Scanner = (
  ctx: Ctx,
  places: readonly Place[],
  excluded: readonly string[],
) => Promise<ReadonlyMap<string, Scan>>;

/** A scan goes level by level, so it finds a database beside a large library, and ends soon. */
export const MAX_FILES = 50_000;

/**
 * Names of files of PostgreSQL, MySQL, MariaDB, MongoDB, LevelDB and its relatives, Lucene, Redis' log,
 * SQLite and other embedded databases. Windows leaves a `Thumbs.db` among pictures.
 */
export const DATABASE_FILE = String.raw`^(PG_VERSION|ibdata1|aria_log_control|WiredTiger|MANIFEST-\d+|segments_\w+|appendonly\.aof.*|(?!Thumbs\.db$).+\.(sqlite3?|db3?|mdb|bolt|duckdb|mdf|fdb|tsm))$`;

/** Returns the mount by which a job gets a directory or a local volume. */
export function jobMountOf({ kind, source }: Pick<Place, 'kind' | 'source'>, target: string): JobMount {
  return { source, target, isReadOnly: true, ...(kind === 'local volume' && { isVolume: true }) };
}

/** @param volumePaths returns where this host has mounted volumes */
export function createScanner(jobs: Jobs, disk: UserDisk, volumePaths: () => readonly string[]): Scanner {
  return async (ctx, places, excluded) => {
    const scans = new Map<string, Scan>();
    const readable: Place[] = [];
    for (const place of places) {
      const type = await typeOfPath(ctx, disk, place);
      if (type === 'readable') readable.push(place);
      else if (type !== 'missing') scans.set(place.source, { ...NOTHING, type });
    }
    const scanned = await scanAll(ctx, guardJobs(jobs, disk), readable, volumePaths(), excluded);
    return new Map([...scans, ...scanned]);
  };
}

const NOTHING = { bytes: 0, files: 0, isMounted: false, database: undefined };

/** Returns what the path of a place shows without a job. */
async function typeOfPath(
  ctx: Ctx,
  disk: UserDisk,
  place: Place,
): Promise<'readable' | 'missing' | 'special' | 'untrusted link'> {
  try {
    const { source } = await disk.withMount(ctx, jobMountOf(place, '/'), (mount) => Promise.resolve(mount));
    return source !== place.source && hasNoData(source) ? 'special' : 'readable';
  } catch (reason) {
    if (reason instanceof MissingSourceError) return 'missing';
    if (reason instanceof UntrustedLinkError) return 'untrusted link';
    throw reason;
  }
}

async function scanAll(
  ctx: Ctx,
  jobs: Jobs,
  places: readonly Place[],
  volumePaths: readonly string[],
  excluded: readonly string[],
): Promise<Map<string, Scan>> {
  if (places.length === 0) return new Map();
  // A single file keeps its name, which may show that it is a database.
  const mounts = places.map((place, index) => jobMountOf(place, `/places/${String(index)}/${nameOf(place)}`));
  const patterns = [DATABASE_FILE, foreignFilesIn(mounts, volumePaths), excludedFilesIn(mounts, excluded)];
  const lines: string[] = [];
  const { code, errors } = await jobs.run(ctx, {
    name: `scan-${randomBytes(6).toString('hex')}`,
    command: [...PERL, String(MAX_FILES), ...patterns, ...mounts.map(({ target }) => target)],
    mounts,
    capabilities: ['DAC_OVERRIDE'],
    // It is short, and a command waits for it.
    isUrgent: true,
    onLine: (line) => lines.push(line),
  });
  if (code !== 0)
    throw new AppError('conflict', `cannot look into the directories: ${plain(errors[0] ?? '')}`);
  return new Map(places.map(({ source }, index) => [source, parseScan(lines[index] ?? '')]));
}

/**
 * Returns a pattern for the files in the job that belong to no place: those of a volume that is mounted in
 * one, such as the database of another project, and what the plugin has set aside. No backup of it has them.
 */
function foreignFilesIn(mounts: readonly JobMount[], volumePaths: readonly string[]): string {
  const leftovers = LEFTOVERS.map((glob) => glob.split('*').map(literal).join('[^/]*'));
  const volumes = pathsInJob(mounts, volumePaths);
  const directories = [String.raw`/places/\d+/.+/(${leftovers.join('|')})`, ...volumes.map(literal)];
  return `^(${directories.join('|')})/`;
}

function excludedFilesIn(mounts: readonly JobMount[], excluded: readonly string[]): string {
  // An empty list must match nothing.
  return `^(${['(?!)', ...pathsInJob(mounts, excluded).map(literal)].join('|')})(/|$)`;
}

/** Returns where the job sees those paths of the host that are below its mounts. */
function pathsInJob(mounts: readonly JobMount[], paths: readonly string[]): string[] {
  return mounts.flatMap(({ source, target }) =>
    paths.filter((one) => one.startsWith(`${source}/`)).map((one) => target + one.slice(source.length)),
  );
}

function literal(text: string): string {
  return text.replaceAll(/[$()*+.?[\\\]^{|}]/g, '\\$&');
}

const PERL = ['perl', '-I/usr/local/lib/openebs', '-MScan', '-e', 'Scan::scan_all(@ARGV)', '--'];

function nameOf({ source }: Place): string {
  return source.split('/').at(-1) ?? '';
}

function parseScan(line: string): Scan {
  const [type, bytes, files, holeBytes, isMounted, hexName = ''] = line.split(' ');
  return {
    type: type === 'directory' || type === 'file' ? type : 'special',
    bytes: Number(bytes),
    files: Number(files),
    holeBytes: Number(holeBytes),
    isMounted: isMounted === '1',
    database: hexName === '' ? undefined : plain(Buffer.from(hexName, 'hex').toString()).slice(0, 200),
  };
}
