/** Messages about pools. */
import type { PoolView } from '../../volumes/pools/pool-service.js';

/** GET /v1/pools, sorted by host and name. */
export interface PoolsMessage {
  readonly pools: readonly PoolMessage[];
}

/** A pool of a host. */
export type PoolMessage = PoolView;

/** POST /v1/pools/remove */
export interface PoolRemovalMessage {
  /** What the user should know; usually empty. */
  readonly remark: string;
}
