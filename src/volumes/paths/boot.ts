/**
 * Keeps a starting engine from starting containers on a guard. containers.ts starts them when their volumes
 * are mounted. This file imports no package, because the engine does not wait long.
 */
import { isOfVolume, readHostMounts } from '../../dataplane/mounts/volume-mounts.js';
import { holdContainers } from '../../docker/boot-hold.js';
import { findHostRoot, followLinks, locateOnHost } from '../../lib/host-root.js';
import { asObject, asText, type JsonObject } from '../../lib/json.js';
import { mountAt } from '../../lib/mount-info.js';
import { onDisk } from '../../lib/on-disk.js';
import { isInMount, PATH_LIST_FILE, type PathMount, readPathList } from './list.js';

export const pathBootTask = {
  purpose: 'keep Docker from starting containers before their directories are mounted',

  /** A volume that this host stores stays mounted while Docker restarts, so its containers need not wait. */
  async run(view: (hostPath: string) => string): Promise<void> {
    // The plugin does not follow the host's mounts yet, and may just have mounted the data directory there.
    const { dataRoot, mounts } = await readPathList((await locateOnHost(view, PATH_LIST_FILE)).inPlugin);
    if (mounts.length === 0) return;
    const ofVolumes = (await readHostMounts(view)).filter(isOfVolume);
    const missing = mounts.filter(({ path }) => mountAt(ofVolumes, path) === undefined);
    if (missing.length === 0) return;
    const root = await findHostRoot(view);
    const checked = await Promise.all(missing.map((one) => withoutMisleadingName(root, one)));
    await holdContainers({ view, dataRoot, includes: (config) => bindsOneOf(config, checked) });
  },
};

/** Nothing would start a held container whose path does not lead to the mount. */
async function withoutMisleadingName(root: string, mount: PathMount): Promise<PathMount> {
  const { named, path } = mount;
  if (named === path) return mount;
  const target = await onDisk(named, () => followLinks(root, named)).catch(() => path);
  return target === path ? mount : { ...mount, named: path };
}

/** @param config the content of Docker's file for a container */
export function bindsOneOf(config: JsonObject, mounts: readonly PathMount[]): boolean {
  return Object.values(asObject(config['MountPoints']))
    .map((point) => asText(asObject(point)['Source']))
    .some((source) => mounts.some((mount) => isInMount(source, mount)));
}
