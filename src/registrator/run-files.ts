/** What a registrator passes on to its next process: small files in a directory that a reboot empties. */
import {
  chmodSync,
  closeSync,
  fchmodSync,
  mkdirSync,
  openSync,
  readFileSync,
  renameSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import path from 'node:path';
import { attempt } from '../lib/attempt.js';
import type { Format } from '../lib/formats/format.js';
import type { Log } from '../log.js';

/** The directory for the files of one registrator. */
export interface RunDirectory {
  /** As this process sees it. */
  readonly path: string;
  /** Its path on the host, for messages. */
  readonly shown: string;
  /** Distinguishes this registrator's files from those of other registrators on the same host. */
  readonly instance: string;
  /** For a dry run. */
  readonly isReadOnly?: boolean;
}

/** A file with one value as JSON. */
export interface RunFile<T> {
  /** Returns the saved value; undefined if the file is missing or damaged. */
  read(): T | undefined;
  /** Saves the value. Never throws: the registrator also works without these files. */
  write(value: T): void;
}

/** Returns this registrator's file with this name. */
export function openRunFile<T>(
  directory: RunDirectory,
  name: string,
  format: Format<{ note: T }>,
  log: Log,
): RunFile<T> {
  const file = path.join(directory.path, 'registrators', `${directory.instance}.${name}.json`);
  let isReported = false;
  return {
    read: () => format.decodeOrNull(attempt(() => readFileSync(file, 'utf8')))?.note,
    write(value) {
      try {
        if (directory.isReadOnly !== true) replaceFile(file, format.encode({ note: value }), 'owner');
      } catch (err) {
        if (!isReported)
          log.warn({ err }, `cannot write to ${directory.shown}, so a restart loses the note "${name}"`);
        isReported = true;
      }
    },
  };
}

/**
 * Replaces a file, so that readers find the old or the new content, never a part. It does not flush, because
 * the directory is in memory.
 */
export function replaceFile(file: string, content: string, readers: 'owner' | 'group' = 'group'): void {
  const temporary = `${file}.tmp`;
  const [directory, mode] = [path.dirname(file), readers === 'group' ? 0o750 : 0o700];
  // The modes are set again, because the plugin's umask takes all rights from the group.
  if (mkdirSync(directory, { recursive: true, mode })) chmodSync(directory, mode);
  // A container that mounts the directory may have put a link there.
  rmSync(temporary, { force: true });
  const descriptor = openSync(temporary, 'wx', 0o600);
  try {
    fchmodSync(descriptor, mode & 0o666);
    writeFileSync(descriptor, content);
  } finally {
    closeSync(descriptor);
  }
  renameSync(temporary, file);
}
