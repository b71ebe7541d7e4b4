/**
 * Finds the files of projects that Portainer, Dockge or Komodo have started. These run Compose in their own
 * container, so the labels name paths in that container.
 */
import path from 'node:path';
import type { Ctx } from '../../../context.js';
import type { DockerClient } from '../../../docker/client.js';
import type { ComposeSource } from '../../../docker/compose-source.js';
import type { ContainerSummary, Mount } from '../../../docker/shapes.js';
import { isWithin } from '../../../lib/paths.js';

const MANAGERS = [
  { name: 'Portainer', image: /portainer/ },
  { name: 'Komodo', image: /komodo|periphery/ },
  { name: 'Dockge', image: /dockge/ },
];

/** The program that has started a project. */
export interface Manager {
  readonly name: string;
  /** The paths of the project on the host. */
  readonly source: ComposeSource;
}

/** Returns null unless a manager mounts the directory of the project. */
export async function findManager(
  ctx: Ctx,
  engine: DockerClient,
  source: ComposeSource,
): Promise<Manager | null> {
  // Only root can give a container Docker's socket, so no image can pose as a manager.
  const candidates = (await engine.list(ctx, 'containers')).filter(hasDockerSocket);
  for (const { Image, Mounts } of candidates) {
    const known = MANAGERS.find(({ image }) => image.test(Image));
    if (known === undefined || mountWith(Mounts, source.directory) === undefined) continue;
    const onHost = (file: string) => {
      const mount = mountWith(Mounts, file);
      return mount ? path.join(mount.Source, path.relative(mount.Destination, file)) : file;
    };
    const { directory, envFiles, files } = source;
    return {
      name: known.name,
      source: { directory: onHost(directory), files: files.map(onHost), envFiles: envFiles.map(onHost) },
    };
  }
  return null;
}

function hasDockerSocket({ Mounts }: ContainerSummary): boolean {
  return Mounts.some(({ Source, Type }) => Type === 'bind' && Source.endsWith('/docker.sock'));
}

/** Returns the innermost mount that has this path of the container. */
function mountWith(mounts: readonly Mount[], file: string): Mount | undefined {
  return mounts
    .filter(({ Destination, Source }) => Source !== '' && isWithin(file, Destination))
    .toSorted((one, other) => other.Destination.length - one.Destination.length)[0];
}
