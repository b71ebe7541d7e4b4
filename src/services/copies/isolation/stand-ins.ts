/**
 * Decides what a copy gets in place of each mount of its original.
 *
 * INVARIANTS
 * - A copy writes only to its own volumes, and below its own directories.
 * - What it reads of the original has no known database, because even a reader takes locks there.
 * - The engine gets no path below a copied directory that leads through a symbolic link.
 * - A backup chooses no path of the host: each of its mounts gets a place of its own, by number.
 */
import path from 'node:path';
import type { Ctx } from '../../../context.js';
import type { Tree } from '../../../dataplane/user-files/trees.js';
import type { SpecMount } from '../../../docker/container-spec.js';
import type { TarItem } from '../../../docker/tar.js';
import { hasCode } from '../../../errors.js';
import { shortNameOf, shownNameOf } from '../../../lib/anonymous-volumes.js';
import { isWithin } from '../../../lib/paths.js';
import { hasNoData, MAX_DIRECTORY_BYTES, type Place, type SavedVolume } from '../../projects/front.js';
import type { CopyDeps } from '../deps.js';
import { directoryItem } from '../directory.js';
import type { Origin } from '../origin.js';
import type { CopyRecord } from '../record.js';
import { findSocket } from './sockets.js';

/** A mount of a container of the copy. */
export interface CopyMount extends Omit<SpecMount, 'type'> {
  /**
   * - `clone`: an openebs volume of the copy.
   * - `empty`: a new local volume. Its source is its key in the Compose file.
   * - `files`: a path below the directory of the copy.
   * - `restored`: a path of the host with its data from a backup.
   * - `original path`, `original volume`: always read-only.
   */
  readonly kind: 'clone' | 'empty' | 'files' | 'restored' | 'original path' | 'original volume';
  /** The part of a clone that it mounts. */
  readonly subpath?: string | undefined;
  /** A container sees the files of its image in an empty volume, but not in an empty directory. */
  readonly wasBind?: boolean;
}

/** Why a service cannot be in the copy, such as `it mounts /proc of its host`. */
export interface Blocked {
  readonly blocker: string;
}

/** Has the files of a copy that have no place in the directory of its original. */
const OTHER_FILES = 'mounts';
/** Compose would read a file with such a name, or the copy needs that name itself. */
const RESERVED = /^((docker-)?compose\.|\.env$|\.openebs|mounts$)/;
/** These describe the host, and have no sockets. `/dev/null` is the usual way to hide a file of an image. */
const SYSTEM_FILES =
  /^\/(dev\/null|etc\/(localtime|timezone|TZ|passwd|group|hostname|machine-id|os-release|ssl\/certs)|usr\/share\/(zoneinfo|fonts|ca-certificates))(\/|$)/;
/** A copy must not have these, and most programs run without them. Docker brings the first ones itself. */
const DISPENSABLE =
  /^\/(etc\/(hosts|resolv\.conf|nsswitch\.conf)|dev\/(u?random|zero|log)|(var\/)?run\/(dbus|udev)|(usr\/)?lib\/modules)$/;
const SCRATCH = ['/tmp', '/var/tmp', '/dev/shm'];
/** A volume there has sockets, which lead to the original's servers even if the mount is read-only. */
const FOR_SOCKETS = /^\/((var\/)?run(?!\/secrets)|tmp|sock(et)?s?)(\/|$)/;
const FIRST_WITH_SUBPATHS = 26;

/** Where the copy will be. */
export interface Site extends Pick<CopyRecord, 'directory' | 'id' | 'name'> {
  readonly engineVersion: string;
  /** For a backup: the directory of its data. */
  readonly restoredPath?: string | undefined;
  /** Of the disks and the volumes of this host. */
  readonly mountpoints: readonly string[];
}

/** Gives each source one stand-in, which all its mounts share. */
export class StandIns {
  /** By the name of a volume of the original: that of its clone. */
  readonly clones = new Map<string, string>();
  /** By source: the small files, at their paths in the copy. */
  readonly trees = new Map<string, Tree>();
  /** What the original writes to, and the copy can only read. */
  readonly readOnly = new Set<string>();
  /** What has data in the original, and none in the copy. */
  readonly emptied = new Set<string>();
  readonly #emptyKeys = new Map<string, string>();
  readonly #sockets = new Map<string, Promise<string | null>>();
  readonly #deps: CopyDeps;
  readonly #origin: Origin;
  readonly #site: Site;

  constructor(deps: CopyDeps, origin: Origin, site: Site) {
    this.#deps = deps;
    this.#origin = origin;
    this.#site = site;
  }

