/**
 * Opens the paths of users for root. The plugin and the command follow links only here.
 *
 * A container can put a link anywhere below a directory that it mounts writable, at any time. So this opens
 * one name after the other, each through the descriptor of its directory, and decides about each link by the
 * directory in which it lies. Callers use the descriptor or the real path, and never the given path again.
 */
import { type BigIntStats, constants } from 'node:fs';
import { type FileHandle, open, readlink } from 'node:fs/promises';
import path from 'node:path';
import { AppError } from '../../errors.js';
import { isWithin, joinPaths } from '../../lib/paths.js';
import { plain } from '../../lib/text.js';
import { O_PATH } from '../../lib/untrusted-files.js';

/** What decides where a path leads. */
export interface PathRules {
  /** The root directory of the host, as a path in this process. */
  readonly root: string;
  /** Returns the real paths of the directories to which containers can write. Only a link needs them. */
  readonly writable: () => Promise<readonly string[]>;
  /**
   * Whether a link in such a directory is followed if it stays in that directory, as `.env -> .env.prod`
   * does. Otherwise none is.
   */
  readonly followsInside: boolean;
}

/** The rules of the command, which sees the files of its host directly. */
export function localRules(writable: readonly string[] = []): PathRules {
  return { root: '/', writable: () => Promise.resolve(writable), followsInside: false };
}

/** A file of any type. Its descriptor only names it: no pipe or device was opened. */
export interface OpenFile {
  readonly handle: FileHandle;
  readonly stats: BigIntStats;
}

/** Where a path leads. Disposal closes its descriptors. */
export interface OpenPath extends AsyncDisposable {
  /** Without links, as far as it exists. */
  readonly realPath: string;
  /** Null if the path does not exist. `directory` describes the one that has the file. */
  readonly found: (OpenFile & { readonly directory: BigIntStats }) | null;
}

/** A path goes through a link that a container may have made, and that root must not follow. */
export class UntrustedLinkError extends AppError {
  readonly link: string;
  readonly mount: string;

  constructor({ link, mount }: UntrustedLink) {
    super(
      'conflict',
      `a container can write to ${plain(mount)}, so it may have made the symbolic link ${plain(link)}: ` +
        'remove the link, or name its target in the Compose file if you have made it',
    );
    this.link = link;
    this.mount = mount;
  }
}

interface UntrustedLink {
  readonly link: string;
  readonly owner: bigint;
  /** The innermost writable directory that has it. */
  readonly mount: string;
}

interface Step extends OpenFile {
  readonly realPath: string;
}

/** Ends a loop of links, and limits the descriptors that a chain of long links can take. */
const MAX_NAMES = 128;
const MISSING = ['ENOENT', 'ENOTDIR', 'ENAMETOOLONG'];

/**
 * Follows an absolute path as Linux does, except for the links that containers can make.
 * @throws UntrustedLinkError; otherwise the error of Node.js
 */
export async function openPath(file: string, rules: PathRules): Promise<OpenPath> {
  const walk = new Walk(rules, await describe(await open(`${rules.root}/`, O_PATH)));
  try {
    return await walk.follow(file);
  } catch (reason) {
    await walk.close();
    throw reason;
  }
}

/**
 * Returns the real path, also if its last parts do not exist.
 * @throws as `openPath`
 */
export async function realPathOf(file: string, rules: PathRules): Promise<string> {
  await using opened = await openPath(file, rules);
  return opened.realPath;
}

/** Opens an entry of a directory, and never what a link names. Returns null if there is none. */
export async function openEntry(directory: FileHandle, name: string): Promise<OpenFile | null> {
  try {
    return await describe(await open(pathIn(directory, name), O_PATH | constants.O_NOFOLLOW));
  } catch (reason) {
    if (MISSING.includes((reason as NodeJS.ErrnoException).code ?? '')) return null;
    throw reason;
  }
}

