/** The new volumes of an import: creates them, fills them from the originals, and opens or deletes them. */
import type { Ctx } from '../../context.js';
import { MissingSourceError, unseenMountError } from '../../dataplane/jobs/jobs.js';
import { reserveOf } from '../../dataplane/pools/pool-space.js';
import { AppError, hasCode } from '../../errors.js';
import { forEachConcurrently } from '../../lib/concurrently.js';
import { formatSize, parseSize } from '../../lib/size.js';
import { forShell, quote } from '../../lib/text.js';
import type { RunningOperation } from '../../operations/operation.js';
import type { Population } from '../../operations/populating/populator.js';
import { rejectUnlessRoom } from '../../operations/populating/space.js';
import type { Core } from '../core.js';
import { checkScheduleOfNewVolume } from '../snapshots/front.js';
import { poolOf, replicaOf } from '../../volumes/records/volume.js';
import { type Comparison, type CopyPair, type Directories, markTime, type Series } from './directories.js';
import { keptDirectoryOf, type Original, type Originals } from './originals.js';
import type { ImportPlan, Source } from './plan.js';

export const IMPORT = 'import';

/** Leaves room for a suffix in the name of a volume. */
const MAX_PREFIX_LENGTH = 200;
/** This many sources are handled at once where each mostly waits, for Docker or for a disk. */
export const AT_ONCE = 4;

/** An original, with what its files take, and the option `size` of its copy. */
export interface Measured extends Original {
  readonly bytes: number;
  readonly size: string;
}

/** What happens to the originals during a series of jobs. */
export type Stage = 'in use' | 'stopped' | 'setting aside';

/** The copies of one import. Each method can be repeated. */
export class Copies {
  readonly #core: Core;
  readonly #directories: Directories;
  readonly #originals: Originals;
  readonly #operation: RunningOperation<ImportPlan>;
  /** During a series: the directories of the copies, by their names. */
  #mounted: ReadonlyMap<string, string> | undefined;

  constructor(
    core: Core,
    directories: Directories,
    originals: Originals,
    operation: RunningOperation<ImportPlan>,
  ) {
    this.#core = core;
    this.#directories = directories;
    this.#originals = originals;
    this.#operation = operation;
  }

