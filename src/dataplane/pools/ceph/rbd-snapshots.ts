/**
 * The snapshots of a Ceph pool are Ceph's. A capture is one with a temporary name, and its commit renames it.
 */
import type { Ctx } from '../../../context.js';
import { AppError } from '../../../errors.js';
import { KeyedMutex } from '../../../lib/keyed-mutex.js';
import { formatSize } from '../../../lib/size.js';
import { isAborted, unlessAborted } from '../../../lib/sleep.js';
import { shortfallOf } from '../pool-space.js';
import {
  type CloneSource,
  missingCapture,
  onlyNamed,
  type PrivateCopy,
  type Progress,
  type ReplicaRollback,
  type Snapshot,
  type SnapshotCost,
  type SnapshotLabel,
  type Snapshots,
} from '../snapshots.js';
import type { Replica, ReplicaKey } from '../pool.js';
import { howToEnlarge, lateError } from './client/ceph.js';
import { clone, findSnapshots, requireSnapshot } from './clone.js';
import type { ImageExports } from './exports.js';
import { formatSnapshotName, imageOf } from './names.js';
import { type RbdPool, unlessAbsent } from './rbd-pool.js';
import type { RbdPools } from './rbd-pools.js';
import { findOwn, nextSequence, rollBack } from './rollback.js';
import { CAPTURE_PREFIX, type Temporaries } from './temporaries.js';
import { explainMissing, verify } from './verification.js';

export interface RbdSnapshotParts {
  readonly pools: RbdPools;
  readonly exports: ImageExports;
  readonly temporaries: Temporaries;
}

/**
 * `rbd` has to start and log in, and the monitors have to agree on the ID of the snapshot. The size does not
 * matter.
 */
export const SNAPSHOT_COST: SnapshotCost = { isInstant: true, copyBytes: 0, holdMs: 500 };

export class RbdSnapshots implements Snapshots {
  readonly rollsBackInPlace = true;
  readonly #parts: RbdSnapshotParts;
  /** The tags of the captures, by `keyOf`. */
  readonly #captures = new Map<string, string>();
  /** By volume ID. Between hosts, the reservation of the volume serves as the lock. */
  readonly #locks = new KeyedMutex();
  /** By volume ID: what the rollbacks that this host has prepared will write. */
  readonly #prepared = new Map<string, { readonly disk: string; readonly bytes: number }>();

  constructor(parts: RbdSnapshotParts) {
    this.#parts = parts;
  }

  async estimate(ctx: Ctx, replica: Replica): Promise<SnapshotCost> {
    const pool = this.#parts.pools.open(replica.pool, ctx);
    await Promise.all([verify(pool, replica), pool.requireOwned(), pool.rejectIfFull()]);
    // Done here and not in `capture`, because writers are blocked during a capture.
    await pool.dropDeadWriter(imageOf(replica.volumeId));
    return SNAPSHOT_COST;
  }

