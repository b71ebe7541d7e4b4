/** Decides what an import does, from the request and from Docker's volumes. Pure functions. */
import path from 'node:path';
import { z } from 'zod';
import { AppError } from '../../errors.js';
import { shortNameOf } from '../../lib/anonymous-volumes.js';
import { placementOptions } from '../../lib/placement.js';
import { formatSize, parseSize } from '../../lib/size.js';
import { quote } from '../../lib/text.js';
import { HASH_LABEL } from '../../docker/saved-container.js';
import { directoryOptions } from '../../config/volume-options/options.js';
import type { Volume } from '../../docker/shapes.js';
import type { DirectoryUsage } from './directories.js';

const texts = z.record(z.string(), z.string());

const sourceShape = z.object({
  /** Of the new volume. */
  name: z.string(),
  /** Where the files are on the host. */
  directory: z.string(),
  /**
   * Set if a local volume has the name. `directory` is Docker's directory for that volume, which is empty if
   * the volume is a bind mount.
   */
  local: z.object({ labels: texts, directory: z.string() }).optional(),
  /**
   * The local volume that will keep the original directory. Missing for a directory of the user, which stays
   * in place.
   */
  keptAs: z.string().optional(),
  /**
   * Set if the new volume is mounted at `directory`, which then has no links. `named` is that path as the
   * containers name it, and `renamedTo` is where the original goes.
   */
  atPath: z.object({ named: z.string(), renamedTo: z.string() }).optional(),
});

/** Where the files of one new volume come from. */
export type Source = z.infer<typeof sourceShape>;

export const importPlanShape = z.object({
  sources: z.array(sourceShape),
  /** The texts of `-o`, for each new volume. */
  options: texts,
  /** The Compose project whose containers may be stopped, and created again. */
  project: z.string().optional(),
  /** Service -> where Compose has copied secrets and configs into its containers. */
  copiedPaths: z.record(z.string(), z.array(z.string()).readonly()),
  /** Any container may be created again. */
  recreate: z.boolean(),
  /** What the project must remember. The import only passes it on: see `Imports.onReplace`. */
  protection: z.unknown().optional(),
});

export type ImportPlan = z.infer<typeof importPlanShape>;

/** Returns what other hosts may read of a plan. A label of a volume can be a secret. */
export function recordedImportPlan(plan: ImportPlan): ImportPlan {
  const sources = plan.sources.map(({ local, ...source }) => ({
    ...source,
    ...(local && { local: { ...local, labels: {} } }),
  }));
  return { ...plan, sources };
}

/**
 * With the first label, Compose would offer to delete the volume after its file is edited. With the second,
 * any prune would delete it.
 */
export const DROPPED_LABELS = [HASH_LABEL, 'com.docker.volume.anonymous'];
const GIB = 2 ** 30;
/** By default, ext4 has one inode for this many bytes. */
const BYTES_PER_FILE = 16_384;
/** rsync writes a changed file beside its first copy, and the file system needs room for itself. */
const ROOM_FACTOR = 2.5;
const MAX_NAME_LENGTH = 240;

/**
 * Checks that the options fit an import.
 * @throws `invalid_argument`
 */
export function rejectUnfitOptions(options: Readonly<Record<string, string>>): void {
  const reject = (names: readonly string[], why: string) => {
    const given = names.find((name) => Object.hasOwn(options, name));
    if (given !== undefined) throw new AppError('invalid_argument', `leave the option ${given} out: ${why}`);
  };
  reject(directoryOptions, 'an import keeps the owner and the permissions of the original');
  reject(
    placementOptions,
    'an import stores the volume on this host. "docker openebs volume move" can move it afterwards',
  );
}

/**
 * Plans the import of a directory.
 * @throws `invalid_argument`; `conflict` if Docker has a volume with the name
 */
export function directorySource(name: string, directory: string, all: readonly Volume[]): Source {
  if (!path.isAbsolute(directory))
    throw new AppError('invalid_argument', `${quote(directory)} is not an absolute path`);
  if (all.some((one) => one.Name === name))
    throw new AppError('conflict', `volume ${name} already exists: choose another name`);
  return { name, directory: path.resolve(directory) };
}

/**
 * Plans the import of a local volume.
 * @throws `conflict` if Docker mounts it from elsewhere, such as an NFS server, or keeps it in an unknown way
 */
export function localSource(volume: Volume, all: readonly Volume[]): Source {
  const { Name: name, Mountpoint: directory, Options: options } = volume;
  rejectUnknownLayout(volume);
  const labels = Object.entries(volume.Labels).filter(([label]) => !DROPPED_LABELS.includes(label));
  const local = { labels: Object.fromEntries(labels), directory };
  const { device, type = '' } = options;
  if (device === undefined) return { name, directory, local, keptAs: freeName(name, 'original', all) };
  const bound = boundDirectoryOf(volume);
  if (bound !== undefined) return { name, directory: bound, local };
  throw new AppError(
    'conflict',
    `volume ${name} is a mount of the type ${quote(type)}: mount that on this host, and import the directory with --from`,
  );
}

/**
 * An import renames directories among Docker's own. That is only safe in the layout that the plugin knows.
 * @throws `conflict` unless the files of the local volume are in `volumes/NAME/_data`
 */
export function rejectUnknownLayout({ Name, Mountpoint }: Volume): void {
  if (path.isAbsolute(Mountpoint) && Mountpoint.endsWith(`/volumes/${Name}/_data`)) return;
  throw new AppError(
    'conflict',
    `this version of Docker keeps volume ${Name} in ${quote(Mountpoint)}, a layout that the plugin does not know: ` +
      'stop its containers, and import that directory under a new name, with --from',
  );
}

/** Returns the directory of the host to which a local volume is bound, if it is. */
export function boundDirectoryOf({ Options: { device, o = '' } }: Volume): string | undefined {
  const isBound = o.split(',').some((option) => option === 'bind' || option === 'rbind');
  return isBound && device !== undefined ? path.resolve('/', device) : undefined;
}

/** Returns the name with a suffix, and with a number if Docker has such a volume already. */
export function freeName(name: string, suffix: string, all: readonly Volume[]): string {
  const taken = new Set(all.map((one) => one.Name));
  const first = `${shortNameOf(name).slice(0, MAX_NAME_LENGTH)}-${suffix}`;
  let kept = first;
  for (let number = 2; taken.has(kept); number += 1) kept = `${first}-${String(number)}`;
  return kept;
}

/**
 * Returns the option `size`: the user's, or whole GiB with room for two copies of the files, and at least the
 * default.
 * @throws `invalid_argument` if the user's is too small for the files
 */
export function chooseSize(
  name: string,
  { bytes, files }: DirectoryUsage,
  given: string | undefined,
  defaultBytes: number,
): string {
  const suggestedBytes = Math.ceil(Math.max(ROOM_FACTOR * bytes, 2 * files * BYTES_PER_FILE) / GIB) * GIB;
  if (given === undefined) return String(Math.max(suggestedBytes, defaultBytes));
  if ((parseSize(given) ?? 0) > bytes) return given;
  const text = `the files for volume ${name} take ${formatSize(bytes)}: choose a larger size, or leave the option out`;
  throw new AppError('invalid_argument', text);
}
