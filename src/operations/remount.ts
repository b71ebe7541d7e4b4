/**
 * Lets applications write again after a full disk. If another program fills it faster than the balloons
 * follow, or an image fills up while the plugin is disabled, the kernel can make a volume read-only. Only a
 * new mount ends that, so its containers must restart.
 *
 * A volume that has failed for any other reason is left to its user: its disk may be dying, and a check of
 * the file system would write to it.
 */
import { z } from 'zod';
import type { VolumeRecord } from '../cluster/state/records.js';
import type { Ctx } from '../context.js';
import { isShortOfSpace } from '../dataplane/pools/pool-space.js';
import { sleepToNextTick } from '../lib/sleep.js';
import type { VolumeDeps } from '../volumes/deps.js';
import type { PathMounts } from '../volumes/paths/path-mounts.js';
import { activeReplica } from '../volumes/records/volume.js';
import type { OperationKind } from './operation.js';
import type { Operations } from './operations.js';
import type { VolumeUsers } from './volume-users.js';

export interface RemountDeps extends Pick<
  VolumeDeps,
  'balloons' | 'counts' | 'fileSystems' | 'node' | 'paths' | 'records' | 'use'
> {
  readonly operations: Operations;
  readonly pathMounts: Pick<PathMounts, 'all' | 'isStuck'>;
  readonly users: VolumeUsers;
}

const CHECK_MS = 5000;
/** A file system notices that its journal has failed only at its next change. */
const SUSPECT_MS = 60 * 60_000;

/** The runner starts the containers again at its end, and their mount checks the file system. */
export function remountKind({ users }: Pick<RemountDeps, 'users'>): OperationKind<object> {
  return {
    name: 'remount',
    parameters: z.object({}),
    steps: [
      {
        name: 'stopping the containers',
        run: (ctx, operation) => users.takeVolumes(ctx, operation, { restart: true }),
      },
    ],
  };
}

/** Begins the remounts of the volumes that this host has mounted. */
export class Remounts {
  readonly #deps: RemountDeps;
  /** Volume ID -> when its pool was last seen full, by the monotonic clock. */
  readonly #suspects = new Map<string, number>();
  /** By the monotonic clock, which begins with the process. */
  #checkedAtMs = 0;

  constructor(deps: RemountDeps) {
    this.#deps = deps;
  }

  /** Runs until the signal aborts. */
  async follow(ctx: Ctx): Promise<void> {
    while (!ctx.signal.aborted) {
      await this.check(ctx).catch((err: unknown) => {
        ctx.log.debug({ err }, 'cannot mount a read-only volume again yet: retrying');
      });
      await sleepToNextTick(CHECK_MS, ctx.signal);
    }
  }

  /** Reads only memory, unless a pool was full. One full disk causes at most one restart for each volume. */
  async check(ctx: Ctx): Promise<void> {
    const { node, operations, records } = this.#deps;
    const recentMs = performance.now() - this.#checkedAtMs + CHECK_MS;
    this.#checkedAtMs = performance.now();
    for (const [id, fullAtMs] of this.#suspects)
      if (!this.#isUsed(id) || performance.now() - fullAtMs > SUSPECT_MS) this.#suspects.delete(id);
    for (const volume of records.volumes().filter(({ id }) => this.#isUsed(id))) {
      const { id, name } = volume;
      if (this.#isPoolFull(volume, recentMs)) this.#suspects.set(id, performance.now());
      else if (this.#suspects.has(id) && (await this.#hasFailed(volume))) {
        const request = { subject: name, volumes: [name], node, parameters: {} };
        await operations.begin(ctx, remountKind(this.#deps), request);
        this.#suspects.delete(id);
        ctx.log.warn(
          { volume: name },
          'a full disk has made the volume read-only: restarting its containers',
        );
      }
    }
  }

  /** A path whose file system has failed before this process started has no count. */
  #isUsed(id: string): boolean {
    const { counts, pathMounts } = this.#deps;
    return counts.total(id) > 0 || pathMounts.all().some((one) => one.id === id);
  }

  async #hasFailed({ id, name }: VolumeRecord): Promise<boolean> {
    const { fileSystems, pathMounts, paths } = this.#deps;
    return pathMounts.isStuck(name) || (await fileSystems.observe(paths.mountpoint(id)))?.readOnly === true;
  }

  #isPoolFull(volume: VolumeRecord, recentMs: number): boolean {
    const { balloons, node, records, use } = this.#deps;
    const { node: host, pool } = activeReplica(volume);
    // A pull that fails frees its space at once, which the regular measurement would miss.
    if (host === node && balloons.wasFullWithin(pool, recentMs)) return true;
    const pools = host === node ? use.pools() : records.nodeRecords().find(({ id }) => id === host)?.pools;
    const space = pools?.[pool];
    return space !== undefined && isShortOfSpace(space);
  }
}
