/** The small files of a host in memory. */
import { basename } from 'node:path';
import type { JobMount } from '../../src/dataplane/jobs/jobs.js';
import type { SavedFile } from '../../src/dataplane/user-files/shapes.js';
import { AppError } from '../../src/errors.js';
import type { FoundTree, PackedPath, UserDisk } from '../../src/dataplane/user-files/disk.js';
import type { PathKind } from '../../src/docker/host-files.js';
import type { IfPresent, Placement } from '../../src/dataplane/user-files/place.js';
import type { Tree } from '../../src/dataplane/user-files/trees.js';
import { writeTar } from '../../src/docker/tar.js';

export class FakeDisk implements UserDisk {
  /** Path -> content. */
  readonly files: Map<string, string>;
  /** The paths in `files` that root may not read. */
  readonly unreadable = new Set<string>();

  /** The path of a symbolic link -> where it leads. They change real paths, but no content. */
  readonly links = new Map<string, string>();

  /** The directories to which containers can write. */
  readonly writable: string[] = [];

  /** The mountpoints of the disks besides `/`. */
  readonly disks = new Set<string>();

  constructor(files = new Map<string, string>()) {
    this.files = files;
  }

  mountpoints(): Promise<string[]> {
    return Promise.resolve([...this.disks]);
  }

  readFile(_ctx: unknown, file: string, maxBytes: number): Promise<SavedFile | null> {
    if (this.unreadable.has(file))
      return Promise.reject(
        new AppError('conflict', `cannot read ${file} completely: let root on its host read it`),
      );
    const isTooLarge = Buffer.byteLength(this.files.get(file) ?? '') > maxBytes;
    return Promise.resolve(isTooLarge ? null : this.#saved(file));
  }

  readSmall(_ctx: unknown, top: string, maxBytes: number): Promise<readonly SavedFile[] | 'missing' | null> {
    const found = [...this.files].filter(([file]) => file === top || file.startsWith(`${top}/`));
    if (found.length === 0) return Promise.resolve('missing');
    const isTooLarge = Buffer.byteLength(found.map(([, text]) => text).join('')) > maxBytes;
    return Promise.resolve(isTooLarge ? null : found.map(([file]) => this.#saved(file)));
  }

  /** Knows only single files. Tests of directories use a real disk. */
  readTree(_ctx: unknown, file: string, _maxBytes: number): Promise<FoundTree> {
    const [text, realPath] = [this.files.get(file), this.#resolve(file)];
    if (text === undefined) return Promise.resolve({ realPath, items: [] });
    if (text === LARGE) return Promise.resolve({ realPath, items: null });
    const rights = { mode: 0o640, uid: 5, gid: 6 };
    const entry = { ...rights, name: basename(realPath), type: 'file', mtime: new Date(0), linkname: null };
    return Promise.resolve({ realPath, items: [{ entry, content: Buffer.from(text) }] });
  }

  /** Replaces or deletes a single file. Tests of directories and of the rules use a real disk. */
  place(_ctx: unknown, { items, realPath }: Tree, _ifPresent: IfPresent): Promise<Placement> {
    const [item] = items;
    if (item && item.entry.type !== 'file')
      return Promise.reject(new Error(`use a real disk for ${realPath}`));
    const file = [...this.files.keys()].find((one) => this.#resolve(one) === realPath) ?? realPath;
    if (item) this.files.set(file, item.content.toString());
    else this.files.delete(file);
    return Promise.resolve({ outcome: 'placed', written: items.length, deleted: 1 - items.length });
  }

  realPathOf(_ctx: unknown, file: string): Promise<string> {
    return Promise.resolve(this.#resolve(file));
  }

  targetOf(file: string): Promise<string> {
    return Promise.resolve(this.#resolve(file));
  }

  async targetsOf(files: readonly string[]): Promise<Record<string, string>> {
    const found = await Promise.all(files.map(async (file) => [file, await this.targetOf(file)] as const));
    return Object.fromEntries(found.filter(([, target]) => Boolean(target)));
  }

  isMissing(file: string): Promise<boolean> {
    return Promise.resolve(!this.files.has(file));
  }

  writablePaths(): Promise<string[]> {
    return Promise.resolve(this.writable);
  }

  async withMount<T>(ctx: unknown, mount: JobMount, use: (mount: JobMount) => Promise<T>): Promise<T> {
    return use({ ...mount, source: await this.realPathOf(ctx, mount.source) });
  }

  kindOf(_ctx: unknown, file: string): Promise<PathKind> {
    return Promise.resolve(this.files.has(file) ? 'file' : 'missing');
  }

  isFree(_ctx: unknown, top: string): Promise<boolean> {
    return Promise.resolve([...this.files.keys()].every((file) => !`${file}/`.startsWith(`${top}/`)));
  }

  pack(_ctx: unknown, file: string): Promise<Buffer | null> {
    return Promise.resolve(archiveOf(this.files.get(file)!));
  }

  packWithPath(_ctx: unknown, file: string): Promise<PackedPath> {
    return Promise.resolve({ archive: archiveOf(this.files.get(file)!), realPath: this.#resolve(file) });
  }

  /** Makes a link that exists only while its path is packed. */
  linkWhilePacking(link: string, target: string): void {
    const pack = this.packWithPath.bind(this);
    this.packWithPath = async (ctx, file) => ({
      ...(await pack(ctx, file)),
      ...(file === link && { realPath: target }),
    });
  }

  #resolve(file: string): string {
    const [link = '', target = ''] = [...this.links].find(([one]) => `${file}/`.startsWith(`${one}/`)) ?? [];
    return target + file.slice(link.length);
  }

  #saved(path: string): SavedFile {
    const text = this.files.get(path);
    const directory = { mode: 0o755, uid: 0, gid: 0 };
    const copy =
      text === undefined
        ? null
        : { mode: 0o640, uid: 5, gid: 6, base64: Buffer.from(text).toString('base64'), directory };
    return { path, realPath: this.#resolve(path), copy };
  }
}

/** These stand for the content of a path. */
export const [LARGE, SOCKET] = ['more than 1 MiB', 'a socket'];

export function archiveOf(content: string): Buffer | null {
  return content === LARGE ? null : writeTar(content === SOCKET ? [] : [{ name: 'file', content }]);
}
