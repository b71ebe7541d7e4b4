/** Finds out what is wrong with the data of a volume that this host stores. */
import type { Ctx } from '../../context.js';
import { LostDataError } from '../../dataplane/pools/pool.js';
import { AppError, hasCode } from '../../errors.js';
import type { VolumeRecord } from '../../cluster/state/records.js';
import type { VolumeDeps } from '../deps.js';
import { isInCutover } from '../records/moving.js';
import {
  hasTarget,
  isControlledBy,
  isReachableFrom,
  isRestoring,
  isShared,
  isStoredOn,
  poolOf,
  replicaOf,
} from '../records/volume.js';

/** What is wrong with a volume on this host. */
export interface DataProblem {
  readonly text: string;
  /** Its data is missing, so users may forget the volume. */
  readonly isLost?: boolean;
  /** Containers on this host still use a dead device of the volume. */
  readonly hasDeadDevice?: boolean;
}

/**
 * Checks that a volume can be removed. Removing the record while the pool's disk is not mounted would leave
 * data without a record.
 * @throws `unavailable` if the pool holds no data
 */
export async function checkRemovable(ctx: Ctx, deps: VolumeDeps, volume: VolumeRecord): Promise<void> {
  if (volume.status !== 'ready') return;
  if (isReachableFrom(volume, deps.node)) return poolOf(deps.pools, volume).requireData();
  const reported = await deps.records.reportedProblem(ctx, volume);
  if (reported?.isLost === true)
    throw new AppError('unavailable', `host ${reported.node} reports: ${reported.problem}`);
}

/**
 * Reports problems before containers notice them: a volume in a full pool works until it needs a new block,
 * and a volume whose file was deleted works until its target stops. Null: no problem.
 */
export async function findDataProblem(
  ctx: Ctx,
  deps: VolumeDeps,
  volume: VolumeRecord,
): Promise<DataProblem | null> {
  if (!isControlledBy(volume, deps.node)) return null;
  const replica = replicaOf(volume);
  const openFile = await findOpenFile(ctx, deps, volume);
  const replaced = await findReplacedFile(deps, volume, openFile);
  if (replaced !== null) {
    // A full or read-only pool cannot store the marker. The user must get the warning anyway.
    if (openFile !== undefined)
      await deps.fileGuard.markOutdated(replica, openFile).catch((err: unknown) => {
        ctx.log.warn({ volume: volume.name, err }, 'cannot mark the backing file of the volume as outdated');
      });
    return { text: replaced };
  }
  try {
    const pool = deps.pools.of(replica.pool);
    await (volume.status === 'ready' ? pool.maintain(ctx, replica) : pool.requireSpace());
    return null;
  } catch (reason) {
    const text = `${AppError.from(reason).message}. Until this is fixed, writes to this volume may fail`;
    return { text, isLost: reason instanceof LostDataError };
  }
}

/**
 * Identifies the file that containers use on this host. Empty if those of another host use a deleted file.
 * Undefined: none, or unknown.
 */
async function findOpenFile(
  ctx: Ctx,
  { access, targets }: VolumeDeps,
  volume: VolumeRecord,
): Promise<string | undefined> {
  if (!hasTarget(volume)) return undefined;
  const { file } = await access.observe(ctx, volume.id);
  if (file !== undefined) return file;
  const { status } = await targets.observe(ctx, replicaOf(volume));
  return typeof status?.admitted === 'string' && status.file === '' ? '' : undefined;
}

/**
 * Returns the message of `rejectReplacedFile`, or null if there is no problem or the file cannot be checked
 * now. It is cheap.
 */
export async function findReplacedFile(
  deps: VolumeDeps,
  volume: VolumeRecord,
  openFile?: string,
): Promise<string | null> {
  return rejectReplacedFile(deps, volume, openFile).then(
    () => null,
    (reason: unknown) => (hasCode(reason, 'conflict') ? AppError.from(reason).message : null),
  );
}

/**
 * Checks that the backing file is still the one that containers have used.
 * @param openFile identifies the file that containers use, if known
 * @throws `conflict` if somebody replaced the volume's file on this host while containers used it
 */
export async function rejectReplacedFile(
  deps: VolumeDeps,
  volume: VolumeRecord,
  openFile?: string,
): Promise<void> {
  if (volume.status === 'ready' && isStoredOn(volume, deps.node))
    await deps.fileGuard.rejectReplaced(replicaOf(volume), openFile);
}

/** Replaces the error of another program if it failed because the volume's data is missing. */
export async function explainMissingData(
  deps: VolumeDeps,
  volume: VolumeRecord | null,
  failure: AppError,
): Promise<AppError> {
  if (volume?.status !== 'ready' || isRestoring(volume) || !isReachableFrom(volume, deps.node))
    return failure;
  // The data of a move is not in its place until it is accepted, and the failure says why it is not.
  if (isInCutover(volume)) return failure;
  // A shared pool may not answer, and each new device has had this check.
  if (isShared(volume)) return failure;
  try {
    await poolOf(deps.pools, volume).verify(replicaOf(volume));
    return failure;
  } catch (reason) {
    return AppError.from(reason);
  }
}

/**
 * Adds the pool's problem to a failed mkfs or mount: in a full pool these programs report only an I/O error.
 */
export async function rethrowWithPoolProblem(
  deps: VolumeDeps,
  volume: VolumeRecord,
  reason: unknown,
): Promise<never> {
  const { name } = volume;
  if (!hasCode(reason, 'internal') || !isReachableFrom(volume, deps.node)) throw reason;
  await poolOf(deps.pools, volume)
    .requireSpace()
    .catch((problem: unknown) => {
      const { code, message } = AppError.from(problem);
      const text = `cannot create or mount the file system of volume ${name}: ${message} (${AppError.from(reason).message})`;
      throw new AppError(code, text, { cause: reason });
    });
  throw reason;
}