  /** No container can mount them until `open`. */
  async create(ctx: Ctx, sources: readonly Measured[]): Promise<void> {
    const { pools, populator, records } = this.#core;
    await forEachConcurrently(sources, AT_ONCE, (source) => {
      const options = { ...this.#operation.parameters.options, size: source.size };
      return populator.create(ctx, this.#populationOf(source), { options });
    });
    await rejectUnlessRoom(ctx, this.#core, sources, 'choose another pool with -o pool');
    for (const { name, bytes } of sources) {
      const volume = await records.fetch(ctx, name);
      if (volume !== null) await checkScheduleOfNewVolume(poolOf(pools, volume), volume, bytes);
    }
  }

  /**
   * Mounts the copies, lets the jobs of `work` share one container, and flushes the copies. They stay
   * mounted.
   */
  async inSeries(
    ctx: Ctx,
    sources: readonly Measured[],
    stage: Stage,
    work: () => Promise<void>,
  ): Promise<void> {
    if (sources.length === 0) return work();
    const populations = sources.map((source) => this.#populationOf(source));
    const writing = this.#core.populator.writeAll(ctx, populations, async (mounted) => {
      const isAside = stage === 'setting aside';
      const series: Series = {
        read: sources.map(({ directory }) => directory),
        written: [...mounted.values()],
        volumes: await this.#originals.holders(ctx, sources, { isAside }),
        renamed: isAside ? sources.find(({ keptAs }) => keptAs !== undefined)?.directory : undefined,
        isUrgent: stage !== 'in use',
      };
      this.#mounted = mounted;
      await this.#directories.inSeries(ctx, series, work).finally(() => (this.#mounted = undefined));
    });
    await writing.catch(async (cause: unknown) => {
      if (hasCode(cause, 'conflict', 'internal')) await this.#rejectIfPoolIsFull(ctx, sources, cause);
      throw cause;
    });
  }

  /** Lets the next comparison read the copies from the disk, and not from the page cache. */
  unmount(ctx: Ctx, sources: readonly Source[]): Promise<void> {
    return forEachConcurrently(sources, AT_ONCE, (source) =>
      this.#core.populator.unmount(ctx, this.#populationOf(source)),
    );
  }

  /** Copies the files whose size or time differs. */
  update(ctx: Ctx, source: Measured): Promise<void> {
    return this.#copy(ctx, source, source.directory, 'times');
  }

  /** Copies each file again whose content differs, and returns the time from which a change counts as new. */
  async verifyWhileInUse(ctx: Ctx, sources: readonly Measured[]): Promise<number> {
    const changedSince = await markTime(ctx);
    await this.inSeries(ctx, sources, 'in use', async () => {
      for (const source of sources) {
        await this.#directories.flush(ctx, source.directory);
        await this.#copy(ctx, source, source.directory, 'contents');
      }
    });
    return changedSince;
  }

  /**
   * Copies and reads again what has changed since `verifyWhileInUse`, in an original that no container uses
   * any more. That relies on the clock, so `catchUp` must follow.
   */
  async verifyChanges(ctx: Ctx, source: Measured, changedSince: number): Promise<void> {
    const { directory } = source;
    const hasChanged = (pair: CopyPair) => this.#directories.hasChanged(ctx, pair, changedSince);
    if (!(await this.#withBoth(ctx, source, directory, hasChanged))) return;
    await this.#copy(ctx, source, directory, { changedSince });
    if ((await this.#findDifference(ctx, source, directory, { changedSince })) === null) return;
    await this.verify(ctx, source);
  }

  /** Makes sure that the copy has each byte of an original that no container uses. */
  verify(ctx: Ctx, source: Measured): Promise<void> {
    return this.#makeEqual(ctx, source, source.directory);
  }

  /** Compares the sizes, times and attributes of all files, also if the original is set aside by now. */
  async catchUp(ctx: Ctx, source: Measured): Promise<void> {
    const from = keptDirectoryOf(source);
    if ((await this.#findDifference(ctx, source, from, 'times')) === null) return;
    await this.#makeEqual(ctx, source, from);
  }

  /** Lets containers mount the copy. */
  open(ctx: Ctx, source: Source): Promise<void> {
    return this.#core.populator.complete(ctx, this.#populationOf(source), { staysMounted: true });
  }

  delete(ctx: Ctx, source: Source): Promise<void> {
    return this.#core.populator.abandon(ctx, this.#populationOf(source));
  }

  /**
   * Keeps the copy of an original that was removed. Without the last comparison it may be inconsistent. It is
   * renamed, because a restart policy or `compose up` would otherwise start the application on it.
   */
  async keepUnverified(ctx: Ctx, source: Source): Promise<void> {
    const { populator, records, volumes } = this.#core;
    const danger = 'the original of its data was removed during an import, and the copy may lack changes';
    await this.#operation.containers.suspend(ctx, [], { danger });
    await populator.complete(ctx, this.#populationOf(source));
    const copy = this.#operation.volumes.find(({ name }) => name === source.name);
    if (copy === undefined || (await records.fetch(ctx, copy.name))?.id !== copy.id) return;
    await records.reservations.release(ctx, [copy.name], this.#operation.id);
    await volumes.rename(ctx, copy, this.#unverifiedNameOf(copy.name));
  }

  describeUnverified({ name }: Source): string {
    return (
      `the original of ${name} was removed during the import. The copy may lack changes or be torn, ` +
      `so it is now the volume ${this.#unverifiedNameOf(name)}: check its files, or restore a backup`
    );
  }

  /** If others have filled the pool, the file system of a copy fails with errors that do not say so. */
  async #rejectIfPoolIsFull(ctx: Ctx, sources: readonly Source[], cause: AppError): Promise<void> {
    const { pools, records } = this.#core;
    for (const { name } of sources) {
      const volume = await records.fetch(ctx, name);
      if (volume === null || replicaOf(volume).isThick) continue;
      const pool = poolOf(pools, volume);
      const disk = await pool.disk();
      if (disk.freeBytes >= reserveOf(disk)) continue;
      const text = `${cause.message}. Pool ${pool.name} is full: free space on its disk, and repeat the command`;
      throw new AppError('no_space', text, { cause });
    }
  }

  #unverifiedNameOf(name: string): string {
    return `${name.slice(0, MAX_PREFIX_LENGTH)}-unverified-${this.#operation.id}`;
  }

  async #copy(ctx: Ctx, source: Measured, from: string, comparison: Comparison): Promise<void> {
    const { bytes, size } = source;
    const progress = (share: number) => {
      // A pass that finds nothing to copy stays at 0.
      if (share > 0) this.#operation.reportProgress(Math.round(share * bytes), bytes);
    };
    const copy = (pair: CopyPair) => this.#directories.copy(ctx, pair, comparison, progress);
    await this.#withBoth(ctx, source, from, copy).catch((cause: unknown) => {
      if (hasCode(cause, 'conflict')) throw this.#withRemedy(source, cause);
      if (!hasCode(cause, 'no_space')) throw cause;
      const { options } = this.#operation.parameters;
      const larger =
        options['autogrow'] === 'disk'
          ? ':'
          : ` (${formatSize(parseSize(size) ?? 0)}): choose a larger -o size, or`;
      const text = `${cause.message} into volume ${source.name}${larger} free space in its pool ("docker openebs pool ls")`;
      throw new AppError('no_space', text, { cause });
    });
  }

  /** For example, XFS stores no link whose target is longer than 1,024 bytes. */
  #withRemedy({ atPath, name }: Source, cause: AppError): AppError {
    const isProtecting = this.#operation.parameters.protection !== undefined;
    const keep = isProtecting
      ? `. To leave that place as it is, add --keep ${forShell(atPath?.named ?? name)}`
      : '';
    return new AppError(
      'conflict',
      `${cause.message}. If that names a file, change or delete it, and repeat the command${keep}`,
      { cause },
    );
  }

  #findDifference(ctx: Ctx, source: Measured, from: string, equality: Comparison): Promise<string | null> {
    return this.#withBoth(ctx, source, from, (pair) => this.#directories.compare(ctx, pair, equality));
  }

  /** Gives `work` the original, which is in `directory` now, and the mounted copy. */
  #withBoth<Result>(
    ctx: Ctx,
    source: Measured,
    directory: string,
    work: (pair: CopyPair) => Promise<Result>,
  ): Promise<Result> {
    const withCopy = (to: string) =>
      this.#originals.read(ctx, source, directory, (from) =>
        work({ from, to }).catch((cause: unknown) => {
          // The guard of a job looks for its sources before the engine does.
          throw cause instanceof MissingSourceError && cause.source === to ? unseenMountError(cause) : cause;
        }),
      );
    const mounted = this.#mounted?.get(source.name);
    if (mounted !== undefined) return withCopy(mounted);
    return this.#core.populator.write(ctx, this.#populationOf(source), withCopy);
  }

  /**
   * A file can differ although its size and time are right: after a power failure, or if a program has
   * written through a mapping.
   */
  async #makeEqual(ctx: Ctx, source: Measured, from: string): Promise<void> {
    if ((await this.#findDifference(ctx, source, from, 'contents')) === null) return;
    await this.#copy(ctx, source, from, 'contents');
    const file = await this.#findDifference(ctx, source, from, 'contents');
    if (file === null) return;
    const text = `${quote(file, 200)} in ${source.directory} still differs from its copy: stop the programs that write there, and repeat the command`;
    throw new AppError('conflict', text);
  }

  #populationOf({ name }: Source): Population {
    return { operation: this.#operation.id, kind: IMPORT, volume: name };
  }
}
