/** Keeps a temporary copy from taking the space that the other volumes of its pool need. */
import type { Ctx } from '../../context.js';
import { AppError } from '../../errors.js';
import { formatSize } from '../../lib/size.js';
import { isAborted, sleep } from '../../lib/sleep.js';
import { type PoolDisk, shortfallOf } from './pool-space.js';
import type { Pool } from './pool.js';

export interface TemporarySpace {
  readonly pool: Pool;
  /** The name of this host. */
  readonly host: string;
  /** An estimate. */
  readonly bytes: number;
  /** Ends each refusal, with its remedy. */
  readonly rule: string;
}

const WATCH_MS = 250;

/**
 * Runs `work`, which may use half of the pool's free space above the reserve. Aborts it if less than the
 * other half is left, whoever used the space: the estimate may be too low, and containers keep writing. So it
 * does for the inodes, which empty files use up without taking space.
 * @throws `no_space`
 */
export async function takingHalfOfPool(
  ctx: Ctx,
  { pool, host, bytes, rule }: TemporarySpace,
  work: (ctx: Ctx) => Promise<void>,
): Promise<void> {
  const before = await pool.disk();
  const halfBytes = Math.floor(-shortfallOf(before) / 2);
  // A growing image gets more inodes as it grows.
  const halfFiles = before.growthBytes === undefined ? (before.freeFiles ?? 0) / 2 : 0;
  const isShort = (now: PoolDisk) => -shortfallOf(now) < halfBytes || (now.freeFiles ?? Infinity) < halfFiles;
  const cause = `pool ${pool.name} on host ${host} has too little free space for a temporary copy`;
  if (bytes > halfBytes)
    throw new AppError('no_space', `${cause}${bytes > 0 ? ` of ${formatSize(bytes)}` : ''}: ${rule}`);
  const [shortage, end] = [new AbortController(), new AbortController()];
  const watch = async () => {
    while (!isAborted(end.signal)) {
      // A pool that does not answer makes the work fail by itself.
      if (isShort(await pool.disk().catch(() => before))) shortage.abort();
      await sleep(WATCH_MS, end.signal);
    }
  };
  void watch();
  try {
    await work({ ...ctx, signal: AbortSignal.any([ctx.signal, shortage.signal]) });
  } catch (reason) {
    throw shortage.signal.aborted ? new AppError('no_space', `${cause}: ${rule}`) : reason;
  } finally {
    end.abort();
  }
}
