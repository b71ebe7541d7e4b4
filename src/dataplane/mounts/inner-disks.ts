/**
 * The disks and shares that a user has mounted inside of a volume's path. An unmount of the volume would take
 * them along, so they are **parked** meanwhile: mounted at the same path below `PARKING`. The host's table of
 * mounts is the only record of that, so a restart of the plugin loses none.
 */
import { type MountEntry, mountAt } from '../../lib/mount-info.js';
import { isWithin } from '../../lib/paths.js';

/** Not in /run/openebs, which users and containers mount, and whose files anybody may delete. */
export const PARKING = '/run/openebs-disks';

export interface InnerDisk {
  readonly mountpoint: string;
  /** Why it cannot be parked, as a clause. */
  readonly blocker: string | null;
}

/** Returns the visible mounts below a directory, except those below another one of them. */
export function outerMountsBelow(mounts: readonly MountEntry[], directory: string): MountEntry[] {
  const below = mounts.filter(
    (one) => one.mountpoint.startsWith(`${directory}/`) && mountAt(mounts, one.mountpoint) === one,
  );
  return below.filter(
    (one) => !below.some((other) => other !== one && isWithin(one.mountpoint, other.mountpoint)),
  );
}

/** Says what the table of mounts shows against parking a mount in this directory. */
export function blockerInTable(
  mounts: readonly MountEntry[],
  directory: string,
  mountpoint: string,
): string | null {
  const tree = mounts.filter((one) => isWithin(one.mountpoint, mountpoint));
  if (tree.some(({ type }) => type === 'autofs')) return 'it is an automount';
  // It would keep the volume's device in use.
  const { device } = mountAt(mounts, directory) ?? {};
  return tree.some((one) => one.device === device) ? 'it shows a part of that volume' : null;
}
