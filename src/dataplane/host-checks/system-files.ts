/** Reads /proc, /sys and /dev, where a file can be missing or disappear at any time. */
import { readdirSync, readFileSync } from 'node:fs';
import { attempt } from '../../lib/attempt.js';

/** Returns the content of a file, or an empty text if it cannot be read. */
export function readFileOrEmpty(file: string): string {
  return attempt(() => readFileSync(file, 'utf8')) ?? '';
}

/** Returns the names in a directory, or none if it cannot be read. */
export function readDirectoryOrEmpty(directory: string): string[] {
  return attempt(() => readdirSync(directory)) ?? [];
}
