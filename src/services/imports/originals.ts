/**
 * Renames directories and back, also those of local volumes, and removes the emptied volumes.
 *
 * Between two jobs, somebody can remove the volume that holds an original. This code never mistakes another
 * directory for the original, and never deletes its files.
 */
import path from 'node:path';
import type { Ctx } from '../../context.js';
import type { DockerClient } from '../../docker/client.js';
import type { Volume } from '../../docker/shapes.js';
import { AppError, hasCode } from '../../errors.js';
import { failPoint } from '../../lib/fail-points.js';
import { few, quote } from '../../lib/text.js';
import type { PathMounts } from '../../volumes/paths/path-mounts.js';
import type { Core } from '../core.js';
import type { Directories, CopySource } from './directories.js';
import { freeName, rejectUnknownLayout, type Source } from './plan.js';

/** A volume that keeps an original has the ID of its import in this label. */
export const KEPT_LABEL = 'openebs.import';
/**
 * The same label for a volume that keeps late files: those of a local volume that Docker has created under
 * the same name while the plugin was down.
 */
const LATE_LABEL = 'openebs.import.late';
/**
 * No prune removes a local volume that has options. This one means "no quota", so it changes nothing else.
 */
export const NEVER_PRUNED = { size: '0' };

/** A source, with the identity that its directory had when the import started. */
export interface Original extends Source {
  readonly identity: string;
}

/** Returns where the files of a source are once they are set aside. */
export function keptDirectoryOf({ atPath, directory, keptAs }: Source): string {
  return keptAs === undefined ? (atPath?.renamedTo ?? directory) : directoryOfVolume(keptAs, directory);
}

/** Docker keeps the files of a local volume in `volumes/NAME/_data`. */
function directoryOfVolume(name: string, directoryOfAnother: string): string {
  return path.join(directoryOfAnother, '../..', name, path.basename(directoryOfAnother));
}

interface Where {
  readonly isAside: boolean;
}

/** Returns the local volume that has the original, if one has it. */
function holderOf({ keptAs, name }: Source, { isAside }: Where): string | undefined {
  return keptAs === undefined || isAside ? keptAs : name;
}

/** The originals of one import. Each method can be repeated. */
export class Originals {
  readonly #engine: DockerClient;
  readonly #pathMounts: PathMounts;
  readonly #directories: Directories;
  readonly #operation: string;

  /** @param operation the ID of the import */
  constructor(
    { engine, pathMounts }: Pick<Core, 'engine' | 'pathMounts'>,
    directories: Directories,
    operation: string,
  ) {
    this.#engine = engine;
    this.#pathMounts = pathMounts;
    this.#directories = directories;
    this.#operation = operation;
  }

  /** Returns the identity of the directory, by which each later job recognizes it. */
  async identify(ctx: Ctx, { directory, local, name }: Source): Promise<string> {
    const found = await this.#directories.inspect(ctx, directory);
    if (found === null) throw new AppError('not_found', `the directory ${directory} does not exist`);
    // Rejects nested mounts: removing the original would delete their files, and a non-recursive bind hides
    // them from containers.
    if (local !== undefined && found.mounts.length > 0) {
      const mounts = few(found.mounts.map((one) => quote(`${directory}/${one}`, 200)));
      const text = `the local volume ${name} has other file systems in it: unmount ${mounts}, or import the directory under a new name with --from`;
      throw new AppError('conflict', text);
    }
    return found.identity;
  }

