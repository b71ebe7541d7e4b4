/**
 * The trash of a Ceph pool: a deleted image gets another name. It stays out of Ceph's own trash, where `rbd`
 * cannot read its label, and where a schedule of Ceph's administrator would purge it early.
 */
import { AppError, hasCode } from '../../../errors.js';
import { failPoint } from '../../../lib/fail-points.js';
import { RecentMap } from '../../../lib/recent-map.js';
import { LostDataError, type ReplicaKey, type TrashedReplica } from '../pool.js';
import { imageOf, type RbdVolumeImage } from './names.js';
import { type RbdPool, unlessAbsent } from './rbd-pool.js';
import type { RbdPools } from './rbd-pools.js';

const MAX_KNOWN = 10_000;

/** Implements the methods of `Pool` for the trash. */
export class RbdTrash {
  readonly #pools: RbdPools;
  /**
   * By location. An image does not change in the trash, so the regular list needs only one call for each
   * pool.
   */
  readonly #known = new RecentMap<string, TrashedReplica>(MAX_KNOWN);

  constructor(pools: RbdPools) {
    this.#pools = pools;
  }

  async put(replica: ReplicaKey, label: string): Promise<void> {
    const pool = this.#pools.open(replica.pool);
    const image = imageOf(replica.volumeId);
    const images = await pool.images();
    if (!images.some(({ name }) => name === image)) return;
    await pool.requireOwned();
    // The rename creates an object, which would block in a full Ceph.
    await pool.rejectIfFull();
    await pool.requireUnused(image);
    await pool.setState(image, { ...(await pool.stateOf(image)), label });
    // A clock that is behind must not make the newest volume the first one to be purged.
    const time = deletedAmong(images).reduce((most, one) => Math.max(most, timeOf(one) + 1), Date.now());
    await failPoint('before trash rename');
    await pool.rename(image, imageOf(replica.volumeId, 'deleted', String(time)));
    await failPoint('after trash rename');
  }

  async restore(replica: ReplicaKey): Promise<void> {
    const pool = this.#pools.open(replica.pool);
    const image = imageOf(replica.volumeId);
    const images = await pool.images(replica.volumeId);
    const deleted = deletedAmong(images).at(-1);
    if (images.some(({ name }) => name === image)) {
      if (deleted === undefined) return;
      const text = `the volume's data is in the trash (${pool.spec(deleted.name)}), but ${pool.spec(image)} exists too: rename the image that you do not want`;
      throw new AppError('conflict', text);
    }
    await failPoint('before trash rename');
    if (deleted === undefined || (await unlessAbsent(pool.rename(deleted.name, image))) === null)
      throw new LostDataError(`the volume's data is no longer in the trash of pool ${pool.name}`);
    await failPoint('after trash rename');
  }

  async purge(replica: ReplicaKey): Promise<void> {
    const pool = this.#pools.open(replica.pool);
    for (const { name } of deletedAmong(await pool.images(replica.volumeId))) {
      this.#known.delete(pool.spec(name));
      await pool.remove(name);
    }
  }

  async find(replica: ReplicaKey): Promise<TrashedReplica | null> {
    const pool = this.#pools.open(replica.pool);
    const images = await pool.images(replica.volumeId).catch((reason: unknown) => {
      if (reason instanceof LostDataError) return [];
      throw reason;
    });
    const newest = deletedAmong(images).at(-1);
    return newest === undefined ? null : this.#read(pool, newest);
  }

  async list(name: string): Promise<TrashedReplica[]> {
    const all = await this.#pools.list(name, ['deleted'], async (pool, image) => {
      const known = this.#known.get(pool.spec(image.name));
      return known?.pool === pool.name ? known : this.#read(pool, image);
    });
    return all.sort((one, other) => one.deletedAtMs - other.deletedAtMs);
  }

  /** `rbd` still lists an image whose removal was interrupted, but cannot open it. */
  async #read(pool: RbdPool, image: RbdVolumeImage): Promise<TrashedReplica> {
    const readLabel = unlessAbsent(pool.stateOf(image.name)).catch((reason: unknown) => {
      if (hasCode(reason, 'conflict')) return null;
      throw reason;
    });
    const [usage, state] = await Promise.all([pool.usageOf(image.name), readLabel]);
    const data = {
      pool: pool.name,
      volumeId: image.volumeId,
      location: pool.spec(image.name),
      deletedAtMs: timeOf(image),
      allocatedBytes: usage?.withSnapshotsBytes ?? 0,
      hasData: usage !== null,
      label: state?.label ?? null,
    };
    this.#known.set(data.location, data);
    return data;
  }
}

/** Returns the images that are in the trash, the oldest first. */
export function deletedAmong(images: readonly RbdVolumeImage[]): RbdVolumeImage[] {
  return images.filter(({ kind }) => kind === 'deleted').sort((one, other) => timeOf(one) - timeOf(other));
}

function timeOf({ detail }: RbdVolumeImage): number {
  return Number(detail);
}
