/** Decides which paths of the host the files of a project may name. */
import type { Ctx } from '../../../context.js';
import type { UserDisk } from '../../../dataplane/user-files/disk.js';
import { isWithin } from '../../../lib/paths.js';

/**
 * A container that can write to a Compose file or an env file can name any path there. So from the first such
 * file on, one reading trusts only the paths in the project's directory, or in that container's mount.
 */
export class PathTrust {
  readonly #ctx: Ctx;
  readonly #disk: UserDisk;
  readonly #directory: string;
  /** The files that are not yet compared with the mounts. Most projects never need that. */
  readonly #parsed: string[] = [];
  /** The writable mounts that have a parsed file. */
  readonly #mounts = new Set<string>();
  #writable: readonly string[] | undefined;

  constructor(ctx: Ctx, disk: UserDisk, directory: string) {
    this.#ctx = ctx;
    this.#disk = disk;
    this.#directory = directory;
  }

  /** Notes a file whose text can name paths, or change them by a variable. */
  addParsed(realPath: string): void {
    this.#parsed.push(realPath);
  }

  /** @param named absolute and normalized. Its links do not matter: none of a container leaves its mount */
  async trusts(named: string): Promise<boolean> {
    if (isWithin(named, this.#directory)) return true;
    for (const file of this.#parsed.splice(0)) {
      this.#writable ??= await this.#disk.writablePaths(this.#ctx);
      for (const mount of this.#writable) if (isWithin(file, mount)) this.#mounts.add(mount);
    }
    // With nested mounts, the container with the innermost one may have written the file.
    return [...this.#mounts].every((mount) => isWithin(named, mount));
  }
}
