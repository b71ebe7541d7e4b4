/**
 * The contract for the snapshots of a pool. The pool is the only place that knows them: there is no record
 * for each in shared state. Each adapter passes test/contract/snapshots-contract.ts.
 *
 * INVARIANTS
 * - A snapshot is listed only when it is complete and on the disk. It never changes afterwards.
 * - Snapshots follow their replica: they stay while it is in the trash, and `Pool.delete` and `Pool.purge`
 *   delete them.
 * - A method that fails, or whose context is canceled, gives back the space that it has taken.
 * - A thick replica shares no blocks with its snapshots, clones or origin, except from `capture` to the end
 *   of `commit` or of a private copy.
 * - A copy stops with `no_space` before it takes the reserve of the pool.
 * - A copy may take any time while it makes progress. It ends with its context, or with `unavailable` if the
 *   disk stops answering.
 */
import { z } from 'zod';
import { SNAPSHOT_NAME } from '../../lib/snapshot-names.js';
import type { Ctx } from '../../context.js';
import { AppError } from '../../errors.js';
import type { Replica, ReplicaKey } from './replica.js';

/** Keeps points in time of the replicas of a pool. */
export interface Snapshots {
  /**
   * True if a rollback overwrites the live data. Then it can neither be built beforehand nor exchange the
   * data, and nothing claims the space that it takes.
   */
  readonly rollsBackInPlace: boolean;
  /**
   * Predicts what a snapshot of the replica costs now. Writes that are still in the cache of a mounted volume
   * do not count.
   * @throws what `Pool.verify` throws
   */
  estimate(ctx: Ctx, replica: Replica): Promise<SnapshotCost>;
  /**
   * Rearranges the blocks of the replica until `estimate` gives about `holdMs`, as far as the pool can
   * spare the space. Writers go on meanwhile, and no data changes. A capture, a rollback or the removal of
   * the replica interrupts it.
   * @throws `no_space` if others have taken that space meanwhile
   */
  defragment?(ctx: Ctx, replica: Replica, holdMs: number): Promise<'ended' | 'interrupted'>;
  /**
   * Does a part of the work of the next `capture` with this name while the replica still has writers.
   * `estimate` counts on that if it finds the data fragmented. `discard` deletes the result too.
   * @throws as `capture`
   */
  prepareCapture?(ctx: Ctx, replica: Replica, name: string): Promise<void>;
  /**
   * Takes the data as it is now. Nobody may write to the replica meanwhile, and this is the only step that
   * needs that. The capture stays invisible until `commit`, and replaces an earlier one of the same name. A
   * restart of the plugin discards it.
   * @throws what `Pool.verify` throws; `no_space`
   */
  capture(ctx: Ctx, replica: Replica, name: string, progress: Progress): Promise<void>;
  /**
   * Waits until the capture with the name of the label is on the disk, and makes it the newest snapshot. If
   * the operation of the label has done that before, it returns that snapshot.
   * @throws `conflict` if the snapshot of another operation has the name; `not_found` if there is no capture:
   * capture again; `no_space`
   */
  commit(ctx: Ctx, replica: Replica, label: SnapshotLabel): Promise<Snapshot>;
  /**
   * Hands the capture with this name over to the caller, in place of `commit`. It never becomes a snapshot,
   * and a restart of the plugin deletes it.
   * @throws `not_found` if there is no capture: capture again; `no_space`
   */
  keepPrivate(ctx: Ctx, replica: Replica, name: string): Promise<PrivateCopy>;
  /** Deletes the capture with this name, if there is one. Never deletes a snapshot. */
  discard(replica: ReplicaKey, name: string): Promise<void>;
  /**
   * Lists the snapshots of a replica, the oldest first, also while it is in the trash.
   * @param only the name of the one to list, if it exists. That can save the reading of all others
   * @throws `unavailable` if the pool cannot be read or lacks its disk
   */
  list(replica: ReplicaKey, only?: string): Promise<Snapshot[]>;
  /**
   * Calls `use` with the data of a snapshot, named as in `PrivateCopy`. It must not write to a path.
   * @throws `not_found` if the snapshot is missing
   */
  read<Result>(
    ctx: Ctx,
    replica: ReplicaKey,
    name: string,
    use: (file: string) => Promise<Result>,
  ): Promise<Result>;
  /** Deletes a snapshot. A missing one counts as deleted. The pool may get the space back later. */
  delete(ctx: Ctx, replica: ReplicaKey, name: string): Promise<void>;
  /**
   * Returns what must be claimed (claims.ts) before `rollBack` exchanges the data with this snapshot instead
   * of copying it (`exchangedWith`): the bytes that the replica would then share, or 0 if that is no more
   * than now. Null if it cannot exchange them, as always in Ceph.
   * @throws in other pools, `not_found` if the snapshot is missing; `conflict` if it is damaged. In a full
   * Ceph, `no_space`
   */
  exchangeClaim(ctx: Ctx, replica: Replica, name: string): Promise<number | null>;
  /**
   * Builds the new data for `rollBack` beforehand, while the replica may still have a writer, so that the
   * rollback itself is quick and needs no more space. Changes nothing that is visible. A restart of the
   * plugin discards the result, and so does the next call.
   * @throws `not_found` if the snapshot is missing; `no_space`
   */
  prepareRollBack(ctx: Ctx, replica: Replica, name: string, progress: Progress): Promise<void>;
  /**
   * Destroys the present data, to make room for a rollback that need not keep it. Its snapshots stay.
   * A shared pool must lack this: a host that is suspended before the call could destroy what others have
   * written by the time it wakes.
   * @throws `in_use` while a device or a target has the data open
   */
  wipe?(ctx: Ctx, replica: Replica): Promise<void>;
  /**
   * Puts a copy of the data in its place, for a device that keeps the lock of its file although it can no
   * longer write. Only a pool of files needs that.
   * @param abandonDevice runs when the copy is complete
   * @throws `no_space`
   */
  renewFile?(ctx: Ctx, replica: Replica, abandonDevice: () => Promise<void>): Promise<void>;
  /** Deletes what `prepareRollBack` has built, if it is still there. */
  discardRollBack(replica: ReplicaKey): Promise<void>;
  /**
   * Replaces the data with that of a snapshot, and keeps the replaced data as the newest snapshot. Both
   * happen in one atomic step. The data keeps its present size. If the operation of `kept` has done that
   * before, it changes no data.
   * @returns the generation that the data has now
   * @throws `in_use` while a device or a target has the data open (see `Targets.release`); `not_found` if the
   * snapshot is missing; `conflict` if the snapshot of another operation has the name of `kept`; `no_space`
   */
  rollBack(ctx: Ctx, replica: Replica, rollback: ReplicaRollback): Promise<number>;
  /**
   * Creates the data of a new replica from a snapshot in the same pool, in one atomic step. The data is
   * independent of its origin. Does nothing if the replica has data already, even if the origin is gone.
   * @throws `not_found` if the snapshot is missing; `invalid_argument` if it is larger than the replica, or
   * in another pool; `no_space`
   */
  clone(ctx: Ctx, replica: Replica, source: CloneSource): Promise<void>;
}

