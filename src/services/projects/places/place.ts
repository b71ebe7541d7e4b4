/**
 * The places where a project keeps data, and what protects each. The command uses this module too, so it
 * imports nothing of the plugin.
 */
import { forShell } from '../../../lib/text.js';
import type { Place } from '../model/place.js';

/** True if a backup reads the place as it is, without a snapshot. */
export function isBackedUpInPlace({ isLeftOut, kind }: Place): boolean {
  return !isLeftOut && ['directory', 'local volume', 'project files'].includes(kind);
}

/** True if containers write there, and a rollback leaves it as it is. */
export function isLeftBehind({ isLeftOut, isOnlyDeclared = false, kind, mounts }: Place): boolean {
  const isWritten = !isOnlyDeclared && mounts.some(({ isReadOnly }) => !isReadOnly);
  return (
    !isLeftOut &&
    isWritten &&
    ['directory', 'local volume', 'foreign volume', 'borrowed volume'].includes(kind)
  );
}

/** Returns the path of the host at which the volume of a place is mounted, if it is. */
export function mountPathOf({ key, kind }: Place): string | undefined {
  return kind === 'volume' && key.startsWith('/') ? key : undefined;
}

/** Returns what users call a place, such as `directory /srv/shop/data`. */
export function describePlace({ key, kind, source }: Place): string {
  if (kind === 'missing file') return source === '' ? 'the Compose files' : source;
  if (kind === 'shell variable') return `the variable ${source}`;
  if (!kind.endsWith('volume')) return source;
  if (key.startsWith('/')) return `${key} (volume ${source})`;
  return key === source ? `volume ${source}` : `the anonymous volume of ${key}`;
}

/** A gap, or another problem of a project. */
export interface ProjectFinding {
  /** Completes a message that starts with "project shop: ". */
  readonly what: string;
  readonly todo: string;
  /** The project does not work. Otherwise it is only at risk. */
  readonly isOutage?: boolean;
  /** It only informs. */
  readonly isNote?: boolean;
}

/** Returns what keeps a backup from bringing this place back; null if nothing does. */
export function gapOf(project: string, place: Place): ProjectFinding | null {
  const { database, isLeftOut, key, kind, reason = '', stopsForBackup } = place;
  const protect = `docker openebs project protect ${project}`;
  const accept = `To leave it out: ${protect} --exclude ${forShell(key)}`;
  const name = describePlace(place);
  if (isLeftOut) return null;
  if (kind === 'foreign volume')
    return { what: `no backup has ${name}, because ${reason}`, todo: `back it up in another way. ${accept}` };
  if (kind === 'missing file')
    return {
      what: `no backup has ${name}, because ${reason}`,
      todo: `put it on the host of the project. ${accept}`,
    };
  if (kind === 'untrusted path')
    return {
      what: `no backup has ${name}, because ${reason}`,
      todo: `if you have named it yourself, accept it: ${protect} --keep ${forShell(key)}. ${accept}`,
    };
  if (kind === 'unparsed file')
    return {
      what: `the plugin does not parse ${name}, because ${reason}, so backups may lack the files that it names`,
      todo: `check the file, which a container may have written: correct or delete it, and run "docker openebs project inspect ${project}"`,
    };
  if (kind === 'shell variable')
    return {
      what: `only a shell has set ${name}, so "docker compose up" would not get it after a restore`,
      todo: `add it to the env file of the project, usually .env. ${accept}`,
    };
  if (database === undefined || stopsForBackup || !isBackedUpInPlace(place)) return null;
  return {
    what: `backups read the database in ${name} while it runs, so its copy may be unusable`,
    todo: `turn it into a volume, or let backups stop it: ${protect}`,
  };
}
