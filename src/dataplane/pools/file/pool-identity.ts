/**
 * Decides whether the directory of a pool is that pool, and not the mountpoint of its missing disk or the
 * disk of another pool.
 *
 * A pool has a marker with its ID. The host remembers that ID, and whether the pool has a disk of its own.
 * The marker alone is not enough: after `cp -a` the mountpoint has the same one, and after `mv POOL/* NEW/`
 * only the mountpoint has it.
 *
 * None of the files that have an ID needs a sync: if one is lost or damaged, a pool with data gets a new ID.
 */
import { randomUUID } from 'node:crypto';
import { mkdir, readdir, readFile, rm, stat, writeFile } from 'node:fs/promises';
import path from 'node:path';
import { AppError } from '../../../errors.js';
import { exists, unlessMissing, writeFileAtomic } from '../../../lib/files.js';
import { FreshCalls, SharedCalls } from '../../../lib/shared-calls.js';
import type { HostPaths } from '../../host-paths.js';
import { VOLUME_ID } from '../../volume-id.js';
import { FORGET, LostDataError } from '../pool.js';
import { parseMovedName, parseTrashName, poolMarker, volumeOfSnapshots } from './layout.js';
import { type PoolPaths, probePool } from './pool-probe.js';
import { onPool, poolError, readFromPool, readDirectory } from './pool-directory.js';

/**
 * Which disk a pool is on: that of the state directory, one that is mounted at `pools`, or one that is
 * mounted at the pool. Each hides those before it.
 */
const DISKS = ['state', 'pools', 'own'] as const;
type Disk = (typeof DISKS)[number];

/** The current state of a pool's directory, and the ID that the host remembers. */
interface PoolFacts {
  readonly disk: Disk;
  readonly markedId: string | null;
  readonly knownId: string | null;
}

const POOL_ID = /^[0-9a-f-]{36}$/;

/** Checks that a pool is still there, and is not an empty mountpoint (`Pool.requireData`). */
export async function requireData(paths: PoolPaths, pool: string): Promise<void> {
  const facts = await inspect(paths, pool);
  const isMarkedDisk = facts.disk !== 'state' && isKnown(facts);
  if (!isMarkedDisk && !(await hasData(paths, pool))) throw emptyPool(paths, pool);
  await rejectOtherDisk(paths, pool, facts);
  await adopt(paths, pool, facts);
}

/** By the directory of a pool. The volumes of a snapshot or of a boot all ask at once. */
const diskChecks = new FreshCalls<void>();
const markings = new SharedCalls<void>();

/** Checks that a pool has its disk (`Pool.requireDisk`). */
export function requireDisk(paths: PoolPaths, pool: string): Promise<void> {
  return diskChecks.run(paths.view(paths.pool(pool)), async () => {
    await rejectOtherDisk(paths, pool, await inspect(paths, pool));
  });
}

/** Like `requireDisk`, for a pool that has data or is about to get some: also gives it a marker. */
export function markPool(paths: PoolPaths, pool: string): Promise<void> {
  return markings.run(paths.view(paths.pool(pool)), async () => {
    const facts = await inspect(paths, pool);
    await rejectOtherDisk(paths, pool, facts);
    await adopt(paths, pool, facts);
  });
}

/** Forgets the ID and the disk of a pool that was removed. */
export async function forgetPool(paths: HostPaths, pool: string): Promise<void> {
  for (const directory of [paths.poolIds, paths.poolDisks])
    await rm(paths.view(path.join(directory, pool)), { force: true });
}

function isKnown({ markedId, knownId }: PoolFacts): boolean {
  return markedId !== null && markedId === knownId;
}

async function inspect(paths: PoolPaths, pool: string): Promise<PoolFacts> {
  // The host must not remember a disk that hides files in use, or it would refuse the pool after that disk is
  // unmounted.
  await paths.rejectCovered?.(pool);
  const read = () => Promise.all([findDisk(paths, pool), readId(paths.view(poolMarker(paths, pool)))]);
  const [disk, markedId] = await readDirectory(paths, pool, () => onPool(pool, read));
  return { disk, markedId, knownId: await readKnownId(paths, pool) };
}

async function findDisk(paths: HostPaths, pool: string): Promise<Disk> {
  const deviceOf = async (directory: string) => (await stat(paths.view(directory))).dev;
  const [ofPool, ofPools, ofState] = await Promise.all(
    [paths.pool(pool), paths.pools, paths.state].map(deviceOf),
  );
  if (ofPool === ofState) return 'state';
  return ofPool === ofPools ? 'pools' : 'own';
}

async function readId(file: string): Promise<string | null> {
  const text = (await unlessMissing(readFile(file, 'utf8')))?.trim() ?? '';
  return POOL_ID.test(text) ? text : null;
}

