/**
 * Lets a backup job mount the copy of a volume privately (plugin/roles/read.c). The mount ends with the job.
 */
import path from 'node:path';
import type { FileSystem } from '../../../config/values.js';
import type { Job } from '../../../dataplane/jobs/jobs.js';
import { AppError } from '../../../errors.js';
import type { DirectoryOption } from '../../../config/volume-options/options.js';

/** A file with the blocks of a volume. The job changes it, because it replays the journal. */
export interface BackupImage {
  /** As in `PrivateCopy`. */
  readonly file: string;
  readonly fs: FileSystem;
  readonly sectorBytes: number;
  /** Otherwise the file may be blank. */
  readonly isFormatted: boolean;
  /** Of the empty directory that stands for a volume which was never mounted. */
  readonly owner: Readonly<Record<DirectoryOption, number>>;
}

/** What a job needs to see the files of an image at `/data`. */
export interface ImageAccess extends Required<Pick<Job, 'mounts' | 'mountsImages'>> {
  /** The words before the program. */
  readonly prefix: readonly string[];
}

/** The exit code if the image cannot be mounted. */
export const CANNOT_MOUNT = 120;

/** The path of openebs-mounter in a job. */
export const MOUNTER = '/usr/local/lib/openebs/openebs-mounter';

const IMAGE_MOUNT = '/snapshot';

/** Returns the settings of the job for an image. */
export function imageAccessOf(image: BackupImage): ImageAccess {
  const { mounts, words } = placeImage(image, IMAGE_MOUNT);
  return { prefix: [MOUNTER, 'read', ...words], mounts, mountsImages: true };
}

/** Like `imageAccessOf`, with each image at `/data/NAME`. */
export function imagesAccessOf(images: ReadonlyMap<string, BackupImage>): ImageAccess {
  const placed = Array.from(images, ([name, one]) => ({
    name,
    ...placeImage(one, `${IMAGE_MOUNT}/${name}`),
  }));
  return {
    prefix: [MOUNTER, 'read', '--each', ...placed.flatMap(({ name, words }) => [name, ...words]), '--'],
    mounts: placed.flatMap(({ mounts }) => mounts),
    mountsImages: true,
  };
}

function placeImage(
  { file, fs, isFormatted, owner, sectorBytes }: BackupImage,
  target: string,
): Pick<ImageAccess, 'mounts'> & { readonly words: readonly string[] } {
  const state = isFormatted ? 'formatted' : 'unformatted';
  const rights = `uid=${String(owner.uid)},gid=${String(owner.gid)},mode=${owner.mode.toString(8)}`;
  const isPath = path.isAbsolute(file);
  const inJob = isPath ? path.join(target, path.basename(file)) : file;
  return {
    words: [inJob, String(sectorBytes), fs, state, rights],
    mounts: isPath ? [{ source: path.dirname(file), target, isReadOnly: false }] : [],
  };
}

/** Returns the error for `CANNOT_MOUNT`, with what the job has printed. */
export function unreadableImageError(lines: readonly string[]): AppError {
  const text = `the snapshot of the volume is unreadable (${lines.join(' ')}): see dmesg, and check that the volume works and its pool has space`;
  return new AppError('conflict', text);
}
