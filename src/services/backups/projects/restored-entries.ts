/**
 * Restores what the containers of a copy mount, into the directory that the copy has for that.
 *
 * INVARIANTS
 * - The plugin names each entry by a number. No name from a backup is a part of its path.
 * - Each entry is a directory or a regular file, and none contains another one.
 */
import path from 'node:path';
import type { Ctx } from '../../../context.js';
import { takingHalfOfPool } from '../../../dataplane/pools/half-of-pool.js';
import { AppError } from '../../../errors.js';
import { plain } from '../../../lib/text.js';
import type { RunningOperation } from '../../../operations/operation.js';
import { directoryItem, restoredPathOf } from '../../copies/front.js';
import type { BackupDeps } from '../deps.js';
import type { Backup } from '../format.js';
import { estimateBytes } from '../needed-space.js';
import { type Repository, twiceIfDamaged } from '../restic/restic.js';

/** The data of a place that has a backup of its own. */
export interface RestoredEntry {
  readonly name: string;
  /** What it stands for in the mounts of containers: names of volumes, and paths. */
  readonly sources: readonly string[];
  readonly backup: Backup;
  /** The backup has only one file, and the entry is that file. */
  readonly isFile: boolean;
}

/** Names the directory. */
export interface Target {
  /** The ID of the copy. */
  readonly copy: string;
  readonly pool: string;
}

export interface RestoreEntriesRequest extends Target {
  readonly entries: readonly RestoredEntry[];
  readonly repository: Repository;
  readonly operation: Pick<RunningOperation<unknown>, 'reportProgress'>;
}

/** ext4 has one inode for this much space, so tiny files use those up first. */
const BYTES_PER_INODE = 16_384;
const RULE = 'it takes at most half of it. Make room. A rehearsal can also use another --pool';

/**
 * Runs `work`, which restores the entries, and aborts it when half of the pool's free space is gone.
 * @throws `no_space`
 */
export async function withRoomFor(
  ctx: Ctx,
  deps: BackupDeps,
  { entries, pool }: Pick<RestoreEntriesRequest, 'entries' | 'pool'>,
  work: (ctx: Ctx) => Promise<void>,
): Promise<void> {
  const { node, pools, records } = deps;
  let [estimate, files] = [0, 0];
  for (const { backup } of entries) {
    const volume = backup.type === 'volume' ? records.readableVolume(backup.name) : null;
    // A lost disk is a reason to copy a backup, and must not prevent it.
    estimate += await estimateBytes(deps, volume, backup).catch(() => backup.sizeBytes);
    files += backup.fileCount;
  }
  const bytes = Math.max(estimate, files * BYTES_PER_INODE);
  return takingHalfOfPool(
    ctx,
    { pool: pools.of(pool), host: records.nodeName(node), bytes, rule: RULE },
    work,
  );
}

/** Moves a regular file with any name out of each download. Its arguments are the names of the entries. */
const TAKE_FILES = `
  cd /data
  for name; do
    find "$name.download" -mindepth 1 -maxdepth 1 -type f -exec mv -T {} "$name" ';' -quit
    [ -f "$name" ] || { echo 'the backup of a single file has no regular file' >&2; exit 1; }
  done`;

/**
 * Can be repeated until a container has run.
 * @throws `conflict` if the backup of a single file has something else; RepositoryError
 */
export async function restoreEntries(
  ctx: Ctx,
  deps: BackupDeps,
  request: RestoreEntriesRequest,
): Promise<void> {
  const { restic, userDisk } = deps;
  const { copy, entries, operation, pool, repository } = request;
  const top = await userDisk.realPathOf(ctx, restoredPathOf(deps, pool, copy));
  for (const { backup, isFile, name } of entries) {
    const dataDirectory = path.join(top, isFile ? `${name}.download` : name);
    const items = [directoryItem(path.basename(dataDirectory), 0o755)];
    await userDisk.place(ctx, { realPath: dataDirectory, items }, 'keep');
    // The daily prune can move the data meanwhile.
    await twiceIfDamaged(() =>
      restic.restore(ctx, repository, {
        id: backup.id,
        dataDirectory,
        onProgress(doneBytes, totalBytes) {
          operation.reportProgress(doneBytes, totalBytes, `restoring ${backup.name}`);
        },
      }),
    );
  }
  const singleFiles = entries.filter(({ isFile }) => isFile).map(({ name }) => name);
  if (singleFiles.length > 0) await runScript(ctx, deps, request, [TAKE_FILES, 'sh', ...singleFiles]);
}

/** For a copy that stays, and must have all its data after a power failure. */
export function flushEntries(ctx: Ctx, deps: BackupDeps, target: Target): Promise<void> {
  return runScript(ctx, deps, target, ['sync -f /data']);
}

async function runScript(
  ctx: Ctx,
  deps: BackupDeps,
  { copy, pool }: Target,
  words: readonly string[],
): Promise<void> {
  const { code, errors } = await deps.jobs.run(ctx, {
    name: `restore-copy-${copy}`,
    command: ['sh', '-ec', ...words],
    mounts: [{ source: restoredPathOf(deps, pool, copy), target: '/data', isReadOnly: false }],
    capabilities: ['DAC_OVERRIDE', 'FOWNER'],
  });
  if (code !== 0)
    throw new AppError('conflict', `cannot write the files of the project: ${plain(errors[0] ?? '')}`);
}
