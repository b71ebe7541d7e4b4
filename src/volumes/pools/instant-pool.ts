/**
 * The pool `instant`: a growing image that the plugin creates on a host whose default pool copies snapshots.
 * `project protect` puts volumes there, and moves and restores bring them to the same pool of another host.
 */
import { readFile, stat, statfs } from 'node:fs/promises';
import { z } from 'zod';
import type { Link, RequestRoute } from '../../cluster/link/link.js';
import { poolPattern } from '../../config/values.js';
import type { Ctx } from '../../context.js';
import type { HostPaths } from '../../dataplane/host-paths.js';
import { availableBytesIn } from '../../dataplane/pools/file/growing-images.js';
import { EXT4_MAGIC, readPoolNames, XFS_MAGIC } from '../../dataplane/pools/file/pool-directory.js';
import { shortfallOf } from '../../dataplane/pools/pool-space.js';
import type { Pools } from '../../dataplane/pools/pools.js';
import { AppError } from '../../errors.js';
import { formatSize } from '../../lib/size.js';
import type { PoolService } from './pool-service.js';

export const INSTANT_POOL = 'instant';

/** What services need from the pool `instant`. */
export interface InstantPool {
  /** Says whether this host can have the pool, with room for this much data. Changes nothing. */
  check(dataBytes: number): Promise<InstantPoolState>;
  /**
   * Creates the pool on a host, unless it exists.
   * @throws with the reason why that host cannot have it
   */
  create(ctx: Ctx, node: string): Promise<void>;
  /**
   * Returns the pool of a host for a volume that was in the pool `instant` elsewhere. It creates that pool
   * unless the default one has instant snapshots, and chooses the default one if it cannot.
   * @throws if the host does not answer
   */
  chooseOn(ctx: Ctx, node: string): Promise<string>;
  /** Ask it after `create` has failed: the kernel loads its module only for a mount. */
  hasXfs(): Promise<boolean>;
}

export type InstantPoolState = { readonly exists: boolean } | { readonly blocker: string };

export interface InstantPoolDeps {
  readonly paths: HostPaths;
  readonly pools: Pools;
  readonly link: Link;
  readonly poolService: Pick<PoolService, 'create'>;
  /** The setting DEFAULT_POOL. */
  readonly defaultPool: string;
}

/** Answers with the name of the pool. */
const instantPoolRoute: RequestRoute<{ isRequired: boolean }, string> = {
  name: 'instant-pool',
  action: `create pool ${INSTANT_POOL} on`,
  input: z.object({ isRequired: z.boolean() }),
  output: z.string().regex(poolPattern),
};

/** What the pool needs besides its data and a snapshot: its reserve, and the logs of its volumes. */
const SPARE_BYTES = 2 * 2 ** 30;

export class HostInstantPool implements InstantPool {
  readonly #deps: InstantPoolDeps;
  /** The last creation. Never rejects. */
  #creation: Promise<unknown> = Promise.resolve();

  /** @param life this host answers other hosts until its signal aborts */
  constructor(life: Ctx, deps: InstantPoolDeps) {
    this.#deps = deps;
    deps.link.serveRequest(life, instantPoolRoute, (_ctx, { input }) =>
      input.isRequired ? this.#createHere(life) : this.#chooseHere(life),
    );
  }

  async create(ctx: Ctx, node: string): Promise<void> {
    await this.#deps.link.request(ctx, node, instantPoolRoute, { isRequired: true });
  }

  chooseOn(ctx: Ctx, node: string): Promise<string> {
    return this.#deps.link.request(ctx, node, instantPoolRoute, { isRequired: false });
  }

  async hasXfs(): Promise<boolean> {
    return /\sxfs$/m.test(await readFile('/proc/filesystems', 'utf8'));
  }

  async check(dataBytes: number): Promise<InstantPoolState> {
    const exists = await this.#exists();
    try {
      const availableBytes = exists ? await this.#measurePool() : await this.#measureDisk();
      // A snapshot reserves as much as it shares.
      const neededBytes = 2 * dataBytes + (exists ? 0 : SPARE_BYTES);
      if (neededBytes <= availableBytes) return { exists };
      return {
        blocker: `pool ${INSTANT_POOL} needs ${formatSize(neededBytes)}, but its disk has only ${formatSize(availableBytes)} available`,
      };
    } catch (reason) {
      return { blocker: AppError.from(reason).message };
    }
  }

  /** A Ceph pool can have that name too. */
  async #exists(): Promise<boolean> {
    const { paths, pools } = this.#deps;
    // Meanwhile the pool has its directory, but cannot be used.
    await this.#creation;
    return !pools.of(INSTANT_POOL).hasHost || (await readPoolNames(paths)).includes(INSTANT_POOL);
  }

  async #measurePool(): Promise<number> {
    const pool = this.#deps.pools.of(INSTANT_POOL);
    if (pool.hasHost && (await pool.sharesBlocks())) return Math.max(0, -shortfallOf(await pool.disk()));
    throw new AppError(
      'conflict',
      `pool ${INSTANT_POOL} exists, but is no pool of this host that shares blocks`,
    );
  }

  /** The image is in the state directory. It must not take data from a large disk to a small system disk. */
  async #measureDisk(): Promise<number> {
    const { paths, pools } = this.#deps;
    const ownPool = this.#ownDefaultPool();
    const directory = paths.view(paths.state);
    const [{ dev }, { type }] = await Promise.all([stat(directory), statfs(directory)]);
    if ((await pools.of(ownPool).disk()).id !== String(dev))
      throw new AppError(
        'conflict',
        `pool ${ownPool} has a disk of its own. Choose a place for the image: docker openebs pool create ${INSTANT_POOL} --directory DIRECTORY`,
      );
    if (type !== EXT4_MAGIC && type !== XFS_MAGIC)
      throw new AppError(
        'conflict',
        `${paths.state} is not on ext4 or XFS. Use an empty disk: docker openebs pool create ${INSTANT_POOL} --device DEVICE`,
      );
    return availableBytesIn(directory);
  }

  async #createHere(ctx: Ctx): Promise<string> {
    if (await this.#exists()) return INSTANT_POOL;
    const state = await this.check(0);
    if ('blocker' in state) throw new AppError('conflict', state.blocker);
    const creation = this.#deps.poolService.create(ctx, { name: INSTANT_POOL });
    this.#creation = creation.catch(() => undefined);
    await creation;
    return INSTANT_POOL;
  }

  #ownDefaultPool(): string {
    const { defaultPool, pools } = this.#deps;
    return pools.of(defaultPool).hasHost ? defaultPool : 'default';
  }

  async #chooseHere(ctx: Ctx): Promise<string> {
    const { pools } = this.#deps;
    const ownPool = this.#ownDefaultPool();
    if (!(await this.#exists()) && (await pools.of(ownPool).sharesBlocks())) return ownPool;
    return this.#createHere(ctx).catch((err: unknown) => {
      ctx.log.warn(
        { err },
        `cannot create pool ${INSTANT_POOL}: using pool ${ownPool}, which copies snapshots`,
      );
      return ownPool;
    });
  }
}
