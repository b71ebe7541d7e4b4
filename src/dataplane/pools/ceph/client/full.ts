/**
 * Detects that Ceph blocks writes because a pool is full, and names the remedy. Only the pool's flags show
 * this reliably: its free bytes ignore a quota of objects, and a quota of bytes also counts the holes in
 * objects.
 */
import { z } from 'zod';
import { type CephPool, howToEnlarge } from './ceph.js';

/** The monitor query whose answer `flagsOf` parses. */
export const FLAGS_QUERY = { prefix: 'osd pool ls', detail: 'detail' } as const;

const poolsShape = z.array(z.object({ pool_name: z.string(), flags_names: z.string() }));

/**
 * In a full Ceph, only a new client can delete. The snapshots of a mounted volume are deleted by its existing
 * client, which blocks.
 */
const DELETE =
  'Until then you can delete only what is not mounted: snapshots of such volumes ("docker openebs snapshot rm"), or the volumes ' +
  'themselves, also in the trash ("docker openebs volume rm --now")';

/** Why a pool is full. */
export interface FullPoolCause {
  readonly problem: string;
  readonly remedy: string;
}

/**
 * Returns the flags of the RBD pool; null if Ceph has no such pool. An answer of an unknown form counts as no
 * flags.
 */
export function flagsOf({ rbdPool }: CephPool, answer: unknown): string[] | null {
  const { data: pools } = poolsShape.safeParse(answer);
  if (pools === undefined) return [];
  return pools.find(({ pool_name: name }) => name === rbdPool)?.flags_names.split(',') ?? null;
}

/** Returns null if the pool accepts writes. */
export function fullPoolCauseOf(pool: CephPool, flags: readonly string[]): FullPoolCause | null {
  const { rbdPool, replicated } = pool;
  if (!flags.includes('full')) return null;
  if (replicated)
    return { problem: 'a host has no space left for it', remedy: `${howToEnlarge(pool)}. ${DELETE}` };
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
