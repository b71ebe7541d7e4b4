/** Finds a pool by its name, among all kinds of pools. */
import type { Pool } from './pool.js';

/** The pools of one kind, for example all directories of this host. */
export interface PoolKind {
  /** Never rejects, and never waits for a pool. */
  names(): Promise<string[]>;
  /** The pool need not exist: its methods report that. */
  of(name: string): Pool;
}

/** A kind of pool that all hosts reach, such as Ceph. Its replicas have no host and no target. */
export interface SharedPoolKind extends PoolKind {
  /** True if the pool with this name is of this kind. Answers from memory, and the same on all hosts. */
  has(name: string): boolean;
}

/**
 * Which pools a list covers. `host` leaves out the shared ones, so that work on a pool of this host never
 * waits for them.
 */
export type PoolScope = 'all' | 'host';

/** Returns the smallest scope that covers a pool. */
export function scopeOf(pool: Pool): PoolScope {
  return pool.hasHost ? 'host' : 'all';
}

/** All pools that this host reaches. */
export interface Pools {
  /**
   * A name that no shared pool has stands for a directory of this host, which need not exist. That includes a
   * shared pool whose record is missing. So ask the record of a volume, not its pool, whether it needs a
   * fence and which host may change it (volumes/records/volume.ts).
   */
  of(name: string): Pool;
  /** Joins the lists of all pools. Leaves out each pool that does not answer, so it never rejects. */
  collect<T>(scope: PoolScope, list: (pool: Pool) => Promise<T[]>): Promise<T[]>;
}

export function createPools(own: PoolKind, shared: readonly SharedPoolKind[] = []): Pools {
  return {
    of: (name) => (shared.find((kind) => kind.has(name)) ?? own).of(name),
    async collect(scope, list) {
      const kinds = scope === 'host' ? [own] : [own, ...shared];
      const pools = (await Promise.all(kinds.map(poolsOf))).flat();
      return (await Promise.all(pools.map((pool) => list(pool).catch(() => [])))).flat();
    },
  };
}

async function poolsOf(kind: PoolKind): Promise<Pool[]> {
  return (await kind.names()).map((name) => kind.of(name));
}
