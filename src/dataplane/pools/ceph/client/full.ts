/**
 * Tells whether Ceph holds back the writes to a pool, and what helps then. Only the pool's flags say so: its free bytes miss a quota
 * of objects, and a quota of bytes also counts the holes in objects.
 */
import { z } from 'zod';
import type { CephPool } from './ceph.js';

/** The question to the monitors whose answer `flagsOf` reads. */
export const FLAGS_QUERY = { prefix: 'osd pool ls', detail: 'detail' } as const;

const poolsShape = z.array(z.object({ pool_name: z.string(), flags_names: z.string() }));

/** A full Ceph lets only a new client delete. The client of a mounted volume has to delete its snapshots, and waits. */
const DELETE =
  'Until then you can delete only what is not mounted: snapshots of such volumes ("docker openebs snapshot rm"), or the volumes ' +
  'themselves, also in the trash ("docker openebs volume rm --now")';

/** Why a pool is full. */
export interface Fullness {
  readonly problem: string;
  readonly remedy: string;
}

/** Returns the flags of the RBD pool; null if Ceph has no such pool. An answer of an unknown form counts as no flags. */
export function flagsOf({ rbdPool }: CephPool, answer: unknown): string[] | null {
  const { data: pools } = poolsShape.safeParse(answer);
  if (pools === undefined) return [];
  return pools.find(({ pool_name: name }) => name === rbdPool)?.flags_names.split(',') ?? null;
}

/** Returns null if the pool accepts writes. */
export function fullnessOf({ rbdPool }: CephPool, flags: readonly string[]): Fullness | null {
  if (!flags.includes('full')) return null;
  if (flags.includes('full_quota'))
    return {
      problem: `RBD pool ${rbdPool} has reached its quota`,
      remedy: `raise the quota ("ceph osd pool set-quota ${rbdPool} max_bytes SIZE", or max_objects). ${DELETE}`,
    };
  return {
    problem: 'an OSD has no space left',
    remedy: `add an OSD, or raise Ceph's limit while you delete data ("ceph osd set-full-ratio 0.96"). ${DELETE}`,
  };
}
