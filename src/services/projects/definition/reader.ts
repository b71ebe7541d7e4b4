/**
 * The one reader of the files of a project. Snapshots, backups, moves and standbys all get them from here.
 */
import path from 'node:path';
import type { Ctx } from '../../../context.js';
import { type SavedFile, textOf } from '../../../dataplane/user-files/shapes.js';
import { type ComposeSource, shellVariablesOf } from '../../../docker/compose-source.js';
import { hasCode } from '../../../errors.js';
import { type Deployment, type DeclaredMount, UNTRUSTED } from '../model/deployment.js';
import { UntrustedLinkError } from '../../../dataplane/user-files/open-path.js';
import { Budget } from './budget.js';
import type { Declaration, FileGroup, Grant, References } from './compose-file.js';
import type { UserDisk } from '../../../dataplane/user-files/disk.js';
import { defaultPathsOf } from '../../../docker/compose-names.js';
import type { Parser } from './parser.js';
import { PathTrust } from './trust.js';
import type { Variables } from './variables.js';

export interface ReaderDeps {
  readonly userDisk: UserDisk;
  readonly parser: Parser;
}

/** Asks for the files of a project. */
export interface ReadRequest {
  readonly project?: string | undefined;
  readonly source: ComposeSource;
  /** The paths that its containers mount read-only. The small ones belong to its files. */
  readonly mounted: readonly string[];
  /** Files that are read in any case. */
  readonly more: readonly string[];
  /** Files that root has accepted, although a container may have named them. */
  readonly accepted?: readonly string[] | undefined;
  /** Files as they were when Compose read them. They take the place of what is on the disk now. */
  readonly asRead?: readonly SavedFile[] | undefined;
}

/** The part of a deployment that needs no Compose. */
export type ReadFiles = Pick<Deployment, 'source' | 'files' | 'contents'>;

/** Each manifest has a copy of all files, and the plugin reads all manifests of a project at once. */
export const MAX_BYTES = 2 * 2 ** 20;
/** Leaves the other half for the files that Compose reads. */
const MAX_MOUNTED_BYTES = MAX_BYTES / 2;
/** Limits the nesting of Compose files that include each other. */
const MAX_DEPTH = 8;
/** `--env-file /dev/null` is the usual way to read none. */
const NO_FILE = '/dev/null';
const PROJECT_NAME = 'COMPOSE_PROJECT_NAME';

/**
 * Reads the Compose files of a project, and all that they name. A file that Compose would read if it existed
 * has no copy. One that exceeds a limit of the parser is in `contents.unparsed`. It does not open a
 * path that a container may have chosen (trust.ts).
 * @param earlier an earlier reading. It supplies the files that are gone
 * @throws `conflict` if a file exists and cannot be read; `unavailable` if the engine does not answer
 */
export async function readProjectFiles(
  ctx: Ctx,
  deps: ReaderDeps,
  request: ReadRequest,
  earlier: readonly SavedFile[] = [],
): Promise<ReadFiles> {
  return new Reading(ctx, deps, request, earlier).read();
}

class Reading {
  readonly #ctx: Ctx;
  readonly #disk: UserDisk;
  readonly #parser: Parser;
  readonly #budget = new Budget();
  readonly #request: ReadRequest;
  readonly #trust: PathTrust;
  readonly #earlier: readonly SavedFile[];
  readonly #files = new Map<string, SavedFile>();
  readonly #composeFiles = new Set<string>();
  readonly #extendedFiles: string[] = [];
  readonly #profiles = new Map<string, readonly string[]>();
  /** By Compose file. */
  readonly #declarations = new Map<string, References['declarations']>();
  /** By service and target: a later file replaces the mount of an earlier one. */
  readonly #mounts = new Map<string, DeclaredMount>();
  /** By service; for an extended file, by file and service. Undefined if the context is no known path. */
  readonly #contexts = new Map<string, string | undefined>();
  readonly #moreContexts = new Set<string>();
  readonly #setVariables = new Set<string>();
  readonly #unsetVariables = new Set<string>();
  /** Path -> why it has no copy. */
  readonly #lacking = new Map<string, string>();
  /** Path -> the limit that it exceeds. */
  readonly #unparsed = new Map<string, string>();
  readonly #copiedSources = new Set<string>();
  readonly #grants: Grant[] = [];
  readonly #deleted: string[] = [];
  readonly #untrusted = new Set<string>();
  /** The untrusted files that it has not read. */
  readonly #refused = new Set<string>();
  #leftBytes = MAX_BYTES;

