/**
 * All access to the files of users on a host goes through this module: the plugin itself sees only /var/lib
 * and /run.
 *
 * The engine mounts a path into a helper container that never starts, and copies it from there as a tar
 * archive. So symbolic links resolve as on the host, a mount that hangs blocks no thread of the plugin, a
 * pipe or a device is never opened, and another host's files need its setting CLUSTER_API.
 */
import path from 'node:path';
import { type Ctx, withDeadline } from '../context.js';
import { AppError, hasCode } from '../errors.js';
import type { DockerClient } from './client.js';
import { refusalOf } from './engine-call.js';
import { engineReports, namesPath } from './error-texts.js';
import type { HttpDockerClient } from './http-client.js';
import { changeShared } from './shared-objects.js';
import {
  firstEntryOf,
  readEntries,
  readTar,
  type TarEntry,
  type TarFile,
  type TarItem,
  type TarLink,
  writeDirectory,
  writeTar,
} from './tar.js';

/**
 * `file` means anything that is not a directory, including a socket or a device. `unknown`: the engine's
 * answer is inconclusive.
 */
export type PathKind = 'directory' | 'file' | 'missing' | 'unknown';

export interface RegularFile {
  readonly entry: TarEntry;
  /** Null if the file is too large. */
  readonly content: Buffer | null;
}

/** A part of a small directory. */
export interface TreeItem extends TarItem {
  /** Relative to that directory, which is `.` itself. */
  readonly name: string;
}

/** A name that no directory contains. */
const NONEXISTENT_NAME = 'openebs-no-such-file';
/** Where the helper container has the path. */
const INSIDE = '/mounted';
const MAX_ARCHIVE_BYTES = 2 ** 20;
/** The headers of one entry fit into this. */
const HEADER_BYTES = 2 ** 14;
const HELPER_MS = 60_000;

type FileEngine = DockerClient & Pick<HttpDockerClient, 'readArchive' | 'writeArchive'>;

interface Bind {
  readonly Source: string;
  readonly Target: string;
  readonly BindOptions?: { readonly NonRecursive: boolean };
}

/** Mounts a path under its own base name, so that the archive entry has that name. */
const bindUnderBaseName = (file: string): Bind => ({
  Source: file,
  Target: path.join(INSIDE, path.basename(file)),
});

/** Without an image: such a container can be created, but never started. */
function helperWith(binds: readonly Bind[]) {
  const Mounts = binds.map((bind) => ({ Type: 'bind', ...bind }));
  return { Cmd: ['true'], HostConfig: { Mounts, NetworkMode: 'none', UsernsMode: 'host' } };
}

/** A call throws `conflict` if the engine cannot reach the path, and `unavailable` if it does not answer. */
export class HostFiles {
  readonly #engine: FileEngine;
  readonly #helper: string;

  /**
   * @param helper name of the container that exists while a file is read or written. It is fixed, so a crash
   * leaves at most one
   */
  constructor(engine: FileEngine, helper: string) {
    this.#engine = engine;
    this.#helper = helper;
  }

  /**
   * Finds the kind of a path from an error of the engine. It requests a container with two mounts: the path,
   * and a nonexistent name below it. The engine creates nothing, and its error says which mount is invalid,
   * and why.
   */
  async kindOf(ctx: Ctx, file: string): Promise<PathKind> {
    const binds = [
      { Source: file, Target: '/one' },
      { Source: path.join(file, NONEXISTENT_NAME), Target: '/other' },
    ];
    try {
      await this.#engine.create(ctx, 'containers', '', helperWith(binds));
      return 'unknown';
    } catch (reason) {
      if (refusalOf(reason) === undefined) throw reason;
      if (refusalOf(reason) !== 400) return 'unknown';
      const isMissing = engineReports(reason, 'path_missing');
      if (!namesPath(reason, NONEXISTENT_NAME)) return isMissing ? 'missing' : 'unknown';
      return isMissing ? 'directory' : 'file';
    }
  }

  /**
   * A small file, or the files below a small directory, as text.
   * @throws `invalid_argument` if it is too large
   */
  async read(ctx: Ctx, file: string): Promise<readonly TarFile[]> {
    return readTar(await this.#packWhole(ctx, { Source: file, Target: INSIDE }));
  }

  /** Returns null if the path is missing, or is no regular file. */
  async readRegularFile(ctx: Ctx, file: string, maxBytes: number): Promise<RegularFile | null> {
    if (['missing', 'directory'].includes(await this.kindOf(ctx, file))) return null;
    const archive = await this.#pack(ctx, bindUnderBaseName(file), maxBytes + HEADER_BYTES);
    const entry = await firstEntryOf(archive);
    if (entry?.type !== 'file') return null;
    if (entry.size > maxBytes) return { entry, content: null };
    const [found] = await readTar(archive, 'latin1').catch(unreadable(file));
    return { entry, content: Buffer.from(found?.content ?? '', 'latin1') };
  }

  /**
   * Returns a file, or a directory with all that is below it. Null if that is too large, or cannot be read.
   */
  async readTree(ctx: Ctx, file: string, maxBytes: number): Promise<TreeItem[] | 'missing' | null> {
    if ((await this.kindOf(ctx, file)) === 'missing') return 'missing';
    try {
      const archive = await this.#pack(ctx, bindUnderBaseName(file), maxBytes);
      if (archive.length > maxBytes) return null;
      const nameOf = ({ entry }: TarItem) => path.normalize(path.relative(path.basename(file), entry.name));
      return (await readEntries(archive)).map((item) => ({ ...item, name: nameOf(item) }));
    } catch (reason) {
      if (hasCode(reason, 'conflict')) return null;
      throw reason;
    }
  }

  /** Returns the owner and the mode of a directory. */
  async describeDirectory(ctx: Ctx, directory: string): Promise<TarEntry> {
    const bind = bindUnderBaseName(directory);
    // Try without submounts, because the engine reads ahead and could block on a hung mount. In a user
    // namespace, Linux can refuse that.
    const archive = await this.#pack(
      ctx,
      { ...bind, BindOptions: { NonRecursive: true } },
      HEADER_BYTES,
    ).catch((reason: unknown) => {
      if (!hasCode(reason, 'conflict')) throw reason;
      return this.#pack(ctx, bind, HEADER_BYTES);
    });
    const entry = await firstEntryOf(archive);
    if (entry?.type === 'directory') return entry;
    throw new AppError('conflict', `cannot read ${directory}: it is no directory`);
  }

