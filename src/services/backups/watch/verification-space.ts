/**
 * Keeps the temporary volume of a verification from taking the space that the other volumes of its pool need.
 */
import type { Ctx } from '../../../context.js';
import { shortfallOf } from '../../../dataplane/pools/pool-space.js';
import type { Pool } from '../../../dataplane/pools/pool.js';
import { AppError } from '../../../errors.js';
import { formatSize } from '../../../lib/size.js';
import { isAborted, sleep } from '../../../lib/sleep.js';

/** What a verification will take, and from where. */
export interface VerificationSpace {
  readonly pool: Pool;
  /** The name of this host. */
  readonly host: string;
  /** An estimate. */
  readonly bytes: number;
}

const WATCH_MS = 250;
const REMEDY = 'Make room, or use another place: "docker openebs backup verify" takes --pool and --host';

type MeasuredPool = Pick<Pool, 'name' | 'disk'>;

/**
 * Returns the name of the volume's own pool, unless that is an image which would grow for the copy, and never
 * shrink. The other pool must have as much room: it may be on a small system disk.
 */
export async function poolForTemporaryCopy(own: MeasuredPool, other: MeasuredPool): Promise<string> {
  // The verification itself reports a pool that cannot be read.
  const measure = (pool: MeasuredPool) => pool.disk().catch(() => null);
  const growthBytes = (await measure(own))?.growthBytes ?? 0;
  if (growthBytes === 0) return own.name;
  return ((await measure(other))?.freeBytes ?? 0) >= growthBytes ? other.name : own.name;
}

/**
 * Runs `work`, which may use half of the pool's free space above the reserve. Aborts it if less than the
 * other half is left, whoever used the space: the estimate may be too low, and containers keep writing.
 * @throws `no_space`
 */
export async function withinHalfOfPool(
  ctx: Ctx,

  { pool, host, bytes }: VerificationSpace,
  work: (ctx: Ctx) => Promise<void>,
): Promise<void> {
  const spareBytes = async () => -shortfallOf(await pool.disk());
  const halfBytes = Math.floor((await spareBytes()) / 2);
  const cause = `pool ${pool.name} on host ${host} has too little free space for a temporary copy`;
  const rule = 'a verification takes at most half of it';
  if (bytes > halfBytes)
    throw new AppError('no_space', `${cause} of ${formatSize(bytes)}: ${rule}. ${REMEDY}`);
  const [shortage, end] = [new AbortController(), new AbortController()];
  const watch = async () => {
    while (!isAborted(end.signal)) {
      // A pool that does not answer makes the restore fail by itself.
      if ((await spareBytes().catch(() => halfBytes)) < halfBytes) shortage.abort();
      await sleep(WATCH_MS, end.signal);
    }
  };
  void watch();
  try {
    await work({ ...ctx, signal: AbortSignal.any([ctx.signal, shortage.signal]) });
  } catch (reason) {
    throw shortage.signal.aborted ? new AppError('no_space', `${cause}: ${rule}. ${REMEDY}`) : reason;
  } finally {
    end.abort();
  }
}