/** Returns a path that stays in an open directory, even if somebody replaces that directory with a link. */
export function pathIn(directory: FileHandle, name = ''): string {
  return joinPaths(`/proc/self/fd/${String(directory.fd)}`, name);
}

async function describe(handle: FileHandle): Promise<OpenFile> {
  try {
    return { handle, stats: await handle.stat({ bigint: true }) };
  } catch (reason) {
    await handle.close();
    throw reason;
  }
}

class Walk {
  readonly #rules: PathRules;
  readonly #top: Step;
  /** What is open below the top. `..` goes back along these, so a rename cannot redirect it. */
  readonly #steps: Step[] = [];
  readonly #untrusted: UntrustedLink[] = [];
  #writable: readonly string[] | undefined;

  constructor(rules: PathRules, top: OpenFile) {
    this.#rules = rules;
    this.#top = { ...top, realPath: '/' };
  }

  async follow(file: string): Promise<OpenPath> {
    const missing = await this.#descend(namesOf(file)).catch((reason: unknown) => {
      // With such a link, a container also chooses the error.
      throw this.#untrusted[0] ? new UntrustedLinkError(this.#untrusted[0]) : reason;
    });
    const realPath = path.join(this.#last.realPath, ...missing);
    const rejected = this.#untrusted.find((link) => !this.#isReachable(realPath, link));
    if (rejected) throw new UntrustedLinkError(rejected);
    const directory = (this.#steps.at(-2) ?? this.#top).stats;
    return {
      realPath,
      found: missing.length > 0 ? null : { ...this.#last, directory },
      [Symbol.asyncDispose]: () => this.close(),
    };
  }

  async close(): Promise<void> {
    await this.#returnToTop();
    await this.#top.handle.close();
  }

  get #last(): Step {
    return this.#steps.at(-1) ?? this.#top;
  }

  /** Returns the names that do not exist. */
  async #descend(names: string[]): Promise<string[]> {
    for (let count = 0; count < MAX_NAMES; count += 1) {
      const name = names.shift();
      if (name === undefined) return [];
      const directory = this.#last;
      if (name === '..' && directory.stats.isDirectory()) {
        await this.#steps.pop()?.handle.close();
        continue;
      }
      const entry = directory.stats.isDirectory() ? await openEntry(directory.handle, name) : null;
      if (entry === null) return [name, ...names];
      if (!entry.stats.isSymbolicLink()) {
        this.#steps.push({ ...entry, realPath: joinPaths(directory.realPath, name) });
        continue;
      }
      await entry.handle.close();
      const target = await readlink(pathIn(directory.handle, name));
      await this.#noteLink(path.join(directory.realPath, name), entry.stats.uid);
      if (path.isAbsolute(target)) await this.#returnToTop();
      names.unshift(...namesOf(target));
    }
    throw new AppError('conflict', 'it has too many symbolic links');
  }

  async #noteLink(link: string, owner: bigint): Promise<void> {
    this.#writable ??= await this.#rules.writable();
    const [mount] = this.#writable
      .filter((one) => isWithin(path.dirname(link), one))
      .toSorted((one, other) => other.length - one.length);
    if (mount === undefined) return;
    const untrusted = { link, owner, mount };
    if (!this.#rules.followsInside) throw new UntrustedLinkError(untrusted);
    this.#untrusted.push(untrusted);
  }

  /** True if the owner of a link can get to its target: in its mount, and past each directory. */
  #isReachable(realPath: string, { link, mount, owner }: UntrustedLink): boolean {
    const entered = this.#steps.filter((one) => one.realPath !== realPath && !isWithin(link, one.realPath));
    const isOpen = ({ stats: { mode, uid } }: Step) =>
      uid === owner || (Number(mode) & constants.S_IXOTH) > 0;
    return isWithin(realPath, mount) && entered.every(isOpen);
  }

  async #returnToTop(): Promise<void> {
    for (const { handle } of this.#steps.splice(0)) await handle.close();
  }
}

function namesOf(file: string): string[] {
  return file.split('/').filter((name) => name !== '' && name !== '.');
}
