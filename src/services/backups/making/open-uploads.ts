/**
 * Remembers the uploads that this host has begun, until restic reports their result. An interrupted upload
 * may have saved a backup that lacks files, which the host then removes.
 *
 * INVARIANT: only such a file names a backup for that removal, and only by a random tag. Any host can write
 * the checkpoint of an operation, and can give a new operation the ID of an earlier one.
 */
import { randomBytes } from 'node:crypto';
import { mkdir, readdir } from 'node:fs/promises';
import path from 'node:path';
import { z } from 'zod';
import type { HostPaths } from '../../../dataplane/host-paths.js';
import { childOf, isUnfinished, removeDurably, syncPath, unlessMissing } from '../../../lib/files.js';
import { Format } from '../../../lib/formats/format.js';
import { readJsonFile, writeJsonFile } from '../../../lib/formats/json-file.js';

/** The directory in `paths.state`. */
export const UPLOADS_DIRECTORY = 'uploads';

export const uploadFormat = new Format('open upload', z.object({ upload: z.string().min(1) }));

/** The uploads of one operation. Each has a file, whose name begins with the operation's ID. */
export class OpenUploads {
  readonly #directory: string;
  readonly #operation: string;

  constructor(paths: HostPaths, operation: string) {
    this.#directory = paths.view(path.join(paths.state, UPLOADS_DIRECTORY));
    this.#operation = operation;
  }

  /** Returns the tag `upload` for a new backup, once it is on the disk. */
  async begin(): Promise<string> {
    const upload = randomBytes(8).toString('hex');
    const made = await mkdir(this.#directory, { recursive: true, mode: 0o700 });
    if (made !== undefined) await syncPath(path.dirname(made));
    await writeJsonFile(this.#fileOf(upload), uploadFormat, { upload });
    return upload;
  }

  async end(upload: string): Promise<void> {
    await removeDurably(this.#fileOf(upload));
  }

  /**
   * Returns the tags of the uploads that have begun and not ended.
   * @throws `internal` if a file is damaged
   */
  async list(): Promise<string[]> {
    const uploads: string[] = [];
    for (const file of await this.#files()) {
      const damaged = `the file ${path.basename(file)} in /var/lib/openebs/${UPLOADS_DIRECTORY} is damaged: repeat the backup`;
      const open = await readJsonFile(file, uploadFormat, damaged);
      if (open) uploads.push(open.upload);
    }
    return uploads;
  }

  async endAll(): Promise<void> {
    for (const file of await this.#files()) await removeDurably(file);
  }

  #fileOf(upload: string): string {
    return childOf(this.#directory, `${this.#operation}.${upload}.json`);
  }

  async #files(): Promise<string[]> {
    const names = (await unlessMissing(readdir(this.#directory))) ?? [];
    return names
      .filter((name) => name.startsWith(`${this.#operation}.`) && !isUnfinished(name))
      .map((name) => path.join(this.#directory, name));
  }
}
