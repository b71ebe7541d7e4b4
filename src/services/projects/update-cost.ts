/**
 * Estimates the cost of a project snapshot, and checks that it is acceptable for an update. Nothing here
 * stops a container.
 */
import type { Ctx } from '../../context.js';
import type { SnapshotCost } from '../../dataplane/pools/snapshots.js';
import { AppError } from '../../errors.js';
import { formatDuration } from '../../lib/duration.js';
import { few } from '../../lib/text.js';
import type { ProjectDeps } from './deps.js';
import type { SavedContainer } from '../../docker/saved-container.js';

const FREE: SnapshotCost = { isInstant: true, copyBytes: 0, holdMs: 0 };

/** Returns what a snapshot of these volumes costs now. */
export async function costOf(
  ctx: Ctx,
  { snapshots }: ProjectDeps,
  volumes: readonly string[],
): Promise<SnapshotCost> {
  return volumes.length === 0 ? FREE : snapshots.estimate(ctx, volumes);
}

/** The snapshot before an update. */
export interface UpdatePlan {
  readonly volumes: readonly string[];
  /** Of all volumes, before any container has stopped. */
  readonly cost: SnapshotCost;
  /** The containers that stop before the snapshot. */
  readonly stopped: readonly SavedContainer[];
  readonly maxHoldMs: number;
}

/**
 * Returns how long the containers that keep running will wait for the snapshot.
 * @throws `conflict` if that is longer than allowed
 */
export async function checkHold(ctx: Ctx, deps: ProjectDeps, plan: UpdatePlan): Promise<number> {
  const { volumes, cost, stopped, maxHoldMs } = plan;
  const held: string[] = [];
  for (const volume of volumes) {
    const users = await deps.engine.volumeUsers(ctx, volume);
    // A volume without users here can have some on another host.
    const isFreed = users.length > 0 && users.every((user) => stopped.some(({ name }) => name === user));
    if (!isFreed) held.push(volume);
  }
  const { holdMs } = held.length === volumes.length ? cost : await costOf(ctx, deps, held);
  if (holdMs <= maxHoldMs) return holdMs;
  const [expected, allowed] = [formatDuration(Math.ceil(holdMs / 1000) * 1000), formatDuration(maxHoldMs)];
  const others = cost.isInstant
    ? ''
    : ', or stop them for the copy ("docker compose up -d --force-recreate"), or use a pool with instant snapshots';
  throw new AppError(
    'conflict',
    `the containers that keep running could not write to ${few(held)} for about ${expected}, and the provider allows ${allowed}. ` +
      `Nothing was stopped. Raise the option max-hold of the provider${others}`,
  );
}
