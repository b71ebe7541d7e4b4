/** Decides which places of a project become volumes. Pure functions. */
import path from 'node:path';
import { AppError } from '../../../errors.js';
import { isWithin } from '../../../lib/paths.js';
import { formatSize } from '../../../lib/size.js';
import { few, quote } from '../../../lib/text.js';
import { MAX_FILES, type Scan } from '../places/scan.js';
import type { Protection } from '../model/state.js';
import type { Place } from '../model/place.js';

/** What the user has said about places, by their keys. */
export interface Answers {
  readonly keep: readonly string[];
  readonly convert: readonly string[];
  readonly exclude: readonly string[];
}

/** All that the choice depends on. */
export interface ChoiceFacts {
  readonly project: string;
  readonly directory: string;
  readonly places: readonly Place[];
  readonly scans: ReadonlyMap<string, Scan>;
  readonly protection: Protection;
  /** The keys of the places that the user wants converted, whatever they look like. */
  readonly wanted: readonly string[];
  /** The paths of the files of its definition, and of its build contexts. */
  readonly files: readonly string[];
  /** The paths and volumes that other containers mount, each with the name of one such container. */
  readonly foreignMounts: ReadonlyMap<string, string>;
  /**
   * A path of a place or of a foreign mount, or the directory of a place -> that path without symbolic links.
   */
  readonly realPaths: ReadonlyMap<string, string>;
  /** By source, why git keeps a directory from becoming a volume. */
  readonly gitReasons: ReadonlyMap<string, string>;
  /** By source, why no volume can be mounted at a directory. */
  readonly mountBlockers: ReadonlyMap<string, string>;
}

/** What happens to one place. */
export interface Choice {
  readonly place: Place;
  /** Why it stays as it is; null if it becomes a volume. */
  readonly reason: string | null;
}

/** A larger directory is a library of media or downloads, unless it has a database. */
const MAX_BYTES = 20 * 2 ** 30;
/** Other programs on the host, such as a file server or a scanner, use directories with these names. */
const SHARED_NAME =
  /^(media|library|movies?|films?|tv|(tv)?shows|series|anime|videos?|music|audio(books)?|podcasts?|photos?|pictures?|images|originals|(e-?)?books?|comics|manga|roms|downloads?|torrents?|usenet|consume|imports?|exports?|watch|inbox|backups?|shares?|public|home|mnt)$/i;
/** Users edit the files in directories with these names. */
const EDITED_NAME =
  /^(etc|conf|conf\.d|configs?|configuration|settings|templates|scripts|hooks|themes|src|html|www|site|.*\.d)$/i;
/** And those below these, such as `./conf/postfix`. */
const EDITED_PARENT = /(^|\/)(etc|conf|configs?|hooks)\//i;

/** The host's own programs use what is in these, such as `/etc/letsencrypt` or `~/.ssh`. */
const OF_HOST = /^\/(etc|usr|var\/(cache|lib\/docker|log|mail|spool|www))\/|\/\./;

/** Returns a choice for each directory and local volume that is not left out. */
export function chooseConversions(facts: ChoiceFacts): Choice[] {
  const candidates = facts.places.filter(
    ({ isLeftOut, kind }) => !isLeftOut && ['directory', 'local volume'].includes(kind),
  );
  return candidates.map((place) => {
    const blocker = blockerOf(facts, place);
    if (!facts.wanted.includes(place.key)) return { place, reason: blocker ?? preferenceOf(facts, place) };
    if (blocker === null) return { place, reason: null };
    throw new AppError('conflict', `${place.key} cannot become a volume, because ${blocker}`);
  });
}

/** Returns why a place cannot become a volume. */
function blockerOf(facts: ChoiceFacts, place: Place): string | null {
  const { foreignMounts, places, scans } = facts;
  const { isShare, key, kind, mounts, source } = place;
  const scan = scans.get(source);
  if (place.isOnlyDeclared) return 'no container mounts it now';
  if (isShare === true) return 'it is a network share';
  if (scan === undefined) return 'it does not exist';
  if (scan.type === 'untrusted link') return 'its path has a symbolic link that a container may have made';
  if (scan.type !== 'directory') return 'it is a single file';
  if (scan.isMounted) return 'it is a disk or a share, or has one in it';
  if (kind === 'directory') return blockerOfDirectory(facts, place);
  const other = foreignMounts.get(source);
  if (other !== undefined) return `container ${other} uses it too`;
  const isReplicated = mounts.length > 0 && places.some((one) => one !== place && one.key === key);
  return isReplicated ? 'each replica of its service has its own' : null;
}

function blockerOfDirectory(facts: ChoiceFacts, { source, volume }: Place): string | null {
  const { directory, files, foreignMounts, mountBlockers, places, realPaths } = facts;
  const realOf = (one: string) => realPaths.get(one) ?? one;
  const real = realOf(source);
  const overlaps = (other: string) =>
    other.startsWith('/') && (isWithin(realOf(other), real) || isWithin(real, realOf(other)));
  if (real !== path.join(realOf(path.dirname(source)), path.basename(source)))
    return `it is a symbolic link to ${real}`;
  if (volume !== undefined) return `the Compose file binds volume ${volume} to it`;
  if (isWithin(directory, source) || files.some((file) => isWithin(file, source)))
    return 'it has files of the project';
  // A build copies its context, and needs none of the data that containers keep there.
  const own = places.find(
    (other) =>
      other.source !== source &&
      other.kind !== 'no data' &&
      overlaps(other.source) &&
      !(other.mounts.length === 0 && isWithin(source, other.source)),
  );
  if (own) return `the project also uses ${own.source}`;
  const [, user] = [...foreignMounts].find(([mounted]) => overlaps(mounted)) ?? [];
  return user === undefined ? (mountBlockers.get(source) ?? null) : `container ${user} uses it too`;
}

