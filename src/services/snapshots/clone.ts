/**
 * The operation that gives a clone its data. It runs on the host that stores the origin;
 * volumes/requests/cloning.ts begins it.
 *
 * INVARIANTS
 * - It reserves no volume. If the origin is removed, the clone gets all of its data or none. If the clone is
 *   removed, the copy stops.
 * - It never replaces data of the clone: after a restore of older records, containers may have written to it.
 * - A clone whose copy has failed stays, and says why. Without it, Docker would give its containers a new,
 *   empty volume.
 */
import { z } from 'zod';
import { poolPattern } from '../../config/values.js';
import type { Ctx } from '../../context.js';
import { rejectExcessiveGrowth } from '../../dataplane/file-systems/growth-limits.js';
import type { Snapshot } from '../../dataplane/pools/snapshots.js';
import type { ReplicaKey } from '../../dataplane/pools/pool.js';
import { VOLUME_ID } from '../../dataplane/volume-id.js';
import { AppError } from '../../errors.js';
import { formatDuration } from '../../lib/duration.js';
import type { OperationKind, RunningOperation } from '../../operations/operation.js';
import type { VolumeRecord } from '../../cluster/state/records.js';
import { mustFileSystemGrow, withGrownReplica, withReplacedData } from '../../volumes/records/growth.js';
import type { VolumeKey } from '../../volumes/records/known-volumes.js';
import { activeReplica, poolOf, replicaOf } from '../../volumes/records/volume.js';
import { CLONE_OPERATION, splitOrigin } from '../../volumes/requests/cloning.js';
import { rejectIfTooManyVolumes } from '../../volumes/storing/storing.js';
import { checkScheduleOfNewVolume } from './schedule-limits.js';
import type { SnapshotService } from './snapshot-service.js';
import { missingSnapshotError } from '../../volumes/volume-errors.js';
import type { Core } from '../core.js';

/** Set for a clone of a volume as it is now. */
const checkpointShape = z.object({
  /** Where its temporary snapshot is. The record of the clone may be gone when that has to be deleted. */
  origin: z.object({ pool: z.string().regex(poolPattern), volumeId: z.string().regex(VOLUME_ID) }).optional(),
  /** Set before the first data is written. */
  pool: z.string().regex(poolPattern).optional(),
});

type Checkpoint = z.infer<typeof checkpointShape>;
type Clone = RunningOperation<VolumeKey, Checkpoint>;

/** `docker volume create` cannot ask the user, as `snapshot create` does. */
const MAX_HOLD_MS = 5000;
const WATCH_MS = 250;

/** Returns the kind of operation that copies the data of a clone. */
export function cloneKind(core: Core, snapshots: SnapshotService): OperationKind<VolumeKey, Checkpoint> {
  const step = (work: CloneStep) => (ctx: Ctx, clone: Clone) => whileWanted(ctx, core, clone, work);
  return {
    name: CLONE_OPERATION,
    isForAnyHost: true,
    parameters: z.object({ name: z.string(), id: z.string().regex(VOLUME_ID) }),
    checkpoint: checkpointShape,
    steps: [
      { name: 'taking a snapshot', run: step(snapshotStep(snapshots)) },
      { name: 'copying the data', run: step(copy) },
      { name: 'finishing', isPointOfNoReturn: true, run: (ctx, clone) => finish(ctx, core, clone) },
    ],
    undo: (ctx, clone) => undo(ctx, core, clone),
  };
}

/** The record of a clone that has no data yet, and the location of its origin. */
interface PendingClone {
  readonly volume: VolumeRecord;
  readonly origin: ReplicaKey;
}

type CloneStep = (ctx: Ctx, core: Core, clone: Clone, pending: PendingClone) => Promise<void>;

/** Runs a step unless the clone has data already, and ends it when somebody removes the clone. */
async function whileWanted(ctx: Ctx, core: Core, clone: Clone, work: CloneStep): Promise<void> {
  const { pools, records } = core;
  const { name, id } = clone.parameters;
  const isWanted = (volume: VolumeRecord | null) => volume?.id === id && volume.status !== 'removing';
  const removedError = () => new AppError('conflict', `volume ${name} was removed meanwhile`);
  const volume = await records.fetch(ctx, name);
  if (volume === null || !isWanted(volume)) throw removedError();
  if (volume.cloning === undefined || (await poolOf(pools, volume).sizeOf(replicaOf(volume))) !== null)
    return;
  const origin = { pool: activeReplica(volume).pool, volumeId: volume.cloning.originId };
  const removal = new AbortController();
  const timer = setInterval(() => {
    if (!isWanted(records.readableVolume(name))) removal.abort();
  }, WATCH_MS);
  try {
    await work({ ...ctx, signal: AbortSignal.any([ctx.signal, removal.signal]) }, core, clone, {
      volume,
      origin,
    });
  } catch (reason) {
    throw removal.signal.aborted ? removedError() : reason;
  } finally {
    clearInterval(timer);
  }
}

function temporaryName({ parameters }: Clone): string {
  return `clone-${parameters.id}`;
}

function snapshotStep(snapshots: SnapshotService): CloneStep {
  return async (ctx, core, clone, { volume, origin }) => {
    const { pools, records } = core;
    const { volume: originName, snapshot } = splitOrigin(volume.from);
    rejectIfTooManyVolumes(core, volume);
    if (snapshot !== undefined) return;
    await clone.children.begin(ctx, 'snapshot', async (parent) => {
      const name = temporaryName(clone);
      // The snapshot may exist without its child operation, after a restore of older records.
      if ((await pools.of(origin.pool).snapshots.list(origin, name)).length > 0) return null;
      if ((await records.fetch(ctx, originName))?.id !== origin.volumeId) throw originGoneError(volume);
      await rejectLongHold(ctx, snapshots, originName);
      await clone.saveCheckpoint(ctx, { origin });
      return snapshots.begin(ctx, {
        volumes: [originName],
        subject: originName,
        name,
        kind: 'clone',
        maxHoldMs: MAX_HOLD_MS,
        parent,
      });
    });
    await clone.children.awaitSuccess(ctx, ['snapshot']);
  };
}

