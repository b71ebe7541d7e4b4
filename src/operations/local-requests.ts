/**
 * Remembers which operations this host has begun for itself. Any host can write a record, so a record does
 * not prove who requested the operation.
 *
 * INVARIANTS
 * - The file of an operation exists from before its record until its last step or its `undo` has ended. So a
 *   record that is copied or replayed finds none.
 * - The steps get the parameters from the file. So a change of the record cannot redirect them.
 */
import { mkdir, readdir } from 'node:fs/promises';
import path from 'node:path';
import { z } from 'zod';
import { AppError } from '../errors.js';
import { exists, removeDurably, syncPath, unlessMissing } from '../lib/files.js';
import { Format } from '../lib/formats/format.js';
import { readJsonFile, writeJsonFile } from '../lib/formats/json-file.js';
import type { OperationRecord } from '../cluster/state/records.js';

export const requestFormat = new Format(
  'operation request',
  z.object({ kind: z.string(), parameters: z.unknown() }),
);

/** A record asks for an operation that this host has not begun. */
export class UnrequestedError extends AppError {
  constructor(kind: string) {
    super(
      'conflict',
      `its host has refused this ${kind}, because no command on that host has asked for it: run the command there. ` +
        'If nobody has restored older records, find out who has written this one to etcd',
    );
  }
}

/** Keeps one file for each unfinished operation whose kind is not `isForAnyHost`. */
export class LocalRequests {
  readonly #directory: string;
  /** The IDs that this process has added. Their records may not be written yet. */
  readonly #added = new Set<string>();

  constructor(directory: string) {
    this.#directory = directory;
  }

  /** Resolves when the request is on the disk. */
  async add({ id, kind, parameters }: OperationRecord): Promise<void> {
    this.#added.add(id);
    const made = await mkdir(this.#directory, { recursive: true, mode: 0o700 });
    if (made !== undefined) await syncPath(path.dirname(made));
    await writeJsonFile(this.#fileOf(id), requestFormat, { kind, parameters });
  }

  /**
   * Returns the parameters with which this host has begun the operation.
   * @throws UnrequestedError if it has not begun it, or if it has ended; `internal` if the file is damaged
   */
  async parametersOf({ id, kind }: OperationRecord): Promise<unknown> {
    const damaged = `the file of operation ${id} in /var/lib/openebs/operations is damaged: repeat the command`;
    const request = await readJsonFile(this.#fileOf(id), requestFormat, damaged);
    if (request?.kind === kind) return request.parameters;
    throw new UnrequestedError(kind);
  }

  /** Does nothing for an operation without a file. */
  async remove(id: string): Promise<void> {
    if (await exists(this.#fileOf(id))) await removeDurably(this.#fileOf(id));
    this.#added.delete(id);
  }

  /** Removes the files that earlier processes have left, except those of these operations. */
  async removeAllExcept(unfinished: readonly string[]): Promise<void> {
    for (const name of (await unlessMissing(readdir(this.#directory))) ?? []) {
      // The temporary file of a write also begins with the ID.
      const [id = ''] = name.split('.');
      if (!unfinished.includes(id) && !this.#added.has(id))
        await removeDurably(path.join(this.#directory, name));
    }
  }

  #fileOf(id: string): string {
    return path.join(this.#directory, `${id}.json`);
  }
}
