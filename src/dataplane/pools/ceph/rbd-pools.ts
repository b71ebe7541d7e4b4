/** Lists the images of Ceph pools, and measures their space. */
import { z } from 'zod';
import { type Ctx, withDeadline } from '../../../context.js';
import { AppError } from '../../../errors.js';
import { formatSize } from '../../../lib/size.js';
import { sleep, unlessAborted } from '../../../lib/sleep.js';
import { type PoolDisk, reserveOf, UNKNOWN_BYTES } from '../pool-space.js';
import type { Release, Replica } from '../pool.js';
import { howToEnlarge } from './client/ceph.js';
import type { ImageKind, RbdVolumeImage } from './names.js';
import { type RbdDeps, RbdPool } from './rbd-pool.js';

/** A list also covers the pools of this host, so Ceph must not delay it for longer than this. */
const LIST_MS = 10_000;
/** Ceph's manager counts the space every few seconds. */
const RELEASE = { polls: 30, pauseMs: 500 };

const usageShape = z.object({
  stats: z.object({ total_bytes: z.number() }),
  pools: z.array(
    z.object({
      name: z.string(),
      stats: z.object({ stored: z.number(), max_avail: z.number(), quota_bytes: z.number().default(0) }),
    }),
  ),
});

/** Returns the space of an RBD pool, from the answer to `ceph df detail`. Its namespaces share that space. */
export function rbdPoolSpaceOf(answer: unknown, rbdPool: string): Pick<PoolDisk, 'sizeBytes' | 'freeBytes'> {
  const { data } = usageShape.safeParse(answer);
  const found = data?.pools.find(({ name }) => name === rbdPool)?.stats;
  if (found === undefined || data?.stats.total_bytes === 0)
    return { sizeBytes: UNKNOWN_BYTES, freeBytes: UNKNOWN_BYTES };
  const sizeBytes = Math.min(found.stored + found.max_avail, found.quota_bytes || Infinity);
  return { sizeBytes, freeBytes: Math.max(0, sizeBytes - found.stored) };
}

/**
 * Checks that the replica is thin.
 * @throws `invalid_argument`
 */
export function rejectThick({ pool, isThick }: Pick<Replica, 'pool' | 'isThick'>): void {
  if (!isThick) return;
  const text = `pool ${pool} is in Ceph, which cannot reserve space for a volume with provision=thick: use provision=thin, or a pool of a host`;
  throw new AppError('invalid_argument', text);
}

/** Opens the Ceph pools of the cluster. */
export class RbdPools {
  readonly #life: Ctx;
  readonly #deps: RbdDeps;
  /** The pools whose last list has failed, and whether another attempt is in progress. */
  readonly #silent = new Map<string, boolean>();

  /** `life` is the context for calls that pass none. */
  constructor(life: Ctx, deps: RbdDeps) {
    this.#life = life;
    this.#deps = deps;
  }

  open(name: string, ctx = this.#life): RbdPool {
    return new RbdPool(ctx, this.#deps, name);
  }

  /**
   * Reads the images of some kinds, or none if the pool does not answer. Leaves out an image for which `read`
   * fails or returns null.
   */
  async list<T>(
    name: string,
    kinds: readonly ImageKind[],
    read: (pool: RbdPool, image: RbdVolumeImage) => Promise<T | null> | T,
  ): Promise<T[]> {
    const pool = this.open(name);
    const found: T[] = [];
    for (const image of await this.#imagesUnlessSilent(pool)) {
      if (!kinds.includes(image.kind) || this.#silent.has(name)) continue;
      const result = await Promise.resolve(read(pool, image)).catch(() => this.#check(pool));
      if (result !== null) found.push(result);
    }
    return found;
  }

  async #check(pool: RbdPool): Promise<null> {
    await this.#imagesUnlessSilent(pool);
    return null;
  }

  /**
   * Waits only once for a pool that does not answer. After that, it asks in the background until the pool is
   * back.
   */
  async #imagesUnlessSilent(pool: RbdPool): Promise<RbdVolumeImage[]> {
    const isAsking = this.#silent.get(pool.name);
    if (isAsking === true) return [];
    const listing = pool.images();
    const noteEnd = () =>
      listing.then(
        () => this.#silent.delete(pool.name),
        () => this.#silent.set(pool.name, false),
      );
    const waiting = unlessAborted(listing, withDeadline(this.#life, LIST_MS).signal).catch(() => null);
    const images = isAsking === undefined ? await waiting : null;
    if (images !== null) return images;
    this.#silent.set(pool.name, true);
    void noteEnd();
    return [];
  }

  /** Implements `Pool.disk`. */
  async diskOf(name: string): Promise<PoolDisk> {
    const { record } = this.open(name);
    const answer = await this.#deps.ceph.ask(this.#life, record, { prefix: 'df', detail: 'detail' });
    const space = rbdPoolSpaceOf(answer, record.rbdPool);
    return { ...space, id: `ceph ${record.fsid} ${record.rbdPool}`, rootFreeBytes: space.freeBytes };
  }

  /**
   * Implements `Pool.requireSpace`. It keeps a reserve, because a write to a pool that Ceph calls full does
   * not fail, but waits.
   */
  async requireSpace(name: string): Promise<void> {
    const disk = await this.diskOf(name);
    if (disk.freeBytes >= reserveOf(disk)) return;
    // Fewer remedies work once Ceph itself calls the pool full.
    await this.open(name).rejectIfFull();
    const text = `Ceph pool ${name} is full (it has less than ${formatSize(reserveOf(disk))} free): remove volumes or snapshots, empty its trash ("docker openebs volume ls --deleted"), or ${howToEnlarge(this.open(name).record)}`;
    throw new AppError('no_space', text);
  }

  /** Implements `Pool.awaitRelease`. */
  async awaitRelease(ctx: Ctx, name: string, { before, purgedBytes }: Release): Promise<void> {
    // Waits only if the pool is short of space, because only then would outdated figures cause more purges.
    if (before.freeBytes > 2 * reserveOf(before) || purgedBytes === 0) return;
    for (let poll = 0; poll < RELEASE.polls && !ctx.signal.aborted; poll++) {
      if ((await this.diskOf(name)).freeBytes >= before.freeBytes + purgedBytes) return;
      await sleep(RELEASE.pauseMs, ctx.signal);
    }
  }
}
