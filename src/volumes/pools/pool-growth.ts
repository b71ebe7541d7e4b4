/**
 * Extends the images of growing pools before their space is needed, and gives it back when it is not.
 *
 * Such a pool counts what its image can still get as free (`PoolDisk.growthBytes`). So each check of its
 * space admits what the disk below it can store. Writers rely on the loop in this file. Whoever takes much
 * space at once calls `makeRoom` first. If growth stops, the balloons hand out only what the image has.
 */
import type { Ctx } from '../../context.js';
import type { HostPaths } from '../../dataplane/host-paths.js';
import type { ManagedPools } from '../../dataplane/pools/file/disks/managed-pools.js';
import type { PoolMounts } from '../../dataplane/pools/file/disks/pool-mounts.js';
import { diskOf } from '../../dataplane/pools/file/pool-directory.js';
import {
  isNearlyFull,
  MIN_READY_BYTES,
  type PoolDisk,
  withoutGrowth,
} from '../../dataplane/pools/pool-space.js';
import { hasCode } from '../../errors.js';
import { sleepToNextTick } from '../../lib/sleep.js';
import { RecentWrites } from '../space/recent-writes.js';
import { unwrittenBytes } from '../trash/demand.js';
import { type Expected, nextGrowth, nextShrink, surplusOf } from './growth-plan.js';

export interface PoolGrowthDeps {
  readonly paths: HostPaths;
  readonly mounts: PoolMounts;
  readonly managed: ManagedPools;
  /** Until this call, the claims can be too high, or after a start too low. */
  readonly recountClaims: (pool: string) => Promise<void>;
  /** Lets the volumes of a pool promise no more than it has now. */
  readonly adjustBalloons: (ctx: Ctx, pool: string) => Promise<void>;
  /** Is called when an image has fallen behind its writers, as while the plugin was disabled. */
  readonly onFull: (pool: string) => void;
  /** Resolves when no update waits for its snapshot. */
  readonly awaitUrgentPauses: () => Promise<void>;
}

/** The pause between two checks: while a pool is being filled, and otherwise. */
const PAUSE_MS = { busy: 200, idle: 1000 };
/** Less than this in the last seconds is no reason for more checks. */
const BUSY_BYTES = 64 * 2 ** 20;
const RETRY_MS = 10_000;
const WRITES_MS = 30_000;
/** Space stays in the image this long after its last use, or after `makeRoom`. */
const KEEP_MS = 60_000;

/** A call of `makeRoom`. */
interface Announcement {
  readonly pool: string;
  readonly neededBytes: number;
  /** By the monotonic clock. */
  readonly atMs: number;
}

export class PoolGrowth {
  readonly #deps: PoolGrowthDeps;
  /** By pool. */
  readonly #writes = new RecentWrites(WRITES_MS);
  /** The pools that have a loop. Each has its own, because its disk may hang. */
  readonly #followed = new Set<string>();
  /** By pool: since when its image has had a surplus, by the monotonic clock. */
  readonly #surplusSince = new Map<string, number>();
  /** By pool: the last step in which it has shrunk. Never rejects. */
  readonly #shrinking = new Map<string, Promise<void>>();
  #announcements: readonly Announcement[] = [];

  constructor(deps: PoolGrowthDeps) {
    this.#deps = deps;
  }

