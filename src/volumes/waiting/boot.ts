/**
 * Keeps a starting engine from starting the containers of the boot list. The plan starts them later. This
 * file imports no package, because the engine does not wait long.
 */
import { isOfVolume, readHostMounts } from '../../dataplane/mounts/volume-mounts.js';
import { holdContainers, type Includes } from '../../docker/boot-hold.js';
import { belongsToProject } from '../../docker/container-labels.js';
import { settleAll } from '../../lib/concurrently.js';
import { findHostRoot, followLinks, locateOnHost } from '../../lib/host-root.js';
import { mountAt } from '../../lib/mount-info.js';
import { onDisk } from '../../lib/on-disk.js';
import { isInMount, type NamedPath, PATH_LIST_FILE, readPathList } from '../paths/list.js';
import { BOOT_LIST_FILE, readBootList } from './boot-list.js';

type View = (hostPath: string) => string;

/** @throws `internal` if the list is damaged, or as `holdContainers` */
export async function holdAtBoot(view: View, engineRun: string): Promise<void> {
  // The plugin does not follow the host's mounts yet, and may just have mounted the data directory there.
  const list = await readBootList((await locateOnHost(view, BOOT_LIST_FILE)).inPlugin);
  if (list === null) return;
  const hold = (includes: Includes) => holdContainers({ view, dataRoot: list.dataRoot }, includes);
  const holdProjects = async () => {
    // With the same run, only the plugin has restarted.
    if (list.engineRun === engineRun || list.projects.length === 0) return;
    await hold((container) => list.projects.some((one) => belongsToProject(container, one)));
  };
  const holdPaths = async () => {
    const paths = await withoutVolume(view, list.paths);
    if (paths.length === 0) return;
    await hold(({ binds }) => binds.some((source) => paths.some((one) => isInMount(source, one))));
  };
  // A path on a disk that does not answer must not delay the projects.
  await settleAll([holdProjects(), holdPaths()]);
}

/** A volume that this host stores stays mounted while Docker restarts, so its containers need not wait. */
async function withoutVolume(view: View, paths: readonly NamedPath[]): Promise<NamedPath[]> {
  if (paths.length === 0) return [];
  // A user can take a path from a disabled plugin by hand. Nothing would start its containers then.
  const listed = await readPathList((await locateOnHost(view, PATH_LIST_FILE)).inPlugin).catch(() => null);
  const isListed = (path: string) => listed?.mounts.some((one) => one.path === path) ?? true;
  const ofVolumes = (await readHostMounts(view)).filter(isOfVolume);
  const missing = paths.filter(({ path }) => isListed(path) && mountAt(ofVolumes, path) === undefined);
  const root = await findHostRoot(view);
  return Promise.all(missing.map((one) => withoutMisleadingName(root, one)));
}

/** Nothing would start a held container whose path does not lead to the mount. */
async function withoutMisleadingName(root: string, { named, path }: NamedPath): Promise<NamedPath> {
  const target =
    named === path ? path : await onDisk(named, () => followLinks(root, named)).catch(() => path);
  return { path, named: target === path ? named : path };
}
