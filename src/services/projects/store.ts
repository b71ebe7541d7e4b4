/** Keeps the definitions, states and manifests of this host, in files that only root can read. */
import { mkdir, readdir, readFile, rm, stat } from 'node:fs/promises';
import { AppError } from '../../errors.js';
import { childOf, removeUnfinished, unlessMissing } from '../../lib/files.js';
import type { Format } from '../../lib/formats/format.js';
import { readJsonFile, subjectOf, writeJsonFile } from '../../lib/formats/json-file.js';
import { KeyedMutex } from '../../lib/keyed-mutex.js';
import { RecentMap } from '../../lib/recent-map.js';
import { parseSnapshotName } from '../../lib/snapshot-names.js';
import { versionOf } from './comparison.js';
import { type Definition, definitionFormat } from './model/definition.js';
import { type Manifest, manifestFormat } from './model/manifest.js';
import { originalsFormat, type ProjectOriginal } from './model/original.js';
import { type ProjectState, stateFormat } from './model/state.js';

const PREFIX = 'snapshot-';
const SUFFIX = '.json';
const DEFINITION = 'definition.json';
const STATE = 'state.json';
export const ORIGINALS = 'originals.json';
const MOVE = 'move.json';

/** The snapshots of one project. */
export interface StoredManifests<Value = Manifest> {
  /** The oldest is first. */
  readonly manifests: readonly Value[];
  /** The names of snapshots whose manifest cannot be read. */
  readonly damaged: readonly string[];
}

/** What a list of all projects needs of each snapshot. A manifest can have megabytes. */
export interface Outline extends Pick<
  Manifest,
  'createdAt' | 'kind' | 'name' | 'rollback' | 'sequence' | 'state' | 'update'
> {
  /** See `versionOf`. */
  readonly version: string;
}

/** What a manifest's file had when it was last read. */
interface Parsed<Value> {
  /** Changes with the file, whoever writes it. */
  readonly stamp: string;
  /** Null if the file is damaged. */
  readonly value: Value | null;
}

/** By project and file. */
type ParsedFiles<Value> = Map<string, Map<string, Parsed<Value>>>;

interface ParsedDefinition {
  readonly text: string;
  readonly definition: Definition | null;
}

/** Work on a project reads its files several times, and parsing one takes milliseconds. */
const PROJECTS_IN_MEMORY = 4;

/**
 * Reads and writes the files of all projects. The caller changes one project at a time. Each method throws
 * `invalid_argument` for a name that could lead to another directory: the plugin trusts what it reads here.
 */
export class ProjectStore {
  readonly #directory: string;
  readonly #writes = new KeyedMutex();
  readonly #changesOfOriginals = new KeyedMutex();
  /** By project: the number of its writes. */
  readonly #changes = new Map<string, number>();
  readonly #manifests: ParsedFiles<Manifest> = new RecentMap(PROJECTS_IN_MEMORY);
  readonly #outlines: ParsedFiles<Outline> = new Map();
  readonly #definitions = new RecentMap<string, ParsedDefinition>(PROJECTS_IN_MEMORY);
  readonly #listeners: ((project: string) => void)[] = [];

  constructor(directory: string) {
    this.#directory = directory;
  }

  /** Calls the listener when a manifest of a project has been saved or deleted. */
  onManifest(listener: (project: string) => void): void {
    this.#listeners.push(listener);
  }

