/**
 * The marks of moves in a file pool (pools/move-marks.ts). The directory of a moved replica is renamed, as
 * for the trash: its new name is the whole mark, and no role or device finds the backing file any more.
 */
import { readdir, rename, rm } from 'node:fs/promises';
import path from 'node:path';
import { z } from 'zod';
import { Format } from '../../../lib/formats/format.js';
import { failPoint } from '../../../lib/fail-points.js';
import { syncPath, unlessMissing, writeFileAtomic } from '../../../lib/files.js';
import { readUntrusted } from '../../../lib/untrusted-files.js';
import type { HostPaths } from '../../host-paths.js';
import { type Cutover, movedAway, type MovedReplica, type MoveMarks } from '../move-marks.js';
import type { Replica, ReplicaKey } from '../replica.js';
import type { FileClaims } from './claims.js';
import { readNumber } from './generation.js';
import { backingDirectory, generationFile, movedDirectory, parseMovedName } from './layout.js';
import { requireDisk } from './pool-identity.js';
import { type PoolPaths, probePool } from './pool-probe.js';
import { onPool, poolError, readFromPool } from './pool-directory.js';
import { eraseSnapshots } from './snapshot-files.js';
import type { StagingArea } from './staging.js';
import { removeDescription } from './volume-descriptions.js';

const CUTOVER_FILE = 'cutover.json';
const MAX_CUTOVER_BYTES = 1024;

export const cutoverFormat = new Format(
  'cutover',
  z.object({ node: z.string(), generation: z.int().positive() }),
);

export function createMoveMarks(
  paths: PoolPaths,
  claims: Pick<FileClaims, 'drop' | 'forget' | 'recount'>,
  staging: StagingArea,
): MoveMarks {
  return {
    async mark(replica, successor) {
      const isMarked = (await findMoved(paths, replica)) !== null;
      const marked = movedDirectory(paths, { ...replica, successor });
      // An earlier call may have ended between its rename and its sync.
      await changePool(paths, replica.pool, () =>
        isMarked
          ? syncPath(paths.view(paths.pool(replica.pool)))
          : renameDurably(paths, backingDirectory(paths, replica), marked),
      );
      await removeDescription(paths, replica);
      await claims.forget(replica);
    },
    find: (replica) => findMoved(paths, replica),
    async unmark(replica) {
      await unmark(paths, replica);
      await claims.recount(replica.pool);
    },
    async delete(replica) {
      await deleteMoved(paths, replica, staging);
      await claims.drop(replica);
    },
    noteCutover: (replica, { node, generation }) =>
      changePool(paths, replica.pool, () =>
        writeFileAtomic(cutoverFile(paths, replica), cutoverFormat.encode({ node, generation })),
      ),
    readCutover: (replica) => readCutover(paths, replica),
  };
}

/**
 * Checks that a replica has no mark.
 * @throws `unavailable`
 */
export async function rejectMoved(paths: HostPaths, replica: ReplicaKey): Promise<void> {
  const moved = await findMoved(paths, replica);
  if (moved !== null)
    throw movedAway(`mv ${movedDirectory(paths, moved)} ${backingDirectory(paths, replica)}`);
}

/**
 * Deletes a marked replica (`MoveMarks.delete`). Deletes the snapshots first, because after a crash only the
 * mark shows that they must be deleted.
 */
export async function deleteMoved(
  paths: PoolPaths,
  replica: ReplicaKey,
  spared?: StagingArea,
): Promise<void> {
  const moved = await findMoved(paths, replica);
  if (moved === null) return;
  const live = paths.view(backingDirectory(paths, replica));
  await changePool(paths, replica.pool, async () => {
    if ((await unlessMissing(readdir(live))) === null) await eraseSnapshots(paths, replica, spared);
    await failPoint('before moved replica deletion');
    await rm(paths.view(movedDirectory(paths, moved)), { recursive: true, force: true });
  });
}

async function findMoved(paths: HostPaths, { pool, volumeId }: ReplicaKey): Promise<MovedReplica | null> {
  return (await listMoved(paths, pool)).find((moved) => moved.volumeId === volumeId) ?? null;
}

export async function listMoved(paths: HostPaths, pool: string): Promise<MovedReplica[]> {
  const names = await readFromPool(pool, () => unlessMissing(readdir(paths.view(paths.pool(pool)))));
  return (names ?? []).flatMap((name) => parseMovedName(pool, name) ?? []);
}

/**
 * Writes the generation before the rename, because after a crash only the mark shows that this work is
 * unfinished.
 */
async function unmark(paths: PoolPaths, replica: Replica): Promise<void> {
  const moved = await findMoved(paths, replica);
  if (moved === null) return;
  const marked = movedDirectory(paths, moved);
  const file = paths.view(path.join(marked, path.basename(generationFile(paths, replica))));
  await changePool(paths, replica.pool, async () => {
    if (((await readNumber(file)) ?? 1) < replica.generation)
      await writeFileAtomic(file, `${String(replica.generation)}\n`);
    await renameDurably(paths, marked, backingDirectory(paths, replica));
  });
}

function cutoverFile(paths: HostPaths, replica: ReplicaKey): string {
  return paths.view(path.join(backingDirectory(paths, replica), CUTOVER_FILE));
}

async function readCutover(paths: HostPaths, replica: ReplicaKey): Promise<Cutover | null> {
  const text = await onPool(replica.pool, () =>
    readUntrusted(cutoverFile(paths, replica), MAX_CUTOVER_BYTES),
  );
  return cutoverFormat.decodeOrNull(text?.toString());
}

async function renameDurably(paths: HostPaths, from: string, to: string): Promise<void> {
  await failPoint('before move mark');
  await rename(paths.view(from), paths.view(to));
  await failPoint('after move mark');
  await syncPath(paths.view(path.dirname(to)));
}

/** The probe keeps a disk that hangs from blocking a thread of the plugin. */
async function changePool(paths: PoolPaths, pool: string, change: () => Promise<void>): Promise<void> {
  await requireDisk(paths, pool);
  await probePool(paths, pool, 'sync');
  await change().catch((reason: unknown) => {
    throw poolError(reason, pool);
  });
}