/** Returns why a place had better stay as it is. */
function preferenceOf(
  { directory, gitReasons, places, project, protection, scans }: ChoiceFacts,
  { key, kind, mounts, source }: Place,
): string | null {
  const { bytes = 0, database, files = 0 } = scans.get(source) ?? {};
  // Where a web server shows the files says nothing about the application that writes them.
  const targets = mounts.filter(({ isReadOnly }) => !isReadOnly).map(({ target }) => target);
  const isNamed = (pattern: RegExp) => [source, ...targets].some((one) => pattern.test(path.basename(one)));
  if (protection.kept.includes(key)) return 'you have said so';
  const ofGit = gitReasons.get(source);
  if (ofGit !== undefined) return ofGit;
  if (kind === 'local volume')
    return key !== source && database === undefined && coversDirectory(places, mounts)
      ? 'it only keeps files of the image from being hidden'
      : null;
  // A library of books can have a small database too. But that of a server decides whether an update can be
  // undone. Many images keep it in /config, whatever the directory is called on the host.
  const isOfServer =
    !SHARED_NAME.test(path.basename(source)) || mounts.some(({ target }) => target === '/config');
  if (database !== undefined && isOfServer) return null;
  const isAmongMedia = targets.some((target) => target.startsWith('/media/'));
  if (isNamed(SHARED_NAME) || isAmongMedia) return 'other programs may use it, by its name';
  const owners = [project, ...mounts.map(({ service }) => service)];
  const isNamedAfterProject = owners.some((name) => source.toLowerCase().includes(name.toLowerCase()));
  if (!isWithin(source, directory) && (OF_HOST.test(source) || !isNamedAfterProject))
    return 'it is outside of the project, so its host may use it';
  if (files >= MAX_FILES) return `it has more than ${MAX_FILES.toLocaleString('en')} files`;
  if (bytes > MAX_BYTES) return `it has more than ${formatSize(MAX_BYTES)}`;
  const hasSettings = isNamed(EDITED_NAME) || targets.some((target) => target.startsWith('/etc/'));
  const isAmongSettings = isWithin(source, directory) && EDITED_PARENT.test(path.relative(directory, source));
  return (hasSettings && files > 0) || isAmongSettings ? 'you may edit its files' : null;
}

/**
 * True for a volume such as `/app/node_modules` in the mount `.:/app`. An update must be able to renew it.
 */
function coversDirectory(places: readonly Place[], mounts: Place['mounts']): boolean {
  const outer = places.filter(({ kind }) => !kind.endsWith('volume')).flatMap((place) => place.mounts);
  const writers = mounts.filter(({ isReadOnly }) => !isReadOnly);
  return (writers.length > 0 ? writers : mounts).some(({ service, target }) =>
    outer.some((one) => one.service === service && isWithin(target, one.target)),
  );
}

/**
 * Adds the answers of a command to the earlier ones. The user can name a place by its key, by its path in the
 * directory of the project, or as `SERVICE:TARGET`.
 * @returns the protection, and the keys of the places to convert
 * @throws `invalid_argument` for a place that the project does not have, or that has two answers
 */
export function applyAnswers(
  {
    directory,
    places,
    project,
    protection,
  }: Pick<ChoiceFacts, 'directory' | 'places' | 'project' | 'protection'>,
  answers: Answers,
): Pick<ChoiceFacts, 'protection' | 'wanted'> {
  const keyOf = (typed: string) => {
    const found = places.find(
      ({ key, mounts, source }) =>
        [key, source].some(
          (one) =>
            one === typed || one === path.resolve('/', directory, typed) || one === `${project}_${typed}`,
        ) || mounts.some(({ service, target }) => `${service}:${target}` === typed),
    );
    if (found) return found.key;
    throw new AppError(
      'invalid_argument',
      `project ${project} has no place ${quote(typed, 200)}: use ${few(
        places.map(({ key }) => key),
        20,
      )}`,
    );
  };
  const [keep, wanted, exclude] = [
    answers.keep.map(keyOf),
    answers.convert.map(keyOf),
    answers.exclude.map(keyOf),
  ];
  const all = [keep, wanted, exclude].flatMap((keys) => [...new Set(keys)]);
  const twice = all.find((key, index) => all.indexOf(key) !== index);
  if (twice !== undefined)
    throw new AppError('invalid_argument', `give only one of --keep, --convert and --exclude for ${twice}`);
  const merged = (earlier: readonly string[], now: readonly string[]) => [
    ...earlier.filter((key) => !all.includes(key)),
    ...new Set(now),
  ];
  return {
    wanted,
    protection: {
      ...protection,
      kept: merged(protection.kept, keep),
      excluded: merged(protection.excluded, exclude),
    },
  };
}

/** Returns a free name for the volume of a directory. */
export function volumeNameOf(project: string, directory: string, taken: ReadonlySet<string>): string {
  const words = directory
    .split('/')
    .map((word) => word.replace(/[^\w.-]+/g, '-'))
    .filter((word) => /\w/.test(word));
  const [last = 'data', parent = ''] = [words.at(-1), words.at(-2)];
  const candidates = [last, `${parent}_${last}`].map((name) =>
    `${project}_${name}`.slice(0, MAX_NAME_LENGTH),
  );
  let name = candidates.find((one) => !taken.has(one));
  for (let number = 2; name === undefined || taken.has(name); number += 1)
    name = `${candidates[0] ?? project}_${String(number)}`;
  return name;
}

const MAX_NAME_LENGTH = 200;
