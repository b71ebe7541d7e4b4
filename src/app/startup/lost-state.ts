/**
 * If the state directory is empty, but the engine has containers of the plugin, this is not a new host: the
 * disk with the directory is probably not mounted. A start would create a second cluster without any volumes.
 */
import { readdir, stat } from 'node:fs/promises';
import { ownFiles } from '../../cluster/transition.js';
import type { Ctx } from '../../context.js';
import type { HostPaths } from '../../dataplane/host-paths.js';
import type { Engine } from '../../docker/engine.js';
import { AppError } from '../../errors.js';
import { unlessMissing } from '../../lib/files.js';
import { few } from '../../lib/text.js';

/**
 * Checks that the state directory is not missing.
 * @throws `unavailable` if the state is missing, or if that is unknown because the engine does not answer
 */
export async function rejectLostState(
  ctx: Ctx,
  paths: HostPaths,
  engine: Pick<Engine, 'ownContainers'>,
): Promise<void> {
  if (await hasState(paths)) return;
  const names = [...(await engine.ownContainers(ctx)).keys()];
  if (names.length === 0) return;
  throw new AppError(
    'unavailable',
    `${paths.state} contains no data of the plugin, but this host has containers of the plugin (${few(names, 3)}): mount the disk with this ` +
      'directory, or restore the directory. If the data is permanently lost, remove these containers, on this host only, to start as a new host: ' +
      'docker rm -f $(docker ps -aq --filter label=openebs.role --filter name=^openebs- --filter volume=/spec)',
  );
}

/**
 * Returns true if the plugin has left files or directories here. Others, such as lost+found, also exist on a
 * new host.
 */
async function hasState(paths: HostPaths): Promise<boolean> {
  const found = await Promise.all([...ownFiles(paths), paths.view(paths.transition)].map(hasContent));
  return found.includes(true);
}

async function hasContent(name: string): Promise<boolean> {
  const found = await unlessMissing(stat(name));
  return found !== null && (!found.isDirectory() || (await readdir(name)).length > 0);
}