  /**
   * Lets `work` copy or compare the original, which is in `directory` now.
   * @throws `not_found` if it is gone
   */
  async read<Result>(
    ctx: Ctx,
    original: Original,
    directory: string,
    work: (from: CopySource) => Promise<Result>,
  ): Promise<Result> {
    const { identity } = original;
    const volume = holderOf(original, { isAside: directory !== original.directory });
    if (volume !== undefined && !(await this.#canMount(ctx, volume))) throw goneError(original);
    return work({ directory, identity, volume }).catch((reason: unknown) => {
      throw hasCode(reason, 'not_found') ? goneError(original) : reason;
    });
  }

  /** Returns the local volumes that `read` will need, as far as they exist. */
  async holders(ctx: Ctx, sources: readonly Source[], where: Where): Promise<string[]> {
    const volumes: string[] = [];
    for (const volume of sources.flatMap((source) => holderOf(source, where) ?? []))
      if (await this.#canMount(ctx, volume)) volumes.push(volume);
    return volumes;
  }

  /**
   * True if the volume for the original exists. Unlike the list of volumes, an inspection waits for a removal
   * that has begun.
   */
  async isKept(ctx: Ctx, { keptAs }: Source): Promise<boolean> {
    const kept = keptAs === undefined ? null : await this.#engine.inspect(ctx, 'volumes', keptAs);
    return kept?.Driver === 'local' && kept.Labels[KEPT_LABEL] === this.#operation;
  }

  /** Creates the volume for the original. It has none of its labels, so that `compose down -v` leaves it. */
  async prepare(ctx: Ctx, original: Original): Promise<void> {
    const { keptAs, directory } = original;
    if (keptAs === undefined || (await this.#find(ctx, keptAs)) !== undefined) return;
    if (!(await this.#isAt(ctx, original, directory))) throw goneError(original);
    await this.#create(ctx, keptAs, KEPT_LABEL);
    await failPoint('after import has created a volume for the original');
  }

  /** Moves the directory into that volume. With `atPath`, it is hidden, and a guard takes its place. */
  async setAside(ctx: Ctx, original: Original): Promise<void> {
    const { atPath, keptAs, directory: from } = original;
    if (atPath !== undefined) {
      await this.#directories.hide(ctx, { from, to: atPath.renamedTo });
      await failPoint('after import has set the original aside');
      await this.#pathMounts.guard(ctx, from);
    }
    if (keptAs === undefined) return;
    // Somebody may have removed that volume since, with or without the original in it.
    await this.prepare(ctx, original);
    if (!(await this.isKept(ctx, original)))
      throw new AppError('conflict', `the original needs the name ${keptAs}, but another volume has it now`);
    await this.#moveInto(ctx, from, keptAs);
    await failPoint('after import has set the original aside');
  }

  /**
   * Undoes `prepare` and `setAside`. Returns false if the local volume or its files are gone.
   * @param mayHaveMoved false if `setAside` was never called
   */
  async putBack(ctx: Ctx, original: Original, mayHaveMoved: boolean): Promise<boolean> {
    const { atPath, name, keptAs, directory: from } = original;
    if (atPath !== undefined && mayHaveMoved) {
      await this.#pathMounts.unguard(ctx, from);
      await this.#directories.rename(ctx, { from: atPath.renamedTo, to: from });
      return this.#isAt(ctx, original, from);
    }
    if (keptAs === undefined) return true;
    if (!(await this.isLocal(ctx, name))) return false;
    if (await this.isKept(ctx, original)) {
      const to = keptDirectoryOf(original);
      if (mayHaveMoved && !(await this.#directories.putBack(ctx, { from, to }))) return false;
      await failPoint('after import has put the original back');
      await this.#engine.remove(ctx, 'volumes', keptAs);
    }
    const isThere = this.#isAt(ctx, original, from);
    // No job can start on a full disk, and only the end of the import frees space. So a failed check counts
    // as success if nothing was moved.
    return mayHaveMoved ? isThere : isThere.catch(() => true);
  }

  /** True if the name refers to a local volume. After that is removed, the name refers to the new volume. */
  async isLocal(ctx: Ctx, name: string): Promise<boolean> {
    return (await this.#find(ctx, name))?.Driver === 'local';
  }

  /**
   * Removes the local volume with the name. Docker deletes its files with it, so late files are set aside
   * first.
   */
  async removeLocal(ctx: Ctx, name: string): Promise<void> {
    const volume = await this.#find(ctx, name);
    if (volume?.Driver !== 'local') return;
    const from = volume.Mountpoint;
    if (volume.Options['device'] === undefined && (await this.#hasFiles(ctx, from))) {
      rejectUnknownLayout(volume);
      await this.#moveInto(ctx, from, await this.#volumeForLateFiles(ctx, name));
    }
    await this.#engine.remove(ctx, 'volumes', name);
    await failPoint('after import has removed the local volume');
  }

  /** Says where the original is after the import. */
  async describe(ctx: Ctx, source: Source): Promise<string> {
    const { keptAs } = source;
    if (keptAs === undefined) return `is kept in ${keptDirectoryOf(source)}`;
    return (await this.isKept(ctx, source))
      ? `is kept in the local volume ${keptAs}`
      : 'was removed meanwhile';
  }

  /** Lists the volumes in which `removeLocal` has kept files. */
  async volumesWithLateFiles(ctx: Ctx): Promise<Volume[]> {
    const all = await this.#engine.list(ctx, 'volumes');
    return all.filter(({ Labels }) => Labels[LATE_LABEL] === this.#operation);
  }

  /** Renames the directory of a local volume to that of another one, if Docker really has that one there. */
  async #moveInto(ctx: Ctx, from: string, volume: string): Promise<void> {
    const to = directoryOfVolume(volume, from);
    if ((await this.#find(ctx, volume))?.Mountpoint !== to)
      throw new AppError(
        'conflict',
        `Docker does not keep volume ${volume} in ${to}, so ${from} stays where it is`,
      );
    await this.#directories.setAside(ctx, { from, to });
  }

  /** Returns the name of an empty volume. An earlier attempt may have left one. */
  async #volumeForLateFiles(ctx: Ctx, name: string): Promise<string> {
    for (const left of await this.volumesWithLateFiles(ctx))
      if (!(await this.#hasFiles(ctx, left.Mountpoint))) return left.Name;
    const fresh = freeName(name, 'meanwhile', await this.#engine.list(ctx, 'volumes'));
    await this.#create(ctx, fresh, LATE_LABEL);
    return fresh;
  }

  #create(ctx: Ctx, name: string, label: string): Promise<void> {
    const Labels = { [label]: this.#operation };
    return this.#engine.create(ctx, 'volumes', name, {
      Driver: 'local',
      DriverOpts: NEVER_PRUNED,
      Labels,
    });
  }

  /** For a job, Docker would create a volume that is missing. */
  async #canMount(ctx: Ctx, volume: string): Promise<boolean> {
    return (await this.#engine.inspect(ctx, 'volumes', volume))?.Driver === 'local';
  }

  async #isAt(ctx: Ctx, { identity }: Original, directory: string): Promise<boolean> {
    return (await this.#directories.inspect(ctx, directory))?.identity === identity;
  }

  async #hasFiles(ctx: Ctx, directory: string): Promise<boolean> {
    return (await this.#directories.inspect(ctx, directory))?.isEmpty === false;
  }

  async #find(ctx: Ctx, name: string): Promise<Volume | undefined> {
    return (await this.#engine.list(ctx, 'volumes', { name: [name] })).find((one) => one.Name === name);
  }
}

function goneError({ directory, keptAs, name }: Source): AppError {
  const text =
    keptAs === undefined
      ? `${directory} is no longer the directory that the import began with: mount its file system again, also those below it, and repeat the command`
      : `the files of the local volume ${name} were removed during the import, for example by a prune`;
  return new AppError('not_found', text);
}
