/**
 * Adds to restic what it lacks, with plugin/roles/BackupFiles.pm.
 *
 * - restic saves a snapshot even if it cannot read some files, and that does not show in the repository. So
 *   the job counts the files first, and a tag has that number.
 * - restic restores only long holes, so a file with many short ones may not fit into its volume again. So the
 *   job lists the sparse files, and a restore writes these itself. restic then finds their content in place,
 *   and sets only their owners and attributes. That reads all holes, so a file with long ones is left to
 *   restic.
 * - restic counts only the files of a whole snapshot. So the job counts those of each part of a shared one.
 */
import { DATA_PATH, SPARSE_LIST_FILE } from '../format.js';
import type { ResticCommand } from './commands.js';

/** A line of `SPARSE_LIST_FILE`. */
export interface SparseFile {
  readonly holeBytes: number;
  readonly sizeBytes: number;
  /** The path in the volume, in hexadecimal, because it need not be UTF-8. */
  readonly hexPath: string;
  /** restic restores nearly all of its holes. False in the lists of earlier versions. */
  readonly hasLongHoles: boolean;
}

/** The limit is above the largest list that BackupFiles.pm writes. */
export const MAX_SPARSE_LIST_BYTES = 17 * 2 ** 20;

const LIST_IN_JOB = '/sparse/list';
const MANY_HOLE_BYTES = 2 ** 20;
const MAX_SPARSEST_FILES = 100;

function perlCalling(name: string): string[] {
  return ['perl', '-I/usr/local/lib/openebs', '-MBackupFiles', '-e', `BackupFiles::${name}(@ARGV)`, '--'];
}

/** Returns the program that starts `restic backup` of `/data` and of this many other files. */
export function scanWrapper(otherFiles: number): string[] {
  return [...perlCalling('scan'), DATA_PATH, SPARSE_LIST_FILE, String(otherFiles)];
}

/** Like `scanWrapper` and `measureWrapper` together, for volumes that share a snapshot. */
export function scanPartsWrapper(otherFiles: number, partTags: readonly string[]): string[] {
  return [...perlCalling('scan_parts'), DATA_PATH, SPARSE_LIST_FILE, String(otherFiles), partTags.join(',')];
}

/** Returns the program that starts `restic backup` of a shared snapshot, and completes these tags. */
export function measureWrapper(partTags: readonly string[]): string[] {
  return [...perlCalling('measure'), DATA_PATH, partTags.join(',')];
}

/**
 * Reads the list of a backup, and returns the sparse files at or below these paths of the volume. The most
 * holes come first.
 * @param paths by default all
 */
export function parseSparseFiles(text: string, paths: readonly string[] = ['/']): SparseFile[] {
  const hexOf = (path: string) => Buffer.from(path).toString('hex');
  const isChosen = ({ hexPath }: SparseFile) =>
    paths.some((path) => path === '/' || hexPath === hexOf(path) || hexPath.startsWith(hexOf(`${path}/`)));
  return Array.from(
    text.matchAll(/^(\d{1,15}) (\d{1,15}) ([0-9a-f]+)$(\nlong$)?/gm),
    ([, holes, size, hexPath = '', long]) => {
      return { holeBytes: Number(holes), sizeBytes: Number(size), hexPath, hasLongHoles: long !== undefined };
    },
  )
    .filter(isChosen)
    .toSorted((one, other) => other.holeBytes - one.holeBytes);
}

/**
 * Returns the files with the most holes. Each one with short holes costs a start of restic, so a restore
 * writes the others sparsely only if it runs out of space.
 */
export function withMostHoles(files: readonly SparseFile[]): SparseFile[] {
  return files.filter(({ holeBytes }) => holeBytes >= MANY_HOLE_BYTES).slice(0, MAX_SPARSEST_FILES);
}

/**
 * Returns the command that writes these files below `source` in a snapshot to `target` in its job. For a file
 * with long holes, it only clears the path.
 */
export function sparseFilesCommand(
  id: string,
  files: readonly SparseFile[],
  { source, target }: { readonly source: string; readonly target: string },
): ResticCommand {
  const lines = files.map(
    ({ hasLongHoles, hexPath, holeBytes, sizeBytes }) =>
      `${String(holeBytes)} ${String(sizeBytes)} ${hexPath}${hasLongHoles ? ' long' : ''}\n`,
  );
  return {
    wrapper: [...perlCalling('write_sparse'), target, LIST_IN_JOB, source],
    words: ['dump', '--', id],
    files: [{ path: LIST_IN_JOB, content: lines.join('') }],
  };
}