/** A point-in-time copy of a replica, which its owner may change. Disposing of it deletes it. */
export interface PrivateCopy extends AsyncDisposable {
  /**
   * A path on the host, or a `loopFile`. Whoever has the file open can still read it after the volume was
   * deleted.
   */
  readonly file: string;
}

/** Names a private copy that is a loop device with this name, as plugin/roles/read.c expects it. */
export function loopFile(number: number, name: string): string {
  return `loop:${String(number)}:${name}`;
}

/** Why a snapshot was taken. */
export const SNAPSHOT_KINDS = ['manual', 'schedule', 'rollback', 'project', 'clone'] as const;

export type SnapshotKind = (typeof SNAPSHOT_KINDS)[number];

/** The part of a snapshot's description that the caller provides. */
export interface SnapshotLabel {
  readonly name: string;
  readonly kind: SnapshotKind;
  /** RFC 3339. Only for users and schedules: `sequence` gives the order. */
  readonly createdAt: string;
  /** The Compose project whose snapshot this is a part of. */
  readonly project?: string | undefined;
  /** The periods of a schedule for which it counts, for example `hourly`. */
  readonly periods?: readonly string[] | undefined;
  /** The ID of the operation that takes it. A repeated step recognizes its own snapshot by this. */
  readonly operation: string;
  /** The size of the file system in the data, as the record of the volume had it. */
  readonly fileSystemBytes?: number | undefined;
  /**
   * Set if a rollback had no room for a copy, and has kept this data by an exchange. The snapshot named here
   * became the live data, and no longer exists.
   */
  readonly exchangedWith?: ExchangedSnapshot | undefined;
  /** The size of the files in the data. Missing if it is unknown. */
  readonly dataBytes?: number | undefined;
}

