/**
 * Keeps a starting engine from starting the containers of projects with failover, which may run on another
 * host by now. This file imports no package, because the engine does not wait long.
 */
import { mkdir, rm } from 'node:fs/promises';
import path from 'node:path';
import { findHeldContainers, type HeldContainer, holdContainers } from '../../../docker/boot-hold.js';
import { labelsOf, PROJECT_LABEL, SINGLE_CONTAINER } from '../../../docker/container-labels.js';
import { Format } from '../../../lib/formats/format.js';
import { readJsonFile, writeJsonFile } from '../../../lib/formats/json-file.js';
import { locateOnHost } from '../../../lib/host-root.js';
import { asObject, asText, type JsonObject } from '../../../lib/json.js';

/** What to hold when the engine starts again. */
export interface HoldList {
  /** Docker's data directory on the host. */
  readonly dataRoot: string;
  /** The engine run in which all held containers have been released (docker/engine-run.ts). */
  readonly engineRun: string;
  /** The names of their records. */
  readonly projects: readonly string[];
}

const isText = (value: unknown) => typeof value === 'string';

export const holdListFormat = new Format('boot hold', {
  parse(value: unknown): HoldList {
    const { dataRoot, engineRun, projects } = asObject(value);
    if (isText(dataRoot) && isText(engineRun) && Array.isArray(projects) && projects.every(isText))
      return { dataRoot, engineRun, projects };
    throw new TypeError('a field is missing or has the wrong type');
  },
});

const FILE = '/var/lib/openebs/boot-hold.json';

/** Reads and changes the list, and the files of the engine. */
export class BootHold {
  readonly #view: (hostPath: string) => string;

  /** @param view converts a path on the host to the path in this process */
  constructor(view: (hostPath: string) => string) {
    this.#view = view;
  }

  /**
   * Returns null if this host has nothing to hold.
   * @throws `internal` if the file is damaged
   */
  read(): Promise<HoldList | null> {
    return readList(this.#view(FILE));
  }

  /** Replaces the list. Null removes it. */
  async save(list: HoldList | null): Promise<void> {
    const file = this.#view(FILE);
    if (list === null) return rm(file, { force: true });
    await mkdir(path.dirname(file), { recursive: true });
    await writeJsonFile(file, holdListFormat, list);
  }

  /**
   * Holds the containers of the listed projects, unless only the plugin has restarted.
   * @throws `internal` if it has skipped files of an unknown format, after it has held the other containers
   */
  async hold(engineRun: string): Promise<void> {
    // The plugin does not follow the host's mounts yet, and may just have mounted the data directory there.
    const list = await readList((await locateOnHost(this.#view, FILE)).inPlugin);
    if (list === null || list.engineRun === engineRun) return;
    const includes = (config: JsonObject) => list.projects.some((one) => belongsTo(config, one));
    await holdContainers({ view: this.#view, dataRoot: list.dataRoot, includes });
  }

  /** Returns the containers that were held at this or an earlier boot, and have not started since. */
  held({ dataRoot }: HoldList, project: string): Promise<HeldContainer[]> {
    return findHeldContainers({
      view: this.#view,
      dataRoot,
      includes: (config) => belongsTo(config, project),
    });
  }
}

function readList(file: string): Promise<HoldList | null> {
  return readJsonFile(file, holdListFormat, `${FILE} is damaged: the plugin replaces it`);
}

/** The label may come from an image. That is harmless: it only delays the start of the container. */
function belongsTo(config: JsonObject, project: string): boolean {
  return [labelsOf(config)[PROJECT_LABEL], asText(config['Name']).replace('/', SINGLE_CONTAINER)].includes(
    project,
  );
}
