/**
 * Ends the writes to a backing file that a mount hides, or whose pool has lost its image
 * (dataplane/pools/file/hidden-files.ts).
 */
import { type Ctx, withDeadline } from '../../context.js';
import type { LostWrites } from '../../dataplane/pools/file/hidden-files.js';
import type { VolumeRecord } from '../../cluster/state/records.js';
import { requirePlanned, targetSpec, wantedOf } from '../converge/wanted.js';
import { isStoredOn, replicaOf } from '../records/volume.js';
import type { ConnectedDeps } from '../connected-deps.js';
import { hiddenBy } from '../using/dead-devices.js';
import { endCachedReads } from '../using/fencing.js';

/** How long the writes that no container has synced yet get to reach the file. */
const FLUSH_MS = 300;

/**
 * Cuts the containers of a volume off from its file if a mount hides that. They then have a dead device. It
 * is no step of a plan, because it must not wait for etcd or the engine. The caller holds the volume's lock.
 * Never rejects: the next check tries again.
 */
export async function stopHiddenWrites(ctx: Ctx, deps: ConnectedDeps, volume: VolumeRecord): Promise<void> {
  const { hiddenFiles, node, fileGuard, records } = deps;
  if (!isStoredOn(volume, node) || records.holder(volume.id) === undefined) return;
  try {
    const hidden = await hiddenFiles.find(replicaOf(volume));
    if (hidden === null || !(await cutOff(ctx, deps, volume, hidden))) return;
    ctx.log.warn(
      { volume: volume.name, mountpoint: hidden.mountpoint },
      `${hidden.mountpoint === null ? 'the image of the pool was moved' : 'a mount hides the backing file of the volume'}: its containers get I/O errors from now on`,
    );
    if (hidden.mountpoint !== null) await fileGuard.markOutdated(hidden, hidden.identity);
  } catch (err) {
    ctx.log.warn(
      { volume: volume.name, err },
      'cannot protect the volume from a mount over its pool: retrying',
    );
  }
}

/** Cuts the volume's device or target off from the file. Returns false if that was already done. */
async function cutOff(
  ctx: Ctx,
  deps: ConnectedDeps,
  volume: VolumeRecord,
  { mountpoint }: LostWrites,
): Promise<boolean> {
  const { access, converger, fileSystems, paths, targets } = deps;
  const { kind, state, path: device } = await access.observe(ctx, volume.id);
  if (kind !== 'direct' || state === 'absent') {
    // The next plan replaces the attachment, so the host that uses the volume fences its device.
    const wanted = requirePlanned(wantedOf(deps, volume.name, 'iscsi'), 'volume');
    await targets.cutOff(ctx, targetSpec(wanted, wanted.attachment));
    return true;
  }
  if (device === null) return false;
  const { deadDevices } = converger.using;
  deadDevices.note(
    volume.id,
    device,
    mountpoint === null ? 'was stopped because the image of its pool was moved' : hiddenBy(mountpoint),
  );
  await fileSystems.flush(withDeadline(ctx, FLUSH_MS), paths.mountpoint(volume.id)).catch(() => undefined);
  // This comes first, because the file system must still work if the plugin has to mount it for that.
  await endCachedReads(ctx, deps, volume.id, deadDevices.fileSystemOf(volume));
  await access.detach(ctx, volume.id, { force: true });
  return true;
}
