/** What a backup job of the user must know when local volumes leave Docker's directory of volumes. */
import type { Ctx } from '../../context.js';
import { isOwnContainer } from '../../docker/container-labels.js';
import { nameOf } from '../../docker/containers.js';
import { isWithin } from '../../lib/paths.js';
import { few } from '../../lib/text.js';
import type { Core } from '../core.js';

/** @param directory where the files of the local volume are now */
export function describeNewPath(volume: string, directory: string): string {
  return `${directory} ends. Give your job -v ${volume}:/data:ro, or while a container uses the volume, this path: "$(docker volume inspect -f '{{.Mountpoint}}' ${volume})/"`;
}

/** Returns a warning if containers read these directories of local volumes. */
export async function describeReaders(
  ctx: Ctx,
  core: Core,
  directories: readonly string[],
): Promise<string[]> {
  const readers = directories.length === 0 ? [] : await findReaders(ctx, core, directories);
  if (readers.length === 0) return [];
  return [
    `these containers read Docker's directory of volumes, and will no longer find this data there: ${few(readers, 20)}`,
  ];
}

/** Includes stopped containers, because cron may start them. */
async function findReaders(
  ctx: Ctx,
  { engine, userDisk }: Core,
  directories: readonly string[],
): Promise<string[]> {
  const readers = new Set<string>();
  const containers = (await engine.list(ctx, 'containers')).filter((one) => !isOwnContainer(one));
  for (const container of containers)
    for (const { Source } of container.Mounts.filter(({ Type }) => Type === 'bind')) {
      const real = (await userDisk.targetOf(Source)) ?? Source;
      if (directories.some((one) => isWithin(one, real) || isWithin(real, one)))
        readers.add(nameOf(container));
    }
  return [...readers];
}
