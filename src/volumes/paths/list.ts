/**
 * Which volume belongs at which path of this host. Only root on this host adds an entry, so the list is a
 * file, and no record. It imports no package, because the boot uses it.
 */
import { readFile } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { unlessMissing, writeFileAtomic } from '../../lib/files.js';
import { Format } from '../../lib/formats/format.js';
import { readJsonFile, writeJsonFile } from '../../lib/formats/json-file.js';
import { asObject } from '../../lib/json.js';
import { KeyedMutex } from '../../lib/keyed-mutex.js';
import { isWithin } from '../../lib/paths.js';

/** A volume that is mounted at a path of this host. */
export interface PathMount {
  readonly volume: string;
  /** A later volume with the same name is not mounted there. */
  readonly id: string;
  /** The Compose project whose directory it was. */
  readonly project: string;
  /** Absolute, and without links. */
  readonly path: string;
  /** The path as its containers name it, which may have links. */
  readonly named: string;
  /** Its path before somebody renamed a parent directory. */
  readonly renamedFrom?: string | undefined;
}

export type NamedPath = Pick<PathMount, 'named' | 'path'>;

export interface StoredPathList {
  /** Docker's data directory on the host. A volume that is mounted below it has not been renamed. */
  readonly dataRoot: string;
  readonly mounts: readonly PathMount[];
}

/** It exists only while it has an entry. uninstall.sh relies on that. */
export const PATH_LIST_FILE = '/var/lib/openebs/path-mounts.json';

/** Beside it: a line for each path that has left the list, and may still have its guard. For uninstall.sh. */
const FORMER_PATHS_FILE = 'former-paths';

function isPathMount(value: unknown): value is PathMount {
  const { id, named, path, project, renamedFrom = '', volume } = asObject(value);
  return [id, named, path, project, renamedFrom, volume].every((field) => typeof field === 'string');
}

export const pathListFormat = new Format('path mounts', {
  parse(value: unknown): StoredPathList {
    const { dataRoot, mounts } = asObject(value);
    if (typeof dataRoot === 'string' && Array.isArray(mounts) && mounts.every(isPathMount))
      return { dataRoot, mounts };
    throw new TypeError('a field is missing or has the wrong type');
  },
});

/** @throws `internal` if the file is damaged */
export async function readPathList(file: string): Promise<StoredPathList> {
  const damaged = `${PATH_LIST_FILE} is damaged, so the plugin cannot mount the directories of protected projects: correct it, or restore it from a backup of the host`;
  return (await readJsonFile(file, pathListFormat, damaged)) ?? { dataRoot: '', mounts: [] };
}

/** True if a container that binds this source gets the volume, or a part of it. */
export function isInMount(source: string, { named, path }: NamedPath): boolean {
  return isWithin(source, path) || isWithin(source, named);
}

/** True if this source of a bind mount is a parent of the path, such as `/srv` in a backup tool. */
export function isAboveMount(source: string, { named, path }: NamedPath): boolean {
  return [path, named].some((one) => one !== source && isWithin(one, source));
}

/** The list in memory. Each change is on the disk before it counts. */
export class PathList {
  readonly #file: string;
  readonly #writes = new KeyedMutex();
  /** The volumes whose `named` leads elsewhere now, so that a container gets other files with it. */
  readonly #misleading = new Set<string>();
  #stored: StoredPathList;

  /** @param file a path in this process */
  constructor(file: string, stored: StoredPathList = { dataRoot: '', mounts: [] }) {
    this.#file = file;
    this.#stored = stored;
  }

  get dataRoot(): string {
    return this.#stored.dataRoot;
  }

  all(): PathMount[] {
    return this.#stored.mounts.map((one) =>
      this.#misleading.has(one.volume) ? { ...one, named: one.path } : one,
    );
  }

  of(volume: string): PathMount | undefined {
    return this.all().find((one) => one.volume === volume);
  }

  /** Returns the mount that has this source of a bind mount. */
  at(source: string): PathMount | undefined {
    return this.all().find((one) => isInMount(source, one));
  }

  /** Asks for each `named` with a link whether it still leads to its mount. */
  async checkLinks(leadsTo: (named: string, path: string) => Promise<boolean | null>): Promise<void> {
    for (const { named, path, volume } of this.#stored.mounts)
      if (named === path || (await leadsTo(named, path)) !== false) this.#misleading.delete(volume);
      else this.#misleading.add(volume);
  }

  /** Replaces the entries with the same volume or the same path. */
  async put(mount: PathMount): Promise<void> {
    const isOther = ({ path, volume }: PathMount) => volume !== mount.volume && path !== mount.path;
    await this.#change((now) => ({ ...now, mounts: [...now.mounts.filter(isOther), mount] }));
    this.#misleading.delete(mount.volume);
  }

  /** Changes `named`, unless the entry is gone. */
  async rename(volume: string, named: string): Promise<void> {
    const renamed = (one: PathMount) => (one.volume === volume ? { ...one, named } : one);
    await this.#change((now) => ({ ...now, mounts: now.mounts.map(renamed) }));
    this.#misleading.delete(volume);
  }

  delete(volume: string): Promise<void> {
    return this.#change((now) => ({ ...now, mounts: now.mounts.filter((one) => one.volume !== volume) }));
  }

  async setDataRoot(dataRoot: string): Promise<void> {
    if (dataRoot !== this.dataRoot) await this.#change((now) => ({ ...now, dataRoot }));
  }

  #change(change: (now: StoredPathList) => StoredPathList): Promise<void> {
    return this.#writes.run('', new AbortController().signal, async () => {
      const changed = change(this.#stored);
      const former = this.#stored.mounts.filter(
        ({ path }) => !changed.mounts.some((one) => one.path === path),
      );
      await this.#noteFormerPaths(former.map(({ path }) => path));
      await writeJsonFile(this.#file, pathListFormat, changed.mounts.length > 0 ? changed : null);
      this.#stored = changed;
    });
  }

  async #noteFormerPaths(paths: readonly string[]): Promise<void> {
    if (paths.length === 0) return;
    const file = join(dirname(this.#file), FORMER_PATHS_FILE);
    const known = (await unlessMissing(readFile(file, 'utf8')))?.split('\n').filter(Boolean) ?? [];
    const lines = Array.from(new Set([...known, ...paths]), (path) => `${path}\n`);
    // Only a hint of uninstall.sh depends on it, so a full disk must not keep a path in the list.
    await writeFileAtomic(file, lines.join('')).catch(() => undefined);
  }
}
