/** Finds and deletes the originals that finished imports have set aside on this host. */
import path from 'node:path';
import { z } from 'zod';
import type { Ctx } from '../../context.js';
import { nameOf } from '../../docker/containers.js';
import { AppError } from '../../errors.js';
import { isWithin } from '../../lib/paths.js';
import { few, plain } from '../../lib/text.js';
import type { Core } from '../core.js';
import type { Directories, DirectoriesOf, FoundDirectory } from './directories.js';
import { KEPT_LABEL } from './originals.js';

export const keptOriginalShape = z.object({
  /** The ID of the import. */
  operation: z.string(),
  /** The volume that has replaced it. */
  volume: z.object({ name: z.string(), id: z.string() }),
  kind: z.enum(['local volume', 'directory']),
  /** The name of the local volume, or the path of the directory, without links. */
  name: z.string(),
  /** See `FoundDirectory`. */
  identity: z.string(),
  /** What its files took when the import began. */
  bytes: z.number(),
  since: z.string(),
});
export type KeptOriginal = z.infer<typeof keptOriginalShape>;

/** For a local volume that `hide` has left. */
export function describeUnhidden(name: string): string {
  return `warning: the original ${name} stays among Docker's volumes, where a backup job may take it for the live data`;
}

export class KeptOriginals {
  readonly #core: Core;
  readonly #directoriesOf: DirectoriesOf;

  constructor(core: Core, directoriesOf: DirectoriesOf) {
    this.#core = core;
    this.#directoriesOf = directoriesOf;
  }

  /**
   * Returns the directory that has its files. Null if it is missing, or if a link or another volume has its
   * place. It starts no container.
   */
  async find(ctx: Ctx, { kind, name, operation }: KeptOriginal): Promise<string | null> {
    const { engine, userDisk } = this.#core;
    if (kind === 'local volume') {
      const volume = await engine.inspect(ctx, 'volumes', name);
      return volume?.Driver === 'local' && volume.Labels[KEPT_LABEL] === operation ? volume.Mountpoint : null;
    }
    // One whose disk does not answer must not count as deleted.
    const target = (await userDisk.targetOf(name)) ?? name;
    return target === name && !(await userDisk.isMissing(name)) ? name : null;
  }

  /**
   * Moves the files of a local volume to the hidden directory of originals, and returns them as they are
   * then. The empty volume stays. Null if a container has the volume, or if its files cannot leave.
   */
  async hide(ctx: Ctx, original: KeptOriginal): Promise<KeptOriginal | null> {
    const { identity, name } = original;
    const from = await this.find(ctx, original);
    if (from === null || (await this.#usersOf(ctx, name, from)).length > 0) return null;
    const directories = this.#ownDirectoriesOf(original);
    const to = await this.#hiddenPathOf(ctx, original, from);
    // If that directory is a disk of its own, Docker would take the hidden one for a volume.
    if (isWithin(to, path.join(from, '../..'))) return null;
    await directories.hide(ctx, { from, to });
    const isMoved = (await directories.inspect(ctx, to))?.identity === identity;
    return isMoved ? { ...original, kind: 'directory', name: to } : null;
  }

  /**
   * Like `hide`, but the volume then is a bind mount of the hidden directory, so its name still leads to the
   * files. Returns that directory; null if the files have stayed, or are gone. It can be repeated.
   * @param from Docker's directory for the volume
   */
  async hideBehindName(ctx: Ctx, original: KeptOriginal, from: string): Promise<string | null> {
    const { engine } = this.#core;
    const { identity, name, operation } = original;
    if ((await this.hide(ctx, original)) !== null) await this.delete(ctx, original);
    const device = await this.#hiddenPathOf(ctx, original, from);
    if ((await this.#directoriesOf(operation).inspect(ctx, device))?.identity !== identity) return null;
    // Without the label, because `find` must not take the empty mountpoint for the original.
    if ((await engine.inspect(ctx, 'volumes', name)) === null)
      await engine.create(ctx, 'volumes', name, {
        Driver: 'local',
        DriverOpts: { type: 'none', o: 'bind', device },
      });
    return device;
  }

  /** Asks about the parent of `from`, whose own parent exists also after the volume was removed. */
  async #hiddenPathOf(ctx: Ctx, { name, operation }: KeptOriginal, from: string): Promise<string> {
    const place = await this.#directoriesOf(operation).hidingPlaceOf(ctx, path.dirname(from));
    return `${place}/${name}-${operation}`;
  }

  /**
   * Deletes an original whose import has ended. It can be repeated.
   * @throws `in_use`; `conflict` if it has a mount in it, or is another directory now
   */
  async delete(ctx: Ctx, original: KeptOriginal): Promise<void> {
    const { kind, name } = original;
    const directory = await this.find(ctx, original);
    if (directory === null) return;
    const users = await this.#usersOf(ctx, name, directory);
    if (users.length > 0)
      throw new AppError('in_use', `${plain(name)} is in use by ${few(users)}: remove the containers first`);
    const directories = this.#ownDirectoriesOf(original);
    const check = async () => {
      rejectIfChanged(original, directory, await directories.inspect(ctx, directory));
    };
    if (kind === 'local volume') {
      await check();
      return this.#core.engine.remove(ctx, 'volumes', name);
    }
    await directories.inSeries(ctx, { read: [directory], written: [path.dirname(directory)] }, async () => {
      await check();
      await directories.discard(ctx, directory);
    });
  }

  /** The originals of one import are handled side by side, so their jobs need names of their own. */
  #ownDirectoriesOf({ volume }: KeptOriginal): Directories {
    return this.#directoriesOf(`original-${volume.id}`);
  }

  async #usersOf(ctx: Ctx, name: string, directory: string): Promise<string[]> {
    return (await this.#core.engine.list(ctx, 'containers'))
      .filter(({ Mounts }) => Mounts.some(({ Name, Source }) => Name === name || isWithin(Source, directory)))
      .map(nameOf);
  }
}

function rejectIfChanged(
  { identity, name }: KeptOriginal,
  directory: string,
  found: FoundDirectory | null,
): void {
  if (found === null) return;
  if (found.mounts.length > 0) {
    const mounts = few(found.mounts.map((one) => plain(`${directory}/${one}`)));
    throw new AppError('conflict', `${plain(name)} has other file systems in it: unmount ${mounts}`);
  }
  if (found.identity !== identity)
    throw new AppError(
      'conflict',
      `${plain(name)} is no longer the directory that was set aside: check its files, and delete it yourself`,
    );
}
