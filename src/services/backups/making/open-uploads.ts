/**
 * Remembers the uploads that this host has begun, until restic reports their result. An interrupted upload
 * may have saved a backup that lacks files, which the host then removes.
 *
 * INVARIANT: only this file names a backup for that removal, and only by a random tag. Any host can write
 * the checkpoint of an operation, and can give a new operation the ID of an earlier one.
 */
import { randomBytes } from 'node:crypto';
import { mkdir } from 'node:fs/promises';
import path from 'node:path';
import { z } from 'zod';
import type { HostPaths } from '../../../dataplane/host-paths.js';
import { childOf, exists, removeDurably, syncPath } from '../../../lib/files.js';
import { Format } from '../../../lib/formats/format.js';
import { readJsonFile, writeJsonFile } from '../../../lib/formats/json-file.js';

/** The directory in `paths.state`. */
export const UPLOADS_DIRECTORY = 'uploads';

export const uploadFormat = new Format('open upload', z.object({ upload: z.string().min(1) }));

/** The upload of one operation, which runs one at a time. */
export class OpenUpload {
  readonly #file: string;

  constructor(paths: HostPaths, operation: string) {
    this.#file = childOf(paths.view(path.join(paths.state, UPLOADS_DIRECTORY)), `${operation}.json`);
  }

  /** Returns the tag `upload` for a new backup, once it is on the disk. */
  async begin(): Promise<string> {
    const upload = randomBytes(8).toString('hex');
    const made = await mkdir(path.dirname(this.#file), { recursive: true, mode: 0o700 });
    if (made !== undefined) await syncPath(path.dirname(made));
    await writeJsonFile(this.#file, uploadFormat, { upload });
    return upload;
  }

  /**
   * Returns the tag of the upload that has begun and not ended; null if there is none.
   * @throws `internal` if the file is damaged
   */
  async find(): Promise<string | null> {
    const damaged = `the file ${path.basename(this.#file)} in /var/lib/openebs/${UPLOADS_DIRECTORY} is damaged: repeat the backup`;
    return (await readJsonFile(this.#file, uploadFormat, damaged))?.upload ?? null;
  }

  /** Does nothing if no upload is open. */
  async end(): Promise<void> {
    if (await exists(this.#file)) await removeDurably(this.#file);
  }
}
