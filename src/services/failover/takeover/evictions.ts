/**
 * The records that tell a host which projects it has lost. They are separate from the record of the project,
 * which may be gone, or may have changed hands again, when that host returns.
 */
import type { Ctx } from '../../../context.js';
import { AppError } from '../../../errors.js';
import { type FailoverRecord, type ProjectEviction, projectEviction } from '../failover-record.js';
import type { RecordCache } from '../../../cluster/state/record-cache.js';
import { decodeAll } from '../../../volumes/records/known-volumes.js';
import { titleOf } from '../records.js';
import { failoverKeys } from '../keys.js';

export interface EvictionDeps {
  readonly node: string;
  readonly cache: RecordCache;
}

/**
 * Returns the write that tells the host of a record that it has lost the project.
 * @param to the name of the new host
 */
export function evictionFrom(
  { name, node, observed, volumes }: FailoverRecord,
  to: string,
): { put: string; value: string } {
  const containers = observed?.node === node ? observed.containers : undefined;
  const value = projectEviction.encode({ schema: 1, name, to, volumes, containers });
  return { put: failoverKeys.projectEviction(node, name), value };
}

/** Returns the evictions of this host. It answers from memory. */
export function evictionsOf({ cache, node }: EvictionDeps): ProjectEviction[] {
  return decodeAll(projectEviction, cache.list(failoverKeys.projectEviction(node, '')));
}

/** True if any host still has to remove the containers of a project. It answers from memory. */
export function hasEviction(cache: RecordCache, node: string, name: string): boolean {
  return cache.get(failoverKeys.projectEviction(node, name)) !== null;
}

/** Asks shared state whether this host has lost a project: after a boot, the cache may be outdated. */
export async function isEvicted(ctx: Ctx, { cache, node }: EvictionDeps, name: string): Promise<boolean> {
  return (await cache.refresh(ctx, failoverKeys.projectEviction(node, name))) !== null;
}

/**
 * Prevents the old containers of a project from mounting its volume, even while the new ones do not use it.
 * It answers from memory.
 * @throws `conflict`
 */
export function rejectIfFailedOver(deps: EvictionDeps, volume: string): void {
  const lost = evictionsOf(deps).find(({ volumes }) => volumes.includes(volume));
  if (!lost) return;
  throw new AppError(
    'conflict',
    `volume ${volume} belongs to ${titleOf(lost.name)}, which has failed over to host ${lost.to}: use it there`,
  );
}