function readKnownId(paths: HostPaths, pool: string): Promise<string | null> {
  return readId(paths.view(path.join(paths.poolIds, pool))).catch(() => null);
}

async function hasData(paths: HostPaths, pool: string): Promise<boolean> {
  const names = await onPool(pool, () => readdir(paths.view(paths.pool(pool)))).catch((reason: unknown) => {
    throw poolError(reason, pool);
  });
  return names.some(
    (name) =>
      VOLUME_ID.test(name) ||
      (parseTrashName(name) ?? parseMovedName(pool, name) ?? volumeOfSnapshots(name)) !== null,
  );
}

async function rejectOtherDisk(paths: PoolPaths, pool: string, facts: PoolFacts): Promise<void> {
  await rejectMountpoint(paths, pool, facts);
  // A pool that the host does not know yet may be another one under a new name.
  if (facts.markedId === null || facts.knownId === null || isKnown(facts)) return;
  for (const other of await readdir(paths.view(paths.poolIds))) {
    if ((await readKnownId(paths, other)) !== facts.markedId || other === pool) continue;
    throw new AppError(
      'unavailable',
      `pool ${pool} has the disk or directory of pool ${other}: mount the right one at ${paths.pool(pool)}. If this one is right, ` +
        `delete ${poolMarker(paths, pool)}`,
    );
  }
}

/** What containers write below the mountpoint of a missing disk vanishes when the disk is mounted again. */
async function rejectMountpoint(paths: PoolPaths, pool: string, { disk }: PoolFacts): Promise<void> {
  const file = path.join(paths.poolDisks, pool);
  const former = await readFormerDisk(paths.view(file));
  const isNew = DISKS.indexOf(disk) > DISKS.indexOf(former);
  if (isNew && (await confirmDisk(paths, pool, disk))) await rememberDisk(paths.view(file), disk);
  if (DISKS.indexOf(disk) >= DISKS.indexOf(former)) return;
  const mountpoint = former === 'own' ? paths.pool(pool) : paths.pools;
  throw new AppError(
    'unavailable',
    `the disk of pool ${pool} is not mounted: mount it at ${mountpoint}. If the pool no longer has a disk of its own, and this ` +
      `directory has the current data, delete ${file}`,
  );
}

/**
 * Checks that a new disk hides no files in use. The check in `inspect` is not enough, because the disk may
 * have been mounted just after it. Returns false if this check fails, or the disk has gone meanwhile. The
 * next use of the pool then checks again.
 * @throws like `rejectCovered`
 */
async function confirmDisk(paths: PoolPaths, pool: string, disk: Disk): Promise<boolean> {
  if ((await paths.rejectCovered?.(pool)) === 'unknown') return false;
  return disk === (await readFromPool(pool, () => findDisk(paths, pool)));
}

/** A damaged file still shows that the pool was not on the disk of the state directory. */
async function readFormerDisk(file: string): Promise<Disk> {
  if (!(await exists(file))) return 'state';
  return (await readFile(file, 'utf8').catch(() => '')) === 'own' ? 'own' : 'pools';
}

/** A full system disk must not stop the volumes of another one. The next check tries again. */
async function rememberDisk(file: string, disk: Disk): Promise<void> {
  await mkdir(path.dirname(file), { recursive: true, mode: 0o700 })
    .then(() => writeFileAtomic(file, disk))
    .catch(() => undefined);
}

/**
 * Records this directory as the pool. Data that was moved without its marker gets a new ID, so that the old
 * marker no longer counts. A full or read-only disk must not stop its volumes, so a failure is ignored, and
 * the next check retries.
 */
async function adopt(paths: PoolPaths, pool: string, facts: PoolFacts): Promise<void> {
  if (isKnown(facts)) return;
  const id = facts.knownId === null && facts.markedId !== null ? facts.markedId : randomUUID();
  const write = async () => {
    if (id !== facts.markedId) {
      await probePool(paths, pool);
      await onPool(pool, () => writeFile(paths.view(poolMarker(paths, pool)), `${id}\n`, { mode: 0o600 }));
    }
    await mkdir(paths.view(paths.poolIds), { recursive: true, mode: 0o700 });
    await writeFile(paths.view(path.join(paths.poolIds, pool)), `${id}\n`, { mode: 0o600 });
  };
  await write().catch(() => undefined);
}

function emptyPool(paths: HostPaths, pool: string): AppError {
  return new LostDataError(
    `pool ${pool} is empty, although volumes are recorded in it: mount its disk at ${paths.pool(pool)}. If another disk is ` +
      'mounted there, it may hide the data: unmount it, and copy the data to it first. If the data is lost, remove each of these volumes: ' +
      `${FORGET} NAME`,
  );
}
