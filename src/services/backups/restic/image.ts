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
export function imageAccessOf({ file, fs, isFormatted, owner, sectorBytes }: BackupImage): ImageAccess {
  const state = isFormatted ? 'formatted' : 'unformatted';
  const rights = `uid=${String(owner.uid)},gid=${String(owner.gid)},mode=${owner.mode.toString(8)}`;
  const isPath = path.isAbsolute(file);
  const inJob = isPath ? path.join(IMAGE_MOUNT, path.basename(file)) : file;
  return {
    prefix: [MOUNTER, 'read', inJob, String(sectorBytes), fs, state, rights],
    mounts: isPath ? [{ source: path.dirname(file), target: IMAGE_MOUNT, isReadOnly: false }] : [],
    mountsImages: true,
  };
}

/** Returns the error for `CANNOT_MOUNT`, with what the job has printed. */
export function unreadableImageError(lines: readonly string[]): AppError {
  const text = `the snapshot of the volume is unreadable (${lines.join(' ')}): see dmesg, and check that the volume works and its pool has space`;
  return new AppError('conflict', text);
}
