/**
 * Keeps a starting engine from starting some containers.
 *
 * The engine waits for the plugin's socket before it loads its containers, and it restarts only containers
 * that it has started before. So the plugin clears that flag in the engine's files before it listens. The
 * engine sets it again at the next start of the container, and the restart policy stays as it is. This file
 * imports no package, because the engine does not wait long.
 *
 * These files are private to Docker. The plugin reads and changes only those whose format it knows.
 */
import { type FileHandle, open, readdir, readFile } from 'node:fs/promises';
import path from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import { AppError } from '../errors.js';
import { unlessMissing } from '../lib/files.js';
import { findHostRoot } from '../lib/host-root.js';
import { asObject, asText, type JsonObject, parseJson } from '../lib/json.js';
import { few } from '../lib/text.js';
import { labelsOf, PROJECT_LABEL } from './container-labels.js';
import type { StoppedContainer } from './container-state.js';

/** Where the files of an engine are. */
export interface EngineFiles {
  /** Converts a path on the host to the path in this process. */
  readonly view: (hostPath: string) => string;
  /** Docker's data directory on the host. */
  readonly dataRoot: string;
}

/** Chooses the containers to hold. */
export type Includes = (container: Identity) => boolean;
type Identity = Pick<StoppedContainer, 'binds' | 'name' | 'project'>;

const CONFIG_FILE = 'config.v2.json';
const FLAG = '"HasBeenStartedBefore":';
/**
 * The engine reads this as false. It is as long as `true`, so the change is one small write, which also works
 * on a full disk.
 */
const CLEARED = 'null';

/** @throws `internal` if it has skipped files of an unknown format, after it has held the other containers */
export async function holdContainers(files: EngineFiles, includes: Includes): Promise<void> {
  const skipped: string[] = [];
  for await (const { id, file } of configFiles(files)) {
    if (file === null) skipped.push(id);
    else if (file.config['HasBeenStartedBefore'] === true && includes(identityOf(file.config))) {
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

/** Returns null unless the container was held at this or an earlier boot, and has not started since. */
export async function readHold(
  files: EngineFiles,
  id: string,
): Promise<{ readonly isManuallyStopped: boolean } | null> {
  const config = await readContainerFile(files, id);
  if (config === null || config['HasBeenStartedBefore'] === true) return null;
  const hasRun = Date.parse(asText(asObject(config['State'])['StartedAt'])) > 0;
  return hasRun ? { isManuallyStopped: config['HasBeenManuallyStopped'] === true } : null;
}

/**
 * True if a user or a program has stopped the container since its last start. Null if its file is missing, or
 * has an unknown format.
 */
export async function isManuallyStopped(files: EngineFiles, id: string): Promise<boolean | null> {
  const config = await readContainerFile(files, id);
  return config?.['HasBeenManuallyStopped'] === true;
}

/** Returns the content of Docker's file for a container. Null if it is missing, or has an unknown format. */
export async function readContainerFile(
  { dataRoot, view }: EngineFiles,
  id: string,
): Promise<JsonObject | null> {
  const file = path.join(await findHostRoot(view), dataRoot, 'containers', id, CONFIG_FILE);
  const config = asObject(parseJson((await unlessMissing(readFile(file, 'utf8'))) ?? ''));
  return hasKnownFormat(config, id) ? config : null;
}

function identityOf(config: JsonObject): Identity {
  return {
    name: asText(config['Name']).replace('/', ''),
    project: asText(labelsOf(config)[PROJECT_LABEL]),
    binds: Object.values(asObject(config['MountPoints'])).map((point) => asText(asObject(point)['Source'])),
  };
}

/** `file` is null if it is missing, or has an unknown format. */
async function* configFiles({
  dataRoot,
  view,
}: EngineFiles): AsyncGenerator<{ readonly id: string; readonly file: ConfigFile | null }> {
  // Docker's data directory can be outside of what config.json mounts.
  const directory = path.join(await findHostRoot(view), dataRoot, 'containers');
  for (const id of (await unlessMissing(readdir(directory))) ?? []) {
    await using handle = await unlessMissing(open(path.join(directory, id, CONFIG_FILE), 'r+'));
    const content = (await handle?.readFile()) ?? Buffer.alloc(0);
    const config = asObject(parseJson(content.toString()));
    yield { id, file: handle && hasKnownFormat(config, id) ? { handle, content, config } : null };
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