  /** Keeps each growing pool ahead of its writers, until the signal aborts. Call it again for a new pool. */
  follow(ctx: Ctx): void {
    for (const { pool, isGrowing } of this.#deps.mounts.sources()) {
      if (isGrowing !== true || this.#followed.has(pool)) continue;
      this.#followed.add(pool);
      void this.#keepAhead(ctx, pool);
    }
  }

  async #keepAhead(ctx: Ctx, pool: string): Promise<void> {
    while (!ctx.signal.aborted && this.#isGrowing(pool)) {
      const pauseMs = await this.#check(ctx, pool).catch((err: unknown) => {
        // Another program has just taken the space, which the next check knows.
        if (hasCode(err, 'no_space')) return PAUSE_MS.idle;
        if (!ctx.signal.aborted) ctx.log.warn({ pool, err }, 'cannot resize the image of the pool: retrying');
        return RETRY_MS;
      });
      await sleepToNextTick(pauseMs, ctx.signal);
    }
    this.#followed.delete(pool);
    this.#writes.forget(pool);
    this.#surplusSince.delete(pool);
    this.#shrinking.delete(pool);
  }

  #isGrowing(pool: string): boolean {
    return this.#deps.mounts.sourceOf(pool)?.isGrowing === true;
  }

  /** Returns the pause until the next check. */
  async #check(ctx: Ctx, pool: string): Promise<number> {
    const { awaitUrgentPauses, mounts, onFull, paths, recountClaims } = this.#deps;
    if (!mounts.isAvailable(pool)) return PAUSE_MS.idle;
    const disk = await diskOf(paths, pool);
    if (isNearlyFull(withoutGrowth(disk))) onFull(pool);
    const recentBytes = this.#writes.note(pool, disk.sizeBytes - unwrittenBytes(disk));
    if (nextGrowth(disk, { recentBytes }) > 0) {
      // Waiting and counting take time, which an image that has fallen behind does not have.
      if (isReady(disk, 0)) await awaitUrgentPauses().then(() => recountClaims(pool));
      await this.#grow(ctx, pool, { recentBytes });
    }
    const shrinks = this.#isSurplusDue(pool, disk, recentBytes);
    if (shrinks) await this.#shrink(ctx, pool, recentBytes);
    return shrinks || recentBytes > BUSY_BYTES ? PAUSE_MS.busy : PAUSE_MS.idle;
  }

  #isSurplusDue(pool: string, disk: PoolDisk, recentBytes: number): boolean {
    const surplusBytes = surplusOf(disk, { recentBytes, neededBytes: this.#announcedBytes(pool) });
    if (surplusBytes === 0) {
      this.#surplusSince.delete(pool);
      return false;
    }
    const sinceMs = this.#surplusSince.get(pool) ?? performance.now();
    this.#surplusSince.set(pool, sinceMs);
    const isDiskLow = surplusBytes > (disk.growthBytes ?? 0);
    return isDiskLow || performance.now() - sinceMs >= KEEP_MS;
  }

  async #shrink(ctx: Ctx, pool: string, recentBytes: number): Promise<void> {
    const { adjustBalloons, awaitUrgentPauses, managed, paths, recountClaims } = this.#deps;
    await awaitUrgentPauses();
    await recountClaims(pool);
    const step = managed.shrink(ctx, pool, async () =>
      nextShrink(await diskOf(paths, pool), { recentBytes, neededBytes: this.#announcedBytes(pool) }),
    );
    this.#shrinking.set(
      pool,
      step.catch(() => undefined),
    );
    await step;
    await adjustBalloons(ctx, pool);
  }

  #announcedBytes(pool: string): number {
    this.#announcements = this.#announcements.filter(({ atMs }) => performance.now() - atMs < KEEP_MS);
    const own = this.#announcements.filter((one) => one.pool === pool);
    return Math.max(0, ...own.map(({ neededBytes }) => neededBytes));
  }

  /** Implements `Pool.makeRoom`. */
  async makeRoom(ctx: Ctx, pool: string, neededBytes: number): Promise<void> {
    if (!this.#isGrowing(pool)) return;
    this.#announcements = [...this.#announcements, { pool, neededBytes, atMs: performance.now() }];
    await this.#shrinking.get(pool);
    const disk = await diskOf(this.#deps.paths, pool);
    if (isReady(disk, neededBytes) || nextGrowth(disk, { neededBytes }) === 0) return;
    await this.#deps.recountClaims(pool);
    await this.#grow(ctx, pool, { neededBytes });
  }

  #grow(ctx: Ctx, pool: string, expected: Expected): Promise<void> {
    const { managed, paths } = this.#deps;
    return managed.grow(ctx, pool, async () => nextGrowth(await diskOf(paths, pool), expected));
  }
}

/** True if the image has enough space left after these bytes, so that it can grow in the background. */
function isReady(disk: PoolDisk, neededBytes: number): boolean {
  return withoutGrowth(disk).freeBytes - neededBytes >= MIN_READY_BYTES;
}
