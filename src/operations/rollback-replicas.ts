/**
 * The part of a rollback on the host that stores a volume: builds the new data, switches to it, and records
 * that.
 */
import { z } from 'zod';
import { type Ctx, withDeadline } from '../context.js';
import type { ExchangedSnapshot, Progress, Snapshot } from '../dataplane/pools/snapshots.js';
import { LostDataError } from '../dataplane/pools/pool.js';
import type { OwnEvents } from '../docker/own-events.js';
import { AppError, errorCodes, hasCode } from '../errors.js';
import { failPoint } from '../lib/fail-points.js';
import { SNAPSHOT_NAME } from '../lib/snapshot-names.js';
import type { LinkRoutes, RequestRoute } from '../cluster/link/link.js';
import type { VolumeRecord } from '../cluster/state/records.js';
import { fileSystemBytesOf, withReplacedData } from '../volumes/records/growth.js';
import {
  isHeldExclusively,
  isReachableFrom,
  poolOf,
  replicaOf,
  withActiveReplica,
} from '../volumes/records/volume.js';
import type { ReservedSpace } from '../volumes/space/snapshot-space.js';
import { rejectIfDuplicateNode, missingSnapshotError } from '../volumes/volume-errors.js';
import type { SnapshotChanges } from '../volumes/snapshot-changes.js';
import type { ConnectedDeps } from '../volumes/connected-deps.js';

/** What a rollback does with one volume. */
export const replicaRollbackShape = z.object({
  /** The ID of the operation, which has reserved the volume. */
  operation: z.string(),
  volume: z.string(),
  snapshot: z.string().regex(SNAPSHOT_NAME),
  keepAs: z.string().regex(SNAPSHOT_NAME),
  project: z.string().optional(),
});

/** The input of each route below. */
export type ReplicaRollback = z.infer<typeof replicaRollbackShape>;

const resultShape = z.literal('exchanged').nullable();

/** `exchanged`: the snapshot has become the data of the volume, and no longer exists. */
export type ReplicaResult = z.infer<typeof resultShape>;

const failureShape = z.object({
  code: z.enum(errorCodes),
  message: z.string(),
  data: z.enum(['lost', 'switched']),
});
type Failure = z.infer<typeof failureShape>;

/** A failure that also says what state the data is in. Whoever declares a retry needs to know that. */
export class RollbackError extends AppError {
  /** `lost`: only the user can bring it back. `switched`: it is replaced, but its record is not. */
  readonly data: Failure['data'];

  constructor(cause: Omit<Failure, 'data'>, data: Failure['data']) {
    super(cause.code, cause.message, { cause });
    this.data = data;
  }
}

/** The link passes on only the code and the message of an error, so a `RollbackError` is an answer. */
const answerShape = z.union([z.object({ result: resultShape }), z.object({ failure: failureShape })]);
type Answer = z.infer<typeof answerShape>;

export function unpackAnswer(answer: Answer): ReplicaResult {
  if ('failure' in answer) throw new RollbackError(answer.failure, answer.failure.data);
  return answer.result;
}

function route(name: string, action: string): RequestRoute<ReplicaRollback, Answer> {
  return { name, action, input: replicaRollbackShape, output: answerShape };
}

/** Each calls the method of `RollbackReplicas` that has its name. */
export const rollbackRoutes = {
  prepare: route('prepare-rollback', 'prepare the rollback on'),
  replace: route('replace-by-snapshot', 'replace the data on'),
  discard: route('discard-rollback', 'clean up on'),
};

/** Starting and stopping a target takes seconds. */
const TARGET_MS = 60_000;
/** An operation can end without a call to this host, for example if its own host is lost. */
const ABANDONED_MS = 60_000;

/**
 * Checks that a volume with these snapshots can be rolled back, and returns the snapshot that it gets.
 * @throws `not_found`; `conflict` if the name for the replaced data is taken
 */
