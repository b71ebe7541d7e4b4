/** Messages about pools. */
import type { CephPoolView } from '../../volumes/pools/ceph-pools.js';
import type { PoolView } from '../../volumes/pools/pool-service.js';

/** GET /v1/pools, sorted by host and name. */
export interface PoolsMessage {
  readonly pools: readonly PoolMessage[];
}

/** GET /v1/pools/problems: what is wrong with the pools of this host just now, each with its remedy. */
export interface PoolProblemsMessage {
  readonly problems: readonly string[];
}

/** A pool of a host. */
export type PoolMessage = PoolView;

/** POST /v1/pools/ceph. Answer: RemarksMessage. */
export type { CephPoolRequest } from '../../volumes/pools/ceph-pools.js';

/** POST /v1/imports/images. Answer: RemarksMessage. */
export type { ImageImport as ImageImportRequest } from '../../volumes/pools/image-import.js';

/** What the user should know about a new Ceph pool or an imported image; usually nothing. */
export interface RemarksMessage {
  readonly remarks: readonly string[];
}

/** GET /v1/pools/ceph. Each host asks Ceph, so the answer can take 20 s. */
export interface CephPoolsMessage {
  readonly pools: readonly CephPoolMessage[];
}

/** A Ceph pool, as the hosts find it. */
export type CephPoolMessage = CephPoolView;

/** GET and POST /v1/pools/default */
export interface DefaultPoolMessage {
  readonly name: string;
}

/** POST /v1/pools/remove */
export interface PoolRemovalMessage {
  /** What the user should know; usually empty. */
  readonly remark: string;
}
