/**
 * Reconciles the leftovers of moves in this host's pools with the records. It deletes data that is no longer
 * needed, and corrects records that predate a move. It needs no operation, so it also works after a
 * cancellation that this host has missed, and after a restore of older records.
 *
 * INVARIANTS
 * - It deletes only data that is marked as moved, or that was never accepted. So no record, however wrong,
 *   makes it delete what is in use.
 * - Marked data is deleted only after the records say that its successor was accepted, and only while the
 *   host of the volume is alive and does not report its data as lost.
 * - It removes a mark only if nobody can have written to the successor.
 * - All hosts see what a move has left in a shared pool. Unless a move asks another one, the controller of
 *   the volume takes care of it.
 */
import { z } from 'zod';
import { poolPattern } from '../../config/values.js';
import { type Ctx, withDeadline } from '../../context.js';
import type { MovedReplica } from '../../dataplane/pools/move-marks.js';
import type { ReplicaKey } from '../../dataplane/pools/replica.js';
import { type PoolScope, scopeOf } from '../../dataplane/pools/pools.js';
import { AppError } from '../../errors.js';
import { KeyedMutex } from '../../lib/keyed-mutex.js';
import type { RequestRoute } from '../../cluster/link/link.js';
import type { ReplicaRecord, VolumeRecord } from '../../cluster/state/records.js';
import { isInCutover, isAt, withCutoverReplica, withoutReplicas } from '../../volumes/records/moving.js';
import type { VolumeKey } from '../../volumes/records/known-volumes.js';
import {
  activeReplica,
  controllerOf,
  isHeldExclusively,
  isShared,
  isStoredOn,
  replicaOf,
  replicaOn,
} from '../../volumes/records/volume.js';
import { ownLocation, ownTarget, reclaimVolume } from '../../volumes/storing/cutover.js';
import { isDuplicateNode, rejectIfDuplicateNode } from '../../volumes/volume-errors.js';
import { MOVE } from './moves.js';
import type { Core } from '../core.js';

/** Asks a host to reconcile its data of a volume with the records. */
interface SettleRequest extends VolumeKey {
  /** The call fails unless the host can read this pool. */
  readonly pool?: string | undefined;
}

/** Calls `MoveLeftovers.settle`. */
export const settleRoute: RequestRoute<SettleRequest, null> = {
  name: 'settle-move',
  action: 'finish the move on',
  input: z.object({ name: z.string(), id: z.string(), pool: z.string().regex(poolPattern).optional() }),
  output: z.null(),
  timeoutMs: 120_000,
};

/**
 * The timeout for asking other hosts. It is short, because mounts of the volume wait for the lock meanwhile.
 */
const ASK_MS = 15_000;

export class MoveLeftovers {
  readonly #core: Core;
  /** By volume ID: received data is discarded only between two passes. */
  readonly #passes = new KeyedMutex();
  /** IDs of the volumes whose data this host has or had. Changes of other records cause no disk access. */
  readonly #seen = new Set<string>();

  constructor(core: Core) {
    this.#core = core;
  }

