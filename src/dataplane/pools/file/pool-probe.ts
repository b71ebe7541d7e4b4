/**
 * Lets the keeper write to a pool before the plugin does.
 *
 * While a disk does not answer or its file system is frozen, the kernel blocks each process that writes to
 * it. Not even SIGKILL ends such a process, and the plugin could neither stop nor start again. So the keeper
 * writes first (vsm/keeper.ts).
 */
import type { Ctx } from '../../../context.js';
import { AppError } from '../../../errors.js';
import { onDisk } from '../../../lib/on-disk.js';
import { SharedCalls } from '../../../lib/shared-calls.js';
import { sleep } from '../../../lib/sleep.js';
import type { HostPaths } from '../../host-paths.js';
import type { Mounter } from '../../mounts/mounter.js';
import { identify, poolError } from './pool-directory.js';

/**
 * The paths of this host, with the checks that protect its file pools. Without `letKeeperWrite`, pools are
 * not probed.
 */
export interface PoolPaths extends HostPaths, Partial<Pick<Mounter, 'letKeeperWrite' | 'letKeeperWork'>> {
  /**
   * Returns `unknown` if the check has failed.
   * @throws `conflict` while a mount hides a file of the pool that containers were using (hidden-files.ts)
   */
  readonly rejectCovered?: (pool: string) => Promise<'clear' | 'unknown'>;
  /** See `Pool.makeRoom`. */
  readonly makeRoom?: (ctx: Ctx, pool: string, bytes: number) => Promise<void>;
}

/**
 * How long a success counts: a disk that fails within this time can still block the plugin. A sync is
 * expensive.
 */
const VALID_MS = { write: 250, sync: 2000 };
const ANSWER_MS = 1000;
const POLL_MS = 100;
/** For a busy disk. Docker waits 30 s for a create. */
const SYNC_MS = 20_000;
/** What the keeper is asked to do: `sync` also waits until the disk has the change. */
type Probe = 'write' | 'sync';
/** Probe and pool -> time of the last success, as in performance.now(). */
const succeeded = new Map<string, number>();
const probes = new SharedCalls<boolean>();

/**
 * Waits until the keeper has written to the pool. Call it before each write to a pool, with `sync` if you are
 * going to sync.
 * @throws `unavailable` if the pool's disk does not answer
 */
export async function probePool(paths: PoolPaths, pool: string, probe: Probe = 'write'): Promise<void> {
  const key = `${probe} ${pool}`;
  if (performance.now() - (succeeded.get(key) ?? -Infinity) < VALID_MS[probe]) return;
  // These names differ from the one for reads, so that reads continue while a write is slow.
  const disk = probe === 'sync' ? `the disk of pool ${pool}` : `the file system of pool ${pool}`;
  const limitMs = probe === 'sync' ? SYNC_MS : undefined;
  if (await probes.run(key, () => onDisk(disk, () => letKeeperWrite(paths, pool, probe), limitMs)))
    succeeded.set(key, performance.now());
}

/**
 * Runs calls that change a pool, after the keeper has written to it.
 * @throws what `probePool` throws, or the explained error of the calls
 */
export async function writeToPool<T>(
  paths: PoolPaths,
  pool: string,
  write: () => Promise<T>,
  probe: Probe = 'write',
): Promise<T> {
  await probePool(paths, pool, probe);
  return write().catch((reason: unknown) => {
    throw poolError(reason, pool);
  });
}

/** Returns false if the keeper does not run or does not answer. */
async function letKeeperWrite(paths: PoolPaths, pool: string, probe: Probe): Promise<boolean> {
  const directory = paths.view(paths.pool(pool));
  const disk = await identify(directory);
  const ask = async () => (await paths.letKeeperWrite?.(directory, probe).catch(() => '')) ?? '';
  for (let asked = ask(); ;) {
    const answer = await Promise.race([asked, sleep(ANSWER_MS)]);
    if (answer !== undefined && answer !== 'busy') return answer === 'done';
    // An earlier probe still waits for the disk. Another process would only wait as well, and nothing could
    // end it.
    if (answer === 'busy') asked = sleep(POLL_MS).then(ask);
    // A write to the former disk may never end.
    if ((await identify(directory)) !== disk)
      throw new AppError('unavailable', `the disk of pool ${pool} was replaced meanwhile: try again`);
  }
}
