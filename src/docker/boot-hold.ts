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
import type { ContainerSpec } from './shapes.js';

/** Which containers of which engine. */
export interface HoldQuery {
  /** Converts a path on the host to the path in this process. */
  readonly view: (hostPath: string) => string;
  /** Docker's data directory on the host. */
  readonly dataRoot: string;
  /** Gets the content of Docker's file for a container. */
  readonly includes: (config: JsonObject) => boolean;
}

/** A container that the engine has not started because of the hold. */
export interface HeldContainer {
  readonly id: string;
  readonly isManuallyStopped: boolean;
}

const CONFIG_FILE = 'config.v2.json';
const FLAG = '"HasBeenStartedBefore":';
/**
 * The engine reads this as false. It is as long as `true`, so the change is one small write, which also works
 * on a full disk.
 */
const CLEARED = 'null';

/** @throws `internal` if it has skipped files of an unknown format, after it has held the other containers */
export async function holdContainers(query: HoldQuery): Promise<void> {
  const skipped: string[] = [];
  for await (const { id, file } of configFiles(query, 'r+')) {
    if (file === null) skipped.push(id);
    else if (file.config['HasBeenStartedBefore'] === true && query.includes(file.config)) {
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
export async function findHeldContainers(query: HoldQuery): Promise<HeldContainer[]> {
  const found: HeldContainer[] = [];
  for await (const { id, file } of configFiles(query, 'r')) {
    if (file === null) continue;
    const { config } = file;
    const hasRun = Date.parse(asText(asObject(config['State'])['StartedAt'])) > 0;
    if (hasRun && config['HasBeenStartedBefore'] !== true && query.includes(config))
      found.push({ id, isManuallyStopped: config['HasBeenManuallyStopped'] === true });
  }
  return found;
}

/**
 * True if a user or a program has stopped the container since its last start. Null if its file is missing, or
 * has an unknown format.
 */
export async function isManuallyStopped(
  query: Omit<HoldQuery, 'includes'>,
  id: string,
): Promise<boolean | null> {
  const config = await readContainerFile(query, id);
  return config?.['HasBeenManuallyStopped'] === true;
}

/** Returns the content of Docker's file for a container. Null if it is missing, or has an unknown format. */
export async function readContainerFile(
  { dataRoot, view }: Omit<HoldQuery, 'includes'>,
  id: string,
): Promise<JsonObject | null> {
  const file = path.join(await findHostRoot(view), dataRoot, 'containers', id, CONFIG_FILE);
  const config = asObject(parseJson((await unlessMissing(readFile(file, 'utf8'))) ?? ''));
  return hasKnownFormat(config, id) ? config : null;
}

/** True if the engine would have started the container, whatever its exit code. */
export function wouldHaveStarted(spec: Pick<ContainerSpec, 'HostConfig'>, held: HeldContainer): boolean {
  const policy = spec.HostConfig?.RestartPolicy?.Name;
  return policy === 'always' || (policy === 'unless-stopped' && !held.isManuallyStopped);
}

/** `file` is null if it is missing, or has an unknown format. */
async function* configFiles(
  { dataRoot, view }: HoldQuery,
  flags: 'r' | 'r+',
): AsyncGenerator<{ readonly id: string; readonly file: ConfigFile | null }> {
  // Docker's data directory can be outside of what config.json mounts.
  const directory = path.join(await findHostRoot(view), dataRoot, 'containers');
  for (const id of (await unlessMissing(readdir(directory))) ?? []) {
    await using handle = await unlessMissing(open(path.join(directory, id, CONFIG_FILE), flags));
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