export function chooseSnapshot(snapshots: readonly Snapshot[], rollback: ReplicaRollback): Snapshot {
  const { volume, snapshot, keepAs } = rollback;
  const source = snapshots.find(({ name }) => name === snapshot);
  if (source === undefined) throw explainMissing(snapshots, rollback);
  if (snapshots.every(({ name, operation }) => name !== keepAs || operation === rollback.operation))
    return source;
  throw new AppError('conflict', `volume ${volume} already has a snapshot ${keepAs}: repeat the command`);
}

function explainMissing(snapshots: readonly Snapshot[], { volume, snapshot }: ReplicaRollback): AppError {
  const kept = snapshots.findLast(({ exchangedWith }) => exchangedWith?.name === snapshot);
  if (kept === undefined) return missingSnapshotError(volume, snapshot);
  const text =
    `snapshot ${volume}@${snapshot} no longer exists: the rollback of ${kept.createdAt} had no room for a copy, and made it the data of ` +
    `the volume. "docker openebs snapshot ls ${volume}" lists the other snapshots`;
  return new AppError('not_found', text);
}

function describeSource({ name, fileSystemBytes, sizeBytes }: Snapshot): ExchangedSnapshot {
  return { name, fileSystemBytes: fileSystemBytes ?? sizeBytes };
}

/**
 * The space that the prepared data will need when containers overwrite it. It is reserved until the switch.
 */
interface Claim {
  readonly room: ReservedSpace;
  readonly purpose: 'copy' | 'exchange';
  readonly timer: NodeJS.Timeout;
}

function rethrow(cause: unknown): never {
  throw cause instanceof LostDataError ? new RollbackError(cause, 'lost') : cause;
}

/** Rolls back the volumes that this host stores. Each method can be repeated. */
export class RollbackReplicas {
  readonly #deps: ConnectedDeps;
  readonly #snapshotChanges: SnapshotChanges;
  readonly #events: OwnEvents;
  /** By volume ID. */
  readonly #claims = new Map<string, Claim>();

  constructor(deps: ConnectedDeps, snapshotChanges: SnapshotChanges, events: OwnEvents) {
    this.#deps = deps;
    this.#snapshotChanges = snapshotChanges;
    this.#events = events;
  }

  /** Lets the host of an operation call the methods. */
  serve(ctx: Ctx, link: LinkRoutes): void {
    for (const method of ['prepare', 'replace', 'discard'] as const)
      link.serveRequest(ctx, rollbackRoutes[method], async (caller, { input }, reportProgress) => {
        try {
          return { result: await this[method](caller, input, reportProgress) };
        } catch (error) {
          if (!(error instanceof RollbackError)) throw error;
          return { failure: { code: error.code, message: error.message, data: error.data } };
        }
      });
  }

  /**
   * Builds the new data beside the present one, which containers may still use. If the pool has no room for
   * that, it builds nothing: `replace` then exchanges the data with the snapshot.
   * @throws `no_space`; what `chooseSnapshot` throws; RollbackError if the data is lost
   */
  async prepare(ctx: Ctx, rollback: ReplicaRollback, progress: Progress): Promise<null> {
    await this.#prepare(ctx, await this.#reserved(ctx, rollback), rollback, progress);
    return null;
  }

