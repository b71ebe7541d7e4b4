/**
 * The old host's part in a move: the passes, the mark, and the transaction that switches the records.
 *
 * INVARIANTS
 * - Only the process that completed the last pass may mark the data as moved. After a restart the data may
 *   have changed: a host that starts without etcd mounts its volumes if its cache lacks the exclusive hold.
 * - The mark is on the disk before the records change. So this host never serves the old data, whatever its
 *   cache says.
 */
import { type Ctx, withDeadline } from '../../context.js';
import type { Progress } from '../../dataplane/pools/snapshots.js';
import { LostDataError } from '../../dataplane/pools/pool.js';
import { AppError } from '../../errors.js';
import { failPoint } from '../../lib/fail-points.js';
import type { VolumeRecord } from '../../cluster/state/records.js';
import { isUnavailable } from '../../volumes/records/liveness.js';
import {
  isAt,
  type ReplicaLocation,
  withCutoverReplica,
  withSwitchedReplicas,
} from '../../volumes/records/moving.js';
import type { VolumeKey } from '../../volumes/records/known-volumes.js';
import { activeReplica, isHeldExclusively, replicaOf } from '../../volumes/records/volume.js';
import { planTargetRecord } from '../../volumes/requests/creation.js';
import { rejectIfDuplicateNode, volumeInUseError } from '../../volumes/volume-errors.js';
import { flushVolume } from './flush.js';
import { passRoute } from './receiver.js';
import type { Core } from '../core.js';

/** A move, as its old host sees it. */
export interface OutgoingMove {
  /** The ID of the operation. */
  readonly operation: string;
  readonly volume: VolumeKey;
  readonly from: ReplicaLocation;
  readonly to: ReplicaLocation;
  readonly progress: Progress;
  /** A pass gives up when the new host has been unavailable for so long. */
  readonly timeoutMs: number;
}

/** A pass has failed. The old data is not marked then, so the move can still give up. */
export class PassError extends AppError {}

/** The new host has been unavailable for too long. */
export class LostHostError extends PassError {}

/** Starting and stopping a target takes seconds. */
const TARGET_MS = 60_000;

/**
 * Sends the volumes of this host away. Each method can be repeated, and does nothing if the records name the
 * new location.
 */
export class MoveSender {
  readonly #core: Core;
  /** Operation ID -> the generation of the new replica, once this process has seen the last pass. */
  readonly #complete = new Map<string, number>();

  constructor(core: Core) {
    this.#core = core;
  }