async function rejectLongHold(ctx: Ctx, snapshots: SnapshotService, origin: string): Promise<void> {
  const { holdMs } = await snapshots.estimate(ctx, [origin]);
  if (holdMs <= MAX_HOLD_MS) return;
  throw new AppError(
    'conflict',
    `the containers of volume ${origin} could not write for about ${formatDuration(Math.ceil(holdMs / 1000) * 1000)}. Stop them, or run ` +
      `"docker openebs snapshot create ${origin} NAME" and use from=${origin}@NAME`,
  );
}

function originGoneError({ from }: VolumeRecord): AppError {
  return new AppError('not_found', `volume ${splitOrigin(from).volume} was removed meanwhile`);
}

const copy: CloneStep = async (ctx, core, clone, pending) => {
  const { grower, pools, records, snapshotSpace, targets } = core;
  const source = await findSource(core, clone, pending);
  await checkScheduleOfNewVolume(pools.of(pending.origin.pool), pending.volume, source.allocatedBytes);
  const adapt = (now: VolumeRecord) =>
    // The origin may have grown since the create.
    withReplacedData(withGrownReplica(now, source.sizeBytes, 1), source.fileSystemBytes ?? source.sizeBytes);
  await records.change(ctx, pending.volume, adapt);
  const volume = adapt(pending.volume);
  const replica = replicaOf(volume);
  await clone.saveCheckpoint(ctx, { pool: replica.pool });
  await targets.startKeeper(ctx);
  const checkGrowth = async (head: Buffer) => {
    rejectExcessiveGrowth(head, replica.sizeBytes, await grower.canGrow(volume.fs));
  };
  using room = await snapshotSpace.reserve(ctx, { action: 'clone', volume, source });
  await pools.of(replica.pool).snapshots.clone(ctx, replica, {
    origin: pending.origin,
    name: source.name,
    progress(doneBytes, totalBytes) {
      room.progress(doneBytes, totalBytes);
      clone.reportProgress(doneBytes, totalBytes);
    },
    check: volume.formatted && mustFileSystemGrow(volume) ? checkGrowth : undefined,
  });
};

async function findSource(
  { pools, records }: Core,
  clone: Clone,
  { volume, origin }: PendingClone,
): Promise<Snapshot> {
  const { volume: originName, snapshot: name = temporaryName(clone) } = splitOrigin(volume.from);
  const [source] = await pools.of(origin.pool).snapshots.list(origin, name);
  if (source !== undefined) return source;
  const isGone = records.volume(originName)?.id !== origin.volumeId;
  throw isGone ? originGoneError(volume) : missingSnapshotError(originName, name);
}

/** Convergence does the rest, as for any new volume, and retries it if it fails now. */
async function finish(ctx: Ctx, core: Core, clone: Clone): Promise<void> {
  const { events, records, work } = core;
  const { name, id } = clone.parameters;
  await deleteTemporarySnapshot(ctx, core, clone);
  const volume = await records.fetch(ctx, name);
  if (volume?.id !== id || volume.status === 'removing')
    throw new AppError('conflict', `volume ${name} was removed meanwhile`);
  await records.change(ctx, volume, (now) => ({ ...now, cloning: undefined, failure: undefined }));
  events.note({ type: 'snapshot', action: 'clone', actorId: volume.from, attributes: { clone: name } });
  await work.lockAndConverge(ctx, name).catch((err: unknown) => {
    ctx.log.info({ volume: name, err }, 'cannot finish the clone yet: retrying');
  });
}

async function undo(ctx: Ctx, core: Core, clone: Clone): Promise<void> {
  const { records } = core;
  const { name, id } = clone.parameters;
  try {
    await deleteTemporarySnapshot(ctx, core, clone);
  } finally {
    const volume = await records.fetch(ctx, name);
    if (volume?.id !== id || volume.status === 'removing') await deleteLateData(ctx, core, clone);
    else {
      const failure = `cannot copy ${volume.from}: ${clone.failure ?? 'the copy was canceled'}`;
      await records.change(ctx, volume, (now) => (now.cloning ? { ...now, failure } : now));
    }
  }
}

/** Deletes data that the copy finished just after the clone's removal had checked for data. */
async function deleteLateData(ctx: Ctx, { pools, records }: Core, clone: Clone): Promise<void> {
  const { name, id } = clone.parameters;
  const { pool } = clone.checkpoint();
  // Leaves a clone alone that was ever ready: it may be in the trash, or restored under another name.
  const removing = records.volume(name);
  const isOver = removing?.id === id ? removing.cloning !== undefined : await records.isGone(ctx, id);
  if (pool !== undefined && isOver && (await records.trash.fetch(ctx, id)) === null)
    await pools.of(pool).delete({ pool, volumeId: id });
}

async function deleteTemporarySnapshot(ctx: Ctx, core: Core, clone: Clone): Promise<void> {
  const { pools, records, snapshotSpace, snapshotChanges } = core;
  const { origin } = clone.checkpoint();
  if (origin === undefined) return;
  await pools.of(origin.pool).snapshots.delete(ctx, origin, temporaryName(clone));
  snapshotSpace.released(origin.pool);
  const volume = records.volumesById().get(origin.volumeId);
  if (volume !== undefined) await snapshotChanges.note(ctx, volume);
}
