/**
 * Takes a volume from the programs of the host that still have its file system after the unmount, such as a
 * shell in its directory. They get I/O errors from then on, until they open the path again.
 *
 * The kernel can end a file system that is in use, but it cannot free its loop device, and that keeps the
 * lock of the backing file. So the volume goes on with a copy of that file.
 */
import type { VolumeRecord } from '../../cluster/state/records.js';
import type { Ctx } from '../../context.js';
import { sequenceOf } from '../../dataplane/access/access.js';
import { AppError } from '../../errors.js';
import { failPoint } from '../../lib/fail-points.js';
import type { VolumeDeps } from '../deps.js';
import { poolOf, replicaOf } from '../records/volume.js';

/**
 * No container may use the volume, and the caller holds its lock. It can be repeated.
 * @throws `in_use` if the programs keep the volume
 */
export async function revoke(
  ctx: Ctx,
  deps: VolumeDeps,
  volume: VolumeRecord,
  directory: string,
): Promise<void> {
  const { access, fileGuard, fileSystems, paths, pools, snapshotSpace, targets } = deps;
  const { id, name, fs: type } = volume;
  const { file, kind, path: device } = await access.observe(ctx, id);
  const end = async () => {
    if (device === null) return;
    ctx.log.warn(
      { volume: name, directory },
      'taking the volume from the programs that still use its directory',
    );
    const mountpoint = paths.mountpoint(id);
    await fileSystems.shutDown(ctx, mountpoint, { device, sequence: sequenceOf(device), type }, 'sync');
    await access.detach(ctx, id, { force: true });
    await fileSystems.unmount(ctx, mountpoint);
  };
  try {
    if (kind !== 'direct') {
      await end();
      return;
    }
    const replica = replicaOf(volume);
    // A copy of another file than that of the device would lack the last writes.
    await fileGuard.rejectReplaced(replica, file);
    await targets.startKeeper(ctx);
    using _room = await snapshotSpace.reserve(ctx, { action: 'snapshot', volume });
    await end();
    await failPoint('after revocation has ended the file system');
    const abandonDevice = () => access.detach(ctx, id, { force: true, abandons: true });
    await poolOf(pools, volume).snapshots.renewFile?.(ctx, replica, abandonDevice);
  } catch (cause) {
    ctx.signal.throwIfAborted();
    const text =
      `a program of this host still uses ${directory}, and the plugin cannot take volume ${name} from it ` +
      `(${AppError.from(cause).message}): leave that directory in all shells, and close its files`;
    throw new AppError('in_use', text, { cause });
  }
}
