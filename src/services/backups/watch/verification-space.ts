/**
 * Keeps the temporary volume of a verification from taking the space that the other volumes of its pool need.
 */
import type { Ctx } from '../../../context.js';
import { takingHalfOfPool } from '../../../dataplane/pools/half-of-pool.js';
import type { Pool } from '../../../dataplane/pools/pool.js';

/** What a verification will take, and from where. */
export interface VerificationSpace {
  readonly pool: Pool;
  /** The name of this host. */
  readonly host: string;
  /** An estimate. */
  readonly bytes: number;
}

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

/** @throws `no_space` */
export function withinHalfOfPool(
  ctx: Ctx,
  space: VerificationSpace,
  work: (ctx: Ctx) => Promise<void>,
): Promise<void> {
  return takingHalfOfPool(
    ctx,
    { ...space, rule: `a verification takes at most half of it. ${REMEDY}` },
    work,
  );
}
