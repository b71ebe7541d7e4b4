/**
 * Guards backing files against other programs of the host. Unlike the data in other kinds of pools, a file
 * can be mounted, overwritten or replaced by anybody who is root, while containers use it.
 */
import type { Ctx } from '../../../context.js';
import type { Mounter } from '../../mounts/mounter.js';
import type { ReplicaKey } from '../pool.js';
import {
  identifyBacking,
  rejectReplaced,
  isUsedBy,
  markOutdated,
  markOverwritten,
  removeSecondName,
  renewTime,
} from './identity.js';
import { backingFile } from './layout.js';
import { createGuards, rejectOtherDevice } from './other-devices.js';
import type { PoolPaths } from './pool-probe.js';

/**
 * Notices and prevents what other programs do to backing files. `openFile` identifies the file that the
 * containers of the volume use (`Device.file`); an empty one stands for a deleted file.
 */
export interface FileGuard {
  /** Identifies the backing file until the next boot. Null: there is none. */
  identify(replica: ReplicaKey): Promise<string | null>;
  /**
   * Checks that the backing file is the one that containers use, or have used last.
   * @throws `conflict` with the way to get their data back
   */
  rejectReplaced(replica: ReplicaKey, openFile?: string): Promise<void>;
  /**
   * Checks that no other program has made a device from the backing file, for example by mounting it.
   * @param isFresh lists the devices of the host again, instead of using a list that is up to a second old
   * @throws `conflict`
   */
  rejectOtherDevice(replica: ReplicaKey, isFresh?: boolean): Promise<void>;
  /** Keeps mount(8) from mounting the backing file of the volume with this name. Null allows that again. */
  preventMounts(ctx: Ctx, volume: string, replica: ReplicaKey | null): Promise<void>;
  /**
   * True if the device with `openFile` uses the backing file through its second name, so that writes to the
   * first are foreign.
   */
  isUsedBy(replica: ReplicaKey, openFile?: string): Promise<boolean>;
  /**
   * Marks the backing file so that its next user is refused: it lacks the writes that containers have made to
   * `openFile`.
   */
  markOutdated(replica: ReplicaKey, openFile: string): Promise<void>;
  /**
   * Marks the backing file so that its next user is refused: another program has written to it while
   * containers used it.
   */
  markOverwritten(replica: ReplicaKey): Promise<void>;
  /** Lets the time of the backing file show that a device of this host has written to `openFile`. */
  renewTime(replica: ReplicaKey, openFile: string): Promise<void>;
  /** Removes the second name of the backing file if a crash has left it behind. Nobody may use the volume. */
  removeSecondName(replica: ReplicaKey): Promise<void>;
}

export function createFileGuard(
  paths: PoolPaths,
  mounter: Pick<Mounter, 'fileOf' | 'guard' | 'renewTime'>,
): FileGuard {
  const setGuard = createGuards(mounter);
  return {
    identify: (replica) => identifyBacking(paths, replica),
    async rejectReplaced(replica, openFile) {
      await paths.rejectCovered?.(replica.pool);
      await rejectReplaced(paths, replica, openFile);
    },
    rejectOtherDevice: (replica, isFresh) => rejectOtherDevice({ paths, mounter }, replica, isFresh),
    preventMounts: (ctx, volume, replica) =>
      setGuard(ctx, volume, async () => {
        // A guard would keep the disk busy that the user has to unmount.
        if (replica === null || (await isCovered(paths, replica.pool))) return null;
        const identity = await identifyBacking(paths, replica);
        if (identity === null) return null;
        return { file: paths.view(backingFile(paths, replica)), identity };
      }),
    isUsedBy: (replica, openFile) => isUsedBy(paths, replica, openFile),
    markOutdated: (replica, openFile) => markOutdated(paths, replica, openFile),
    markOverwritten: (replica) => markOverwritten(paths, replica),
    renewTime: (replica, openFile) => renewTime({ paths, mounter }, replica, openFile),
    removeSecondName: (replica) => removeSecondName(paths, replica),
  };
}

async function isCovered({ rejectCovered }: PoolPaths, pool: string): Promise<boolean> {
  try {
    await rejectCovered?.(pool);
    return false;
  } catch {
    return true;
  }
}
