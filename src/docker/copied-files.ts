/** Reads the secrets and configs that Compose has copied into a container. */
import type { Ctx } from '../context.js';
import { AppError } from '../errors.js';
import type { DockerClient } from './client.js';
import type { SavedContainer } from './saved-container.js';

/** The container can write these files, and the plugin keeps them in memory and in each manifest. */
const MAX_BYTES = 4 * 2 ** 20;

/**
 * Returns the paths that exist in the container, each with its tar archive.
 * @throws `conflict` if they are too large together
 */
export async function readCopiedFiles(
  ctx: Ctx,
  engine: Pick<DockerClient, 'readFile'>,
  { id, name }: Pick<SavedContainer, 'id' | 'name'>,
  paths: Iterable<string>,
): Promise<SavedContainer['copiedFiles']> {
  const files: SavedContainer['copiedFiles'] = [];
  let bytes = 0;
  for (const path of paths) {
    const archive = await engine.readFile(ctx, id, path);
    if (archive === null) continue;
    bytes += archive.length;
    if (bytes > MAX_BYTES)
      throw new AppError(
        'conflict',
        `with ${path}, the secrets and configs in container ${name} have more than 4 MiB: mount large ones from a file`,
      );
    files.push({ path, base64: archive.toString('base64') });
  }
  return files;
}

type FindCopiedFiles = (container: SavedContainer) => Promise<SavedContainer['copiedFiles']>;

/** The copied files that a service has read earlier. Only the Compose files say which there are. */
export class KnownCopiedFiles {
  #find: FindCopiedFiles = () => Promise.resolve([]);

  provide(find: FindCopiedFiles): void {
    this.#find = find;
  }

  async addTo(container: SavedContainer): Promise<SavedContainer> {
    return { ...container, copiedFiles: await this.#find(container) };
  }
}