  /** Ask for a directory before the paths in it, so that these become parts of its copy. */
  async of(ctx: Ctx, mount: SpecMount): Promise<readonly CopyMount[] | Blocked> {
    const { source, type } = mount;
    const { places, restoration, trees } = this.#origin;
    const { restoredPath } = this.#site;
    if (type !== 'bind' && type !== 'volume') return [];
    const entry = restoration?.entries.get(source);
    if (entry !== undefined && restoredPath !== undefined)
      return [{ ...mount, kind: 'restored', source: path.join(restoredPath, entry) }];
    // A backup can name any path or volume of this host.
    const isKnown =
      (type === 'bind' && (hasNoData(source) || trees.has(source))) ||
      places.some((one) => one.source === source || one.volume === source);
    if (restoration && !isKnown)
      return [type === 'bind' ? this.#emptyDirectory(mount) : this.#empty(mount, shownNameOf(source))];
    return type === 'bind' ? this.#ofPath(ctx, mount) : this.#ofVolume(ctx, mount);
  }

  /** Returns the mount for a secret or a config that Compose has copied into a container. */
  ofCopiedFile(service: string, target: string, items: readonly TarItem[]): CopyMount {
    const key = `${service}:${target}`;
    // The archive can be from a backup, with a link that the engine would follow, or a setuid program.
    const plainItems = items
      .filter(({ entry }) => ['file', 'directory'].includes(entry.type))
      .map(({ content, entry }) => ({ content, entry: { ...entry, mode: entry.mode & 0o777 } }));
    const { realPath } = this.trees.get(key) ?? this.#addTree(key, this.#otherPathFor(target), plainItems);
    return { kind: 'files', source: realPath, target, isReadOnly: true };
  }

  async #ofVolume(ctx: Ctx, mount: SpecMount): Promise<readonly CopyMount[] | Blocked> {
    const { source } = mount;
    const own = this.#origin.volumes.find(({ id, name }) => name === source && id !== null);
    if (own) return [{ ...mount, kind: 'clone', source: this.#cloneOf(own) }];
    const place = this.#origin.places.find((one) => one.source === source || one.volume === source);
    if (place?.volume !== undefined)
      return this.#ofPath(ctx, { ...mount, type: 'bind', source: place.source });
    const isMissing = (await this.#deps.engine.inspect(ctx, 'volumes', source)) === null;
    if (isMissing || place?.kind === 'no data' || FOR_SOCKETS.test(mount.target)) return [this.#empty(mount)];
    if (place?.isLeftOut && !place.isShare) return [this.#empty(mount, shownNameOf(source))];
    return place?.database === undefined ? [this.#original('original volume', mount)] : blockedBy(place);
  }

  async #ofPath(ctx: Ctx, mount: SpecMount): Promise<readonly CopyMount[] | Blocked> {
    const { source } = mount;
    const { places, volumes } = this.#origin;
    const converted = volumes.find((one) => one.id !== null && one.path && isWithin(source, one.path));
    if (converted) return this.#ofConverted(mount, converted);
    if (SYSTEM_FILES.test(source)) {
      const isMissing = await this.#deps.userDisk.isMissing(source);
      return isMissing ? [] : [{ ...mount, kind: 'original path', isReadOnly: true }];
    }
    if (DISPENSABLE.test(source)) return [];
    if (SCRATCH.includes(source)) return [this.#empty(mount)];
    if (hasNoData(source)) return { blocker: `it mounts ${source} of its host` };
    const place = places.find((one) => one.source === source);
    if (place?.database !== undefined)
      return place.isLeftOut ? [this.#empty(mount, source)] : blockedBy(place);
    const copied = await this.#copyFiles(ctx, source);
    if (copied === null) return this.#ofLargePath(ctx, mount);
    return typeof copied === 'string' ? [{ ...mount, kind: 'files', source: copied }] : copied;
  }

  #ofConverted(mount: SpecMount, volume: SavedVolume): readonly CopyMount[] | Blocked {
    const subpath = path.relative(volume.path ?? '', mount.source) || undefined;
    if (subpath !== undefined && Number.parseInt(this.#site.engineVersion, 10) < FIRST_WITH_SUBPATHS)
      return { blocker: `it mounts ${mount.source}, and a part of a volume needs Docker 26` };
    return [{ ...mount, kind: 'clone', source: this.#cloneOf(volume), subpath, wasBind: true }];
  }

  /** Older engines leave the mounts inside of a read-only one writable. So each gets its own stand-in. */
  async #ofLargePath(ctx: Ctx, mount: SpecMount): Promise<readonly CopyMount[] | Blocked> {
    const real = (await this.#deps.userDisk.targetOf(mount.source)) ?? mount.source;
    if (hasNoData(real)) return { blocker: `it mounts ${real} of its host` };
    const inside = this.#site.mountpoints.filter((one) => one !== real && isWithin(one, real));
    const socket = await this.#socketIn(
      ctx,
      mount.source,
      inside.map((one) => path.relative(real, one)),
    );
    if (socket !== null) return { blocker: `it would reach the original through ${socket}` };
    const all = [this.#original('original path', mount)];
    for (const inner of inside.filter((one) => !inside.some((other) => one.startsWith(`${other}/`)))) {
      const below = (top: string) => path.join(top, path.relative(real, inner));
      const more = await this.#ofPath(ctx, {
        ...mount,
        source: below(mount.source),
        target: below(mount.target),
      });
      if ('blocker' in more) return more;
      all.push(...more);
    }
    return all;
  }

  #socketIn(ctx: Ctx, source: string, skipped: readonly string[]): Promise<string | null> {
    const search =
      this.#sockets.get(source) ??
      findSocket(ctx, this.#deps, source, skipped).catch((reason: unknown) => {
        // Such as a share that root may not read.
        if (hasCode(reason, 'conflict')) return null;
        throw reason;
      });
    this.#sockets.set(source, search);
    return search;
  }

  #original(kind: CopyMount['kind'], mount: SpecMount): CopyMount {
    if (!mount.isReadOnly) this.readOnly.add(shownNameOf(mount.source));
    return { ...mount, kind, isReadOnly: true };
  }

  /**
   * It is writable, because the engine must create the mountpoint for a mount below it.
   * @param lost the name of the data that the copy lacks therefore
   */
  #empty(mount: SpecMount, lost?: string): CopyMount {
    const key = this.#emptyKeys.get(mount.source) ?? `empty-${String(this.#emptyKeys.size + 1)}`;
    this.#emptyKeys.set(mount.source, key);
    if (lost !== undefined) this.emptied.add(lost);
    return { ...mount, kind: 'empty', source: key, isReadOnly: false };
  }

  /** Its owner is unknown, so each user can write to it. */
  #emptyDirectory(mount: SpecMount): CopyMount {
    const { source } = mount;
    const { realPath } =
      this.trees.get(source) ??
      this.#addTree(source, this.#otherPathFor(source), [directoryItem('', 0o1777)]);
    this.emptied.add(source);
    return { ...mount, kind: 'files', source: realPath, isReadOnly: false };
  }

  #cloneOf({ name }: SavedVolume): string {
    const { clones } = this;
    const known = clones.get(name);
    if (known !== undefined) return known;
    const prefix = `${this.#origin.project}_`;
    const short = shortNameOf(name.startsWith(prefix) ? name.slice(prefix.length) : name).slice(0, 60);
    const nameWith = (middle: string) => `${this.#site.name}_${middle}-${this.#site.id}`;
    const isTaken = [...clones.values()].includes(nameWith(short));
    const clone = nameWith(isTaken ? `${short}.${String(clones.size)}` : short);
    clones.set(name, clone);
    return clone;
  }

  /** Returns the path of the copy of a small file or directory; null if it is large. */
  async #copyFiles(ctx: Ctx, source: string): Promise<string | Blocked | null> {
    const isOfBackup = this.#origin.restoration !== undefined;
    const outer = isOfBackup ? undefined : [...this.trees].find(([other]) => isWithin(source, other));
    const known =
      this.trees.get(source)?.realPath ?? (outer && partOf(outer[1], path.relative(outer[0], source)));
    if (known) return known;
    const items = this.#origin.trees.get(source) ?? (await this.#readNow(ctx, source));
    if (items === null) return null;
    if (items[0]?.entry.type === 'special')
      return { blocker: `it uses ${source}, which is a socket or a device` };
    const relative = path.relative(this.#origin.directory || '/nowhere', source);
    const [first = ''] = relative.split('/');
    const hasOwnPlace =
      !isOfBackup && outer === undefined && !['', '..'].includes(first) && !RESERVED.test(first);
    const target = hasOwnPlace ? path.join(this.#site.directory, relative) : this.#otherPathFor(source);
    return this.#addTree(source, target, items).realPath;
  }

  async #readNow(ctx: Ctx, source: string): Promise<readonly TarItem[] | null> {
    try {
      const { items } = await this.#deps.userDisk.readTree(ctx, source, MAX_DIRECTORY_BYTES);
      // Docker would create it.
      return items?.length === 0 ? [directoryItem('', 0o755)] : items;
    } catch (reason) {
      // Such as a mountpoint.
      if (hasCode(reason, 'conflict')) return null;
      throw reason;
    }
  }

  #otherPathFor(source: string): string {
    const name = path.basename(source).replaceAll(/[^\w.-]/g, '_');
    return path.join(this.#site.directory, OTHER_FILES, `${String(this.trees.size + 1)}-${name}`);
  }

  #addTree(key: string, realPath: string, items: readonly TarItem[]): Tree {
    const renamed = (name: string) => path.join(path.basename(realPath), ...name.split('/').slice(1));
    const tree = {
      realPath,
      items: items
        .filter(({ entry }) => entry.type !== 'special')
        .map(({ content, entry }) => ({ content, entry: { ...entry, name: renamed(entry.name) } })),
    };
    this.trees.set(key, tree);
    return tree;
  }
}

/** Returns the path of a file or a directory in a tree. A tree has no entries below its links. */
function partOf({ items, realPath }: Tree, relative: string): string | undefined {
  const name = path.join(path.basename(realPath), relative);
  const isPlain = items.some(
    ({ entry }) => entry.name === name && ['file', 'directory'].includes(entry.type),
  );
  return isPlain ? path.join(realPath, relative) : undefined;
}

function blockedBy({ key }: Place): Blocked {
  return { blocker: `its database in ${key} is no openebs volume` };
}
