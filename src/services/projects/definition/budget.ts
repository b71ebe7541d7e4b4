/**
 * Limits what one reading of a project's files may cost. The worker process limits each file, but files can
 * name further files, and the plugin itself merges, stores and publishes what they declare.
 */
import { AppError } from '../../../errors.js';
import type { Meter } from '../../../lib/isolated-module.js';

const MAX_PARSING_MS = 10_000;
/** Each takes calls of the engine. */
const MAX_PATHS = 500;
const MAX_ENTRIES = 4000;
const MAX_ENTRY_CHARS = 2 ** 19;

/** Each method throws `invalid_argument` once a limit is exceeded. The message is a clause about a file. */
export class Budget implements Meter {
  usedMs = 0;
  #paths = 0;
  #entries = 0;
  #entryChars = 0;

  rejectIfOutOfTime(): void {
    if (this.usedMs > MAX_PARSING_MS) throw exceeded(`take more than ${String(MAX_PARSING_MS / 1000)} s`);
  }

  /** Counts paths that a file names. */
  addPaths(paths: readonly string[]): void {
    if (this.#paths + paths.length > MAX_PATHS) throw exceeded(`name more than ${String(MAX_PATHS)} paths`);
    this.addEntries(paths);
    this.#paths += paths.length;
  }

  /** Counts services, mounts, variables and the like. */
  addEntries(entries: readonly unknown[]): void {
    if (this.#entries + entries.length > MAX_ENTRIES)
      throw exceeded(`have more than ${String(MAX_ENTRIES)} services, mounts and variables`);
    const chars = JSON.stringify(entries).length;
    if (this.#entryChars + chars > MAX_ENTRY_CHARS)
      throw exceeded(`have more than ${String(MAX_ENTRY_CHARS / 1024)} KiB of names, paths and variables`);
    this.#entries += entries.length;
    this.#entryChars += chars;
  }
}

function exceeded(what: string): AppError {
  return new AppError('invalid_argument', `with it, the files of the project ${what}`);
}