  /**
   * Returns the newest record of the volume; null if it is in its new location.
   * @throws `conflict` if the move cannot go on
   */
  async read(
    ctx: Ctx,
    { operation, volume: { name }, from, to }: OutgoingMove,
  ): Promise<VolumeRecord | null> {
    rejectIfDuplicateNode(this.#core, name);
    const volume = await this.#core.records.fetch(ctx, name);
    if (volume?.reservation?.operation === operation) {
      // A restore of older records may have ended the exclusive hold, so the last pass must be repeated.
      if (!isHeldExclusively(volume)) this.#complete.delete(operation);
      if (isAt(activeReplica(volume), to)) return null;
      if (isAt(activeReplica(volume), from)) return volume;
    }
    throw new AppError('conflict', `volume ${name} was moved or removed meanwhile: repeat the command`);
  }

  /** Copies the data while containers may write to it. */
  async copyLive(ctx: Ctx, outgoing: OutgoingMove): Promise<void> {
    const volume = await this.read(ctx, outgoing);
    if (volume === null) return;
    await flushVolume(ctx, this.#core, volume);
    await this.#pass(ctx, outgoing, volume, false);
  }

  /** Copies all that the new replica lacks. The operation must hold the volume exclusively. */
  async copyLast(ctx: Ctx, outgoing: OutgoingMove): Promise<void> {
    const { work } = this.#core;
    const volume = await this.read(ctx, outgoing);
    if (volume === null || this.#complete.has(outgoing.operation)) return;
    this.#rejectIfUsed(volume);
    await this.#requireData(volume);
    // This makes the target close the backing file.
    const limited = withDeadline(ctx, TARGET_MS);
    await work.locks.run(limited, volume.name, () =>
      work.converge(limited, volume.name, { detachNow: true }),
    );
    this.#complete.set(outgoing.operation, await this.#pass(ctx, outgoing, volume, true));
  }

  /** Marks the data here as moved, and then makes the new replica the active one. */
  async switchOver(ctx: Ctx, outgoing: OutgoingMove): Promise<void> {
    const { pools, records, work } = this.#core;
    const volume = await this.read(ctx, outgoing);
    if (volume === null) return;
    const replica = replicaOf(volume);
    const { moveMarks } = pools.of(replica.pool);
    if (!records.isOfCluster(outgoing.to.node)) {
      await work.locks.run(ctx, volume.name, () => moveMarks.unmark(replica));
      throw this.#removedHostError(outgoing);
    }
    if ((await moveMarks.find(replica)) === null) await this.copyLast(ctx, outgoing);
    await work.locks.run(ctx, volume.name, async () => {
      const generation = await this.#mark(ctx, outgoing, volume);
      await failPoint('before move record');
      await this.#record(ctx, outgoing, volume, generation);
    });
  }

  /** Call it when the operation leaves this host, or ends. */
  forget(operation: string): void {
    this.#complete.delete(operation);
  }

  async #pass(ctx: Ctx, outgoing: OutgoingMove, volume: VolumeRecord, isLast: boolean): Promise<number> {
    const { link, records, targets } = this.#core;
    const { operation, to } = outgoing;
    if (!records.isOfCluster(to.node)) throw this.#removedHostError(outgoing);
    try {
      await this.#requireData(volume);
      await targets.startKeeper(ctx);
      const request = { pool: to.pool, operation, volume: outgoing.volume, isLast };
      return await link.request(ctx, to.node, passRoute, request, outgoing.progress);
    } catch (cause) {
      ctx.signal.throwIfAborted();
      if (cause instanceof LostDataError) throw cause;
      this.#rejectIfLost(outgoing, cause);
      const { code, message } = AppError.from(cause);
      throw new PassError(code, message, { cause });
    }
  }

  #rejectIfLost({ volume, to, timeoutMs }: OutgoingMove, cause: unknown): void {
    const { liveness, node, records } = this.#core;
    if (to.node === node || !isUnavailable(liveness, to.node, timeoutMs)) return;
    const text =
      `host ${records.nodeName(to.node)} is unavailable, so volume ${volume.name} stays where it is: repeat the command when ` +
      'that host is back';
    throw new LostHostError('unavailable', text, { cause });
  }

  /** @throws LostDataError also if the data is missing */
  async #requireData(volume: VolumeRecord): Promise<void> {
    const replica = replicaOf(volume);
    const pool = this.#core.pools.of(replica.pool);
    await pool.verify(replica).catch(async (cause: unknown) => {
      if (!(cause instanceof LostDataError) && (await pool.sizeOf(replica)) !== null) throw cause;
      throw new LostDataError(`cannot move volume ${volume.name}: ${AppError.from(cause).message}`);
    });
  }

  /** Returns the generation of the new replica. */
  async #mark(ctx: Ctx, { operation, from, to }: OutgoingMove, volume: VolumeRecord): Promise<number> {
    const { pools, targets } = this.#core;
    const replica = replicaOf(volume);
    const { moveMarks } = pools.of(replica.pool);
    const marked = await moveMarks.find(replica);
    if (marked !== null) {
      // The mark of an interrupted attempt may not be on the disk yet.
      await moveMarks.mark(replica, marked.successor);
      return marked.successor.generation;
    }
    const generation = this.#complete.get(operation);
    if (generation === undefined) throw new AppError('unavailable', 'the move has to repeat its last pass');
    if (from.isShared !== true) await targets.remove(withDeadline(ctx, TARGET_MS), volume.id, replica.pool);
    await moveMarks.mark(replica, { node: to.node, pool: to.pool, generation });
    this.forget(operation);
    return generation;
  }

  async #record(ctx: Ctx, outgoing: OutgoingMove, volume: VolumeRecord, generation: number): Promise<void> {
    const { operation, from, to } = outgoing;
    const target = await planTargetRecord(this.#core, withCutoverReplica(volume, to, generation));
    await this.#core.records.relocate(ctx, volume, target, (now) => {
      if (isAt(activeReplica(now), to)) return null;
      if (now.reservation?.operation !== operation || !isAt(activeReplica(now), from))
        throw new AppError('conflict', `the move no longer has volume ${now.name}: repeat the command`);
      this.#rejectIfUsed(now);
      return withSwitchedReplicas(now, to, generation);
    });
  }

  #rejectIfUsed(volume: VolumeRecord): void {
    const { records } = this.#core;
    const user = records.usedBy(volume);
    if (user !== undefined) throw volumeInUseError(volume.name, records.nodeName(user));
    if (!isHeldExclusively(volume)) throw new AppError('conflict', `volume ${volume.name} may be in use`);
  }

  #removedHostError({ volume, to }: OutgoingMove): AppError {
    const host = this.#core.records.nodeName(to.node);
    return new AppError(
      'conflict',
      `host ${host} was removed from the cluster, so volume ${volume.name} stays where it is`,
    );
  }
}