  /** Leaves the checks of image and space to `commit`, because writers are blocked during a capture. */
  async capture(ctx: Ctx, replica: Replica, name: string, progress: Progress): Promise<void> {
    const { pools, temporaries } = this.#parts;
    const pool = pools.open(replica.pool, ctx);
    await this.discard(replica, name);
    if (ctx.signal.aborted) throw lateError(ctx, pool.record, ctx.signal.reason);
    const tag = temporaries.newTag();
    // The caller's signal must not kill `rbd`. Ceph would count it as a watcher of the image for 30 s, and
    // each capture in that time would wait 5 s for its answer.
    const taking = pools.open(pool.name).snap('create', imageOf(replica.volumeId), CAPTURE_PREFIX + tag);
    try {
      const taken = await unlessAborted(unlessAbsent(taking), ctx.signal);
      if (taken === null) throw await explainMissing(pool, replica);
    } catch (reason) {
      // Ceph may take the snapshot although the call fails.
      void Promise.allSettled([taking])
        .then(() => this.#remove(replica, tag))
        .catch(() => undefined);
      throw isAborted(ctx.signal) ? lateError(ctx, pool.record, reason) : reason;
    }
    this.#captures.set(keyOf(replica, name), tag);
    progress(0, 0);
  }

  commit(ctx: Ctx, replica: Replica, label: SnapshotLabel): Promise<Snapshot> {
    return this.#locks.run(replica.volumeId, ctx.signal, async () => {
      const { pools } = this.#parts;
      const pool = pools.open(replica.pool, ctx);
      const image = imageOf(replica.volumeId);
      await verify(pool, replica);
      const [snapshots, usage] = await Promise.all([pool.snapshots(image), pool.usageOf(image)]);
      const own = findOwn(snapshots, label);
      if (own !== undefined) return own.snapshot;
      const tag = this.#tagOf(replica, label.name);
      await pools.requireSpace(pool.name);
      const described = {
        ...label,
        sequence: nextSequence(snapshots),
        allocatedBytes: usage?.dataBytes ?? 0,
      };
      const renaming = pool.renameSnapshot(image, CAPTURE_PREFIX + tag, formatSnapshotName(described));
      if ((await unlessAbsent(renaming)) === null) throw missingCapture(label.name);
      this.#forget(replica, label.name);
      return requireSnapshot(await pool.snapshots(image), label.name).snapshot;
    });
  }

  /** The copy is a clone, because the mount of a backup replays the journal. */
  async keepPrivate(ctx: Ctx, replica: Replica, name: string): Promise<PrivateCopy> {
    const { pools } = this.#parts;
    const pool = pools.open(replica.pool, ctx);
    const capture = CAPTURE_PREFIX + this.#tagOf(replica, name);
    await Promise.all([verify(pool, replica), pools.requireSpace(pool.name)]);
    const cloneTo = async (image: string) => {
      await pool.clone(imageOf(replica.volumeId), capture, image);
      await this.discard(replica, name);
    };
    return this.#privateCopy(pool, replica, cloneTo);
  }

  async read<Result>(
    ctx: Ctx,
    replica: ReplicaKey,
    name: string,
    use: (file: string) => Promise<Result>,
  ): Promise<Result> {
    const pool = this.#parts.pools.open(replica.pool, ctx);
    const { image: origin, snapshots } = await findSnapshots(pool, replica);
    const { rbdName } = requireSnapshot(snapshots, name);
    await using copy = await this.#privateCopy(pool, replica, (image) => pool.clone(origin, rbdName, image));
    return await use(copy.file);
  }

  async #privateCopy(
    pool: RbdPool,
    replica: ReplicaKey,
    cloneTo: (image: string) => Promise<unknown>,
  ): Promise<PrivateCopy> {
    const { exports, pools, temporaries } = this.#parts;
    const tag = temporaries.newTag();
    const image = imageOf(replica.volumeId, 'private', tag);
    await using cleanUp = new AsyncDisposableStack();
    cleanUp.defer(() => {
      temporaries.release(tag);
      return pools.open(pool.name).remove(image);
    });
    await cloneTo(image);
    const { file } = cleanUp.use(await exports.asDevice(pool, image));
    const kept = cleanUp.move();
    return { file, [Symbol.asyncDispose]: () => kept.disposeAsync() };
  }

  async discard(replica: ReplicaKey, name: string): Promise<void> {
    const tag = this.#forget(replica, name);
    if (tag !== undefined) await this.#remove(replica, tag);
  }

  async list(replica: ReplicaKey, only?: string): Promise<Snapshot[]> {
    const { snapshots } = await findSnapshots(this.#parts.pools.open(replica.pool), replica);
    const all = snapshots.map(({ snapshot }) => snapshot);
    return onlyNamed(all, only);
  }

  async delete(ctx: Ctx, replica: ReplicaKey, name: string): Promise<void> {
    const pool = this.#parts.pools.open(replica.pool, ctx);
    const { image, snapshots } = await findSnapshots(pool, replica);
    const found = snapshots.find(({ snapshot }) => snapshot.name === name);
    if (found === undefined) return;
    await pool.dropDeadWriter(image);
    await unlessAbsent(pool.snap('rm', image, found.rbdName));
  }

  /** A rollback calls this first. So it rejects a full pool here, with the remedies that work in Ceph. */
  async exchangeClaim(ctx: Ctx, { pool }: ReplicaKey): Promise<null> {
    await this.#parts.pools.open(pool, ctx).rejectIfFull();
    return null;
  }

  /**
   * Ceph rolls back in place, so there is nothing to build. This only checks the space: if Ceph became full
   * during the rollback, all its writers would block.
   */
  async prepareRollBack(ctx: Ctx, replica: Replica, name: string): Promise<void> {
    const { pools } = this.#parts;
    const pool = pools.open(replica.pool, ctx);
    this.#prepared.delete(replica.volumeId);
    const { snapshot } = requireSnapshot((await findSnapshots(pool, replica)).snapshots, name);
    await Promise.all([pool.requireOwned(), pools.requireSpace(pool.name)]);
    const disk = await pools.diskOf(pool.name);
    const others = [...this.#prepared.values()].filter((one) => one.disk === disk.id);
    const neededBytes = others.reduce((sum, { bytes }) => sum + bytes, snapshot.allocatedBytes);
    const missingBytes = neededBytes + shortfallOf(disk);
    if (others.length > 0 && missingBytes > 0) {
      const text = `Ceph pool ${pool.name} has room to roll back each volume, but needs at least ${formatSize(missingBytes)} more for all of them together: ${howToEnlarge(pool.record)}, remove snapshots, or delete volumes for good, also in the trash (docker openebs volume rm --now)`;
      throw new AppError('no_space', text);
    }
    this.#prepared.set(replica.volumeId, { disk: disk.id, bytes: snapshot.allocatedBytes });
  }

  discardRollBack({ volumeId }: ReplicaKey): Promise<void> {
    this.#prepared.delete(volumeId);
    return Promise.resolve();
  }

  rollBack(ctx: Ctx, replica: Replica, rollback: ReplicaRollback): Promise<number> {
    return this.#locks.run(replica.volumeId, ctx.signal, () =>
      rollBack(this.#parts.pools.open(replica.pool, ctx), replica, rollback).finally(() =>
        this.#prepared.delete(replica.volumeId),
      ),
    );
  }

  async clone(ctx: Ctx, replica: Replica, source: CloneSource): Promise<void> {
    const { pools } = this.#parts;
    await clone(pools, pools.open(replica.pool, ctx), replica, source);
  }

  /** If this fails, a sweep deletes the capture. */
  async #remove({ pool, volumeId }: ReplicaKey, tag: string): Promise<void> {
    const { pools, temporaries } = this.#parts;
    temporaries.release(tag);
    await unlessAbsent(pools.open(pool).snap('rm', imageOf(volumeId), CAPTURE_PREFIX + tag));
  }

  #tagOf(replica: ReplicaKey, name: string): string {
    const tag = this.#captures.get(keyOf(replica, name));
    if (tag === undefined) throw missingCapture(name);
    return tag;
  }

  /** From now on a sweep deletes the capture, if it is still there. */
  #forget(replica: ReplicaKey, name: string): string | undefined {
    const tag = this.#captures.get(keyOf(replica, name));
    this.#captures.delete(keyOf(replica, name));
    if (tag !== undefined) this.#parts.temporaries.release(tag);
    return tag;
  }
}

function keyOf({ pool, volumeId }: ReplicaKey, name: string): string {
  return `${pool}/${volumeId}@${name}`;
}
