/** Finds and deletes the originals that finished imports have set aside on this host. */
import path from 'node:path';
import { z } from 'zod';
import type { Ctx } from '../../context.js';
import { isOwnContainer } from '../../docker/container-labels.js';
import { nameOf } from '../../docker/containers.js';
import type { ContainerSummary } from '../../docker/shapes.js';
import { AppError } from '../../errors.js';
import { forEachConcurrently } from '../../lib/concurrently.js';
import { isWithin } from '../../lib/paths.js';
import { few, plain } from '../../lib/text.js';
import type { Core } from '../core.js';
import { AT_ONCE } from './copies.js';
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
    if (from === null) return null;
    if (usersOf(await this.#core.engine.list(ctx, 'containers'), name, from).length > 0) return null;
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
    const [failure] = await this.deleteAll(ctx, [original], () => Promise.resolve());
    if (failure) throw failure;
  }

  /** Like `delete`, but goes on after a failure, and returns those. The jobs share one container. */
  async deleteAll<Original extends KeptOriginal>(
    ctx: Ctx,
    originals: readonly Original[],
    onDeleted: (original: Original) => Promise<void>,
  ): Promise<AppError[]> {
    const failures: AppError[] = [];
    const tryEach = <Item>(items: readonly Item[], work: (item: Item) => Promise<void>) =>
      forEachConcurrently(items, AT_ONCE, (item) =>
        work(item).catch((reason: unknown) => {
          ctx.signal.throwIfAborted();
          failures.push(AppError.from(reason));
        }),
      );
    // Before the shared container exists, which mounts them all. So other jobs count too.
    const containers = await this.#core.engine.list(ctx, 'containers');
    const unused: { original: Original; directory: string }[] = [];
    await tryEach(originals, async (original) => {
      const directory = await this.find(ctx, original);
      if (directory === null) return onDeleted(original);
      rejectIfUsed(original, usersOf(containers, original.name, directory));
      unused.push({ original, directory });
    });
    if (unused[0] === undefined) return failures;

    const directories = this.#ownDirectoriesOf(unused[0].original);
    let hasBegun = false;
    const deleteUnused = () => {
      hasBegun = true;
      return tryEach(unused, async ({ directory, original }) => {
        await this.#deleteFound(ctx, directories, original, directory);
        await onDeleted(original);
      });
    };
    const read = unused.flatMap(({ directory, original }) =>
      original.kind === 'directory' ? directory : [],
    );
    const written = [...new Set(read.map((directory) => path.dirname(directory)))];
    if (read.length === 0) await deleteUnused();
    else
      await directories.inSeries(ctx, { read, written }, deleteUnused).catch((reason: unknown) => {
        if (hasBegun || ctx.signal.aborted) throw reason;
        // One disk that does not answer must not keep the originals on the others.
        return deleteUnused();
      });
    return failures;
  }

  /** It may have waited for minutes, in which a user can have started a container to rescue a file. */
  async #deleteFound(
    ctx: Ctx,
    directories: Directories,
    original: KeptOriginal,
    directory: string,
  ): Promise<void> {
    const { engine } = this.#core;
    const containers = (await engine.list(ctx, 'containers')).filter((one) => !isOwnContainer(one));
    rejectIfUsed(original, usersOf(containers, original.name, directory));
    rejectIfChanged(original, directory, await directories.inspect(ctx, directory));
    if (original.kind === 'directory') await directories.discard(ctx, directory);
    else await engine.remove(ctx, 'volumes', original.name);
  }

  /** The originals of one import are handled side by side, so their jobs need names of their own. */
  #ownDirectoriesOf({ volume }: KeptOriginal): Directories {
    return this.#directoriesOf(`original-${volume.id}`);
  }
}

function usersOf(containers: readonly ContainerSummary[], name: string, directory: string): string[] {
  return containers
    .filter(({ Mounts }) => Mounts.some(({ Name, Source }) => Name === name || isWithin(Source, directory)))
    .map(nameOf);
}

function rejectIfUsed({ name }: KeptOriginal, users: readonly string[]): void {
  if (users.length > 0)
    throw new AppError('in_use', `${plain(name)} is in use by ${few(users)}: remove the containers first`);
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