  constructor(
    ctx: Ctx,
    { userDisk, parser }: ReaderDeps,
    request: ReadRequest,
    earlier: readonly SavedFile[],
  ) {
    this.#ctx = ctx;
    this.#disk = userDisk;
    this.#parser = parser;
    this.#request = request;
    this.#trust = new PathTrust(ctx, userDisk, request.source.directory);
    this.#earlier = earlier;
  }

  async read(): Promise<ReadFiles> {
    const { source, mounted, more } = this.#request;
    if (source.files.length > 0) await this.#readGroup(source, shellVariablesOf(source), 0);
    const isFound = source.files.some((file) => this.#files.get(file)?.copy);
    // Compose may have run on another machine, or in a container.
    if (!isFound) this.#files.clear();
    // The user may have renamed or removed one of these on purpose, so no earlier copy takes its place.
    for (const file of [...(isFound ? defaultPathsOf(source) : []), ...more]) await this.#readFile(file, []);
    this.#leftBytes = Math.min(this.#leftBytes, MAX_MOUNTED_BYTES);
    for (const one of new Set(mounted)) await this.#readMounted(one);
    const realDirectory = isFound
      ? await this.#disk.realPathOf(this.#ctx, source.directory)
      : source.directory;
    const contexts = [...this.#contexts.values(), ...this.#moreContexts];
    const buildContexts = [...new Set(contexts.filter((context) => context !== undefined))];
    const directories = [...this.#mounts.values()].map((mount) => mount.source);
    for (const one of [...directories.filter((one) => one.startsWith('/')), ...buildContexts])
      if (!(await this.#trust.trusts(one))) this.#untrusted.add(one);
    const contents = {
      ...(realDirectory !== source.directory && { realDirectory }),
      composeFiles: [...this.#composeFiles],
      extendedFiles: this.#extendedFiles,
      services: Array.from(this.#profiles, ([name, profiles]) => ({
        name,
        profiles: [...profiles],
        buildContext: this.#contexts.get(name),
      })),
      copiedPaths: this.#grants
        .filter((grant) => this.#copiedSources.has(grant.source))
        .map((grant) => ({ service: grant.service, path: grant.path })),
      mounts: [...this.#mounts.values()],
      buildContexts,
      setVariables: [...this.#setVariables],
      unsetVariables: [...this.#unsetVariables],
      lacking: [
        ...Array.from(this.#lacking, ([file, reason]) => ({ path: file, reason })),
        ...Array.from(this.#refused, (file) => ({ path: file, reason: UNTRUSTED, isUntrusted: true })),
      ],
      ...(this.#untrusted.size > 0 && { untrustedPaths: [...this.#untrusted] }),
      unparsed: Array.from(this.#unparsed, ([file, reason]) => ({ path: file, reason })),
      deleted: this.#deleted,
    };
    return { source, files: [...this.#files.values()], contents };
  }

  async #readGroup(
    { directory, envFiles, files }: FileGroup,
    outer: Variables,
    depth: number,
  ): Promise<void> {
    const texts = new Map<string, string>();
    for (const file of envFiles) texts.set(file, await this.#readRequired(file));
    // Portainer names its env file in no label.
    for (const name of envFiles.length > 0 ? [] : ['.env', ...(depth === 0 ? ['stack.env'] : [])]) {
      const file = path.resolve('/', directory, name);
      texts.set(file, textOf(await this.#readFile(file)));
      if (name !== '.env' && this.#files.get(file)?.copy === null) this.#files.delete(file);
    }
    for (const file of texts.keys()) this.#noteParsed(file);
    const variables = withProjectName(await this.#withEnvFiles(outer, texts), this.#request);
    for (const name of variables.keys()) this.#setVariables.add(name);
    for (const [index, file] of files.entries()) {
      const laterTexts = await this.#textsWithTags(files.slice(index + 1));
      await this.#readComposeFile(file, { directory, variables, depth, laterTexts });
      await this.#withinLimits(file, () => {
        this.#addMounts(file, depth);
      });
    }
  }

  async #textsWithTags(files: readonly string[]): Promise<string[]> {
    const texts: string[] = [];
    for (const file of files) texts.push(textOf(await this.#readFile(file)));
    return texts.filter((text) => text.includes('!reset') || text.includes('!override'));
  }

  /** @param texts by path. A later file overrides an earlier one, and none overrides `outer` */
  async #withEnvFiles(outer: Variables, texts: ReadonlyMap<string, string>): Promise<Variables> {
    const own = new Map<string, string>();
    for (const [file, text] of texts) {
      if (text === '') continue;
      await this.#withinLimits(file, async () => {
        this.#budget.rejectIfOutOfTime();
        const added = await this.#parser.call(
          this.#ctx,
          'variablesOfEnvFile',
          [text, outer, own],
          this.#budget,
        );
        this.#budget.addEntries([...added]);
        for (const [name, value] of added) own.set(name, value);
      });
    }
    return new Map([...outer, ...own]);
  }

  /** Returns null, and notes the file as unparsed, if the work on it exceeds a limit. */
  async #withinLimits<T>(file: string, work: () => T | Promise<T>): Promise<T | null> {
    if (this.#unparsed.has(file)) return null;
    try {
      return await work();
    } catch (reason) {
      if (!hasCode(reason, 'invalid_argument')) throw reason;
      this.#unparsed.set(file, reason.message);
      return null;
    }
  }

  #addMounts(file: string, depth: number): void {
    for (const service of this.#declarations.get(file)?.keys() ?? []) {
      const mounts = this.#mountsOf(file, service, depth).map((mount) => ({ service, ...mount }));
      // They count here, because many services can extend one with many mounts.
      this.#budget.addEntries(mounts);
      for (const mount of mounts) this.#mounts.set(`${service}:${mount.target}`, mount);
    }
  }

  /** Those of the service that it extends come first. */
  #mountsOf(file: string, service: string, depth: number): Declaration['mounts'] {
    const { base, mounts = [] } = this.#declarations.get(file)?.get(service) ?? {};
    return base && depth < MAX_DEPTH
      ? [...this.#mountsOf(base.file ?? file, base.service, depth + 1), ...mounts]
      : mounts;
  }

  async #readComposeFile(file: string, surroundings: Surroundings): Promise<void> {
    const { depth, isExtended = false } = surroundings;
    if (this.#composeFiles.has(file) || depth > MAX_DEPTH) return;
    this.#composeFiles.add(file);
    if (isExtended) this.#extendedFiles.push(file);
    const text = await this.#readRequired(file);
    this.#noteParsed(file);
    const documents = (await this.#withinLimits(file, () => this.#referencesOf(text, surroundings))) ?? [];
    const declarations = new Map<string, Declaration>();
    this.#declarations.set(file, declarations);
    for (const named of documents) {
      for (const [service, declaration] of named.declarations) {
        declarations.set(service, merged(declarations.get(service), declaration));
        this.#noteBuild(isExtended ? `${file}:${service}` : service, declaration);
      }
      await this.#follow(named, surroundings);
    }
    // Compose accepts some files that break the rules of YAML.
    const { errorLine } = documents.find((one) => one.errorLine !== undefined) ?? {};
    if (errorLine !== undefined)
      this.#unparsed.set(file, `it is no valid YAML near line ${String(errorLine)} (check the indentation)`);
  }

  #noteBuild(key: string, { base, build }: Declaration): void {
    if (build === null || (build.isDefault && (base !== null || this.#contexts.has(key)))) return;
    this.#contexts.set(key, build.context);
  }

  async #follow(named: References, { variables, depth, isExtended = false }: Surroundings): Promise<void> {
    for (const source of named.copiedSources) this.#copiedSources.add(source);
    for (const grant of named.grants) this.#grants.push(grant);
    for (const [name, profiles] of named.services)
      if (profiles.length > 0 || !this.#profiles.has(name)) this.#profiles.set(name, profiles);
    for (const context of named.moreContexts) this.#moreContexts.add(context);
    for (const name of named.unsetVariables) this.#unsetVariables.add(name);
    for (const one of named.unknownPaths) this.#lacking.set(one, 'its path needs a variable of a shell');
    for (const group of named.included) await this.#readGroup(group, variables, depth + 1);
    for (const one of named.extended)
      await this.#readComposeFile(one, {
        directory: path.dirname(one),
        variables,
        depth: depth + 1,
        isExtended: true,
      });
    for (const one of isExtended ? [] : named.requiredFiles) await this.#readRequired(one);
    for (const one of named.otherFiles) await this.#readFile(one);
  }

  /** @throws `invalid_argument` if the text exceeds a limit */
  async #referencesOf(
    text: string,
    { directory, laterTexts = [], variables }: Surroundings,
  ): Promise<References[]> {
    const budget = this.#budget;
    budget.rejectIfOutOfTime();
    const documents = await this.#parser.call(
      this.#ctx,
      'referencesOf',
      [text, directory, variables, laterTexts],
      budget,
    );
    for (const named of documents) {
      const { declarations, extended, included, moreContexts, otherFiles, unknownPaths } = named;
      const contexts = [...declarations.values()].flatMap(({ build }) => build?.context ?? []);
      const paths = [...extended, ...otherFiles, ...contexts, ...moreContexts, ...unknownPaths];
      budget.addPaths([
        // Each `include` parses its env files again.
        ...included.flatMap(({ envFiles, files }) => [...files, ...envFiles]),
        ...new Set(paths.filter((one) => !this.#files.has(one))),
      ]);
      budget.addEntries([
        ...named.services,
        ...named.unsetVariables,
        ...named.copiedSources,
        ...named.grants,
      ]);
    }
    return documents;
  }

  #noteParsed(file: string): void {
    const saved = this.#files.get(file);
    if (saved?.copy) this.#trust.addParsed(saved.realPath);
  }

  /** The paths of the request come from root, or from the containers that exist. */
  async #mayRead(file: string): Promise<boolean> {
    const { accepted = [], more, mounted, source } = this.#request;
    const given = [source.files, source.envFiles, mounted, more, [NO_FILE]];
    if (given.some((paths) => paths.includes(file)) || (await this.#trust.trusts(file))) return true;
    this.#untrusted.add(file);
    if (accepted.includes(file)) return true;
    this.#refused.add(file);
    return false;
  }

  /** Returns the text of a file without which Compose fails. */
  async #readRequired(file: string): Promise<string> {
    const saved = await this.#readFile(file);
    if (!saved?.copy && !this.#lacking.has(file) && !this.#refused.has(file) && file !== NO_FILE)
      this.#lacking.set(file, 'it was not found');
    return textOf(saved);
  }

  async #readFile(file: string, earlier = this.#earlier): Promise<SavedFile | undefined> {
    if (this.#files.has(file) || this.#lacking.has(file)) return this.#files.get(file);
    if (!(await this.#mayRead(file))) return undefined;
    const found = await this.#unlessUntrusted(file, this.#fetch(file));
    if (found === undefined) return undefined;
    if (found === null) {
      this.#lacking.set(file, 'the files of a project may have 2 MiB together');
      return undefined;
    }
    const former = found.copy === null ? earlier.find((one) => one.path === file && one.copy) : undefined;
    if (former) this.#deleted.push(file);
    this.#add(former ?? found);
    return former ?? found;
  }

  /** Returns null if the file is too large. */
  async #fetch(file: string): Promise<SavedFile | null> {
    const known = this.#request.asRead?.find((one) => one.path === file);
    if (known === undefined) return this.#disk.readFile(this.#ctx, file, this.#leftBytes);
    return bytesOf(known) > this.#leftBytes ? null : known;
  }

  async #readMounted(mounted: string): Promise<void> {
    if (this.#files.has(mounted)) return;
    const found = await this.#unlessUntrusted(
      mounted,
      this.#disk.readSmall(this.#ctx, mounted, this.#leftBytes),
    );
    const files = found === 'missing' ? this.#earlier.filter((one) => one.mount === mounted) : (found ?? []);
    if (found === 'missing' && files.length > 0) this.#deleted.push(mounted);
    // A file that Compose reads belongs to the project, also if a container mounts its directory.
    for (const file of files.filter((one) => !this.#files.has(one.path)))
      this.#add({ ...file, mount: mounted });
  }

  /** A container's link must prevent neither a snapshot nor the rollback after a break-in. */
  async #unlessUntrusted<T>(file: string, reading: Promise<T>): Promise<T | undefined> {
    try {
      return await reading;
    } catch (reason) {
      if (!(reason instanceof UntrustedLinkError)) throw reason;
      this.#lacking.set(file, reason.message);
      return undefined;
    }
  }

  #add(file: SavedFile): void {
    this.#files.set(file.path, file);
    this.#leftBytes -= bytesOf(file);
  }
}

function bytesOf({ copy }: SavedFile): number {
  return Buffer.byteLength(copy?.base64 ?? '', 'base64');
}

interface Surroundings {
  readonly directory: string;
  readonly variables: Variables;
  readonly depth: number;
  /** True for a file of `extends`, which can have services that the project does not use. */
  readonly isExtended?: boolean;
  /** The later files of its group that can drop parts of it. */
  readonly laterTexts?: readonly string[];
}

/** Joins what two documents of one file say about a service. */
function merged(earlier: Declaration | undefined, later: Declaration): Declaration {
  if (earlier === undefined) return later;
  return { ...later, base: later.base ?? earlier.base, mounts: [...earlier.mounts, ...later.mounts] };
}

/** Compose sets this variable itself. By default, it names a project after its directory. */
function withProjectName(variables: Variables, { project, source }: ReadRequest): Variables {
  const ofDirectory = path
    .basename(source.directory)
    .toLowerCase()
    .replaceAll(/[^a-z\d_-]|^[_-]+/g, '');
  return new Map([...variables, [PROJECT_NAME, project ?? variables.get(PROJECT_NAME) ?? ofDirectory]]);
}