  /** Returns the projects that have a directory. */
  async projects(): Promise<string[]> {
    return (await unlessMissing(readdir(this.#directory))) ?? [];
  }

  /** Reads all manifests of a project, in any state. */
  list(project: string): Promise<StoredManifests> {
    return this.#readAll(project, this.#manifests, (manifest) => manifest);
  }

  /** Like `list`, but it parses each file only once. */
  outlines(project: string): Promise<StoredManifests<Outline>> {
    return this.#readAll(
      project,
      this.#outlines,
      ({ containers, createdAt, kind, name, rollback, sequence, state, update }) => ({
        createdAt,
        kind,
        name,
        rollback,
        sequence,
        state,
        update,
        version: versionOf(containers),
      }),
    );
  }

  /** Returns a text that changes when a file of the project is saved or deleted. */
  async stampOf(project: string): Promise<string> {
    const found = await unlessMissing(stat(this.#directoryOf(project), { bigint: true }));
    return [found?.ctimeNs, this.#changes.get(project)].join();
  }

  async #readAll<Value extends Pick<Manifest, 'sequence'>>(
    project: string,
    known: ParsedFiles<Value>,
    reduce: (manifest: Manifest) => Value,
  ): Promise<StoredManifests<Value>> {
    const parse = async (file: string): Promise<Parsed<Value> | null> => {
      const found = await unlessMissing(stat(this.#pathOf(project, file), { bigint: true }));
      if (found === null) return null;
      const stamp = [found.ino, found.size, found.ctimeNs].join();
      const last = known.get(project)?.get(file);
      if (last?.stamp === stamp) return last;
      const text = await this.#text(project, file);
      if (text === null) return null;
      const manifest = manifestFormat.decodeOrNull(text);
      return { stamp, value: manifest && reduce(manifest) };
    };
    const files = (await unlessMissing(readdir(this.#directoryOf(project)))) ?? [];
    const reads = files
      .filter((file) => file.startsWith(PREFIX) && file.endsWith(SUFFIX))
      .map(async (file) => [file, await parse(file)] as const);
    const found = (await Promise.all(reads)).flatMap(([file, one]) => (one ? [[file, one] as const] : []));
    if (found.length > 0) known.set(project, new Map(found));
    else known.delete(project);
    const values = found.flatMap(([, { value }]) => (value === null ? [] : [value]));
    return {
      manifests: values.toSorted((one, other) => one.sequence - other.sequence),
      damaged: found.flatMap(([file, { value }]) => (value ? [] : file.slice(PREFIX.length, -SUFFIX.length))),
    };
  }

  /** Reads one manifest. Returns null if it is missing or damaged. */
  async find(project: string, name: string): Promise<Manifest | null> {
    return manifestFormat.decodeOrNull(await this.#text(project, fileOf(name)));
  }

  /**
   * Reads a manifest that an operation has written before.
   * @throws `conflict` if it is missing or damaged
   */
  async get(project: string, name: string): Promise<Manifest> {
    const manifest = await this.find(project, name);
    if (manifest) return manifest;
    throw new AppError(
      'conflict',
      `the file of snapshot ${name} in /var/lib/openebs/projects/${project} is missing or damaged: use another snapshot`,
    );
  }

  /**
   * Reads the snapshot that a user has named.
   * @throws `not_found` unless it is complete
   */
  async getComplete(project: string, name: string): Promise<Manifest> {
    const manifest = await this.find(project, parseSnapshotName(name));
    if (manifest?.state === 'complete') return manifest;
    throw new AppError(
      'not_found',
      `project ${project} has no snapshot ${name} on this host: "docker openebs snapshot ls -p ${project}" lists its snapshots`,
    );
  }

  save(manifest: Manifest): Promise<void> {
    return this.#write(manifest.project, fileOf(manifest.name), manifestFormat, manifest);
  }

  /**
   * Saves a manifest for a caller without the lock of the project. Returns false, and saves nothing, if the
   * stored one is gone or has left this state.
   */
  saveIfStill(state: Manifest['state'], manifest: Manifest): Promise<boolean> {
    const { name, project } = manifest;
    return this.#writes.run(project, new AbortController().signal, async () => {
      if ((await this.find(project, name))?.state !== state) return false;
      await this.#replace(project, fileOf(name), manifestFormat, manifest);
      return true;
    });
  }

  /** @throws `conflict` if a newer version of the plugin has written it: `list` counts that as damaged */
  async rejectIfNewer(project: string, name: string): Promise<void> {
    const text = await this.#text(project, fileOf(name));
    manifestFormat.decodeToReplace(text, `snapshot ${name} of project ${project}`);
  }

  /** Deletes a manifest if it exists. */
  async delete(project: string, name: string): Promise<void> {
    await rm(this.#pathOf(project, fileOf(name)), { force: true });
    for (const listener of this.#listeners) listener(project);
  }

  /** Returns null if it is missing or damaged. The next capture then writes it again. */
  async findDefinition(project: string): Promise<Definition | null> {
    const text = await this.#text(project, DEFINITION);
    if (text === null) return null;
    const last = this.#definitions.get(project);
    if (last?.text === text) return last.definition;
    const definition = definitionFormat.decodeOrNull(text);
    this.#definitions.set(project, { text, definition });
    return definition;
  }

  saveDefinition(definition: Definition): Promise<void> {
    return this.#write(definition.project, DEFINITION, definitionFormat, definition);
  }

  /**
   * Returns null unless this host follows the project.
   * @throws if the file is damaged, because its schedules must not end in silence
   */
  findState(project: string): Promise<ProjectState | null> {
    const damaged = `/var/lib/openebs/projects/${project}/${STATE} is damaged: delete it, and run "docker openebs project protect ${project}"`;
    return readJsonFile(this.#pathOf(project, STATE), stateFormat, damaged);
  }

  saveState(project: string, state: ProjectState): Promise<void> {
    return this.#write(project, STATE, stateFormat, state);
  }

  /** Deletes the state and the definition of a project. Its snapshots and its originals stay. */
  async forget(project: string): Promise<void> {
    for (const file of [STATE, DEFINITION]) await rm(this.#pathOf(project, file), { force: true });
  }

  /** Returns none if the file is damaged: that must not block an import, and it deletes no data. */
  async originals(project: string): Promise<ProjectOriginal[]> {
    const text = await this.#text(project, ORIGINALS);
    return originalsFormat.decodeToReplace(text, subjectOf(originalsFormat))?.originals ?? [];
  }

  /** The caller needs no lock of the project. */
  changeOriginals(project: string, change: (now: ProjectOriginal[]) => ProjectOriginal[]): Promise<void> {
    return this.#changesOfOriginals.run(project, new AbortController().signal, async () => {
      const changed = change(await this.originals(project));
      if (changed.length > 0) await this.#write(project, ORIGINALS, originalsFormat, { originals: changed });
      else await rm(this.#pathOf(project, ORIGINALS), { force: true });
    });
  }

  /** Reads what `saveMove` has written. Returns null if the project is not moving. */
  findMove<Plan extends object>(project: string, format: Format<Plan>): Promise<Plan | null> {
    const damaged = `/var/lib/openebs/projects/${project}/${MOVE} is damaged: make sure that only one host has the project, and delete the file`;
    return readJsonFile(this.#pathOf(project, MOVE), format, damaged);
  }

  /** Writes the plan for the move of a project atomically. */
  saveMove<Plan extends object>(project: string, format: Format<Plan>, plan: Plan): Promise<void> {
    return this.#write(project, MOVE, format, plan);
  }

  /** Deletes that plan if it exists. */
  deleteMove(project: string): Promise<void> {
    return rm(this.#pathOf(project, MOVE), { force: true });
  }

  #directoryOf(project: string): string {
    return childOf(this.#directory, project);
  }

  #pathOf(project: string, file: string): string {
    return childOf(this.#directoryOf(project), file);
  }

  #text(project: string, file: string): Promise<string | null> {
    return unlessMissing(readFile(this.#pathOf(project, file), 'utf8'));
  }

  async #write<Value extends object>(
    project: string,
    file: string,
    format: Format<Value>,
    value: Value,
  ): Promise<void> {
    const directory = this.#directoryOf(project);
    await mkdir(directory, { recursive: true, mode: 0o700 });
    // One write would take the temporary file of another one for the leftover of a crash.
    await this.#writes.run(project, new AbortController().signal, async () => {
      await removeUnfinished(directory);
      await this.#replace(project, file, format, value);
    });
  }

  async #replace<Value extends object>(
    project: string,
    file: string,
    format: Format<Value>,
    value: Value,
  ): Promise<void> {
    await writeJsonFile(this.#pathOf(project, file), format, value);
    // Two writes within one tick of the kernel's clock can have the same stamp.
    for (const known of [this.#manifests, this.#outlines]) known.get(project)?.delete(file);
    this.#changes.set(project, (this.#changes.get(project) ?? 0) + 1);
    if (file.startsWith(PREFIX)) for (const listener of this.#listeners) listener(project);
  }
}

function fileOf(name: string): string {
  return `${PREFIX}${name}${SUFFIX}`;
}
