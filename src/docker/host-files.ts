/**
 * Reaches the files of any host through its engine. That follows each link, so nothing that a container can
 * change is copied this way: dataplane/user-files/disk.ts does that.
 *
 * The engine mounts a path into a helper container that never starts, and copies it from there as a tar
 * archive. So symbolic links resolve as on the host, a mount that hangs blocks no thread of the plugin, a
 * pipe or a device is never opened, and another host's files need its setting CLUSTER_API.
 */
import { randomBytes } from 'node:crypto';
import path from 'node:path';
import { type Ctx, withDeadline } from '../context.js';
import { AppError } from '../errors.js';
import type { DockerClient } from './client.js';
import { refusalOf } from './engine-call.js';
import { engineReports, namesPath } from './error-texts.js';
import type { HttpDockerClient } from './http-client.js';
import { changeShared } from './shared-objects.js';
import { readTar, type TarFile, type TarLink, writeTar } from './tar.js';

/**
 * `file` means anything that is not a directory, including a socket or a device. `unknown`: the engine's
 * answer is inconclusive.
 */
export type PathKind = 'directory' | 'file' | 'missing' | 'unknown';

/** Where the helper container has the path. */
const INSIDE = '/mounted';
const MAX_ARCHIVE_BYTES = 2 ** 20;
const HELPER_MS = 60_000;

type FileEngine = DockerClient & Pick<HttpDockerClient, 'readArchive' | 'writeArchive'>;

interface Bind {
  readonly Source: string;
  readonly Target: string;
}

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
    // A container could create a file with a known name, and each call would then leave a helper behind.
    const nonexistent = `openebs-no-such-file-${randomBytes(8).toString('hex')}`;
    const binds = [
      { Source: file, Target: '/one' },
      { Source: path.join(file, nonexistent), Target: '/other' },
    ];
    try {
      await this.#engine.create(ctx, 'containers', '', helperWith(binds));
      return 'unknown';
    } catch (reason) {
      if (refusalOf(reason) === undefined) throw reason;
      if (refusalOf(reason) !== 400) return 'unknown';
      const isMissing = engineReports(reason, 'path_missing');
      if (!namesPath(reason, nonexistent)) return isMissing ? 'missing' : 'unknown';
      return isMissing ? 'directory' : 'file';
    }
  }

  /**
   * A small file, or the files below a small directory, as text.
   * @throws `invalid_argument` if it is too large
   */
  async read(ctx: Ctx, file: string): Promise<readonly TarFile[]> {
    const archive = await this.#whileMounted(
      ctx,
      { Source: file, Target: INSIDE },
      `read ${file}`,
      (limited) => this.#engine.readArchive(limited, this.#helper, INSIDE, MAX_ARCHIVE_BYTES),
    );
    if (archive.length > MAX_ARCHIVE_BYTES)
      throw new AppError('invalid_argument', `cannot read ${file}: it is larger than 1 MiB`);
    return readTar(archive).catch(unreadable(file));
  }

  /** Adds or replaces entries below a directory. */
  write(ctx: Ctx, directory: string, entries: readonly (TarFile | TarLink)[]): Promise<void> {
    return this.#whileMounted(
      ctx,
      { Source: directory, Target: INSIDE },
      `write to ${directory}`,
      (limited) => this.#engine.writeArchive(limited, this.#helper, INSIDE, writeTar(entries)),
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
