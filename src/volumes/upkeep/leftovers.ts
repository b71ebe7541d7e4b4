/**
 * Removes the leftovers of volumes that other hosts removed while this host was unavailable: devices, mounts
 * and mount counts. Also removes the mountpoints of all removed volumes. Data without a record is only
 * reported, never removed (orphaned-items.ts).
 *
 * If another node took the volume over before the removal, there is an eviction record, and the target is
 * gone. Containers that use the device here hang, and the engine cannot kill them, so the device is removed
 * by force. Without an eviction record the target may still serve, e.g. after etcd was restored from an older
 * state backup. Then devices in use are kept.
 */
import { type Ctx, withDeadline } from '../../context.js';
import { VOLUME_ID } from '../../dataplane/volume-id.js';
import { AppError } from '../../errors.js';
import { removeLeftoverMountpoints } from '../../dataplane/mounts/mountpoints.js';
import type { Device } from '../../dataplane/access/access.js';
import { forEachConcurrently } from '../../lib/concurrently.js';
import type { ConnectedDeps } from '../connected-deps.js';
import { detachByForce } from '../using/fencing.js';

const AT_ONCE = 4;
const TIMEOUT_MS = 25_000;

/**
 * Removes all leftovers that it safely can. Never throws: the next regular check retries what fails now.
 * @param devices IDs of the volumes that have a device on this host
 */
export async function removeLeftovers(
  ctx: Ctx,
  deps: ConnectedDeps,
  devices: ReadonlySet<string>,
): Promise<void> {
  const { access, counts, node, paths, records, targets } = deps;
  if (!records.complete) return;
  await retryLater(ctx, 'look for leftovers of removed volumes', async () => {
    const evicted = await records.evictedFrom(ctx, node);
    for (const [id, { epoch, volume, incompleteIn, isLost }] of evicted) {
      if (isLost === true) await targets.remove(withDeadline(ctx, TIMEOUT_MS), id);
      if (
        incompleteIn !== undefined &&
        !(await deleteAbandoned(ctx, deps, { id, name: volume, pool: incompleteIn }))
      )
        continue;
      if (!devices.has(id) || isLater(await access.observe(ctx, id), epoch))
        await records.forgetEviction(ctx, node, id);
    }
    await deps.adoption.untilSearched(ctx);
    const isOrphaned = (id: string) => VOLUME_ID.test(id) && !records.hasRecordOf(id);
    const orphaned = [...new Set([...devices, ...counts.volumes()])].filter(isOrphaned);
    await forEachConcurrently(orphaned, AT_ONCE, async (id) => {
      await retryLater(ctx, `remove the leftovers of ${id}, which another host removed`, (limited) =>
        removeLeftoversOf(limited, deps, id, evicted.get(id)?.epoch),
      );
    });
    // The mountpoints of volumes with a record stay, because a mount may just have created them.
    await removeLeftoverMountpoints(paths, isOrphaned);
  });
}

/** Runs the work with a time limit. If it fails, this logs the error and returns false. */
async function retryLater(ctx: Ctx, what: string, work: (limited: Ctx) => Promise<void>): Promise<boolean> {
  try {
    await work(withDeadline(ctx, TIMEOUT_MS));
    return true;
  } catch (err) {
    ctx.log.debug({ err }, `cannot ${what}: retrying`);
    return false;
  }
}

/** Deletes the files of a volume that this host did not create in time. Returns false if files remain. */
function deleteAbandoned(
  ctx: Ctx,
  { node, pools, records, targets, work }: ConnectedDeps,
  { id, name, pool }: { readonly id: string; readonly name: string; readonly pool: string },
): Promise<boolean> {
  return retryLater(
    ctx,
    `delete the files of volume ${name}, which was not created in time`,
    async (limited) => {
      // If the pool's disk is not mounted yet, the files would wrongly count as deleted.
      if (records.isPoolUsed(node, pool)) await pools.of(pool).requireData();
      // This host may still be creating it.
      await work.locks.run(limited, name, async () => {
        // If etcd was restored from an older state backup, its records may not show that a host has used the
        // volume.
        if ((await targets.readAdmission(id)) !== null)
          throw new AppError(
            'in_use',
            `the files of volume ${name} are kept: it was attached to a host, so it may contain data`,
          );
        await targets.remove(limited, id);
        await pools.of(pool).delete({ pool, volumeId: id });
      });
      ctx.log.info({ volume: name }, 'deleted the files of a volume that this host did not create in time');
    },
  );
}

async function removeLeftoversOf(
  ctx: Ctx,
  deps: ConnectedDeps,
  volumeId: string,
  evictedEpoch?: number,
): Promise<void> {
  // This asks etcd itself, because the cache may be outdated.
  if (!(await deps.records.isGone(ctx, volumeId))) return;
  if (!(await removeDevice(ctx, deps, volumeId, evictedEpoch))) return;
  await deps.counts.clear(volumeId);
  ctx.log.info({ volumeId }, 'removed the leftovers of a volume that another host removed');
}

/**
 * Unmounts and detaches the device. Returns false if its state is unknown.
 * @throws `in_use` while containers use the device
 */
async function removeDevice(
  ctx: Ctx,
  deps: ConnectedDeps,
  volumeId: string,
  evictedEpoch?: number,
): Promise<boolean> {
  const { access, fileSystems, paths } = deps;
  const device = await access.observe(ctx, volumeId);
  const isPresent = device.state !== 'absent';
  const isUnusable = cannotBeUsed(device, evictedEpoch);
  if (!isUnusable && device.state === 'silent' && !(await access.isInitiatorRemoved(ctx, volumeId)))
    return false;
  if (isPresent && isUnusable) await detachByForce(ctx, deps, volumeId);
  // Containers have their own mounts, which keep the device. After a forced detach the unmount cannot hang.
  await fileSystems.unmount(ctx, paths.mountpoint(volumeId));
  if (isPresent && !isUnusable) await access.detach(ctx, volumeId, { timeoutMs: 0 });
  return true;
}

/** True while an initiator has no device yet, and after an eviction, when the device hangs. */
function cannotBeUsed(device: Device, evictedEpoch?: number): boolean {
  return device.state === 'starting' || (evictedEpoch !== undefined && !isLater(device, evictedEpoch));
}

/** True for the device of a later attachment, which the eviction does not concern. */
function isLater(device: Device, epoch: number): boolean {
  return (device.epoch ?? 0) > epoch;
}