/**
 * Describes a snapshot that has become the live data. A rollback needs this when it is repeated after a
 * crash.
 */
export interface ExchangedSnapshot {
  readonly name: string;
  readonly fileSystemBytes: number;
}

/** A point in time of a replica. */
export interface Snapshot extends SnapshotLabel {
  /**
   * Higher than that of each snapshot that the replica had when this one was taken, whatever the clock says.
   */
  readonly sequence: number;
  /** The size that the replica had. */
  readonly sizeBytes: number;
  /** Bytes that its data occupies on the disk, including those that it shares. */
  readonly allocatedBytes: number;
  /** True if it shares no blocks, so that it takes all of `allocatedBytes` from the pool. */
  readonly isCopy: boolean;
}

const bytes = z.int().nonnegative();

export const snapshotLabelShape = z.object({
  name: z.string().regex(SNAPSHOT_NAME),
  kind: z.enum(SNAPSHOT_KINDS),
  createdAt: z.string(),
  project: z.string().optional(),
  periods: z.array(z.string()).readonly().optional(),
  operation: z.string(),
  fileSystemBytes: z.number().optional(),
  exchangedWith: z.object({ name: z.string(), fileSystemBytes: z.number() }).optional(),
  dataBytes: z.number().optional(),
  // A parser drops the fields that its shape lacks, so none may be missing here.
} satisfies Record<keyof SnapshotLabel, z.ZodType>);

export const snapshotShape = snapshotLabelShape.extend({
  sequence: z.number(),
  sizeBytes: bytes,
  allocatedBytes: bytes,
  isCopy: z.boolean(),
} satisfies Record<Exclude<keyof Snapshot, keyof SnapshotLabel>, z.ZodType>);

/**
 * Estimates the size of the files in a snapshot. Both figures can be too high: deleted files can stay
 * allocated, and XFS counts its reserves as files.
 */
export function dataBytesOf({ allocatedBytes, dataBytes = Infinity }: Snapshot): number {
  return Math.min(allocatedBytes, dataBytes);
}

/** What a snapshot would cost. */
export interface SnapshotCost {
  /** True if it would share its blocks with the replica. */
  readonly isInstant: boolean;
  /** Bytes that it would copy, and take from the pool. 0 if it is instant. */
  readonly copyBytes: number;
  /** How long the capture would probably take. For a copy, that is at the best speed of the pool. */
  readonly holdMs: number;
  /** For a copy: how long it takes at the usual speed of the pool. */
  readonly usualHoldMs?: number | undefined;
  /** True if most of `holdMs` is due to the fragments of the data. */
  readonly isFragmented?: boolean | undefined;
}

/**
 * Gets reports while data is copied. The last one has `doneBytes === totalBytes`. A capture that shares
 * blocks for long reports them with a total of 0.
 */
export type Progress = (doneBytes: number, totalBytes: number) => void;

export interface ReplicaRollback {
  /** The snapshot whose data the replica gets. */
  readonly name: string;
  /**
   * The label for the data that is replaced. With `exchangedWith`, the snapshot itself becomes the data, in
   * the same atomic step.
   */
  readonly kept: SnapshotLabel;
  /**
   * Rejects unless the operation still holds the volume. In a shared pool, other hosts may have continued
   * while this one was suspended.
   */
  readonly confirm?: (() => Promise<unknown>) | undefined;
  readonly progress: Progress;
}

/** Where the data of a clone comes from. */
export interface CloneSource {
  readonly origin: ReplicaKey;
  /** The snapshot of `origin`. */
  readonly name: string;
  readonly progress: Progress;
  /** Can refuse the data before the replica gets it. `head` is what `Pool.readHead` would return. */
  readonly check?: ((head: Buffer) => Promise<void>) | undefined;
}

export function missingSnapshot(name: string): AppError {
  const text = `the volume has no snapshot ${name}: "docker openebs snapshot ls" lists its snapshots`;
  return new AppError('not_found', text);
}

export function takenName(name: string): AppError {
  const text = `the volume already has a snapshot ${name}: choose another name, or remove that snapshot`;
  return new AppError('conflict', text);
}

export function missingCapture(name: string): AppError {
  return new AppError('not_found', `snapshot ${name} was interrupted before it was complete: take it again`);
}

/** Applies the parameter `only` of `Snapshots.list`. */
export function onlyNamed<Named extends { readonly name: string }>(all: Named[], only?: string): Named[] {
  return only === undefined ? all : all.filter(({ name }) => name === only);
}
