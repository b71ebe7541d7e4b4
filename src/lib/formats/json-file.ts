/** Reads and writes the JSON files of the plugin. */
import { readFile } from 'node:fs/promises';
import { AppError, hasCode } from '../../errors.js';
import { removeDurably, writeFileAtomic } from '../files.js';
import type { Format } from './format.js';

/**
 * Returns null if the file does not exist.
 * @param damaged message for a file that is unreadable or invalid, with the remedy
 * @throws AppError `internal`; `conflict` if a newer version of the plugin has written it
 */
export async function readJsonFile<Value extends object>(
  file: string,
  format: Format<Value>,
  damaged: string,
): Promise<Value | null> {
  try {
    return format.decode(await readFile(file, 'utf8'), subjectOf(format));
  } catch (cause) {
    if ((cause as NodeJS.ErrnoException).code === 'ENOENT') return null;
    if (hasCode(cause, 'conflict')) throw cause;
    throw new AppError('internal', damaged, { cause });
  }
}

/**
 * Replaces the file as `writeFileAtomic` does, and keeps its fields that this version does not know.
 * @param value null removes the file
 * @throws AppError `conflict` if a newer version of the plugin has written it
 */
export async function writeJsonFile<Value extends object>(
  file: string,
  format: Format<Value>,
  value: Readonly<NoInfer<Value>> | null,
): Promise<void> {
  if (value === null) return removeDurably(file);
  // Replacing a file that cannot be read is its repair.
  const stored = await readFile(file, 'utf8').catch(() => null);
  await writeFileAtomic(file, format.encodeOver(stored, value, subjectOf(format)));
}

/** Names a file in errors. Its path in the plugin would mean nothing to users. */
export function subjectOf({ name }: Pick<Format<object>, 'name'>): string {
  return `the file "${name}" of this host`;
}
