/**
 * The data that the containers of a rehearsal or a clone mount, and how it gets into their one volume.
 *
 * INVARIANTS
 * - The plugin names each copy by a number. No name from a backup is a part of a path that the engine gets.
 * - Each copy is directly in the top directory of the volume, which no container mounts. So none contains
 *   another one, and no container can replace one with a link.
 * - Each copy is a directory or a regular file, and is held open before the engine gets its path.
 */
import path from 'node:path';
import type { Ctx } from '../../../context.js';
import type { Job, JobFile } from '../../../dataplane/jobs/jobs.js';
import type { SavedFile } from '../../../dataplane/user-files/shapes.js';
import { AppError } from '../../../errors.js';
import { isWithin } from '../../../lib/paths.js';
import { plain } from '../../../lib/text.js';
import type { RunningOperation } from '../../../operations/operation.js';
import type { HoldEntry, Population } from '../../../operations/populating/populator.js';
import type { BackupDeps } from '../deps.js';
import type { Backup } from '../format.js';
import { type Repository, twiceIfDamaged } from '../restic/restic.js';
import { withinHalfOfPool } from '../watch/verification-space.js';

/** A file or a directory in the temporary volume. */
export interface Copy {
  readonly name: string;
  /** What it stands for in the mounts of containers: names of volumes, and paths. */
  readonly sources: readonly string[];
}

/** The copy of a place that has a backup of its own. */
export interface RestoredCopy extends Copy {
  readonly backup: Backup;
  /** The backup has only one file, and the copy is that file. */
  readonly isFile: boolean;
}

/** The copy of a small read-only path, whose files are in the definition. */
export interface DefinedCopy extends Copy {
  /** Each path is absolute, and is the source or below it. */
  readonly files: readonly SavedFile[];
}

export interface Copies {
  readonly restored: readonly RestoredCopy[];
  readonly defined: readonly DefinedCopy[];
}

/** Returns a copy for each of these mounted paths that has files in the definition. */
export function definedCopiesOf(sources: readonly string[], saved: readonly SavedFile[]): DefinedCopy[] {
  const all = saved
    .filter(({ copy }) => copy !== null)
    .map((file) => ({ ...file, path: path.resolve('/', file.path) }));
  return [...new Set(sources)]
    .filter((source) => all.some((file) => [file.path, file.mount].includes(source)))
    .map((source, index) => ({
      name: `files-${String(index)}`,
      sources: [source],
      files: all.filter((file) => isWithin(file.path, source)),
    }))
    .filter(({ files }) => files.length > 0);
}

/** Asks for the new volume of one rehearsal or clone. */
export interface RestoreCopiesRequest extends Copies {
  readonly operation: Pick<RunningOperation<unknown>, 'id' | 'reportProgress'>;
  readonly repository: Repository;
  readonly population: Population;
  readonly pool: string;
}

interface CopyRequest extends RestoreCopiesRequest {
  /** The path of the volume on the host. */
  readonly top: string;
  readonly hold: HoldEntry;
}

const BLOCK_BYTES = 4096;
/** The volume is thin, so this room for the applications costs nothing. */
const SPARE_BYTES = 2 * 2 ** 30;

/** An estimate of the space that the copies take. */
export function bytesOf({ restored }: Copies): number {
  return restored.reduce((sum, { backup }) => sum + backup.sizeBytes + backup.fileCount * BLOCK_BYTES, 0);
}

/**
 * Creates the volume, and writes the copies into it. The caller then completes or abandons the volume.
 * @param use runs while the volume is still mounted at `top`
 * @throws `no_space`; `conflict` if the backup of a single file has something else; RepositoryError
 */
export async function restoreCopies(
  ctx: Ctx,
  deps: BackupDeps,
  request: RestoreCopiesRequest,
  use?: (ctx: Ctx, top: string) => Promise<void>,
): Promise<void> {
  const { node, pools, populator, records } = deps;
  const { pool, population } = request;
  const bytes = bytesOf(request);
  const size = `${String(Math.ceil((2 * bytes + SPARE_BYTES) / 2 ** 30))}G`;
  const options = { size, fs: 'xfs', provision: 'thin', backup: 'none', snapshots: 'none', pool };
  await withinHalfOfPool(
    ctx,
    { pool: pools.of(pool), host: records.nodeName(node), bytes },
    async (guarded) => {
      await populator.create(guarded, population, { options });
      await populator.write(guarded, population, async (top, hold) => {
        await writeCopies(guarded, deps, { ...request, top, hold });
        await use?.(guarded, top);
      });
    },
  );
}

/**
 * Makes the directories in its arguments, and copies the files of the definition. Only root can enter the
 * volume, because a backup can have devices and setuid programs.
 */
const PREPARE = `
  cd /data; chmod 700 .
  for directory; do mkdir "$directory"; done
  if [ -d /files ]; then find /files -type d -exec chmod 755 {} +; cp -a /files/* .; fi`;
/** Moves a regular file with any name out of each download. Its arguments are the names of the copies. */
const TAKE_FILES = `
  cd /data
  for name; do
    find "$name.download" -mindepth 1 -maxdepth 1 -type f -exec mv -T {} "$name" ';' -quit
    [ -f "$name" ] || { echo 'the backup of a single file has no regular file' >&2; exit 1; }
  done`;

async function writeCopies(ctx: Ctx, deps: BackupDeps, request: CopyRequest): Promise<void> {
  const { defined, hold, operation, repository, restored, top } = request;
  const run = (script: string, names: readonly string[], files: Job['files'] = []) =>
    runScript(ctx, deps, {
      name: `rehearse-${operation.id}`,
      command: ['sh', '-ec', script, 'rehearse', ...names],
      files,
      mounts: [{ source: top, target: '/data', isReadOnly: false }],
      capabilities: ['CHOWN', 'DAC_OVERRIDE', 'FOWNER'],
    });
  await run(PREPARE, restored.map(downloadOf), defined.flatMap(jobFilesOf));
  for (const copy of restored) {
    await hold(downloadOf(copy));
    // The daily prune can move the data meanwhile.
    await twiceIfDamaged(() =>
      deps.restic.restore(ctx, repository, {
        id: copy.backup.id,
        dataDirectory: path.join(top, downloadOf(copy)),
        onProgress(doneBytes, totalBytes) {
          operation.reportProgress(doneBytes, totalBytes, `restoring ${copy.backup.name}`);
        },
      }),
    );
  }
  const singleFiles = restored.filter(({ isFile }) => isFile).map(({ name }) => name);
  if (singleFiles.length > 0) await run(TAKE_FILES, singleFiles);
  for (const name of [...singleFiles, ...defined.map((copy) => copy.name)]) await hold(name);
}

/** Returns the name of the directory into which restic restores. */
function downloadOf({ isFile, name }: RestoredCopy): string {
  return isFile ? `${name}.download` : name;
}

function jobFilesOf({ files, name, sources: [source = ''] }: DefinedCopy): JobFile[] {
  return files.flatMap(({ copy, path: file }) => {
    if (copy === null) return [];
    const { base64, gid, mode, uid } = copy;
    const inJob = path.join('/files', name, path.relative(source, file));
    return { path: inJob, content: Buffer.from(base64, 'base64'), mode: mode & 0o777, uid, gid };
  });
}

async function runScript(ctx: Ctx, { jobs }: BackupDeps, job: Job): Promise<void> {
  const { code, errors } = await jobs.run(ctx, job);
  if (code !== 0)
    throw new AppError('conflict', `cannot write the files of the project: ${plain(errors[0] ?? '')}`);
}
