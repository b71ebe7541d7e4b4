/**
 * The record of a suspension. It has the secrets of its containers, so it is a file that only root can read.
 */
import { mkdir, readdir } from 'node:fs/promises';
import path from 'node:path';
import { z } from 'zod';
import type { HostPaths } from '../../dataplane/host-paths.js';
import { savedContainerShape, savedNetworkShape } from '../../docker/saved-container.js';
import {
  childOf,
  exists,
  removeDurably,
  removeUnfinished,
  syncPath,
  unlessMissing,
} from '../../lib/files.js';
import { Format } from '../../lib/formats/format.js';
import { readJsonFile, writeJsonFile } from '../../lib/formats/json-file.js';

const containerShape = savedContainerShape.extend({
  /**
   * - `kept`: it existed at the last check.
   * - `toCreate`: a prune or its operation removes it, so the plugin has to create it again.
   * - `creating`: the plugin may have done that. A container with its name is this one.
   * - `removed`: a user has removed it, so it does not come back.
   */
  state: z.enum(['kept', 'toCreate', 'creating', 'removed']),
  /** The container went missing, and its operation did not remove it. */
  isPruned: z.boolean(),
  /** The plugin may have taken its restart policy away. `spec` has the policy. */
  isRestartOff: z.boolean(),
  failedStarts: z.int(),
  /** Why the plugin has given up. Until then, null. */
  problem: z.string().nullable(),
});

export type SuspendedContainer = z.infer<typeof containerShape>;

const recordShape = z.object({
  /** The volumes that the operation had reserved when it suspended their users. */
  volumes: z.array(z.string()).readonly(),
  /** The volumes that it keeps from their paths on this host. */
  unmounted: z.array(z.string()).readonly(),
  /** Each comes after those that it depends on. */
  containers: z.array(containerShape).readonly(),
  networks: z.array(savedNetworkShape).readonly(),
  /** The engine may still be stopping containers. */
  isStopping: z.boolean(),
  /** Why only the operation itself may resume the containers. Null if it is always safe to resume them. */
  danger: z.string().nullable(),
  /** What users should know, such as that a container has lost its logs. */
  notes: z.array(z.string()).readonly(),
});

export type SuspensionRecord = z.infer<typeof recordShape>;
export const suspensionFormat = new Format('suspension', recordShape);

export const EMPTY_RECORD: SuspensionRecord = {
  volumes: [],
  unmounted: [],
  containers: [],
  networks: [],
  isStopping: false,
  danger: null,
  notes: [],
};

/** Keeps one file for each operation. */
export class SuspensionFiles {
  readonly #paths: HostPaths;

  constructor(paths: HostPaths) {
    this.#paths = paths;
  }

  /** Returns the path on the host, for users. */
  pathOf(operation: string): string {
    return childOf(this.#paths.suspensions, `${operation}.json`);
  }

  /** Returns the IDs of the operations. Call it before the first `write`. */
  async list(): Promise<string[]> {
    const directory = this.#paths.view(this.#paths.suspensions);
    await removeUnfinished(directory);
    const names = (await unlessMissing(readdir(directory))) ?? [];
    return names.filter((name) => name.endsWith('.json')).map((name) => path.basename(name, '.json'));
  }

  read(operation: string): Promise<SuspensionRecord | null> {
    return readJsonFile(this.#fileOf(operation), suspensionFormat, `${this.pathOf(operation)} is damaged`);
  }

  has(operation: string): Promise<boolean> {
    return exists(this.#fileOf(operation));
  }

  async write(operation: string, record: SuspensionRecord): Promise<void> {
    const file = this.#fileOf(operation);
    const made = await mkdir(path.dirname(file), { recursive: true, mode: 0o700 });
    if (made !== undefined) await syncPath(path.dirname(made));
    await writeJsonFile(file, suspensionFormat, record);
  }

  remove(operation: string): Promise<void> {
    return removeDurably(this.#fileOf(operation));
  }

  #fileOf(operation: string): string {
    return this.#paths.view(this.pathOf(operation));
  }
}