  /** Answers other hosts, and follows the changes of the records, until the signal aborts. */
  follow(ctx: Ctx): void {
    const { link, node, records } = this.#core;
    link.serveRequest(ctx, settleRoute, async (caller, { input }) => {
      await this.settle(caller, input, input.pool);
      return null;
    });
    records.onChange((names) => {
      if (ctx.signal.aborted || !this.#mayAct()) return;
      for (const volume of names.flatMap((name) => records.readableVolume(name) ?? [])) {
        const isElsewhere = this.#seen.has(volume.id) && !isStoredOn(volume, node);
        if (!isElsewhere && this.#formerReplicas(volume, 'host').length === 0) continue;
        this.settle(ctx, volume).catch((err: unknown) => {
          ctx.log.debug({ volume: volume.name, err }, 'cannot clean up after a move yet: retrying');
        });
      }
    });
  }

  /** Runs a pass into a pool of this host. */
  duringPass<T>({ signal }: Ctx, volumeId: string, pass: () => Promise<T>): Promise<T> {
    this.#seen.add(volumeId);
    return this.#passes.run(volumeId, signal, pass);
  }

  /**
   * Settles each volume of which this host has other data than the active replica. Call it at the start, and
   * regularly.
   * @throws the first failure, after it has tried all volumes
   */
  async tidy(ctx: Ctx): Promise<void> {
    const { node, pools, records } = this.#core;
    if (!this.#mayAct()) return;
    const [stored, marked, received] = await Promise.all([
      pools.collect('all', (pool) => pool.list()),
      pools.collect('all', (pool) => pool.listMoved()),
      pools.collect('all', (pool) => pool.listIncoming()),
    ]);
    const left = Map.groupBy([...marked, ...received], ({ volumeId }) => volumeId);
    const locations = Map.groupBy(stored, ({ volumeId }) => volumeId);
    for (const { pool, volumeId } of [...stored, ...marked, ...received])
      if (!pools.of(pool).isRemote) this.#seen.add(volumeId);
    const settle = async (volume: VolumeRecord) => {
      const inactive = (locations.get(volume.id) ?? []).filter(
        ({ pool }) => !isAt(activeReplica(volume), { node, pool }),
      );
      const unsettled = [...(left.get(volume.id) ?? []), ...inactive, ...this.#formerReplicas(volume)]
        .map(({ pool }) => pools.of(pool))
        .filter((pool) => pool.hasHost || this.#isResponsible(volume));
      if (unsettled.length > 0) await this.settle(ctx, volume, unsettled.find((pool) => !pool.hasHost)?.name);
    };
    const results = await Promise.allSettled([
      ...records.volumes().map(settle),
      this.#tidyRemoved(ctx, marked, received),
    ]);
    for (const result of results) if (result.status === 'rejected') throw AppError.from(result.reason);
  }

  /**
   * Reconciles this host's data of one volume with the newest records.
   * @param pool a pool that must be reachable. If it is shared, all shared pools are reconciled too
   */
  async settle(ctx: Ctx, { id, name }: VolumeKey, pool?: string): Promise<void> {
    const { node, pools, records, work } = this.#core;
    const scope = pool === undefined ? 'host' : scopeOf(pools.of(pool));
    rejectIfDuplicateNode(this.#core, name);
    // Before the lock, because mounts of the volume must not wait for a pool that is down.
    if (pool !== undefined) await pools.of(pool).requireDisk();
    await work.locks.run(ctx, name, async () => {
      const found = await records.fetch(ctx, name);
      if (found?.id !== id) return;
      const isReclaimed = await reclaimVolume(ctx, this.#core, found, scope);
      const volume = records.volume(name) ?? found;
      const hasReturned = await this.#settleData(ctx, volume, scope);
      await this.#forgetDeleted(ctx, volume, scope);
      if (replicaOn(volume, node) === undefined) this.#seen.delete(id);
      // A host is not notified of its own changes to the records, so it converges here.
      if (isReclaimed || hasReturned) await work.converge(withDeadline(ctx, this.#core.mountTimeoutMs), name);
    });
  }

  /** Returns true if marked data has become the volume again. */
  async #settleData(ctx: Ctx, volume: VolumeRecord, scope: PoolScope): Promise<boolean> {
    const { pools } = this.#core;
    const isOwn = ({ volumeId }: ReplicaKey) => volumeId === volume.id;
    for (const received of (await pools.collect(scope, (pool) => pool.listIncoming())).filter(isOwn))
      if (!this.#isAwaited(volume, received)) await this.#discard(ctx, received);
    let hasReturned = false;
    for (const moved of (await pools.collect(scope, (pool) => pool.listMoved())).filter(isOwn))
      if (await this.#settleMarked(ctx, volume, moved)) hasReturned = true;
    return hasReturned;
  }

  #mayAct(): boolean {
    const { isBeingTakenDown, records } = this.#core;
    return records.current && !isDuplicateNode(this.#core) && !isBeingTakenDown();
  }

  /** If the volume's controller was removed during a move, every other host is responsible. */
  #isResponsible(volume: VolumeRecord): boolean {
    const { node, records } = this.#core;
    const controller = controllerOf(volume) ?? node;
    return controller === node || !records.isOfCluster(controller);
  }

  /** Returns the inactive replicas that this host can delete. */
  #formerReplicas({ replicas }: VolumeRecord, scope: PoolScope = 'all'): ReplicaRecord[] {
    const isOwn = ({ node }: ReplicaRecord) => (node === null ? scope === 'all' : node === this.#core.node);
    return replicas.slice(1).filter((replica) => isOwn(replica) && replica.state === 'deleting');
  }

  #isAwaited({ replicas, reservation }: VolumeRecord, { pool }: ReplicaKey): boolean {
    const state = replicas.find((one) => isAt(one, { node: this.#core.node, pool }))?.state;
    return state === 'cutover' || (state === 'creating' && reservation?.kind === MOVE);
  }

  #discard({ signal }: Ctx, received: ReplicaKey): Promise<void> {
    return this.#passes.run(received.volumeId, signal, () =>
      this.#core.pools.of(received.pool).transfers.discard(received),
    );
  }

  async #settleMarked(ctx: Ctx, volume: VolumeRecord, moved: MovedReplica): Promise<boolean> {
    const { node } = this.#core;
    if (this.#isAbandoned(volume, moved)) return this.#takeBack(ctx, volume, moved);
    if (isInCutover(volume)) return false;
    if (isAt(activeReplica(volume), { node, pool: moved.pool }))
      return volume.reservation?.kind !== MOVE && this.#unmarkUnlessCutOver(ctx, volume, moved);
    await this.#deleteIfReplaced(ctx, volume, moved);
    return false;
  }

  /** True if the new replica was never accepted, and its move has given up or has lost its host. */
  #isAbandoned(volume: VolumeRecord, { pool, successor }: MovedReplica): boolean {
    const isRemoved = !this.#core.records.isOfCluster(successor.node);
    const active = activeReplica(volume);
    // Out of a shared pool, the new host also makes the mark. It may have been lost before the switch.
    if (!isInCutover(volume)) return isRemoved && isShared(volume) && active.pool === pool;
    return isAt(active, successor) && (!isHeldExclusively(volume) || isRemoved);
  }

  #isAlive(node: string | null): boolean {
    const { liveness, records } = this.#core;
    if (node === null || node === this.#core.node) return true;
    return records.isOfCluster(node) && liveness.unavailableMs(node) === 0;
  }

  /**
   * Deletes the old data only if the new replica is safe. If its host or its disk is lost, the old data is
   * the last copy.
   */
  async #deleteIfReplaced(ctx: Ctx, volume: VolumeRecord, moved: MovedReplica): Promise<void> {
    const { pools, records, snapshotSpace } = this.#core;
    const { generation, node } = activeReplica(volume);
    if (generation < moved.successor.generation || !this.#isAlive(node)) return;
    if ((await records.reportedProblem(ctx, volume))?.isLost === true) return;
    await pools.of(moved.pool).moveMarks.delete(moved);
    snapshotSpace.released(moved.pool);
    ctx.log.info(
      { volume: volume.name, pool: moved.pool },
      'deleted the old data of a volume that has moved',
    );
  }

  /**
   * Handles data that is marked as moved while the records still name it as active. Either the move never
   * switched, or older records were restored. Asks all other hosts, because the volume may have moved again;
   * a host that accepted it corrects the records. If none does, removes the mark.
   */
  async #unmarkUnlessCutOver(
    ctx: Ctx,
    volume: VolumeRecord,
    { successor, pool }: MovedReplica,
  ): Promise<boolean> {
    const { link, node, pools, records } = this.#core;
    const { id, name } = volume;
    const destination = pools.of(successor.pool);
    if (successor.node === node) await destination.requireDisk();
    // Reads the remote pool directly. Listings skip a slow remote pool, so they cannot prove that the volume
    // is not there.
    if (destination.isRemote) {
      const cutover = await destination.moveMarks.readCutover({ pool: successor.pool, volumeId: id });
      if (cutover !== null && cutover.generation >= successor.generation) return false;
    }
    const others = [...new Set([successor.node, ...records.nodes()])].filter((other) => other !== node);
    const ask = (other: string) =>
      link.request(withDeadline(ctx, ASK_MS), other, settleRoute, {
        id,
        name,
        pool: other === successor.node ? successor.pool : undefined,
      });
    await Promise.all(others.map(ask));
    const now = await records.fetch(ctx, name);
    if (now?.id !== id || !isAt(activeReplica(now), { node, pool })) return false;
    await pools.of(pool).moveMarks.unmark(replicaOf(now));
    ctx.log.warn({ volume: name }, 'the volume stays on this host: no other one has accepted it');
    return true;
  }

  /**
   * Makes the old data active again. If the new host was removed, its operation can never continue, so this
   * also drops the reservation. The containers that it stopped then restart.
   */
  async #takeBack(ctx: Ctx, volume: VolumeRecord, moved: MovedReplica): Promise<boolean> {
    const { records } = this.#core;
    const { pool, successor } = moved;
    const target = await ownTarget(ctx, this.#core, volume, pool);
    const isRecorded = await records.relocate(ctx, volume, target, (now) => {
      if (!this.#isAbandoned(now, moved)) return null;
      const reservation = records.isOfCluster(successor.node) ? now.reservation : undefined;
      return {
        ...withCutoverReplica(now, ownLocation(this.#core, pool), successor.generation + 1),
        reservation,
      };
    });
    if (isRecorded)
      ctx.log.warn(
        { volume: volume.name, pool },
        'the volume stays in this pool: its new host has not accepted the data',
      );
    return isRecorded;
  }

  async #forgetDeleted(ctx: Ctx, volume: VolumeRecord, scope: PoolScope): Promise<void> {
    const { node, pools, records } = this.#core;
    for (const { pool } of this.#formerReplicas(volume, scope)) {
      await pools.of(pool).requireDisk();
      if (
        isInCutover(volume) ||
        (await pools.of(pool).moveMarks.find({ pool, volumeId: volume.id })) !== null
      )
        continue;
      await records.change(ctx, volume, (now) =>
        withoutReplicas(now, (one) => one.state === 'deleting' && isAt(one, { node, pool })),
      );
    }
  }

  /**
   * Marked data without any record may be the only copy, so it stays, and is reported
   * (volumes/upkeep/orphaned-items.ts).
   */
  async #tidyRemoved(
    ctx: Ctx,
    marked: readonly MovedReplica[],
    received: readonly ReplicaKey[],
  ): Promise<void> {
    const { records } = this.#core;
    const isRemoved = async (id: string) => !records.hasRecordOf(id) && (await records.isGone(ctx, id));
    for (const one of received) if (await isRemoved(one.volumeId)) await this.#discard(ctx, one);
    for (const moved of marked) {
      const deleted = records.trash.get(moved.volumeId)?.volume;
      if (deleted) await this.#deleteIfReplaced(ctx, deleted, moved);
    }
  }
}