  /** Adds or replaces entries below a directory. */
  write(ctx: Ctx, directory: string, entries: readonly (TarFile | TarLink)[]): Promise<void> {
    return this.#unpack(ctx, directory, writeTar(entries));
  }

  /**
   * Copies a small file or directory to the same path on another host, with its owners and modes. Missing
   * parent directories also get their owners and modes from this host, because these may be the only
   * protection of a password file.
   */
  async copy(ctx: Ctx, file: string, to: HostFiles): Promise<void> {
    const missing: string[] = [];
    for (let one = path.dirname(file); (await to.kindOf(ctx, one)) === 'missing'; one = path.dirname(one))
      missing.unshift(one);
    for (const one of missing) await to.unpack(ctx, one, await this.packEmpty(ctx, one));
    await to.unpack(ctx, file, await this.pack(ctx, file));
  }

  /**
   * Returns a tar archive of a small file or directory.
   * @throws `invalid_argument` if it is too large
   */
  pack(ctx: Ctx, file: string): Promise<Buffer> {
    return this.#packWhole(ctx, bindUnderBaseName(file));
  }

  /** Returns a tar archive of a directory without its content. */
  async packEmpty(ctx: Ctx, directory: string): Promise<Buffer> {
    return writeDirectory(await this.describeDirectory(ctx, directory));
  }

  /** Writes what was packed at this path. */
  unpack(ctx: Ctx, file: string, archive: Buffer): Promise<void> {
    return this.#unpack(ctx, path.dirname(file), archive);
  }

  async #packWhole(ctx: Ctx, bind: Bind): Promise<Buffer> {
    const archive = await this.#pack(ctx, bind, MAX_ARCHIVE_BYTES);
    if (archive.length > MAX_ARCHIVE_BYTES)
      throw new AppError('invalid_argument', `cannot read ${bind.Source}: it is larger than 1 MiB`);
    await readTar(archive).catch(unreadable(bind.Source));
    return archive;
  }

  #pack(ctx: Ctx, bind: Bind, maxBytes: number): Promise<Buffer> {
    return this.#whileMounted(ctx, bind, `read ${bind.Source}`, (limited) =>
      this.#engine.readArchive(limited, this.#helper, bind.Target, maxBytes),
    );
  }

  #unpack(ctx: Ctx, directory: string, archive: Buffer): Promise<void> {
    return this.#whileMounted(
      ctx,
      { Source: directory, Target: INSIDE },
      `write to ${directory}`,
      (limited) => this.#engine.writeArchive(limited, this.#helper, INSIDE, archive),
    );
  }

  /** @param what completes "cannot ..." in the error message */
  #whileMounted<T>(ctx: Ctx, bind: Bind, what: string, action: (ctx: Ctx) => Promise<T>): Promise<T> {
    const [engine, helper] = [this.#engine, this.#helper];
    return changeShared(ctx, engine, `container ${helper}`, async () => {
      // Remove the helper even if the caller's signal has aborted.
      const lasting = withDeadline({ ...ctx, signal: new AbortController().signal }, HELPER_MS);
      const create = () => engine.create(lasting, 'containers', helper, helperWith([bind]));
      const remove = () =>
        engine.remove(lasting, 'containers', helper).catch((reason: unknown) => {
          if (refusalOf(reason) === undefined) throw reason;
        });
      try {
        await create().catch((reason: unknown) => {
          if (refusalOf(reason) !== 409) throw reason;
          return remove().then(create);
        });
        return await action(lasting).finally(remove);
      } catch (cause) {
        // 404: a prune has removed the helper.
        const code = [undefined, 404].includes(refusalOf(cause)) ? 'unavailable' : 'conflict';
        throw new AppError(code, `cannot ${what}: ${AppError.from(cause).message}`, { cause });
      }
    });
  }
}

/**
 * The engine reports no error for a file that it cannot open, such as one on an NFS share that denies root.
 * It ends the archive there.
 */
function unreadable(file: string): (cause: unknown) => never {
  return (cause) => {
    throw new AppError('conflict', `cannot read ${file} completely: let root on its host read it`, { cause });
  };
}
