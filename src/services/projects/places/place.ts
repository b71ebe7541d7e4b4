/**
 * The places where a project keeps data, and what protects each. The command uses this module too, so it
 * imports nothing of the plugin.
 */
import { about, type Finding, wrong } from '../../../lib/finding.js';
import { advice, command } from '../../../lib/remedy.js';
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

/** Returns a finding about one place of a project. */
export function aboutPlace({ key }: Pick<Place, 'key'>, finding: Finding): Finding {
  return about({ key: `${key} of ${finding.key}` }, finding);
}

/** Returns what keeps a backup from bringing this place back; null if nothing does. */
export function gapOf(project: string, place: Place): Finding | null {
  const gap = place.isLeftOut ? null : describeGap(project, place);
  return gap && aboutPlace(place, gap);
}

function describeGap(project: string, place: Place): Finding | null {
  const { database, key, kind, reason = '', stopsForBackup } = place;
  const object = `project ${project}`;
  const protect = (...options: string[]) => command`docker openebs project protect ${project} ${options}`;
  const accept = advice`To leave it out: ${protect('--exclude', key)}`;
  const name = describePlace(place);
  const missing = `no backup has ${name}, because ${reason}`;
  if (kind === 'foreign volume' || kind === 'inner disk')
    return wrong('gap-not-backed-up', object, missing, advice`back it up in another way. ${accept}`);
  if (kind === 'unsaved files')
    return wrong(
      'gap-not-backed-up',
      object,
      missing,
      advice`to back it up anyway: ${protect('--keep', key)}. ${accept}`,
    );
  if (kind === 'missing file')
    return wrong('gap-not-backed-up', object, missing, advice`put it on the host of the project. ${accept}`);
  if (kind === 'untrusted path')
    return wrong(
      'gap-untrusted-path',
      object,
      missing,
      advice`if you have named it yourself, accept it: ${protect('--keep', key)}. ${accept}`,
    );
  if (kind === 'unparsed file')
    return wrong(
      'gap-unparsed-file',
      object,
      `the plugin does not parse ${name}, because ${reason}, so backups may lack the files that it names`,
      `check the file, which a container may have written: correct or delete it, and run "docker openebs project inspect ${project}"`,
    );
  if (kind === 'shell variable')
    return wrong(
      'gap-not-backed-up',
      object,
      `only a shell has set ${name}, so "docker compose up" would not get it after a restore`,
      advice`add it to the env file of the project, usually .env. ${accept}`,
    );
  if (kind === 'directory' && reason !== '')
    return wrong(
      'gap-not-backed-up',
      object,
      `no backup has the newest commits of the database ${name}, and the next update deletes them, because ${reason}`,
      advice`stop the container, and copy that log beside the database ("docker cp"). Move both into a directory, and mount that in place of the file. ${accept}`,
    );
  if (database === undefined || stopsForBackup || !isBackedUpInPlace(place)) return null;
  return wrong(
    'gap-running-database',
    object,
    `backups read the database in ${name} while it runs, so its copy may be unusable`,
    advice`turn it into a volume, or let backups stop it: ${protect()}`,
  );
}