  /** Returns how the volume gets its new data. */
  async #prepare(
    ctx: Ctx,
    volume: VolumeRecord,
    rollback: ReplicaRollback,
    progress: Progress,
  ): Promise<'copy' | 'exchange' | 'done'> {
    const { pools, snapshotSpace, targets } = this.#deps;
    if (await this.#hasSwitched(volume, rollback)) return 'done';
    const replica = replicaOf(volume);
    const { snapshots } = pools.of(replica.pool);
    const source = chooseSnapshot(await snapshots.list(replica), rollback);
    await this.#requireData(volume);
    await targets.startKeeper(ctx);
    this.#release(volume);
    const claimBytes = await snapshots.exchangeClaim(ctx, replica, source.name).catch(rethrow);
    let room: ReservedSpace | undefined;
    try {
      room = await snapshotSpace.reserve(ctx, { action: 'rollback', volume, source });
      await snapshots.prepareRollBack(ctx, replica, source.name, (doneBytes, totalBytes) => {
        room?.progress(doneBytes, totalBytes);
        progress(doneBytes, totalBytes);
      });
      this.#keep(ctx, volume, room, 'copy');
      return 'copy';
    } catch (reason) {
      room?.release();
      if (claimBytes === null || !hasCode(reason, 'no_space')) rethrow(reason);
    }
    if (claimBytes > 0) {
      const need = { action: 'rollback', volume, source: { allocatedBytes: claimBytes } } as const;
      this.#keep(ctx, volume, await snapshotSpace.reserve(ctx, need), 'exchange');
    }
    return 'exchange';
  }

  /**
   * Replaces the data of a volume that the operation holds exclusively.
   * @throws RollbackError `switched`: the call must be repeated. After other errors the data is as it was
   */
  async replace(ctx: Ctx, rollback: ReplicaRollback, progress: Progress): Promise<ReplicaResult> {
    const { pools, work } = this.#deps;
    const volume = await this.#reserved(ctx, rollback);
    if (!isHeldExclusively(volume)) throw new AppError('conflict', `volume ${volume.name} may be in use`);
    const { rollsBackInPlace } = poolOf(pools, volume).snapshots;
    // The pool may have room by now, or a restart has discarded the new data.
    const mayExchange = this.#claims.get(volume.id)?.purpose !== 'copy' && !rollsBackInPlace;
    const isExchange = mayExchange && (await this.#prepare(ctx, volume, rollback, progress)) === 'exchange';
    let result: ReplicaResult;
    try {
      result = await work.locks.run(ctx, volume.name, () =>
        this.#switch(ctx, volume, rollback, { isExchange, progress }),
      );
    } catch (cause) {
      if (!(await this.#hasSwitched(volume, rollback))) throw cause;
      throw new RollbackError(AppError.from(cause), 'switched');
    }
    this.#release(volume);
    const { snapshot, keepAs } = rollback;
    ctx.log.info({ volume: volume.name, snapshot, keptAs: keepAs }, 'rolled the volume back');
    this.#events.note({
      type: 'snapshot',
      action: 'rollback',
      actorId: `${volume.name}@${snapshot}`,
      attributes: { keptAs: keepAs, ...(result === 'exchanged' && { exchanged: 'true' }) },
    });
    await this.#snapshotChanges.note(ctx, volume);
    return result;
  }

  /**
   * Destroys the present data of a volume that the operation holds exclusively, so that `prepare` has its
   * space. Does nothing in a pool that forbids that.
   */
  async wipe(ctx: Ctx, rollback: ReplicaRollback): Promise<void> {
    const { pools, work } = this.#deps;
    const volume = await this.#reserved(ctx, rollback);
    if (!isHeldExclusively(volume)) throw new AppError('conflict', `volume ${volume.name} may be in use`);
    const { snapshots } = poolOf(pools, volume);
    if (snapshots.wipe === undefined) return;
    await work.locks.run(ctx, volume.name, async () => {
      const replica = replicaOf(volume);
      if (await this.#hasSwitched(volume, rollback)) return;
      chooseSnapshot(await snapshots.list(replica), rollback);
      await work.converge(withDeadline(ctx, TARGET_MS), volume.name, { detachNow: true });
      await snapshots.wipe?.(ctx, replica);
    });
  }

  /** Deletes what `prepare` has built, unless it has become the data of the volume. */
  async discard(ctx: Ctx, rollback: ReplicaRollback, _progress: Progress): Promise<null> {
    await this.#discard(await this.#reserved(ctx, rollback));
    return null;
  }

  /**
   * A rollback keeps the data that it replaces, so that data must exist, even if damaged. If it is missing,
   * the pool's error names the remedy.
   * @throws RollbackError `lost`
   */
  async #requireData(volume: VolumeRecord): Promise<void> {
    const replica = replicaOf(volume);
    const pool = this.#deps.pools.of(replica.pool);
    if ((await pool.sizeOf(replica)) !== null) return;
    await pool.verify(replica).catch((cause: unknown) => {
      const { code, message } = AppError.from(cause);
      throw new RollbackError(
        { code, message: `cannot roll back volume ${volume.name}: ${message}` },
        'lost',
      );
    });
  }

  async #discard(volume: VolumeRecord): Promise<void> {
    this.#release(volume);
    await poolOf(this.#deps.pools, volume).snapshots.discardRollBack(replicaOf(volume));
  }

  #keep({ log }: Ctx, volume: VolumeRecord, room: ReservedSpace, purpose: Claim['purpose']): void {
    const { name, reservation } = volume;
    const discardIfAbandoned = () => {
      if (this.#deps.records.readableVolume(name)?.reservation?.operation === reservation?.operation) return;
      this.#discard(volume).catch((err: unknown) => {
        log.warn({ volume: name, err }, 'cannot delete the data of an abandoned rollback');
      });
    };
    this.#release(volume);
    this.#claims.set(volume.id, {
      room,
      purpose,
      timer: setInterval(discardIfAbandoned, ABANDONED_MS).unref(),
    });
  }

  #release({ id }: VolumeRecord): void {
    const claim = this.#claims.get(id);
    this.#claims.delete(id);
    clearInterval(claim?.timer);
    claim?.room.release();
  }

  async #switch(
    ctx: Ctx,
    volume: VolumeRecord,
    rollback: ReplicaRollback,
    { isExchange, progress }: { readonly isExchange: boolean; readonly progress: Progress },
  ): Promise<ReplicaResult> {
    const { pools, records, targets, work } = this.#deps;
    const { operation, keepAs, project } = rollback;
    const replica = replicaOf(volume);
    const pool = pools.of(replica.pool);
    const snapshots = await pool.snapshots.list(replica);
    const earlier = snapshots.find((one) => one.operation === operation);
    const source = earlier?.exchangedWith ?? describeSource(chooseSnapshot(snapshots, rollback));
    // This makes the target close the backing file.
    await work.converge(withDeadline(ctx, TARGET_MS), volume.name, { detachNow: true });
    await targets.startKeeper(ctx);
    const kept = {
      name: keepAs,
      kind: 'rollback',
      createdAt: new Date().toISOString(),
      project,
      operation,
      fileSystemBytes: volume.formatted ? fileSystemBytesOf(volume) : 0,
      ...(isExchange && { exchangedWith: source }),
    } as const;
    const confirm = () => this.#reserved(ctx, rollback);
    const generation = await pool.snapshots.rollBack(ctx, replica, {
      name: source.name,
      kept,
      progress,
      confirm,
    });
    await failPoint('before rollback record');
    await records.change(ctx, volume, (now) => ({
      ...withActiveReplica(withReplacedData(now, source.fileSystemBytes), { generation }),
      populating: undefined,
    }));
    return isExchange || earlier?.exchangedWith !== undefined ? 'exchanged' : null;
  }

  async #hasSwitched(volume: VolumeRecord, { operation }: ReplicaRollback): Promise<boolean> {
    const snapshots = await poolOf(this.#deps.pools, volume).snapshots.list(replicaOf(volume));
    return snapshots.some((snapshot) => snapshot.operation === operation);
  }

  async #reserved(ctx: Ctx, { operation, volume: name }: ReplicaRollback): Promise<VolumeRecord> {
    const { node, records } = this.#deps;
    rejectIfDuplicateNode(this.#deps, name);
    const volume = await records.fetch(ctx, name);
    if (volume?.reservation?.operation === operation && isReachableFrom(volume, node)) return volume;
    throw new AppError('conflict', `the rollback no longer has volume ${name}: repeat the command`);
  }
}
