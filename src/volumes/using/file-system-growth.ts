/** Grows the device and the file system of a volume on the host that uses it, after its replica has grown. */
import { type Ctx, withDeadline } from '../../context.js';
import { FailedGrowthError } from '../../dataplane/file-systems/ext4.js';
import { isNearlyFull } from '../../dataplane/pools/pool-space.js';
import { AppError, hasCode } from '../../errors.js';
import { failPoint } from '../../lib/fail-points.js';
import type { VolumeRecord } from '../../cluster/state/records.js';
import type { ConvergeSituation } from '../converge/situation.js';
import { deviceSpec, requirePlanned } from '../converge/wanted.js';
import type { VolumeDeps } from '../deps.js';
import { withGrownFileSystem } from '../records/growth.js';
import { activeReplica, isReachableFrom, poolOf } from '../records/volume.js';
import { queryPoolSpace } from '../space/pool-query.js';

/** A mount needs no etcd, so it waits only this long for the record of a growth. */
const RECORD_MS = 3000;

/**
 * Grows a mounted volume. If this host cannot do that with an ext4, records that it grows at its next mount.
 */
export async function growMounted(ctx: Ctx, deps: VolumeDeps, situation: ConvergeSituation): Promise<void> {
  const { access, balloons, records } = deps;
  const { volume } = situation.wanted;
  try {
    await rejectFullPool(ctx, deps, volume);
    await access.grow(ctx, deviceSpec(situation.wanted));
    await failPoint('before file system growth');
    if (!(await tryToGrow(ctx, deps, volume, requirePlanned(situation.device, 'device')))) {
      await records.change(ctx, volume, (now) => ({
        ...now,
        growsAtNextMount: true,
        growthFailure: now.offlineGrowthFailed === true ? now.growthFailure : undefined,
      }));
      return;
    }
  } catch (reason) {
    await recordFailure(ctx, deps, volume, reason);
    throw reason;
  }
  try {
    await recordGrowth(ctx, deps, volume);
  } finally {
    // The pool may not have the space that the file system offers now.
    await balloons.mounted(ctx, withGrownFileSystem(volume, activeReplica(volume).sizeBytes));
  }
}

/** Returns false for an ext4 that must be unmounted to grow. */
async function tryToGrow(
  ctx: Ctx,
  { fileSystems, grower }: VolumeDeps,
  volume: VolumeRecord,
  device: string,
): Promise<boolean> {
  const isExt4 = volume.fs === 'ext4';
  if (isExt4 && (await fileSystems.sizeOfExt4(ctx, device)) >= activeReplica(volume).sizeBytes) return true;
  if (!(await grower.canGrow(volume.fs))) return false;
  try {
    await grower.grow(ctx, volume);
    return true;
  } catch (err) {
    if (!isExt4 || !hasCode(err, 'internal')) throw err;
    ctx.log.warn({ volume: volume.name, err }, 'the file system of the volume grows at its next mount');
    return false;
  }
}

/**
 * Grows an ext4 just before its mount, unless that is possible afterwards, which is faster and safer. If it
 * cannot grow, the volume works with its former size.
 * @throws `FailedGrowthError`: whatever has made resize2fs fail could also make an immediate repair fail
 */
export async function growBeforeMount(
  ctx: Ctx,
  deps: VolumeDeps,
  situation: ConvergeSituation,
): Promise<void> {
  const { access, fileSystems, grower } = deps;
  const { volume } = situation.wanted;
  if (volume.offlineGrowthFailed === true) return;
  if (volume.growsAtNextMount !== true && (await grower.canGrow(volume.fs))) return;
  try {
    await rejectFullPool(ctx, deps, volume);
    await access.grow(ctx, deviceSpec(situation.wanted));
    const device = requirePlanned(situation.device, 'device');
    await fileSystems.growUnmountedExt4(ctx, device, activeReplica(volume).sizeBytes, {
      beforeRepair: () => requirePoolForRepair(ctx, deps, volume),
      onFailure: (reason) => giveUpOfflineGrowth(deps, volume, reason),
    });
    await recordGrowth(ctx, deps, volume);
  } catch (err) {
    if (err instanceof FailedGrowthError) throw err;
    ctx.log.warn(
      { volume: volume.name, err },
      'cannot extend the file system of the volume before its mount',
    );
    await recordFailure(withDeadline(ctx, RECORD_MS), deps, volume, err).catch(() => undefined);
  }
}

/**
 * Keeps later mounts from repeating a growth that would fail again. It has its own time limit, because the
 * mount's deadline may have passed.
 */
async function giveUpOfflineGrowth(
  { background, records }: VolumeDeps,
  volume: VolumeRecord,
  reason: unknown,
): Promise<void> {
  const retry = hasCode(reason, 'invalid_argument')
    ? ''
    : '. To try again, repeat "docker openebs volume resize"';
  const growthFailure = `its file system keeps its size: ${AppError.from(reason).message}${retry}`;
  const giveUp = (now: VolumeRecord) => ({ ...now, growthFailure, offlineGrowthFailed: true });
  await records.change(withDeadline(background, RECORD_MS), volume, giveUp).catch((err: unknown) => {
    background.log.warn({ volume: volume.name, err }, 'cannot record that the growth has failed');
  });
}

/**
 * Checks the pool before `e2fsck -y`, which may discard what it cannot read or write.
 * @throws if the pool is full or has failed
 */
export async function requirePoolForRepair(ctx: Ctx, deps: VolumeDeps, volume: VolumeRecord): Promise<void> {
  if (isReachableFrom(volume, deps.node)) await poolOf(deps.pools, volume).requireSpace();
  await rejectFullPool(ctx, deps, volume);
}

/**
 * Checks that the pool has space: a file system that cannot write its new metadata while it grows is damaged.
 * @throws `no_space`; `unavailable` if the space is unknown
 */
async function rejectFullPool(ctx: Ctx, deps: VolumeDeps, volume: VolumeRecord): Promise<void> {
  const { pool } = activeReplica(volume);
  const space = await queryPoolSpace(ctx, deps, volume);
  if (isNearlyFull(space))
    throw new AppError('no_space', `pool ${pool} is full: free some space on its disk`);
}

async function recordGrowth(ctx: Ctx, { records }: VolumeDeps, volume: VolumeRecord): Promise<void> {
  const { sizeBytes } = activeReplica(volume);
  await failPoint('before grown file system record');
  await records.change(withDeadline(ctx, RECORD_MS), volume, (now) => withGrownFileSystem(now, sizeBytes));
  ctx.log.info({ volume: volume.name, sizeBytes }, 'extended the file system of the volume');
}

/**
 * Records why a growth has failed, except for temporary failures. Writes each text only once, because each
 * write causes another attempt.
 */
async function recordFailure(
  ctx: Ctx,
  { records }: VolumeDeps,
  volume: VolumeRecord,
  reason: unknown,
): Promise<void> {
  const growthFailure = `its file system cannot grow yet: ${AppError.from(reason).message}`;
  if (!hasCode(reason, 'no_space', 'internal') || growthFailure === volume.growthFailure) return;
  // Keeps the reason for which a growth was given up, because it contains the remedy.
  if (records.volume(volume.name)?.offlineGrowthFailed === true) return;
  await records.change(ctx, volume, (now) => ({ ...now, growthFailure }));
}
