import type { Core } from '../../core.js';

/** Returns where the user has mounted disks and shares on this host. A volume at a path is none of them. */
export async function findUserDisks({ pathMounts, userDisk }: Core): Promise<string[]> {
  const ofVolumes = pathMounts.all().map(({ path }) => path);
  return (await userDisk.mountpoints()).filter((one) => !ofVolumes.includes(one));
}
