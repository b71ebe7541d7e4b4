/**
 * Keeps a starting engine from starting the containers of projects with failover, which may run on another
 * host by now.
 *
 * The engine waits for the plugin's socket before it loads its containers, and it restarts only containers
 * that it has started before. So the plugin clears that flag in the engine's files before it listens. The
 * engine sets it again at the next start of the container, and the restart policy stays as it is. This file
 * imports no package, because the engine does not wait long.
 *
 * These files are private to Docker. The plugin reads and changes only those whose format it knows.
 */
import { type FileHandle, mkdir, open, readdir, rm } from 'node:fs/promises';
import path from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import { AppError } from '../../../errors.js';
import { readJsonFile, unlessMissing, writeFileAtomic } from '../../../lib/files.js';
import { labelsOf, PROJECT_LABEL, SINGLE_CONTAINER } from '../../../docker/container-labels.js';
import { asObject, asText, type JsonObject, parseJson } from '../../../lib/json.js';
import { findHostRoot, locateOnHost } from '../../../lib/host-root.js';
import { few } from '../../../lib/text.js';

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

const listShape = {
  parse(value: unknown): HoldList {
    const { dataRoot, engineRun, projects } = asObject(value);
    if (isText(dataRoot) && isText(engineRun) && Array.isArray(projects) && projects.every(isText))
      return { dataRoot, engineRun, projects };
    throw new TypeError('a field is missing or has the wrong type');
  },
};

/** A container that the engine has not started because of the hold. */
export interface HeldContainer {
  readonly id: string;
  readonly isManuallyStopped: boolean;
}

const FILE = '/var/lib/openebs/boot-hold.json';
const CONFIG_FILE = 'config.v2.json';
const FLAG = '"HasBeenStartedBefore":';
/**
 * The engine reads this as false. It is as long as `true`, so the change is one small write, which also works
 * on a full disk.
 */
const CLEARED = 'null';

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
    await writeFileAtomic(file, JSON.stringify(list));
  }

  /**
   * Holds the containers of the listed projects, unless only the plugin has restarted.
   * @throws `internal` if it has skipped files of an unknown format, after it has held the other containers
   */
  async hold(engineRun: string): Promise<void> {
    // The plugin does not follow the host's mounts yet, and may just have mounted the data directory there.
    const list = await readList((await locateOnHost(this.#view, FILE)).inPlugin);
    if (list === null || list.engineRun === engineRun) return;
    const skipped: string[] = [];
    for await (const { id, file } of this.#containers(list, 'r+')) {
      if (file === null) skipped.push(id);
      else if (
        file.config['HasBeenStartedBefore'] === true &&
        list.projects.some((one) => belongsTo(file.config, one))
      ) {
        const at = positionOfFlag(file);
        if (at === null) skipped.push(id);
        else await file.handle.write(CLEARED, at);
      }
    }
    if (skipped.length > 0)
      throw new AppError(
        'internal',
        `${CONFIG_FILE} of these containers is missing or has an unknown format, so the plugin has left them to Docker: ${few(skipped)}`,
      );
  }

  /** Returns the containers that were held at this or an earlier boot, and have not started since. */
  async held(list: HoldList, project: string): Promise<HeldContainer[]> {
    const found: HeldContainer[] = [];
    for await (const { id, file } of this.#containers(list, 'r')) {
      if (file === null) continue;
      const { config } = file;
      const hasRun = Date.parse(asText(asObject(config['State'])['StartedAt'])) > 0;
      if (hasRun && config['HasBeenStartedBefore'] !== true && belongsTo(config, project))
        found.push({ id, isManuallyStopped: config['HasBeenManuallyStopped'] === true });
    }
    return found;
  }

  /** `file` is null if it is missing, or has an unknown format. */
  async *#containers(
    { dataRoot }: HoldList,
    flags: 'r' | 'r+',
  ): AsyncGenerator<{ readonly id: string; readonly file: ConfigFile | null }> {
    // Docker's data directory can be outside of what config.json mounts.
    const directory = path.join(await findHostRoot(this.#view), dataRoot, 'containers');
    for (const id of (await unlessMissing(readdir(directory))) ?? []) {
      await using handle = await unlessMissing(open(path.join(directory, id, CONFIG_FILE), flags));
      const content = (await handle?.readFile()) ?? Buffer.alloc(0);
      const config = asObject(parseJson(content.toString()));
      yield { id, file: handle && hasKnownFormat(config, id) ? { handle, content, config } : null };
    }
  }
}

/** Docker's open file for one container. */
interface ConfigFile {
  readonly handle: FileHandle;
  readonly content: Buffer;
  readonly config: JsonObject;
}

/**
 * Without the flags, a container that a user has stopped would count as held, and the plugin would start it.
 */
function hasKnownFormat(
  { ID, HasBeenStartedBefore, HasBeenManuallyStopped }: JsonObject,
  id: string,
): boolean {
  const hasFlag = typeof HasBeenStartedBefore === 'boolean' || HasBeenStartedBefore === null;
  return ID === id && hasFlag && typeof HasBeenManuallyStopped === 'boolean';
}

/** Returns where to write `CLEARED`. Null unless that clears the flag, and changes nothing else. */
function positionOfFlag({ content, config }: ConfigFile): number | null {
  const found = content.indexOf(`${FLAG}true`);
  if (found < 0) return null;
  const changed = Buffer.from(content);
  changed.write(CLEARED, found + FLAG.length);
  const isRight = isDeepStrictEqual(parseJson(changed.toString()), { ...config, HasBeenStartedBefore: null });
  return isRight ? found + FLAG.length : null;
}

function readList(file: string): Promise<HoldList | null> {
  return readJsonFile(file, listShape, `${FILE} is damaged: the plugin replaces it`);
}

/** The label may come from an image. That is harmless: it only delays the start of the container. */
function belongsTo(config: JsonObject, project: string): boolean {
  return [labelsOf(config)[PROJECT_LABEL], asText(config['Name']).replace('/', SINGLE_CONTAINER)].includes(
    project,
  );
}
