/** The rule for the names of snapshots, and the syntax `VOLUME@NAME`. */
import { AppError } from '../errors.js';
import { quote } from './text.js';

/**
 * A name is also used for a directory and in an image tag, so it may contain only characters that both allow.
 */
export const SNAPSHOT_NAME = /^[a-zA-Z0-9][a-zA-Z0-9_.-]{0,63}$/;

export interface SnapshotReference {
  readonly volume: string;
  readonly name: string;
}

/**
 * Checks the name of a snapshot, and returns it.
 * @throws `invalid_argument`
 */
export function parseSnapshotName(name: string): string {
  if (SNAPSHOT_NAME.test(name)) return name;
  throw new AppError(
    'invalid_argument',
    `snapshot name ${quote(name)} is not allowed: use 1 to 64 characters, each an ASCII letter, a digit, ` +
      '"_", "." or "-", starting with a letter or a digit',
  );
}

/**
 * Splits `VOLUME@NAME`. It does not check the name of the volume.
 * @throws `invalid_argument`
 */
export function parseSnapshotReference(text: string): SnapshotReference {
  const at = text.indexOf('@');
  if (at > 0) return { volume: text.slice(0, at), name: parseSnapshotName(text.slice(at + 1)) };
  throw new AppError(
    'invalid_argument',
    `${quote(text)} does not name a snapshot: use VOLUME@NAME, as "docker openebs snapshot ls" shows it`,
  );
}

/**
 * Returns a name that tells the time in UTC and is not taken, such as `20261226-231500` or
 * `20261226-231500-2`.
 */
export function nameByTime(time: Date, taken: ReadonlySet<string>, prefix = ''): string {
  const stamp = prefix + time.toISOString().slice(0, 19).replaceAll(/[-:]/g, '').replace('T', '-');
  let name = stamp;
  for (let number = 2; taken.has(name); number += 1) name = `${stamp}-${String(number)}`;
  return name;
}

/**
 * Says how to get back the data of a project snapshot that cannot be used. Empty without any reference.
 * @param references the snapshots of its volumes, as `VOLUME@NAME`
 */
export function describeDataRecovery(references: readonly string[]): string {
  const commands = references.map((reference) => `"docker openebs snapshot rollback --restart ${reference}"`);
  return commands.length === 0
    ? ''
    : `To roll back only the data of ${commands.length === 1 ? 'this volume' : 'these volumes'}, and nothing else, run ${commands.join(' and ')}`;
}
