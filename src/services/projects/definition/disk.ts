/** Reads and writes the small files of projects on this host. */
import { randomBytes } from 'node:crypto';
import { stat } from 'node:fs/promises';
import path from 'node:path';
import type { Ctx } from '../../../context.js';
import type { Jobs } from '../../../dataplane/jobs/jobs.js';
import type { HostFiles, RegularFile } from '../../../docker/host-files.js';
import { AppError, hasCode } from '../../../errors.js';
import type { FileRights } from '../../../lib/files.js';
import type { HostFile } from '../../../lib/host-root.js';
import { plain } from '../../../lib/text.js';
import type { SavedFile } from '../manifest.js';

/** Each call throws `conflict` if a path cannot be used, and `unavailable` if the engine does not answer. */
export interface ProjectDisk {
  /** Returns null if the file is too large. Anything but a regular file has no copy. */
  readFile(ctx: Ctx, file: string, maxBytes: number): Promise<SavedFile | null>;
  /**
   * Returns a file, or the files below a directory. Null if they are too large or unreadable, or if anything
   * there is neither a regular file nor a directory.
   */
  readSmall(ctx: Ctx, file: string, maxBytes: number): Promise<readonly SavedFile[] | 'missing' | null>;
  /** Returns a path without symbolic links, also if its last parts do not exist. */
  realPathOf(ctx: Ctx, file: string): Promise<string>;
  /** Replaces a file atomically and durably, or deletes it if it has no copy. Its directory must exist. */
  write(ctx: Ctx, file: SavedFile): Promise<void>;
}

export interface DiskDeps {
  readonly files: Pick<HostFiles, 'kindOf' | 'readRegularFile' | 'readTree'>;
  readonly jobs: Jobs;
  /**
   * Follows a path of the host, also if its last parts do not exist. A mount that hangs would block a thread,
   * so the engine must have reached the path before.
   */
  readonly locate: (file: string) => Promise<HostFile>;
}

/** One command reads each file several times, and each read takes the engine a container. */
const CACHE_MS = 120_000;
/** A file can change again without a new time for this long. */
const TIME_STEP_MS = 2000;

/** `mv` replaces a symbolic link, and never writes through one. */
const REPLACE =
  'cp -p /new/file "$1.$2" || { rm -f "$1.$2"; exit 1; }; sync "$1.$2"; mv -T "$1.$2" "$1"; sync /to';
const DELETE = 'rm -f "$1"; sync /to';

export class HostDisk implements ProjectDisk {
  readonly #deps: DiskDeps;
  /** By the device, the inode and the time of the last change. */
  readonly #cache = new Map<string, RegularFile>();

  constructor(deps: DiskDeps) {
    this.#deps = deps;
  }

  async readFile(ctx: Ctx, file: string, maxBytes: number): Promise<SavedFile | null> {
    const { files, locate } = this.#deps;
    const place = ['missing', 'directory'].includes(await files.kindOf(ctx, file))
      ? null
      : await locate(file);
    const found = place && (await this.#readUnlessCached(ctx, file, place, maxBytes));
    if (place === null || found === null) {
      // For a file that does not exist, the name itself counts: a rollback must delete a new link, not its
      // target.
      const realPath = path.join((await locate(path.dirname(file))).onHost, path.basename(file));
      return { path: file, realPath, copy: null };
    }
    if (found.content === null || found.content.length > maxBytes) return null;
    const directory = rightsOf(await stat(`${path.dirname(place.inPlugin)}/`));
    const copy = { ...rightsOf(found.entry), base64: found.content.toString('base64'), directory };
    return { path: file, realPath: place.onHost, copy };
  }

  async #readUnlessCached(
    ctx: Ctx,
    file: string,
    place: HostFile,
    maxBytes: number,
  ): Promise<RegularFile | null> {
    const before = await stat(place.inPlugin).catch(() => null);
    const key = before && JSON.stringify([place.onHost, before.dev, before.ino, before.ctimeMs]);
    const isSettled = before !== null && Date.now() - before.ctimeMs > TIME_STEP_MS;
    const found = this.#cache.get(key ?? '') ?? (await this.#deps.files.readRegularFile(ctx, file, maxBytes));
    if (key !== null && isSettled && found?.content && !this.#cache.has(key)) {
      this.#cache.set(key, found);
      setTimeout(() => this.#cache.delete(key), CACHE_MS).unref();
    }
    return found;
  }

  async readSmall(
    ctx: Ctx,
    file: string,
    maxBytes: number,
  ): Promise<readonly SavedFile[] | 'missing' | null> {
    if ((await this.#deps.files.kindOf(ctx, file)) === 'file') {
      const saved = await this.readFile(ctx, file, maxBytes).catch((reason: unknown) => {
        if (hasCode(reason, 'conflict')) return null;
        throw reason;
      });
      return saved?.copy ? [saved] : null;
    }
    const entries = await this.#deps.files.readTree(ctx, file, maxBytes);
    if (entries === null || entries === 'missing') return entries;
    if (entries.some(({ entry }) => !['file', 'directory'].includes(entry.type))) return null;
    const { onHost: realPath } = await this.#deps.locate(file);
    const directories = new Map(entries.map(({ name, entry }) => [name, rightsOf(entry)]));
    return entries.flatMap(({ name, entry, content }) => {
      const directory = directories.get(path.dirname(name));
      if (entry.type !== 'file' || directory === undefined) return [];
      const copy = { ...rightsOf(entry), base64: content.toString('base64'), directory };
      return { path: path.join(file, name), realPath: path.join(realPath, name), copy };
    });
  }

  async realPathOf(ctx: Ctx, file: string): Promise<string> {
    await this.#deps.files.kindOf(ctx, file);
    return (await this.#deps.locate(file)).onHost;
  }

  async write(ctx: Ctx, { path: file, realPath, copy }: SavedFile): Promise<void> {
    const directory = path.dirname(realPath);
    if ((await this.realPathOf(ctx, directory)) !== directory)
      throw new AppError(
        'conflict',
        `a symbolic link has changed, and the path was ${realPath}: restore the link`,
      );
    const id = randomBytes(6).toString('hex');
    const target = path.join('/to', path.basename(realPath));
    const { code, errors } = await this.#deps.jobs.run(ctx, {
      name: `write-${id}`,
      command: ['sh', '-ec', copy === null ? DELETE : REPLACE, 'write', target, id],
      files:
        copy === null ? [] : [{ ...copy, path: '/new/file', content: Buffer.from(copy.base64, 'base64') }],
      mounts: [{ source: directory, target: '/to', isReadOnly: false }],
      capabilities: ['CHOWN', 'DAC_OVERRIDE', 'FOWNER'],
    });
    if (code !== 0) throw new AppError('conflict', `cannot write ${file}: ${plain(errors[0] ?? '')}`);
  }
}

function rightsOf({ mode, uid, gid }: FileRights): FileRights {
  return { mode: mode & 0o777, uid, gid };
}
