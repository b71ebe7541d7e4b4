/**
 * The one list of what a starting engine must not start: containers that bind the path of a volume, and those
 * of projects that may have failed over. This file imports no package, because the engine does not wait long.
 */
import { Format } from '../../lib/formats/format.js';
import { readJsonFile } from '../../lib/formats/json-file.js';
import { asObject } from '../../lib/json.js';
import type { NamedPath } from '../paths/list.js';

export interface BootList {
  /** Docker's data directory on the host. */
  readonly dataRoot: string;
  /** The engine run in which all held projects have been released (docker/engine-run.ts). */
  readonly engineRun: string;
  /** The names of their records of failover. */
  readonly projects: readonly string[];
  readonly paths: readonly NamedPath[];
}

/** It exists only while it has an entry. */
export const BOOT_LIST_FILE = '/var/lib/openebs/boot-hold.json';

const isText = (value: unknown) => typeof value === 'string';
const isPath = (value: unknown): value is NamedPath =>
  ['named', 'path'].every((key) => isText(asObject(value)[key]));

export const bootListFormat = new Format('boot hold', {
  parse(value: unknown): BootList {
    const { dataRoot, engineRun, paths, projects } = asObject(value);
    const hasLists =
      Array.isArray(projects) && projects.every(isText) && Array.isArray(paths) && paths.every(isPath);
    if (isText(dataRoot) && isText(engineRun) && hasLists) return { dataRoot, engineRun, projects, paths };
    throw new TypeError('a field is missing or has the wrong type');
  },
});

/**
 * Returns null if this host has nothing to hold.
 * @throws `internal` if the file is damaged
 */
export function readBootList(file: string): Promise<BootList | null> {
  return readJsonFile(file, bootListFormat, `${BOOT_LIST_FILE} is damaged: the plugin replaces it`);
}
