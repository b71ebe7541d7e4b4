/**
 * The generation of a replica is stored in a file beside its data. A deliberate change has three steps, in
 * this order: change the data, call `raiseGeneration`, and record the result. After a crash between two steps
 * the records are behind, which does no harm.
 */
import { writeFile } from 'node:fs/promises';
import { AppError } from '../../../errors.js';
import { writeFileAtomic } from '../../../lib/files.js';
import { readUntrusted } from '../../../lib/untrusted-files.js';
import type { HostPaths } from '../../host-paths.js';
import type { Replica, ReplicaKey } from '../pool.js';
import { backingFile, generationFile } from './layout.js';
import { type PoolPaths, probePool } from './pool-probe.js';
import { onPool, poolError } from './pool-directory.js';

const NUMBER = /^[1-9]\d{0,14}$/;
const NUMBER_BYTES = 32;
/** No crash and no restore of older records puts the data further ahead of its record. */
const MAX_LEAD = 1_000_000;

/** Reads a file that contains one positive number. Null if it is missing, or contains anything else. */
export async function readNumber(file: string): Promise<number | null> {
  const text = (await readUntrusted(file, NUMBER_BYTES))?.toString().replace(/\n$/, '') ?? '';
  return NUMBER.test(text) ? Number(text) : null;
}

/**
 * Returns the generation of the data. Without a valid file it is 1, so a backup of the backing file alone is
 * a complete replica.
 */
export async function readGeneration(paths: HostPaths, replica: ReplicaKey): Promise<number> {
  const file = generationFile(paths, replica);
  const found = await readNumber(paths.view(file)).catch((reason: unknown) => {
    throw AppError.from(reason, 'unavailable', `cannot read ${file}`);
  });
  return found ?? 1;
}

/**
 * Returns the generation to copy into the records. Ignores an implausibly high one, which a target can write:
 * the next generation could have too many digits for the file, and the data would then be behind its record
 * for ever.
 */
export async function readPlausibleGeneration(paths: HostPaths, replica: Replica): Promise<number> {
  const found = await onPool(replica.pool, () => readGeneration(paths, replica));
  return found > replica.generation + MAX_LEAD ? replica.generation : found;
}

/** Gives a new replica its generation file. It needs no sync, because a lost file means the same. */
export async function createGeneration(paths: HostPaths, replica: ReplicaKey): Promise<void> {
  await writeFile(paths.view(generationFile(paths, replica)), '1\n', { flag: 'wx', mode: 0o600 }).catch(
    (reason: unknown) => {
      if ((reason as NodeJS.ErrnoException).code !== 'EEXIST') throw poolError(reason, replica.pool);
    },
  );
}

/**
 * Gives the data a generation above its own and above that of the records, and returns it. It survives a
 * power failure.
 */
export async function raiseGeneration(paths: PoolPaths, replica: Replica): Promise<number> {
  const { pool } = replica;
  const generation = Math.max(await readPlausibleGeneration(paths, replica), replica.generation) + 1;
  await probePool(paths, pool, 'sync');
  await writeFileAtomic(paths.view(generationFile(paths, replica)), `${String(generation)}\n`).catch(
    (reason: unknown) => {
      throw poolError(reason, pool);
    },
  );
  return generation;
}

/**
 * Checks that the data is not a copy from before a recorded change.
 * @throws `conflict` that explains how to use the copy anyway
 */
export async function rejectEarlierGeneration(paths: HostPaths, replica: Replica): Promise<void> {
  const found = await onPool(replica.pool, () => readGeneration(paths, replica));
  if (found >= replica.generation) return;
  const [file, recorded] = [backingFile(paths, replica), String(replica.generation)];
  const remedy = `truncate -s '>${String(replica.sizeBytes)}' ${file} && echo ${recorded} >${generationFile(paths, replica)}`;
  throw new AppError(
    'conflict',
    `the volume's backing file ${file} is of generation ${String(found)}, but the records know generation ${recorded}: it is a copy ` +
      `from before the volume was last changed, for example resized. Bring the current data back. To use this copy instead, run "${remedy}"`,
  );
}
